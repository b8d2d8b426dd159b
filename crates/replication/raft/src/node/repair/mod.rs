//! Finds damaged and diverged replicas, and rebuilds them.

pub(crate) mod audit;
pub(crate) mod comparison;
pub(crate) mod damage;
pub(crate) mod failures;
pub(crate) mod image_wait;
pub(crate) mod rebuild;
pub(crate) mod removal;
pub(crate) mod rollback_evidence;
pub(crate) mod scrub;
pub(crate) mod verification;

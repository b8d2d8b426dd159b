//! How a cluster is bootstrapped, and how a node finds and joins it.

pub(crate) mod announce;
pub(crate) mod bootstrapper;
pub(crate) mod catch_up;
pub(crate) mod discovery;
pub(crate) mod join;

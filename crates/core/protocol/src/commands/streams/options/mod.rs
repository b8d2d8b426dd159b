//! Arguments that several stream commands share.

pub(crate) mod budget;
pub(crate) mod content_id;
pub(crate) mod ids;
pub(crate) mod keys_position;
pub(crate) mod policy;
pub(crate) mod references;
pub(crate) mod scores;
pub(crate) mod trim;
pub(crate) mod unknown;

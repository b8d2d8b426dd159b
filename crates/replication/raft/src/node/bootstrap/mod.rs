//! How a cluster is bootstrapped, how a node finds and joins it, and how a shard is added to it.

pub(crate) mod announce;
pub(crate) mod bootstrapper;
pub(crate) mod catch_up;
pub(crate) mod discovery;
pub(crate) mod founder;
pub(crate) mod join;

//! How release 0.6.0 captures the shards of a backup, without a point.
//!
//! This release needs it while nodes and commands of both run together: its command captures a cluster of version 11 this way, and its
//! nodes serve the command of 0.6.0. The next release deletes this module, `Replica::pause_writes`, and the steps in `backup.proto`.

pub(crate) mod capture;
pub(crate) mod coverage;
pub(crate) mod steps;

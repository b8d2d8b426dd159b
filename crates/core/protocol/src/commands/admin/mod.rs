//! The grammar of the commands that operators send to a node or a cluster.

pub(crate) mod acl;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod debug;
pub(crate) mod latency;
pub(crate) mod memory;
pub(crate) mod module;
pub(crate) mod node;
pub(crate) mod save;
pub(crate) mod sentinel;
pub(crate) mod shutdown;
pub(crate) mod xlimit;

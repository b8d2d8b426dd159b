//! What nodes report to each other outside Raft: topology, leaders and node info.

pub(crate) mod node_info;
pub(crate) mod probes;
pub(crate) mod source_address;
pub(crate) mod states;
pub(crate) mod topology_cache;
pub(crate) mod topology_exchange;
pub(crate) mod updates;
pub(crate) mod watch;

//! Assembles a node from the other modules, runs its background tasks, and stops it. Start at [`start`].

pub(crate) mod initial_nodes;
pub mod platform;
pub(crate) mod rpc;
pub mod running;
pub(crate) mod sampling;
pub mod shutdown;
pub mod start;
pub(crate) mod trends;

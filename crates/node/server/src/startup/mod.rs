//! Assembles a node from the other modules, runs its background tasks, and stops it. Start at [`start`].

pub mod initial_nodes;
pub mod platform;
pub mod rpc;
pub mod running;
pub mod sampling;
pub mod shutdown;
pub mod start;

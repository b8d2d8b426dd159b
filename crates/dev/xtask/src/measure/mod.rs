//! The commands that measure speed, memory and failover time, and the servers that they start.

pub(crate) mod bench;
pub(crate) mod failover;
pub(crate) mod instructions;
mod launchers;
mod leaders;
mod process;
mod resp;
pub(crate) mod servers;
pub(crate) mod soak;

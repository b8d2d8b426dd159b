//! The calls between nodes: their senders and their handlers.

pub(crate) mod append_handler;
mod append_window;
mod audited;
pub(crate) mod caller;
pub(crate) mod guest;
pub(crate) mod heartbeat_handler;
pub(crate) mod replica_lookup;
pub(crate) mod service;

//! Runs the commands once they are dispatched. Each kind has a file.

pub mod acl;
pub mod across;
pub mod alone;
pub mod blocking;
pub mod client;
pub mod cluster;
pub mod config_command;
pub mod connection;
pub mod courier;
pub mod debug;
pub mod info;
pub mod latency_command;
pub mod memory;
pub mod moves;
pub mod node_command;
pub mod pubsub;
pub mod restore;
pub mod save;
pub mod sentinel;
pub mod transaction;
pub mod walk;

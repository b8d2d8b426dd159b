//! Executes dispatched commands, with one module per kind of command.

pub mod acl;
pub mod blocking;
pub mod client;
pub mod cluster;
pub mod config_command;
pub mod connection;
pub mod debug;
pub mod dispatch;
pub mod encode;
pub mod exclusive;
pub mod info;
pub mod latency_command;
pub mod memory;
pub mod moves;
pub mod node_command;
pub mod outbox;
pub mod pubsub;
pub mod restore;
pub mod save;
pub mod scan;
pub mod sentinel;
pub mod task;
pub mod transaction;

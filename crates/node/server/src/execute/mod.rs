//! Executes dispatched commands, with one module per kind of command.

pub mod acl;
pub mod blocking;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod config_command;
pub(crate) mod connection;
pub(crate) mod debug;
pub(crate) mod dispatch;
pub(crate) mod encode;
pub mod exclusive;
pub(crate) mod info;
pub mod limits;
pub(crate) mod memory;
pub(crate) mod moves;
pub(crate) mod node_command;
pub(crate) mod outbox;
pub(crate) mod pubsub;
pub mod queue;
pub(crate) mod refused_adds;
pub(crate) mod save;
pub(crate) mod scan;
pub(crate) mod scripts;
pub(crate) mod sentinel;
pub(crate) mod task;
pub(crate) mod transaction;

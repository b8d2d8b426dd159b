//! The command table, and the grammar of every command, with one file per command or family of commands.

mod acl;
mod args;
mod block;
mod budget;
mod client;
mod client_kill;
mod cluster;
mod command;
mod config;
mod connection;
mod content_id;
mod debug;
mod expire;
mod flags;
mod hello;
mod help;
mod ids;
mod keys;
mod latency;
mod memory;
mod module;
mod node;
pub mod parsed;
mod pubsub;
mod references;
mod rename;
mod resolve;
mod save;
mod scan;
mod scores;
mod secrets;
mod sentinel;
mod shutdown;
mod spec;
mod streams;
mod streams_option;
pub mod table;
mod transaction;
mod trim;
mod ttl;

pub use flags::{AclCategories, CommandFlags};
pub use parsed::Parsed;
pub use resolve::{parse, resolve};
pub use spec::{CommandGroup, CommandSpec, KeySpec};

use resolve::container;

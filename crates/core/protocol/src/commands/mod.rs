//! The command table, and the grammar of every command, with one file per command or family of commands.

pub(crate) mod admin;
mod args;
mod block;
pub mod channels;
mod connection;
mod flags;
mod help;
mod keys;
pub mod parsed;
mod resolve;
pub mod scripts;
mod secrets;
mod spec;
mod streams;
pub mod table;
mod values;

pub use flags::{AclCategories, CommandFlags};
pub use parsed::Parsed;
pub use resolve::{parse, resolve};
pub use spec::{CommandGroup, CommandSpec, KeySpec};

use resolve::container;

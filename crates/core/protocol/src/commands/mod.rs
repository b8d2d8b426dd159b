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
mod spec;
mod streams;
pub mod table;
mod values;

pub use self::flags::{AclCategories, CommandFlags};
pub use self::parsed::Parsed;
use self::resolve::container;
pub use self::resolve::{parse, resolve};
pub use self::spec::{Audit, CommandGroup, CommandSpec, KeySpec};

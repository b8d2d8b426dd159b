//! This node as the backend of the console. The page itself is in `rivermark_console`.

mod backend;
mod channels;
mod commands;
mod operations;
mod user;

pub use backend::{Consoles, open};

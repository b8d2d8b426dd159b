//! The cluster as the rest of the server uses it: its metadata, and the path to its shards.

pub mod handle;
pub mod outbox;
pub mod reply;
pub mod settings;
pub mod shards;

//! The cluster as the rest of the server uses it: its metadata, and the path to its shards.

pub(crate) mod external;
pub mod handle;
pub mod health;
pub mod outbox;
pub mod points;
pub(crate) mod policies;
pub(crate) mod reply;
pub mod scripts;
pub mod settings;
pub mod shards;
pub mod standby;

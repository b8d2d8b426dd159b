//! The cluster as the rest of the server uses it: its metadata, and the path to its shards.

pub(crate) mod external;
pub(crate) mod handle;
pub(crate) mod outbox;
pub(crate) mod policies;
pub(crate) mod reply;
pub(crate) mod reply_size;
pub(crate) mod settings;
pub(crate) mod shards;

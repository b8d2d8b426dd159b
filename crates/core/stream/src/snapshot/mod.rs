//! Converts a machine to chunks of bytes and back.
//!
//! A snapshot is taken by copying pointers ([`crate::Machine::snapshot`]) and written out while apply continues. Its
//! bytes are a sequence of records (`record.rs`), the same on every replica with the same state. They are cut
//! into chunks of [`limits::SNAPSHOT_CHUNK_BYTES_MAX`] wherever that falls, so no value, however large, makes
//! a chunk larger, and a chunk has no meaning by itself. The last record holds a hash of all others, which is
//! also the machine's digest. A restore that arrives at a different hash is rejected.
//!
//! Files, transfers and checksums of single chunks are not handled here. They belong to the code that moves
//! the chunks.
//!
//! [`limits::SNAPSHOT_CHUNK_BYTES_MAX`]: rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX

pub(crate) mod chunks;
#[cfg(test)]
mod damage;
mod dump;
mod error;
pub(crate) mod image;
pub(crate) mod object_restore;
pub(crate) mod record;
mod redis_dump;
mod redis_value;
pub(crate) mod restore;
pub(crate) mod stream_records;
pub(crate) mod stream_restore;
pub(crate) mod value_records;

pub use chunks::Chunks;
pub use dump::{dead_letters_in_dump, dump_version, is_dump_of_value, records_version};
pub(crate) use dump::{dump, split_records, undump};
pub use error::RestoreError;
pub use image::Snapshot;
pub use redis_dump::{RdbError, convert_dump};
pub use restore::SnapshotRestore;

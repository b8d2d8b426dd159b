//! Immutable checksummed files (snapshots and node identity), and a rebuildable cache beside them. Start reading at
//! [`SnapshotStore`] and [`NodeIdentity`].
//!
//! Each file is written in full and made durable under a temporary name before it gets its final name, and it
//! is never changed afterwards. So a crash leaves either the old file or the new one. Every byte is covered
//! by a CRC32C that is checked on each read: damage results in a [`Corruption`] error, never in wrong data.
//! The layouts are described in `docs/contributing/formats.md`.
//!
//! This crate knows nothing of Raft or streams: a snapshot's meta and chunks are opaque bytes.

mod acknowledged;
mod cache;
mod dropped;
mod error;
mod identity;
mod replace;
mod replicas;
mod snapshot;

pub use acknowledged::{
    load_ack_watermarks, load_history, load_topology, save_ack_watermarks, save_history, save_topology,
};
pub use cache::{Cache, CacheError, CacheOrigin, CacheScan, Change};
pub use dropped::{DropReason, DroppedEntries, DroppedRange, DroppedStore, LostFile};
pub use error::{Corruption, StorageError, StoreError};
pub use identity::{ClusterId, IdentityError, NodeIdentity};
pub use replicas::ReplicaNumbers;
pub use snapshot::{Chunks, Snapshot, SnapshotStore, SnapshotWriter, VerifiedSnapshot};

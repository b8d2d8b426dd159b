//! Snapshots: the state of a shard's machine at one log index, stored as one immutable file.
//!
//! Invariant: before [`SnapshotWriter::finish`] returns, every byte has been synced, read back and verified,
//! and the file has its durable name. Only then are the files it replaces removed. So the log may be purged
//! up to a finished snapshot, and a crash leaves either the old snapshot or the new one.
//!
//! If a snapshot is damaged, an older one is never used instead: the log after it is gone, so a machine restored
//! from it would lack acknowledged commands. The damage is reported, and the shard is rebuilt from its peers.
//!
//! A snapshot received from a peer is written in the same way as one built here.

#[cfg(test)]
mod damage;
mod directory;
mod format;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use directory::SnapshotStore;
pub use reader::{Chunks, Snapshot};
pub use writer::{SnapshotWriter, VerifiedSnapshot};

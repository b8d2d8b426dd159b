//! Moves a replica's entries between its machine and history files, and gets them from other replicas. The crate knows nothing of
//! consensus: `rivermark_raft` calls it around each log entry and snapshot.
//!
//! Start at [`ReplicaHistory`]. A cold read takes one of two paths, both in `reading.rs`:
//!
//! 1. A query, such as XRANGE, runs on a copy of the machine through [`PinnedBlobs::read`].
//! 2. A command, such as XREADGROUP, is a log entry. The leader reads its blobs before it proposes it
//!    (`raft/src/replica/propose/preflight.rs`). Each replica gets them again to apply it: through [`EntryBlobs::fetch`] if the entry is
//!    light, or on demand, on a fork of the machine, if it is heavy.
//!
//! The other files:
//!
//! * `budget.rs` decides when fresh blobs are written out.
//! * `clones.rs` bounds what snapshots, backups and points keep alive, and `snapshot_size.rs` predicts the size of a snapshot.
//! * `fetch.rs` gets blobs from other replicas. That fills a new replica, and repairs damage.
//! * `replay_copies.rs` keeps what log entries have read for their replay, and `amendment.rs` gets one past a blob that no replica has.
//! * `maintenance.rs` repairs in the background, and runs `collection.rs`, which collects garbage.
//!
//! Log lines have targets below `rivermark_raft`, which is the filter that operators know.

mod amendment;
mod budget;
mod checkpoints;
mod clones;
mod collection;
mod fetch;
mod machine_cell;
mod maintenance;
mod move_throttle;
mod reading;
mod replay_copies;
mod replica;
mod snapshot_size;

pub use crate::amendment::Amender;
pub use crate::budget::{HistoryOptions, HistoryStats, NodeHistory, PinSnapshot};
pub use crate::clones::{Clones, HeldClone, Holder, Need};
pub use crate::fetch::{Fetcher, Fill, send_frames};
pub use crate::machine_cell::MachineCell;
pub use crate::maintenance::Maintenance;
pub use crate::move_throttle::MoveThrottle;
pub use crate::reading::{EntryBlobs, PinnedBlobs, ReadColdError};
pub use crate::replay_copies::CopyingBlobs;
pub use crate::replica::{
    AwaitedImage, HistoryContext, InheritedDamage, LoggedAttach, LostEntries, ReplicaHistory, Replication,
    SnapshotPressure, free_disk_space, is_disk_full,
};

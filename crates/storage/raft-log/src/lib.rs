//! The durable Raft log of all shards on a node: one writer, and one fdatasync for all waiting operations.
//!
//! All shards of a node share one sequence of segment files. Their votes, log entries, truncations and purges
//! go through one queue. The writer takes everything that is queued, writes it with one vectored write, syncs
//! once and then calls all callbacks. Entries are readable as soon as `append` returns and durable once its
//! callback has been called. A failed write or sync stops the log for good: the state of the disk is then
//! unknown until the node restarts and reads it back.
//!
//! Start reading at [`RaftLog`] (`store.rs`), then `writer.rs`, `record.rs` (the format on disk) and
//! `recovery.rs` (what a crash leaves behind and how it is read).
//!
//! This crate knows nothing of streams or elections. It uses time only to measure syncs and to notice that
//! the log has gone quiet.

mod cache;
mod counters;
mod entry;
mod erasure;
mod error;
mod handle;
mod hard_state;
mod index;
mod on_durable;
mod openraft_storage;
mod options;
mod purge;
mod queue;
mod record;
mod recovery;
mod scrub;
mod segment;
mod segment_pool;
mod shard_log;
mod shared;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub use counters::{Counters, SYNC_BUCKETS, SyncTimes};
pub use entry::{EncodedPayload, LeaderId, LogEntry, LogId, Outline, ShardLogState, StoredEntry, Vote};
pub use erasure::Erasure;
pub use error::{AppendError, Corruption, LogError, LogFailed, OpenError, StorageError};
pub use on_durable::OnDurable;
pub use openraft_storage::{CommittedLeader, EntryCodec, LogStorage};
pub use options::{Options, SegmentPreparation, WriterMode};
pub use recovery::{RecoveredShard, RecoveryReport};
pub use scrub::ScrubReport;
pub use shard_log::ShardLog;
pub use store::RaftLog;

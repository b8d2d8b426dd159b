//! The backup format of streams: an outline, and the same records as in a snapshot.
//!
//! `completion.rs` finishes the cross-shard operations that are in flight. `ledger.rs` and `pruning.rs` reconcile
//! replicas of different ages.

mod completion;
mod ledger;
mod loading;
mod outline;
mod pruning;
mod reading;
mod salvage;

pub use completion::CompletedShard;
pub use ledger::Ledger;
pub use loading::{
    PolicySummary, StreamValidator, drop_blocks, drop_items, item_hash, members_in, prefix_dead_letters,
    remove_retention, skip_records,
};
pub(crate) use loading::{empty_stream, extend, record_count};
pub use outline::Outline;
pub(crate) use outline::{counters, totals};
pub use pruning::{PrunedShard, Pruner};
pub use reading::{StreamImage, StreamRecord, fingerprint};

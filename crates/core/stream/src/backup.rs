//! Streams as a backup holds them: an outline, and the same records as in a snapshot.
//!
//! `completion.rs` finishes what is in transit between shards. `ledger.rs` and `pruning.rs` reconcile replicas of different ages.

mod completion;
mod ledger;
mod loading;
mod outline;
mod pruning;
mod reading;

pub use completion::Completed;
pub use ledger::Ledger;
pub use loading::{Rehearsal, skip_records};
pub(crate) use loading::{empty_stream, extend, record_count, split_records};
pub use outline::Outline;
pub(crate) use outline::{counters, totals};
pub use pruning::{Pruned, Pruner};
pub use reading::{StreamImage, StreamRecord, fingerprint};

//! The promises of streams and groups with policies: leases, retries, dead letters, delayed entries and retention.
//!
//! A [`Queue`] is one such stream with everything that clients did to it, recorded separately from the history. Start
//! reading at [`check`].

mod checker;
mod clock;
mod counts;
mod dead_letters;
mod entries;
mod evidence;
mod leases;
mod limits;
mod order;
mod queue;
mod selection;
mod totals;

pub use checker::check;
pub use counts::QueueCounts;
pub use queue::{
    Call, Failover, FinalGroup, FinalQueue, Letter, NackMode, Policy, Queue, Request, Retention, Source,
};

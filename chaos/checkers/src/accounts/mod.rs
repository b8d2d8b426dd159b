//! `account_exact` and `job_owned`: the accounts of groups beside the ledger that a client can keep for itself.
//!
//! An [`Audit`] is one stream with a single client, which reads the whole state before and after each command, in the same
//! transaction. Start reading at [`check`].

mod audit;
mod change;
mod checker;
mod counts;
mod ledger;
mod order;

pub use audit::{
    Action, Audit, Certainty, DeadLetter, FILTERED_KEYS, GroupView, Ownership, References, Step, View, key_of,
};
pub use checker::check;
pub use counts::{AuditCounts, Case};

//! How often each case occurred: an audit says nothing about a rule that it never met.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Case {
    Groups,
    /// Comparisons of an account with the books in which all numbers were equal.
    Equal,
    /// Comparisons that the records could not decide. The books continue from the server's numbers.
    InDoubt,
    LostReplies,
    /// Jobs whose dead letters were counted in the end, and those for which that was not possible.
    JobsTraced,
    JobsInDoubt,
    // The ways in which an entry is offered.
    Added,
    MovedBack,
    Forced,
    Redriven,
    // The ways in which an offer ends.
    Acked,
    NoAck,
    DeadLettered,
    TrimmedToDeadLetter,
    DeletedUndelivered,
    DeletedPending,
    DelRef,
    Skipped,
    OfferedTwice,
    ConsumerDeleted,
    TrimmedUndelivered,
    TrimmedPending,
    Filtered,
    // What the accounts went through.
    Retention,
    Full,
    Queued,
    /// XGROUP SETID has moved the cursor back past an entry that waits for its turn.
    QueuedAhead,
    /// ORDERFIELD was switched off while entries were queued.
    Released,
    Refused,
    OwnershipChanged,
    DeadLetterDiscarded,
    Renamed,
    Restored,
    Imported,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditCounts(BTreeMap<Case, u64>);

impl AuditCounts {
    pub fn get(&self, case: Case) -> u64 {
        self.0.get(&case).copied().unwrap_or_default()
    }

    /// Whether each case from [`Case::Added`] on has occurred.
    pub fn has_every_case(&self) -> bool {
        self.0.range(Case::Added..=Case::Imported).count() > Case::Imported as usize - Case::Added as usize
    }

    pub(super) fn note(&mut self, case: Case) {
        *self.0.entry(case).or_default() += 1;
    }
}

impl AddAssign for AuditCounts {
    fn add_assign(&mut self, other: Self) {
        for (case, count) in other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }
}

impl fmt::Display for AuditCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> = self.0.iter().map(|(case, count)| format!("{case:?} {count}")).collect();
        write!(f, "accounts: {}", counts.join(", "))
    }
}

//! What a check found.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::call::Call;

/// The invariants. Those up to `WholeTransactions` have their own files in `invariants/`. `keyspace/` decides the next five
/// together. Then come those of `queues/`, two of `accounts/`, one of `scans.rs`, two of `availability.rs`, three of `values/`, and
/// one of `pubsub.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Invariant {
    IdsIncrease,
    OnlyAttempted,
    AcknowledgedPresent,
    AppliedOnce,
    DeletedStaysDeleted,
    LinearizableReads,
    TailReaders,
    OneConsumer,
    AckedStaysAcked,
    PendingExact,
    DeliveredAtLeastOnce,
    CursorForward,
    DeliveryCounts,
    ReplicasAgree,
    Responsive,
    WholeTransactions,
    LinearizableKeys,
    PipelineOrder,
    RefusedHasNoEffect,
    TransactionOrder,
    WatchExact,
    LeaseExclusive,
    NeverEarly,
    OneLetter,
    ReadyFirst,
    KeyOrder,
    FilterExact,
    LeasesHeld,
    WithinLimits,
    RetentionExact,
    LossesCounted,
    AccountExact,
    JobOwned,
    ScanComplete,
    WritesContinue,
    OutageReported,
    CounterExact,
    OneHolder,
    ValuesExact,
    PoppedOnce,
    MessagesInOrder,
    ScriptTimeAdvances,
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    pub invariant: Invariant,
    /// What happened, for readers who have the history at hand.
    pub message: String,
    /// The indexes of the invocations concerned, among the history's events, the trial's requests or the scans or an audit's steps, or the
    /// numbers of the queue's calls.
    pub events: Vec<usize>,
}

impl Violation {
    pub(crate) fn new(invariant: Invariant, calls: &[&Call], message: String) -> Self {
        let mut events: Vec<usize> = calls.iter().map(|call| call.event).collect();
        events.dedup();
        Self { invariant, message, events }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.message)
    }
}

/// The result of one check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Each violation is certain: no order of the recorded operations explains what was seen.
    pub violations: Vec<Violation>,
    /// What could not be decided, and why.
    pub undecided: Vec<String>,
}

impl From<Vec<Violation>> for Findings {
    fn from(violations: Vec<Violation>) -> Self {
        Self { violations, undecided: Vec::new() }
    }
}

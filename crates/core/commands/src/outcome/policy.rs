//! The replies of XINFO POLICY.

use rivermark_types::UnixMillis;

use crate::codec::wire_struct;
use crate::dead_letter::Origin;
use crate::policy::{FieldCounts, GroupPolicy, StreamPolicy};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPolicyInfo {
    /// All zero if the group has none.
    pub policy: GroupPolicy,
    /// The remainder of PAUSE.
    pub pause_ms: u64,
    pub leased: u64,
    pub waiting: u64,
    pub ready: u64,
    /// When the next lease or wait ends.
    pub next_due: Option<UnixMillis>,
    pub redelivered: u64,
    pub dead_lettered: u64,
    /// Dead letters in the shard's outbox.
    pub in_transit: u64,
    /// Entries that were removed while they were pending.
    pub lost: u64,
    /// Entries that were removed before their delivery; `None` until the cluster's upgrade is complete.
    pub missed: Option<u64>,
    pub passed: PassedEntries,
    pub fields: FieldCounts,
}

/// The entries that the cursor has passed without delivering them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassedEntries {
    /// These entries are pending behind an earlier entry with the same ORDERFIELD.
    pub queued: u64,
    pub filtered: u64,
}

impl PassedEntries {
    pub fn total(self) -> u64 {
        self.queued + self.filtered
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamPolicyInfo {
    pub policy: StreamPolicy,
    pub idempotent_s: u64,
    pub idempotent_pairs_max: u64,
    pub delayed: u64,
    /// When the next delayed entry is due.
    pub next_due: Option<UnixMillis>,
    /// Entries that RETAIN-AGE or RETAIN-BYTES removed while a group had neither finished nor kept them, and those that RETAIN-ACKED 0
    /// removed although no group had acknowledged them.
    pub lost: u64,
    pub is_suspended: bool,
}

/// What became of the entries that were offered to a group. The first number is the sum of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    pub offered: u64,
    pub acknowledged: u64,
    /// Pending, or yet to be delivered.
    pub open: u64,
    pub dead_lettered: u64,
    pub discarded: u64,
    pub lost: u64,
    pub filtered: u64,
}

/// A group's account, and what a redrive must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountInfo {
    pub account: Account,
    pub origins: Vec<Origin>,
    /// The fields of the redriven jobs that are open.
    pub redriven_bytes: u64,
    pub is_suspended: bool,
}

wire_struct! {
    Account { offered, acknowledged, open, dead_lettered, discarded, lost, filtered }
    AccountInfo { account, origins, redriven_bytes, is_suspended }
    GroupPolicyInfo {
        policy, pause_ms, leased, waiting, ready, fields: extended, next_due, redelivered, dead_lettered, in_transit, lost, passed: extended,
        missed
    }
    PassedEntries { queued, filtered }
    StreamPolicyInfo { policy, idempotent_s, idempotent_pairs_max, delayed, next_due, lost, is_suspended }
}

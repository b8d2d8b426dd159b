//! A group's policy, with its pause and its totals.

pub(crate) mod selection;

use rivermark_commands::codec::wire_struct;
use rivermark_commands::policy::{FieldCounts, GroupPolicy};
use rivermark_types::{GroupName, UnixMillis};

use crate::sizes;
use crate::stream::pending::DELIVERY_COUNT_MAX;

/// Idle consumers are looked for at multiples of this, so that all groups share a few batches.
const CONSUMER_SWEEP_MS: u64 = 60 * 60 * 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupPolicyState {
    /// The group's own, under which its timers are indexed.
    pub name: GroupName,
    pub options: GroupPolicy,
    pub paused_until: Option<UnixMillis>,
    /// When idle consumers were last deleted.
    pub swept_at: UnixMillis,
    pub redelivered: u64,
    pub dead_lettered: u64,
    /// Kept from `versions::FIELD_COUNTS` on.
    pub fields: FieldCounts,
}

wire_struct! { GroupPolicyState { name, options, fields: extended, paused_until, swept_at, redelivered, dead_lettered } }

impl GroupPolicyState {
    pub fn new(name: &GroupName, options: GroupPolicy, now: UnixMillis) -> Box<Self> {
        let name = name.detached();
        Box::new(Self {
            name,
            options,
            paused_until: None,
            swept_at: now,
            redelivered: 0,
            dead_lettered: 0,
            fields: FieldCounts::default(),
        })
    }

    /// Whether an entry with this delivery count must not be delivered again.
    pub fn is_exhausted(&self, delivery_count: u64) -> bool {
        delivery_count >= DELIVERY_COUNT_MAX || (1..=delivery_count).contains(&self.options.max_deliver)
    }

    pub fn memory_bytes(&self) -> usize {
        sizes::POLICY
            + self.options.dead_letter.as_ref().map_or(0, |name| name.len())
            + self.options.selection.text_bytes()
    }

    pub(crate) fn next_sweep(&self) -> UnixMillis {
        UnixMillis::new(self.swept_at.get() / CONSUMER_SWEEP_MS * CONSUMER_SWEEP_MS)
            .plus_ms(CONSUMER_SWEEP_MS)
    }
}

//! The rows of `/v1/streams` and `/v1/groups`. An unknown value is `None`, never zero.

use std::collections::BTreeMap;

use rivermark_commands::policy::Mismatch;
use serde::{Deserialize, Serialize};

use crate::account::{Account, DeadLetterCount, DeadLetterStats};
use crate::backlog::{BacklogState, Bottleneck, Cause, Problem};
use crate::text::{Id, Text};

/// Some of the rows that match a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Listing<Row> {
    /// The time on the responding node, for calculating ages.
    pub now: u64,
    /// How many rows match, including those beyond the limit.
    pub matched: u64,
    /// The sums over all rows that match. A list of groups leaves the sums of streams at zero, and vice versa.
    pub totals: Totals,
    pub gaps: Vec<Gap>,
    pub rows: Vec<Row>,
}

/// A shard whose leader did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub shard: u32,
    /// When the replica that responded instead applied its last change. `None`: the shard's rows are missing.
    pub as_of: Option<u64>,
    pub reason: String,
}

/// The body of every JSON response whose status is not 200.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamRow {
    pub stream: Text,
    pub db: u8,
    pub shard: u32,
    pub entries: u64,
    /// Memory on each replica, including groups.
    pub bytes: u64,
    /// How many entries were ever added.
    pub added: u64,
    pub added_per_second: Option<f64>,
    pub last_id: Id,
    pub last_added_at: Option<u64>,
    pub groups: u64,
    pub worst_group: Option<WorstGroup>,
    /// Entries that XRANGEBYSCORE never returns, because their field holds neither a number nor a time. Known only for
    /// streams that it has read recently.
    #[serde(default)]
    pub invalid_times: Option<u64>,
    /// Entries that are not due yet. They are not among `entries`.
    pub delayed: Option<u64>,
    /// Entries that retention removed although they were unfinished.
    pub lost: Option<u64>,
    /// Entries added per second in each minute of the last hour, oldest first. Only busy streams have a history.
    pub history: Vec<f64>,
}

/// The group of a stream with the most urgent state, and among those with the largest backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorstGroup {
    pub group: Text,
    pub state: BacklogState,
    pub backlog: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupRow {
    pub stream: Text,
    pub db: u8,
    pub shard: u32,
    pub group: Text,
    /// The first of `problems`, or `ok`.
    pub state: BacklogState,
    /// Every state that applies, other than `ok`.
    #[serde(default)]
    pub problems: Vec<BacklogState>,
    /// The cause of each of `problems`, with advice. Empty from a node of an earlier release.
    #[serde(default)]
    pub causes: Vec<Problem>,
    /// Live entries after the group's cursor.
    pub undelivered: u64,
    pub pending: u64,
    /// Pending entries that wait for an earlier one with the same value in the group's ORDERFIELD.
    #[serde(default)]
    pub queued: u64,
    /// Since when MAXQUEUED has kept the cursor where it is, if that makes the group `stopped`.
    pub queue_full_at: Option<u64>,
    /// Why the policy does not fit the stream.
    pub mismatch: Option<Mismatch>,
    /// What most of the backlog waits for.
    #[serde(default)]
    pub bottleneck: Bottleneck,
    /// Pending entries that were delivered five times or more, or given up.
    pub failed: u64,
    /// Entries that were removed before the group finished them. Like the other totals, it is unknown until the cluster's upgrade
    /// is complete.
    #[serde(flatten, with = "crate::losses")]
    pub lost: Option<u64>,
    /// The part of `lost` that is still pending. The account has these entries as open, because a consumer that has received one may
    /// still acknowledge it.
    #[serde(default)]
    pub trimmed_pending: u64,
    /// When the node last saw `lost` or `stream_lost` grow.
    pub last_lost_at: Option<u64>,
    /// The `lost` of the stream, if it has RETAIN-ACKED 0. That also removes what every group has skipped, which is no group's loss.
    pub stream_lost: Option<u64>,
    /// `None` until the cluster's upgrade is complete.
    pub account: Option<Account>,
    /// `None` from a node of an earlier release.
    pub dead_letters: Option<DeadLetterStats>,
    /// Entries that the group has delivered, without redeliveries.
    pub delivered: Option<u64>,
    pub acked: Option<u64>,
    pub delivered_per_second: Option<f64>,
    pub acked_per_second: Option<f64>,
    pub last_delivered_id: Id,
    /// When the oldest undelivered entry was added, if its id is a time.
    pub oldest_undelivered_at: Option<u64>,
    /// When the pending entry that has been idle longest was last delivered.
    pub oldest_pending_at: Option<u64>,
    /// The longest wait of any undelivered or pending entry. If ids are not timestamps, the wait that the node has
    /// observed.
    pub wait_ms: Option<u64>,
    /// Since when undelivered entries have waited without any consumer making progress.
    pub stalled_at: Option<u64>,
    /// Since when the backlog has grown, if the group is behind.
    pub growing_since_at: Option<u64>,
    pub stuck: Option<StuckConsumers>,
    /// How long a lease runs, if the group has a policy.
    pub ack_wait_ms: Option<u64>,
    #[serde(default)]
    pub is_paused: bool,
    /// Whether an import has suspended the policies of its stream, as on a standby.
    #[serde(default)]
    pub is_suspended: bool,
    pub consumers: u64,
    /// Consumers that were seen in the last five minutes.
    pub consumers_alive: u64,
    /// When the backlog will be gone, if it goes on shrinking as it does.
    pub done_in_ms: Option<u64>,
    /// The peak backlog in each minute of the last hour, oldest first. Only groups with a backlog have a history.
    pub history: Vec<f64>,
    /// The consumers with the most pending entries. Empty unless the request names the stream.
    pub consumer_rows: Vec<ConsumerRow>,
}

impl GroupRow {
    /// The two counts overlap, so they are not added.
    pub fn worst_loss(&self) -> Option<u64> {
        self.lost.max(self.stream_lost)
    }

    /// The part of `lost` that never falls.
    pub fn lost_for_good(&self) -> Option<u64> {
        self.lost.map(|lost| lost.saturating_sub(self.trimmed_pending))
    }

    /// The problems that need a person, the most urgent first. One that follows from the first is left out.
    pub fn distinct_problems(&self) -> Vec<Problem> {
        if self.causes.is_empty() {
            return Cause::usual(self.state).map(Problem::of).into_iter().collect();
        }
        let follows = |state: BacklogState| match self.state {
            BacklogState::Abandoned => true,
            BacklogState::Losing | BacklogState::Stopped => state == BacklogState::Behind,
            _ => false,
        };
        self.causes.iter().filter(|it| it.state == self.state || !follows(it.state)).cloned().collect()
    }

    pub fn dead_lettered(&self) -> Option<u64> {
        self.dead_letters.as_ref().map(|letters| letters.total)
    }

    pub fn stored_dead_letters(&self) -> Option<DeadLetterCount> {
        self.dead_letters.as_ref()?.stored
    }

    pub fn backlog(&self) -> u64 {
        self.undelivered + self.pending
    }
}

/// The consumers of a group that hold entries, and neither read nor acknowledge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckConsumers {
    pub consumers: u64,
    pub pending: u64,
    /// When the first of them fell silent.
    pub since_at: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerRow {
    pub consumer: Text,
    pub pending: u64,
    /// When the consumer last asked for entries.
    pub seen_at: u64,
    /// When it last got some.
    pub active_at: Option<u64>,
    #[serde(default)]
    pub is_stuck: bool,
}

/// Sums over rows. Abandoned groups count only in `groups`, `lost` and dead letters, so that they do not dominate the sums.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Totals {
    pub streams: u64,
    pub entries: u64,
    pub bytes: u64,
    pub added_per_second: Option<f64>,
    #[serde(default)]
    pub invalid_times: u64,
    #[serde(default)]
    pub delayed: u64,
    /// The `lost` of streams.
    #[serde(default)]
    pub streams_lost: u64,
    #[serde(default)]
    pub dead_lettered: u64,
    /// Groups that have or had a dead-letter stream. They come first in the order `dead-lettered`.
    #[serde(default)]
    pub groups_with_deadletter: u64,
    /// Groups whose dead letters have grown recently.
    #[serde(default)]
    pub groups_dead_lettering: u64,
    /// Groups whose state is `stopped` because of MAXQUEUED.
    #[serde(default)]
    pub groups_at_maxqueued: u64,
    /// Groups whose policy does not fit their stream.
    #[serde(default)]
    pub mismatches: BTreeMap<Mismatch, u64>,
    /// The number of groups in each state that occurs.
    pub groups: BTreeMap<BacklogState, u64>,
    pub undelivered: u64,
    pub pending: u64,
    pub failed: u64,
    /// `None` if no group has a count.
    #[serde(flatten, with = "crate::losses")]
    pub lost: Option<u64>,
    /// Without paused groups.
    pub oldest_undelivered_at: Option<u64>,
    /// Without entries under a lease, which ends by itself.
    pub oldest_pending_at: Option<u64>,
}

impl Totals {
    pub fn groups_in(&self, state: BacklogState) -> u64 {
        self.groups.get(&state).copied().unwrap_or(0)
    }

    pub(crate) fn add_streams(&mut self, streams: u64, entries: u64, bytes: u64, rate: Option<f64>) {
        self.streams += streams;
        self.entries += entries;
        self.bytes += bytes;
        if let Some(rate) = rate {
            *self.added_per_second.get_or_insert(0.0) += rate;
        }
    }

    pub(crate) fn add_group(&mut self, row: &GroupRow) {
        *self.groups.entry(row.state).or_default() += 1;
        self.groups_at_maxqueued +=
            u64::from(row.state == BacklogState::Stopped && row.queue_full_at.is_some());
        self.add_lost(row.lost);
        if let Some(letters) = &row.dead_letters {
            self.dead_lettered = self.dead_lettered.saturating_add(letters.total);
            self.groups_with_deadletter += u64::from(letters.has_stream());
            self.groups_dead_lettering += u64::from(letters.is_growing);
        }
        if row.state != BacklogState::Abandoned {
            self.add(&Self {
                undelivered: row.undelivered,
                mismatches: row.mismatch.map(|mismatch| (mismatch, 1)).into_iter().collect(),
                pending: row.pending,
                failed: row.failed,
                oldest_undelivered_at: row.oldest_undelivered_at.filter(|_| !row.is_paused),
                oldest_pending_at: row.oldest_pending_at.filter(|_| row.ack_wait_ms.is_none()),
                ..Self::default()
            });
        }
    }

    fn add_lost(&mut self, lost: Option<u64>) {
        self.lost = self.lost.into_iter().chain(lost).reduce(u64::saturating_add);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        let earlier = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        self.add_streams(other.streams, other.entries, other.bytes, other.added_per_second);
        self.invalid_times += other.invalid_times;
        self.delayed += other.delayed;
        self.streams_lost = self.streams_lost.saturating_add(other.streams_lost);
        self.dead_lettered = self.dead_lettered.saturating_add(other.dead_lettered);
        self.groups_with_deadletter += other.groups_with_deadletter;
        self.groups_dead_lettering += other.groups_dead_lettering;
        self.groups_at_maxqueued += other.groups_at_maxqueued;
        for (mismatch, count) in &other.mismatches {
            *self.mismatches.entry(*mismatch).or_default() += count;
        }
        for (state, count) in &other.groups {
            *self.groups.entry(*state).or_default() += count;
        }
        self.undelivered += other.undelivered;
        self.pending += other.pending;
        self.failed += other.failed;
        self.add_lost(other.lost);
        self.oldest_undelivered_at = earlier(self.oldest_undelivered_at, other.oldest_undelivered_at);
        self.oldest_pending_at = earlier(self.oldest_pending_at, other.oldest_pending_at);
    }
}

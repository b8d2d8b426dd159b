//! What can be said of a group without an earlier scan.

use rivermark_stream::inspect::{GroupView, StreamView};
use rivermark_types::{EntryId, UnixMillis};

use crate::account::{Account, DeadLetterStats};
use crate::backlog::Bottleneck;
use crate::row::GroupRow;
use crate::text::{Id, Text};

/// How many of its oldest failed entries are checked for one that a group's policy has given up on.
const FAILED_CHECKED_MAX: usize = 16;

pub(super) fn describe(shard: u32, stream: &StreamView<'_>, group: GroupView<'_>, now: u64) -> GroupRow {
    let undelivered = group.undelivered();
    let totals = group.totals();
    let account = Account::of(group);
    let trimmed_pending = group.trimmed_pending();
    GroupRow {
        stream: Text(stream.key.name().clone()),
        db: stream.key.database().get(),
        shard,
        group: Text(group.name.as_bytes().clone()),
        undelivered: undelivered.map_or(0, |(_, count)| count),
        pending: group.pending,
        queued: group.queued(),
        bottleneck: bottleneck(group, undelivered.map_or(0, |(_, count)| count)),
        failed: group.failed,
        lost: account
            .map(|account| account.lost.saturating_add(trimmed_pending))
            .or(totals.map(|totals| totals.missed.saturating_add(totals.lost))),
        trimmed_pending,
        stream_lost: stream.policy().filter(|policy| policy.removes_acked).map(|_| stream.lost()),
        account,
        dead_letters: Some(DeadLetterStats::of(stream, group)),
        delivered: totals.as_ref().map(|totals| totals.delivered),
        acked: totals.as_ref().map(|totals| totals.acked),
        last_delivered_id: Id(group.cursor),
        oldest_undelivered_at: undelivered.and_then(|(first, _)| Id(first).time()),
        oldest_pending_at: group.oldest_delivery().map(UnixMillis::get),
        ack_wait_ms: group.policy().map(|policy| policy.ack_wait_ms),
        is_paused: group.is_paused(UnixMillis::new(now)),
        is_suspended: stream.is_suspended(),
        ..GroupRow::default()
    }
}

/// Whether a failed entry needs a person. MAXDELIVER turns such entries into dead letters, except those that would loop.
pub(super) fn is_failing(group: GroupView<'_>) -> bool {
    let Some(max @ 1..) = group.policy().map(|policy| policy.max_deliver) else { return group.failed > 0 };
    let from = EntryId::MIN;
    let to = EntryId::MAX;
    let mut oldest = group.failed_between(&from, &to).take(FAILED_CHECKED_MAX);
    oldest.any(|entry| entry.holder.is_none() && entry.deliveries.is_none_or(|count| count >= max))
}

/// Each XACK makes a queued entry ready, and the next read fills its place again.
pub(super) fn is_near_maxqueued(group: GroupView<'_>) -> bool {
    let is_near = |max: u64| group.queued() + group.ready() >= max - max / 10;
    group.queued() > 0 && group.policy().is_some_and(|policy| is_near(policy.selection.max_queued))
}

fn bottleneck(group: GroupView<'_>, undelivered: u64) -> Bottleneck {
    let Some(policy) = group.policy() else { return Bottleneck::Consumers };
    let leased = group.pending - group.queued() - group.waiting() - group.ready();
    let available = group.ready() + if is_near_maxqueued(group) { 0 } else { undelivered };
    if available > 0 && (1..=leased).contains(&policy.max_pending) {
        Bottleneck::MaxPending
    } else if group.queued() > available.max(group.waiting()) && group.ready() <= leased.max(1) {
        Bottleneck::Order
    } else if group.waiting() > available {
        Bottleneck::Retries
    } else {
        Bottleneck::Consumers
    }
}

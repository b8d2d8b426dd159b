//! XPENDING.

use bytes::Bytes;
use rivermark_commands::outcome::{Outcome, PendingEntry, PendingSummary as Summary, Rejection};
use rivermark_commands::query::{PendingRange, PendingSummary};
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::stream::group::Group;
use crate::stream::pending::PendingRecord;
use crate::view::View;

/// XPENDING without a range: how much is pending, and with which consumers.
pub(super) fn summary(view: &View<'_>, query: &PendingSummary) -> Outcome {
    let group = match find(view, &query.key, &query.group) {
        Ok(group) => group,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let consumers = group
        .consumers
        .iter()
        .filter(|(_, consumer)| !consumer.pending.is_empty())
        .map(|(_, consumer)| (consumer.name.clone(), consumer.pending.len() as u64))
        .collect();
    Outcome::PendingSummary(Summary {
        count: group.pending.len() as u64,
        range: group.pending.edges(),
        consumers,
    })
}

/// Pending entries between two ids, of the whole group or of one consumer.
pub(super) fn range(view: &View<'_>, query: &PendingRange) -> Outcome {
    let group = match find(view, &query.key, &query.group) {
        Ok(group) => group,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let count = usize::try_from(query.count).unwrap_or(usize::MAX);
    let is_owned = group.owns_jobs();
    let has_capacity = group.owns_jobs() && anybody_may_claim(group);
    // Claim loops repeat until nothing is idle, so under a policy only what XCLAIM would hand over is.
    let idle_ms = |id: EntryId, record: &PendingRecord| match record.consumer() {
        Some(_) => Some(if is_owned { 0 } else { record.idle_ms(view.now) }),
        None => (has_capacity && record.is_ready() && !group.is_exhausted(id, record.delivery_count))
            .then(|| record.idle_ms(view.now)),
    };
    let describe = |(id, record): &(_, PendingRecord)| PendingEntry {
        id: *id,
        consumer: owner_name(group, record),
        idle_ms: idle_ms(*id, record),
        delivery_count: record.delivery_count,
    };
    let idle_enough = |entry: &PendingEntry| {
        entry.idle_ms.unwrap_or(if is_owned { 0 } else { u64::MAX }) >= query.min_idle_ms
    };
    let entries = match &query.consumer {
        None => group
            .pending
            .range(&query.start, &query.end)
            .map(describe)
            .filter(idle_enough)
            .take(count)
            .collect(),
        Some(name) => match group.consumers.find(name) {
            None => Vec::new(),
            Some(consumer) => consumer
                .pending
                .range(&query.start, &query.end)
                .filter_map(|(id, ())| group.pending.get(*id).map(|record| describe(&(*id, *record))))
                .filter(idle_enough)
                .take(count)
                .collect(),
        },
    };
    Outcome::PendingRange(entries)
}

/// XPENDING does not say who would claim.
fn anybody_may_claim(group: &Group) -> bool {
    let has_prefetch = group.policy.as_ref().is_some_and(|policy| policy.options.prefetch > 0);
    group.shared_capacity() > 0
        && (!has_prefetch || group.consumers.iter().all(|(id, _)| group.capacity(Some(id)) > 0))
}

/// The name of the consumer that has an entry; empty if the entry was released by XNACK.
pub(super) fn owner_name(group: &Group, record: &PendingRecord) -> ConsumerName {
    match record.consumer() {
        Some(consumer) => group.consumers.get(consumer).name.clone(),
        None => ConsumerName::new(Bytes::new()),
    }
}

fn find<'a>(view: &View<'a>, key: &StreamKey, group: &GroupName) -> Result<&'a Group, Rejection> {
    view.get(key)
        .and_then(|stream| stream.group(group))
        .ok_or_else(|| Rejection::NoKeyOrGroup(key.clone(), group.clone()))
}

//! XINFO.

use rivermark_commands::BlobResult;
use rivermark_commands::outcome::{
    ConsumerFull, ConsumerInfo, GroupFull, GroupInfo, Outcome, PendingRecord, Rejection, StreamFull,
    StreamInfo,
};
use rivermark_commands::query::{XInfoConsumers, XInfoStreamFull};
use rivermark_types::limits::RANGE_BYTES_MAX;
use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use super::xpending::owner_name;
use crate::keyspace::identity_of;
use crate::keyspace::object::ObjectRef;
use crate::stream::consumer::Consumer;
use crate::stream::entries::Span;
use crate::stream::group::Group;
use crate::stream::pending;
use crate::stream::progress::Progress;
use crate::view::View;

pub(super) fn stream(view: &View<'_>, key: &StreamKey) -> BlobResult<Outcome> {
    let Some(stream) = view.get(key) else { return Ok(Outcome::Rejected(Rejection::NoSuchKey)) };
    let one = |span| stream.entries.read(span, usize::MAX, view.blobs).map(Option::unwrap_or_default);
    Ok(Outcome::StreamInfo(Box::new(StreamInfo {
        head: stream.head(view.now, view.settings),
        groups: stream.groups.len() as u64,
        first_entry: one(Span::FIRST)?,
        last_entry: one(Span::LAST)?,
    })))
}

pub(super) fn stream_full(view: &View<'_>, query: &XInfoStreamFull) -> BlobResult<Outcome> {
    let Some(stream) = view.get(&query.key) else { return Ok(Outcome::Rejected(Rejection::NoSuchKey)) };
    let span = Span::from(query);
    let progress = Progress::of(stream);
    let limit = usize::try_from(span.count).unwrap_or(usize::MAX);
    let groups =
        stream.groups.iter().map(|(name, group)| group_full(name, group, &progress, limit)).collect();
    let read = stream.entries.read(span, RANGE_BYTES_MAX, view.blobs)?;
    let Some(entries) = read else { return Ok(Outcome::Rejected(Rejection::RangeTooLarge)) };
    Ok(Outcome::StreamFull(Box::new(StreamFull {
        head: stream.head(view.now, view.settings),
        entries,
        groups,
    })))
}

pub(super) fn groups(view: &View<'_>, key: &StreamKey) -> Outcome {
    let Some(stream) = view.get(key) else { return Outcome::Rejected(Rejection::NoSuchKey) };
    let progress = Progress::of(stream);
    let describe = |(name, group): (&GroupName, &std::sync::Arc<Group>)| GroupInfo {
        name: name.clone(),
        consumers: group.consumers.len() as u64,
        pending: group.pending.len() as u64,
        last_delivered_id: group.last_id,
        entries_read: group.entries_read,
        lag: group.lag(&progress),
    };
    Outcome::Groups(stream.groups.iter().map(describe).collect())
}

pub(super) fn consumers(view: &View<'_>, query: &XInfoConsumers) -> Outcome {
    let Some(stream) = view.get(&query.key) else { return Outcome::Rejected(Rejection::NoSuchKey) };
    let Some(group) = stream.group(&query.group) else {
        return Outcome::Rejected(Rejection::NoGroup(query.key.clone(), query.group.clone()));
    };
    let describe = |consumer: &Consumer| ConsumerInfo {
        name: consumer.name.clone(),
        pending: consumer.pending.len() as u64,
        idle_ms: view.now.since_ms(consumer.seen_time),
        inactive_ms: consumer.active_time.map(|time| view.now.since_ms(time)),
    };
    Outcome::Consumers(group.consumers.iter().map(|(_, consumer)| describe(consumer)).collect())
}

fn group_full(name: &GroupName, group: &Group, progress: &Progress, limit: usize) -> GroupFull {
    let pending = group.pending.iter().take(limit);
    GroupFull {
        name: name.clone(),
        last_delivered_id: group.last_id,
        entries_read: group.entries_read,
        lag: group.lag(progress),
        pending_count: group.pending.len() as u64,
        nacked_count: group.pending.unowned() - group.pending.queued(),
        pending: pending.map(|(id, record)| describe(*id, record, owner_name(group, record))).collect(),
        consumers: group.consumers.iter().map(|(_, one)| consumer_full(group, one, limit)).collect(),
    }
}

fn consumer_full(group: &Group, consumer: &Consumer, limit: usize) -> ConsumerFull {
    let record = |(id, ()): &(EntryId, ())| {
        group.pending.get(*id).map(|record| describe(*id, record, consumer.name.clone()))
    };
    ConsumerFull {
        name: consumer.name.clone(),
        seen_time_ms: consumer.seen_time.get(),
        active_time_ms: consumer.active_time.map(|time| time.get()),
        pending_count: consumer.pending.len() as u64,
        pending: consumer.pending.iter().take(limit).filter_map(record).collect(),
    }
}

fn describe(id: EntryId, record: &pending::PendingRecord, consumer: ConsumerName) -> PendingRecord {
    PendingRecord {
        id,
        consumer,
        delivery_time_ms: record.delivery_time.get(),
        delivery_count: record.delivery_count,
    }
}

/// A value gets its type and no error, because a follower asks about every key that changes.
pub(super) fn identity(view: &View<'_>, key: &StreamKey) -> Outcome {
    match view.object(key) {
        Some(ObjectRef::Stream(stream)) => Outcome::Bytes(identity_of(key, stream).to_string().into()),
        Some(value @ ObjectRef::Value(_)) => Outcome::KeyType(value.key_type()),
        None => Outcome::Nil,
    }
}

pub(super) fn count(view: &View<'_>, key: &StreamKey, start: EntryId, end: EntryId) -> BlobResult<u64> {
    if start > end {
        return Ok(0);
    }
    let Some(stream) = view.get(key) else { return Ok(0) };
    let after = |id| stream.entries.count_after_exactly(id, view.blobs);
    Ok(start.predecessor().map_or(Ok(stream.length()), after)? - after(end)?)
}

/// [`count`] reads only the blocks that the ends of its range divide.
pub(super) fn read_by_count(start: EntryId, end: EntryId) -> impl Iterator<Item = Span> {
    [start].into_iter().chain(end.successor()).map(|id| Span::starting_at(id, 1))
}

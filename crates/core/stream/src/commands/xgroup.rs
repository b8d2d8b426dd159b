//! XGROUP, which creates, changes and removes groups and their consumers.

use rivermark_commands::command::{
    ConsumerRef, GroupRef, GroupStart, MissingKey, Slice, XGroupCreate, XGroupSetId,
};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::{BlobResult, Effect};
use rivermark_types::limits::SLICE_ENTRIES;
use rivermark_types::{EntryId, versions};

use super::queue::{create_with_default, import};
use super::{Change, unfinished};
use crate::keyspace::StreamMut;
use crate::queries::integer;
use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::consumer::Created;
use crate::stream::counts::GroupCounts;
use crate::stream::group::Group;
use crate::stream::group_policy::GroupPolicyState;

pub(super) fn create(change: &mut Change<'_>, command: &XGroupCreate) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let version = change.version();
    let GroupRef { key, group } = &command.target;
    if command.missing_key == MissingKey::Create && !create_with_default(change, key) {
        change.keyspace.get_or_create(key);
    }
    let Some(mut stream) = change.keyspace.get_mut(key) else {
        return Ok(Outcome::Rejected(Rejection::KeyRequiredByXGroup));
    };
    if stream.groups.contains_key(group) {
        return Ok(Outcome::Rejected(Rejection::GroupExists));
    }
    let options =
        change.queues.default_for(key, version).and_then(|default| default.for_group_of(key.name()));
    let entries_read = command.entries_read.map(|read| read.min(stream.entries_added));
    let start = start_id(&stream, command.start);
    let is_importing = stream.is_importing();
    let mut new = Group {
        account: (version >= versions::ACCOUNTS || is_importing).then(Box::default),
        counts: (version >= versions::QUEUES).then(GroupCounts::default),
        policy: options.map(|options| GroupPolicyState::new(group, options, change.stamp)),
        ..Group::new(EntryId::MIN, entries_read)
    };
    if is_importing {
        import::suspend_policy(&mut new);
    }
    stream.groups.insert(group.detached(), new);
    stream.set_cursor(group, start, change.context.blobs)?;
    stream.schedule_sweep(change.stamp);
    stream.count_change(watchers);
    Ok(Outcome::Done)
}

pub(super) fn set_id(change: &mut Change<'_>, command: &XGroupSetId) -> BlobResult<Outcome> {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let blobs = change.context.blobs;
    let mut stream = match stream_of(change, &command.target) {
        Ok(stream) => stream,
        Err(rejection) => return Ok(Outcome::Rejected(rejection)),
    };
    let start = start_id(&stream, command.start);
    let entries_added = stream.entries_added;
    let Some(mut group) = stream.group_mut(&command.target.group) else {
        return Ok(Outcome::Rejected(no_group(&command.target)));
    };
    let moved_back = start < group.last_id;
    group.entries_read = command.entries_read.map(|read| read.min(entries_added));
    drop(group);
    stream.set_cursor(&command.target.group, start, blobs)?;
    // Whoever sets the counter copies a group that is read elsewhere, as an import does. It has missed nothing here.
    if let Some(mut group) = stream.group_mut(&command.target.group)
        && command.entries_read.is_some()
        && let Some(counts) = &mut group.counts
    {
        counts.reset_missed();
    }
    stream.schedule_sweep(now);
    stream.count_change(watchers);
    drop(stream);
    if moved_back {
        let GroupRef { key, group } = command.target.clone();
        change.effects.push(Effect::GroupMoved(key, group));
    }
    Ok(Outcome::Done)
}

/// XGROUP DESTROY. The outcome is 1, or 0 if there is no such group.
pub(super) fn destroy(change: &mut Change<'_>, target: &GroupRef) -> Outcome {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let mut stream = match stream_of(change, target) {
        Ok(stream) => stream,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let Some(group) = stream.groups.remove(&target.group) else { return Outcome::Integer(0) };
    stream.schedule_sweep(now);
    stream.count_change(watchers);
    drop(stream);
    change.keyspace.discard(group.memory_bytes(), group);
    change.effects.push(Effect::GroupRemoved(target.key.clone(), target.group.clone()));
    Outcome::Integer(1)
}

/// XGROUP CREATECONSUMER. The outcome is 1, or 0 if the consumer already exists.
pub(super) fn create_consumer(change: &mut Change<'_>, target: &ConsumerRef) -> Outcome {
    let stamp = change.stamp;
    with_group(change, target, |group| match group.consumers.find_or_create(&target.consumer, stamp) {
        (_, Created::Yes) => (Outcome::Integer(1), Touched::Yes),
        (_, Created::No) => (Outcome::Integer(0), Touched::No),
    })
}

/// XGROUP DELCONSUMER. The outcome is how many pending entries were removed with the consumer.
pub(super) fn delete_consumer(change: &mut Change<'_>, target: &ConsumerRef) -> Outcome {
    with_group(change, target, |group| remove_consumer(group, target))
}

/// If the consumer has more pending entries than fit in a slice, only the oldest are removed, and the consumer remains.
pub(super) fn delete_consumer_slice(change: &mut Change<'_>, target: &ConsumerRef) -> Outcome {
    with_group(change, target, |group| {
        let pending = group.consumers.find(&target.consumer).into_iter().flat_map(|it| it.pending.iter());
        let ids: Vec<EntryId> = pending.map(|(id, ())| *id).take(SLICE_ENTRIES as usize + 1).collect();
        let Some((slice, [_])) = ids.split_at_checked(SLICE_ENTRIES as usize) else {
            return remove_consumer(group, target);
        };
        abandon(group, slice.iter().copied());
        (unfinished(SLICE_ENTRIES, Slice::DeleteConsumer(target.clone())), Touched::Yes)
    })
}

fn remove_consumer(group: &mut Group, target: &ConsumerRef) -> (Outcome, Touched) {
    let Some(consumer) = group.consumers.id(&target.consumer) else {
        return (Outcome::Integer(0), Touched::No);
    };
    let pending = std::mem::take(&mut group.consumers.get_mut(consumer).pending);
    abandon(group, pending.iter().map(|(id, ())| *id));
    group.consumers.remove(&target.consumer);
    (integer(pending.len() as u64), Touched::Yes)
}

/// Takes entries from a consumer that is deleted. Under a policy they are ready for the others; otherwise they are discarded.
fn abandon(group: &mut Group, ids: impl Iterator<Item = EntryId>) {
    if group.policy.is_some() {
        for id in ids {
            group.take_back(id);
        }
        return;
    }
    let discarded: Vec<_> =
        ids.filter(|id| group.remove_pending(*id, End::Discarded)).map(|id| (id, id)).collect();
    if let Some(account) = &mut group.account {
        account.skip(discarded);
    }
}

enum Touched {
    Yes,
    No,
}

fn with_group(
    change: &mut Change<'_>,
    target: &ConsumerRef,
    act: impl FnOnce(&mut Group) -> (Outcome, Touched),
) -> Outcome {
    let watchers = change.metadata_watchers();
    let now = change.stamp;
    let trims_skips = change.version() >= versions::TRIMMED_SKIPS;
    let target = GroupRef { key: target.key.clone(), group: target.group.clone() };
    let mut stream = match stream_of(change, &target) {
        Ok(stream) => stream,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let first_id = stream.first_id();
    let Some(mut group) = stream.group_mut(&target.group) else {
        return Outcome::Rejected(no_group(&target));
    };
    let (outcome, touched) = act(&mut group);
    // Otherwise a group whose consumers come and go would grow, although its stream does not.
    if trims_skips
        && matches!(touched, Touched::Yes)
        && let Some(account) = &mut group.account
    {
        account.keep_skipped(first_id, EntryId::MAX);
    }
    drop(group);
    if matches!(touched, Touched::Yes) {
        stream.schedule_sweep(now);
        stream.count_change(watchers);
    }
    outcome
}

fn stream_of<'a>(change: &'a mut Change<'_>, target: &GroupRef) -> Result<StreamMut<'a>, Rejection> {
    change.keyspace.get_mut(&target.key).ok_or(Rejection::KeyRequiredByXGroup)
}

fn no_group(target: &GroupRef) -> Rejection {
    Rejection::NoGroup(target.key.detached(), target.group.detached())
}

fn start_id(stream: &Stream, start: GroupStart) -> EntryId {
    match start {
        GroupStart::Last => stream.last_id,
        GroupStart::After(id) => id,
    }
}

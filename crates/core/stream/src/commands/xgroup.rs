//! XGROUP, which creates, changes and removes groups and their consumers.

use std::sync::Arc;

use rivermark_commands::Effect;
use rivermark_commands::command::{
    ConsumerRef, GroupRef, GroupStart, MissingKey, Slice, XGroupCreate, XGroupSetId,
};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::EntryId;
use rivermark_types::limits::SLICE_ENTRIES;

use super::{Change, integer, unfinished};
use crate::keyspace::StreamMut;
use crate::stream::Stream;
use crate::stream::consumer::Created;
use crate::stream::group::Group;

pub(super) fn create(change: &mut Change<'_>, command: &XGroupCreate) -> Outcome {
    let watchers = change.metadata_watchers();
    let GroupRef { key, group } = &command.target;
    let mut stream = match command.missing_key {
        MissingKey::Create => change.keyspace.get_or_create(key),
        MissingKey::Keep => match change.keyspace.get_mut(key) {
            Some(stream) => stream,
            None => return Outcome::Rejected(Rejection::KeyRequiredByXGroup),
        },
    };
    if stream.groups.contains_key(group) {
        return Outcome::Rejected(Rejection::GroupExists);
    }
    let new = Group::new(
        start_id(&stream, command.start),
        command.entries_read.map(|read| read.min(stream.entries_added)),
    );
    stream.groups.insert(group.detached(), Arc::new(new));
    stream.count_change(watchers);
    Outcome::Done
}

pub(super) fn set_id(change: &mut Change<'_>, command: &XGroupSetId) -> Outcome {
    let watchers = change.metadata_watchers();
    let mut stream = match stream_of(change, &command.target) {
        Ok(stream) => stream,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let start = start_id(&stream, command.start);
    let entries_added = stream.entries_added;
    let Some(mut group) = stream.group_mut(&command.target.group) else {
        return Outcome::Rejected(no_group(&command.target));
    };
    let moved_back = start < group.last_id;
    group.last_id = start;
    group.entries_read = command.entries_read.map(|read| read.min(entries_added));
    drop(group);
    stream.count_change(watchers);
    drop(stream);
    if moved_back {
        let GroupRef { key, group } = command.target.clone();
        change.effects.push(Effect::GroupMoved(key, group));
    }
    Outcome::Done
}

/// XGROUP DESTROY. The outcome is 1, or 0 if there is no such group.
pub(super) fn destroy(change: &mut Change<'_>, target: &GroupRef) -> Outcome {
    let watchers = change.metadata_watchers();
    let mut stream = match stream_of(change, target) {
        Ok(stream) => stream,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let Some(group) = stream.groups.remove(&target.group) else { return Outcome::Integer(0) };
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
        for id in slice {
            group.acknowledge(*id);
        }
        (unfinished(SLICE_ENTRIES, Slice::DeleteConsumer(target.clone())), Touched::Yes)
    })
}

fn remove_consumer(group: &mut Group, target: &ConsumerRef) -> (Outcome, Touched) {
    let Some(consumer) = group.consumers.remove(&target.consumer) else {
        return (Outcome::Integer(0), Touched::No);
    };
    for (id, ()) in consumer.pending.iter() {
        group.pending.remove(*id);
    }
    (integer(consumer.pending.len() as u64), Touched::Yes)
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
    let target = GroupRef { key: target.key.clone(), group: target.group.clone() };
    let mut stream = match stream_of(change, &target) {
        Ok(stream) => stream,
        Err(rejection) => return Outcome::Rejected(rejection),
    };
    let Some(mut group) = stream.group_mut(&target.group) else {
        return Outcome::Rejected(no_group(&target));
    };
    let (outcome, touched) = act(&mut group);
    drop(group);
    if matches!(touched, Touched::Yes) {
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

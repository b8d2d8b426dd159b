//! The invariants of a machine between batches. All kinds of tests check them, and apply relies on them.

use rivermark_commands::Blobs;
use rivermark_types::{EntryId, StreamKey, versions};

use crate::bounds::contains;
use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::group::Group;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{claim} (key {key:?})")]
pub struct Violation {
    /// The invariant, worded as it should hold.
    pub claim: &'static str,
    /// `None` if it concerns the whole shard.
    pub key: Option<StreamKey>,
}

/// Checks everything, entry by entry.
///
/// # Errors
/// The first [`Violation`] found.
pub fn check(machine: &Machine, blobs: &dyn Blobs) -> Result<(), Violation> {
    let keyspace = &machine.keyspace;
    let slot_epoch = machine.slot_epoch();
    check_keyspace(keyspace, blobs)?;
    let due = keyspace.next_deadline().is_some_and(|deadline| deadline <= machine.last_stamp);
    shard(!due || machine.version() >= versions::BOUNDS, "no key outlives its deadline")?;
    for (_, session) in machine.sessions.iter() {
        shard((session.outcomes.len() as u64) < session.next, "a session remembers what it applied")?;
        shard(session.last_seen <= machine.last_stamp, "no session was seen after the last stamp")?;
    }
    shard(
        slot_epoch == 0 || keyspace.objects().all(|(key, _)| machine.owns(&key)),
        "the shard owns the slot of every key",
    )?;
    shard(machine.migration.last_attach <= slot_epoch, "an Attach raises the slot epoch")?;
    if let Some(image) = &machine.migration.image {
        check_keyspace(&image.keyspace, blobs)?;
        shard(image.head.id <= slot_epoch, "a Detach raises the slot epoch")?;
        let are_inside = image.keyspace.objects().all(|(key, _)| contains(&image.head.slots, key.slot()));
        shard(are_inside, "a slot image has only keys of its slots")?;
    }
    Ok(())
}

fn shard(holds: bool, claim: &'static str) -> Result<(), Violation> {
    holds.then_some(()).ok_or(Violation { claim, key: None })
}

fn check_keyspace(keyspace: &Keyspace, blobs: &dyn Blobs) -> Result<(), Violation> {
    shard(keyspace.streams().is_valid(), "the keyspace is ordered")?;
    let indexed = keyspace
        .deadlines()
        .all(|(deadline, key)| keyspace.object(key).is_some_and(|it| it.deadline() == Some(*deadline)));
    shard(indexed, "the deadline index holds deadlines of keys")?;
    let expiring = keyspace.objects().filter(|(_, object)| object.deadline().is_some()).count();
    shard(expiring == keyspace.deadlines().count(), "the deadline index holds every deadline")?;
    shard(keyspace.counts_are_valid(), "key counts are correct")?;
    let timers = keyspace.iter().map(|(key, stream)| (key, stream.timers()));
    shard(keyspace.timers().matches(timers), "the alarm index holds the alarms of the streams")?;
    shard(keyspace.freed_dead_letters.is_empty(), "dead letters are delivered once their key is free")?;
    for (key, object) in keyspace.objects() {
        let key = &*key;
        let holds = |holds: bool, claim| {
            holds.then_some(()).ok_or_else(|| Violation { claim, key: Some(key.clone()) })
        };
        holds((1..=keyspace.version()).contains(&object.version()), "a key's version has been issued")?;
        let Some(stream) = object.stream() else {
            holds(keyspace.get(key).is_none(), "a key holds a stream or a value")?;
            holds(object.value().is_some_and(Value::is_valid), "a value has members, and is counted")?;
            continue;
        };
        check_stream(stream, blobs, &holds)?;
        for group in stream.groups.values() {
            check_group(group, &holds)?;
        }
    }
    Ok(())
}

type Holds<'a> = &'a dyn Fn(bool, &'static str) -> Result<(), Violation>;

fn check_stream(stream: &Stream, blobs: &dyn Blobs, holds: Holds<'_>) -> Result<(), Violation> {
    let is_valid = stream.entries.is_valid(blobs);
    holds(is_valid.is_ok(), "the host has every cold blob")?;
    holds(is_valid == Ok(true), "blocks are in order and counted")?;
    let top = stream.entries.blocks.tail().map_or(EntryId::MIN, |tail| tail.last);
    let is_consistent = stream.idempotence.as_ref().is_none_or(|idempotence| idempotence.is_valid());
    holds(is_consistent, "idempotent ids and their entries agree")?;
    holds(stream.groups.are_valid(), "the size and the alarms of the groups are correct")?;
    holds(
        stream.policy.as_ref().is_none_or(|state| state.is_valid()),
        "delayed entries are in order and counted",
    )?;
    holds(stream.last_id >= top, "no entry is above the last id")
}

fn check_group(group: &Group, holds: Holds<'_>) -> Result<(), Violation> {
    holds(group.pending.is_valid() && group.consumers.is_valid(), "pending lists are in order")?;
    let has_key = |id| group.pending.order_key_of(id).is_some();
    let have_keys = match group.order_field() {
        Some(_) => group.pending.queued_ids().all(has_key),
        None => {
            (group.is_ordered() || group.pending.order_keys(&EntryId::MIN, &EntryId::MAX).next().is_none())
                && (group.policy.is_none() || group.pending.queued() == 0)
        }
    };
    holds(have_keys, "queued entries are in key queues, which only ORDERFIELD makes")?;
    let mut keys = group.pending.order_keys(&EntryId::MIN, &EntryId::MAX);
    holds(keys.all(|key| group.next_in_order(key).is_none()), "no entry is queued without a reason")?;
    holds(group.is_balanced(), "the account of a group balances")?;
    let are_pending = group.jobs.all().iter().all(|(id, _)| group.pending.get(*id).is_some());
    holds(
        are_pending && group.jobs.is_valid(|id| group.pending.get(id)?.consumer()),
        "a group's jobs are pending and counted",
    )?;
    let owned = group.pending.iter().all(|(id, record)| {
        record.consumer().is_none_or(|consumer| {
            group.consumers.contains(consumer) && group.consumers.get(consumer).pending.contains_key(id)
        })
    });
    holds(owned, "every pending entry is on its consumer's list")?;
    let unowned = usize::try_from(group.pending.unowned()).unwrap_or(usize::MAX);
    let listed: usize = group.consumers.iter().map(|(_, consumer)| consumer.pending.len()).sum();
    holds(listed + unowned == group.pending.len(), "consumers' lists hold pending entries only")
}

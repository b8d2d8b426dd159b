//! Gives up entries, and carries their dead letters to the dead-letter stream.
//!
//! The step that removes an entry from its group also appends the dead letter, posts it to the outbox or holds it. If it can do none
//! of these, the entry stays pending.

use rivermark_types::UnixMillis;
use std::iter::once;

use rivermark_commands::command::{GroupRef, NewEntryId, QueueCommand, ShardPair};
use rivermark_commands::dead_letter::{self, Failure, Reason};
use rivermark_commands::{BlobResult, Blobs, Effect, Fields};
use rivermark_types::limits::OUTBOX_MESSAGE_BYTES_MAX;
use rivermark_types::{EntryId, StreamKey};

use super::create_with_default;
use super::retention::remove_if_acked;
use crate::commands::Change;
use crate::outbox::held::HeldDeadLetter;
use crate::outbox::outgoing::OutboxMessage;
use crate::sizes;
use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::entries::Finder;
use crate::stream::pending::{DELIVERY_COUNT_MAX, NEVER};
use crate::value::Letters;

/// How long an entry waits if its dead letter cannot be sent now.
const RETRY_MS: u64 = 1000;
/// More than a message needs besides the names and fields in it.
const FRAMING_BYTES: usize = 128;

/// The way from one key to another.
#[derive(Clone, Copy)]
pub(super) enum Path {
    SameShard,
    Outbox(ShardPair),
    /// The dead letter waits in the shard until a migration has settled who owns its stream.
    Held,
}

enum Fate {
    Letter(StreamKey, Fields),
    /// The entry stays pending until somebody claims it.
    Park,
    /// The entry is gone.
    Lost,
}

/// `None` while the key is reserved by a move, there is no capacity for the dead letter, or the shard has yet to learn the owners of
/// slots.
pub(super) fn path(change: &Change<'_>, from: &StreamKey, to: &StreamKey) -> Option<Path> {
    let path = choose_path(change, from, to)?;
    let state = &*change.cross_shard;
    let is_free = match path {
        Path::SameShard => state.reservations.of_key(to).is_none(),
        Path::Outbox(shard_pair) => !state.outbox.is_full(shard_pair),
        Path::Held => !state.held.is_full(),
    };
    is_free.then_some(path)
}

/// For a dead letter that has no other place to stay, so that a full outbox takes it too.
pub(super) fn forced_path(change: &Change<'_>, from: &StreamKey, to: &StreamKey) -> Path {
    let is_reserved = change.cross_shard.reservations.of_key(to).is_some();
    choose_path(change, from, to).filter(|_| !is_reserved).unwrap_or(Path::Held)
}

pub(super) fn would_hold(change: &Change<'_>, from: &StreamKey, to: &StreamKey) -> bool {
    matches!(choose_path(change, from, to), Some(Path::Held))
}

fn choose_path(change: &Change<'_>, from: &StreamKey, to: &StreamKey) -> Option<Path> {
    let owner = change.owner(to.slot())?;
    let map = change.migration.map.as_deref();
    let own = map.map(|map| map.shard).or_else(|| change.owner(from.slot()))?;
    // From Detach or Attach until the next map, only the shard itself knows its slots.
    let is_local = if map.is_some() && change.bounds.slot_epoch > 0 {
        change.bounds.own(once(to))
    } else {
        owner == own
    };
    Some(if map.is_some() && change.cross_shard.held.has_any_for(to) {
        Path::Held
    } else if is_local {
        Path::SameShard
    } else if owner == own || map.is_some_and(|map| map.is_fenced(own) || map.is_fenced(owner)) {
        Path::Held
    } else {
        Path::Outbox(ShardPair { from: own, to: owner })
    })
}

/// Applies, posts or holds a command that carries a dead letter. Returns the number of its message if it was posted.
pub(super) fn send(change: &mut Change<'_>, path: Path, command: &QueueCommand) -> BlobResult<Option<u64>> {
    if let QueueCommand::AddDeadLetter { key, source, .. } = command {
        change.keyspace.recent.record_transfer(&source.key, key, false);
    }
    match path {
        Path::SameShard => {
            change.expire(command.key());
            super::apply(change, command).map(|_| None)
        }
        Path::Outbox(shard_pair) => {
            change.effects.push(Effect::StreamPosted);
            Ok(Some(change.cross_shard.outbox.post(shard_pair, OutboxMessage::Part(command.pack()))))
        }
        Path::Held => {
            change
                .cross_shard
                .held
                .push(HeldDeadLetter::new(command.pack()).expect("a redrive is refused, not held"));
            Ok(None)
        }
    }
}

/// Sends the held dead letters that have a receiver now, in order. They use memory already, so a full outbox takes them too.
pub(crate) fn send_held(change: &mut Change<'_>) -> BlobResult<()> {
    for letter in change.cross_shard.held.take() {
        match forced_path(change, &letter.source.key, &letter.to) {
            path @ (Path::SameShard | Path::Outbox(_)) => {
                let command = QueueCommand::unpack_dead_letter(&letter.part).expect("only letters are held");
                send(change, path, &command)?;
            }
            Path::Held => change.cross_shard.held.push(letter),
        }
    }
    Ok(())
}

/// Whether a dead letter fits into an outbox message, in either direction.
pub(super) fn fits(source: &GroupRef, to: &StreamKey, letter: &Fields) -> bool {
    let names = source.key.name().len() + source.group.as_bytes().len() + to.name().len();
    letter.packed().len() + names + FRAMING_BYTES <= OUTBOX_MESSAGE_BYTES_MAX
}

/// Gives up a pending entry of a group with a policy. `new_count` replaces its delivery count. Returns the steps that it took.
pub(crate) fn make_dead_letter(
    change: &mut Change<'_>,
    source: &GroupRef,
    id: EntryId,
    new_count: Option<u64>,
) -> BlobResult<u64> {
    let now = change.stamp;
    let context = change.context;
    let Some(stream) = change.keyspace.get(&source.key) else { return Ok(0) };
    let Some(record) = stream.group(&source.group).and_then(|group| group.pending.get(id)) else {
        return Ok(0);
    };
    let count = new_count.unwrap_or(record.delivery_count);
    let fate = decide(stream, source, id, count, context.blobs)?;
    let path = if let Fate::Letter(to, _) = &fate { path(change, &source.key, to) } else { None };
    let mut stream = change.keyspace.get_mut(&source.key).expect("it was found above");
    let mut group = stream.group_mut(&source.group).expect("it was found above");
    match (fate, path) {
        (Fate::Lost, _) => _ = group.lose(id),
        (Fate::Park, _) if group.jobs.is_removed(id) => _ = group.lose(id),
        (Fate::Park, _) => group.postpone(id, count, NEVER),
        (Fate::Letter(..), None) => group.postpone(id, count, now.plus_ms(RETRY_MS)),
        (Fate::Letter(key, letter), Some(path)) => {
            let unanswered = group.jobs.get(id).map(|job| [&job.superseded, job.expired.as_slice()].concat());
            group.remove_pending(id, End::DeadLettered);
            if let Some(account) = &mut group.account {
                account.note_unanswered(id, unanswered.unwrap_or_default());
                account.note_dead_letters(key.name(), source.key.name(), (id, id));
            }
            if let Some(policy) = &mut group.policy {
                policy.dead_lettered = policy.dead_lettered.saturating_add(1);
            }
            drop(group);
            remove_if_acked(&mut stream, &[id], now, context)?;
            drop(stream);
            change.tally.dead_lettered += 1;
            let steps = sizes::steps_to_copy(letter.packed().len());
            send(change, path, &QueueCommand::AddDeadLetter { key, source: source.clone(), letter })?;
            return Ok(steps);
        }
    }
    Ok(1)
}

fn decide(
    stream: &Stream,
    source: &GroupRef,
    id: EntryId,
    count: u64,
    blobs: &dyn Blobs,
) -> BlobResult<Fate> {
    let group = &stream.groups[&source.group];
    let Some(name) = group.dead_letter() else {
        return Ok(Fate::Park);
    };
    let mut finder = Finder::new(&stream.entries, blobs);
    let (Some(entry), Some(record)) = (group.jobs.entry(id, &mut finder)?, group.pending.get(id)) else {
        return Ok(Fate::Lost);
    };
    let failure = Failure {
        source,
        id,
        reason: match count {
            DELIVERY_COUNT_MAX.. => Reason::Fatal,
            _ if group.jobs.is_removed(id) => Reason::Trimmed,
            _ => Reason::MaxDeliver,
        },
        error: group.jobs.get(id).and_then(|job| job.error.as_deref()),
        // XNACK FATAL overwrites the count of an entry that stays pending.
        deliveries: [count, record.delivery_count]
            .into_iter()
            .find(|count| *count < DELIVERY_COUNT_MAX)
            .unwrap_or(0),
        consumer: record.consumer().map_or(&[][..], |consumer| group.consumers.get(consumer).name.as_bytes()),
    };
    let pairs = entry.pairs();
    let to = StreamKey::new(source.key.database(), name.clone());
    let fields = || pairs.iter().copied();
    let is_dead_letter = dead_letter::own_count(fields()).is_some() && !stream.is_forged(id);
    // Before accounts, a dead letter that fails in turn keeps its origin.
    let keeps_origin = is_dead_letter && group.account.is_none() && !dead_letter::has_error(fields());
    let mut letter = if keeps_origin { Fields::from_pairs(fields()) } else { failure.letter(&pairs) };
    // The job matters more than the text of its error.
    if failure.error.is_some() && !fits(source, &to, &letter) {
        letter = Failure { error: None, ..failure }.letter(&pairs);
    }
    let has_been_there = match group.account {
        Some(_) => is_dead_letter && fields().any(|pair| pair == (dead_letter::STREAM.as_bytes(), name)),
        None => dead_letter::value(letter.iter(), dead_letter::STREAM) == Some(name),
    };
    let would_loop = to == source.key || has_been_there;
    Ok(if would_loop || !fits(source, &to, &letter) { Fate::Park } else { Fate::Letter(to, letter) })
}

/// Adds an entry that must not be refused. If the key holds a value, that keeps it. If the stream cannot take it now, it is kept
/// as a delayed entry that is due.
pub(super) fn append(change: &mut Change<'_>, key: &StreamKey, fields: &Fields) -> BlobResult<()> {
    if change.keyspace.change_value(key, |value| (value.keep_dead_letter(fields), false)).is_some() {
        return Ok(());
    }
    create_with_default(change, key);
    let Change { keyspace, settings, effects, context, stamp, .. } = change;
    let mut stream = keyspace.get_or_create(key);
    stream.append_due(*stamp, u64::MAX, settings, context)?;
    match stream.next_id(&NewEntryId::Auto, *stamp) {
        Ok(id) if !stream.is_suspended() => {
            let id = stream.skip_cancelled(id);
            stream.add(id, fields, settings, context)?;
        }
        _ => keep_as_due(&mut stream, fields, *stamp),
    }
    stream.touch();
    effects.entry_added(key);
    Ok(())
}

/// Appends the dead letters that have waited for values which are gone now.
#[inline]
pub(crate) fn deliver_freed(change: &mut Change<'_>) {
    while let Some((key, letters)) = change.keyspace.freed_dead_letters.pop() {
        deliver(change, &key, &letters);
    }
}

#[cold]
fn deliver(change: &mut Change<'_>, key: &StreamKey, letters: &Letters) {
    // A stream that has replaced the value may end in a cold block, which nobody has fetched.
    if let Some(mut stream) = change.keyspace.get_mut(key) {
        for letter in letters.iter() {
            keep_as_due(&mut stream, letter, change.stamp);
        }
        return;
    }
    for letter in letters.iter() {
        append(change, key, letter).expect("a new stream has no cold blob");
    }
}

fn keep_as_due(stream: &mut Stream, fields: &Fields, now: UnixMillis) {
    let id =
        (now.get()..).find_map(|ms| stream.next_delayed_id(ms)).expect("a stream has fewer entries than ids");
    stream.change_policy(|state| state.delay(id, fields));
}

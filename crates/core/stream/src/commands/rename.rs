//! RENAME, RENAMENX, COPY and RESTORE, which put a stream or a value under a key.

use rivermark_commands::Effect;
use rivermark_commands::NoBlobs;
use rivermark_commands::command::{CopyKey, IfExists, Rename, Restore};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::{StreamKey, versions};

use super::Change;
use super::keys::remove;
use super::version::open_accounts;
use crate::keyspace::object::Object;
use crate::snapshot::{dump_version, undump};
use crate::stream::account::End;

/// RENAME and RENAMENX. The key keeps its deadline.
pub(super) fn rename(change: &mut Change<'_>, command: &Rename) -> Outcome {
    if !change.keyspace.contains(&command.from) {
        return Outcome::Rejected(Rejection::NoSuchKey);
    }
    match (command.if_exists, change.keyspace.contains(&command.to)) {
        (IfExists::Keep, true) => return Outcome::Integer(0),
        (IfExists::Replace, _) if command.from == command.to => return Outcome::Done,
        _ => {}
    }
    let object = change.keyspace.take(&command.from).expect("the key was found above");
    change.effects.push(Effect::KeyRemoved(command.from.clone()));
    put(change, &command.to, object);
    match command.if_exists {
        IfExists::Replace => Outcome::Done,
        IfExists::Keep => Outcome::Integer(1),
    }
}

/// COPY. The outcome is 1, or 0 if there is nothing to copy or the target exists and must be kept.
pub(super) fn copy(change: &mut Change<'_>, command: &CopyKey) -> Outcome {
    let object = change.keyspace.object(&command.from);
    change.tally.count_lookup(object.is_some());
    let Some(object) = object else { return Outcome::Integer(0) };
    if command.if_exists == IfExists::Keep && change.keyspace.contains(&command.to) {
        return Outcome::Integer(0);
    }
    put(change, &command.to, object.copied(change.version()));
    change.note_shared_blobs();
    Outcome::Integer(1)
}

/// RESTORE. If the deadline is in the past, the key is missing afterwards.
pub(super) fn restore(change: &mut Change<'_>, command: &Restore) -> Outcome {
    if command.if_exists == IfExists::Keep && change.keyspace.contains(&command.key) {
        return Outcome::Rejected(Rejection::KeyExists);
    }
    // Replicas of earlier releases cannot read such a payload.
    if change.version() < dump_version(&command.payload) {
        return Outcome::Rejected(Rejection::PayloadInvalid);
    }
    let Ok(mut object) = undump(&command.payload, change.context) else {
        return Outcome::Rejected(Rejection::PayloadInvalid);
    };
    object.set_deadline(command.deadline.map(|deadline| deadline.time(change.stamp)));
    if let Object::Stream(stream) = &mut object {
        // Under another name it is a copy, and the dead letters stay the original's.
        stream.retain_origins(|origin| origin.stream == command.key.name());
        if change.version() >= versions::ACCOUNTS {
            // The lag that Redis has stored may be wrong or unknown.
            stream.begin_counting();
            let uncounted = stream.groups.iter().filter(|(_, group)| group.account.is_none());
            for name in uncounted.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                stream.recount(&name, End::Lost, &NoBlobs).expect("nothing of a payload is cold");
            }
        }
    }
    put(change, &command.key, object);
    Outcome::Done
}

/// Stores a stream or a value under a key. The effect makes readers that wait for the key look at it again. If the deadline
/// has passed, the key is missing afterwards.
pub(crate) fn put(change: &mut Change<'_>, key: &StreamKey, object: impl Into<Object>) {
    let mut object = object.into();
    let is_alive = object.view().is_alive_at(change.stamp);
    match &mut object {
        Object::Stream(stream) if is_alive => {
            if change.version() >= versions::QUEUES {
                stream.begin_counting();
            }
            if change.version() >= versions::ACCOUNTS {
                open_accounts(key, stream);
            }
            change.effects.entry_added(key);
        }
        // A backup may have dead letters that wait for a value which has expired since.
        Object::Value(value) if !is_alive => {
            remove(change, key);
            change
                .keyspace
                .freed_dead_letters
                .extend(value.take_dead_letters().map(|it| (key.detached(), it)));
        }
        Object::Value(_) if change.keyspace.get(key).is_none() => {}
        _ => _ = remove(change, key),
    }
    if is_alive {
        if object.view().value().is_some_and(|value| value.value_type().has_blocking_pops()) {
            change.effects.entry_added(key);
        }
        change.keyspace.put(key, object);
    }
}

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
use crate::sizes::{steps_of_bytes, steps_of_records};
use crate::snapshot::{dump_version, undump};
use crate::stream::account::End;
use crate::view::View;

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
    let decoded = match change.keyspace.prepared.get(&command.payload) {
        Some(value) => Ok(value.into()),
        None => undump(&command.payload, change.context),
    };
    let Ok(mut object) = decoded else {
        return Outcome::Rejected(Rejection::PayloadInvalid);
    };
    object.set_deadline(command.deadline.map(|deadline| deadline.time(change.stamp)));
    if let Object::Stream(stream) = &mut object {
        // No DUMP has an identity, but a client can write any payload.
        stream.identity = None;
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

pub(super) fn restore_steps(view: &View<'_>, Restore { payload, .. }: &Restore) -> u64 {
    if view.keyspace.prepared.get(payload).is_some() {
        steps_of_bytes(payload.len())
    } else {
        steps_of_records(payload.len())
    }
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::command::{ListWrite, Settings, ValueCommand, ValueWrite};
    use rivermark_commands::{Command, Query};
    use rivermark_types::{DatabaseIndex, UnixMillis, versions};

    use super::*;
    use crate::{Machine, commands};

    #[test]
    fn a_prepared_restore_is_light_and_has_the_same_result() {
        let now = UnixMillis::default();
        let key = StreamKey::new(DatabaseIndex::default(), "list".into());
        let apply = |machine: &mut Machine, command: &Command| {
            machine.change(now, &NoBlobs, |change, _| commands::apply(change, command)).expect("no blobs").0
        };
        let [mut source, mut plain, mut prepared] = [(); 3].map(|()| {
            let mut machine = Machine::new(Settings::default());
            apply(&mut machine, &Command::Version(versions::PREPARED_RESTORE));
            machine
        });
        let write =
            ValueWrite::List(ListWrite::PushBack((0..100_000).map(|n| Bytes::from(n.to_string())).collect()));
        apply(&mut source, &Command::Value(Box::new(ValueCommand { key: key.clone(), write })));
        let Ok(Outcome::Bytes(payload)) = source.try_query(now, &Query::Dump(key.clone()), &NoBlobs) else {
            panic!("no dump")
        };
        let prepare = Query::PrepareRestore(key.clone(), payload.clone());
        prepared.clone_for(&prepare).try_query(now, &prepare, &NoBlobs).expect("no blobs");

        let restore = Command::Restore(Restore { key, deadline: None, payload, if_exists: IfExists::Keep });
        assert!(plain.is_heavy(&restore) && !prepared.is_heavy(&restore));
        assert_eq!(
            [apply(&mut plain, &restore), apply(&mut prepared, &restore)],
            [Outcome::Done, Outcome::Done]
        );
        assert_eq!(plain.digest(), prepared.digest());
    }
}

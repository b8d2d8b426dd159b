//! RENAME, RENAMENX, COPY and RESTORE, which put a stream under a key.

use rivermark_commands::Effect;
use rivermark_commands::NoBlobs;
use rivermark_commands::command::{CopyKey, Deadline, IfExists, Rename, Restore};
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_types::{StreamKey, UnixMillis, versions};

use super::Change;
use super::keys::remove;
use super::version::open_accounts;
use crate::snapshot::{dump_version, undump};
use crate::stream::Stream;
use crate::stream::account::End;

/// RENAME and RENAMENX. The stream keeps its deadline.
pub(super) fn rename(change: &mut Change<'_>, command: &Rename) -> Outcome {
    if change.keyspace.get(&command.from).is_none() {
        return Outcome::Rejected(Rejection::NoSuchKey);
    }
    let exists = change.keyspace.get(&command.to).is_some();
    match (command.if_exists, exists) {
        (IfExists::Keep, true) => return Outcome::Integer(0),
        (IfExists::Replace, _) if command.from == command.to => return Outcome::Done,
        _ => {}
    }
    let stream = change.keyspace.take(&command.from).expect("the key was found above");
    change.effects.push(Effect::KeyRemoved(command.from.clone()));
    put(change, &command.to, stream);
    match command.if_exists {
        IfExists::Replace => Outcome::Done,
        IfExists::Keep => Outcome::Integer(1),
    }
}

/// COPY. The outcome is 1, or 0 if there is nothing to copy or the target exists and must be kept.
pub(super) fn copy(change: &mut Change<'_>, command: &CopyKey) -> Outcome {
    let stream = change.keyspace.get(&command.from);
    change.tally.count_lookup(stream.is_some());
    let Some(stream) = stream else { return Outcome::Integer(0) };
    if command.if_exists == IfExists::Keep && change.keyspace.get(&command.to).is_some() {
        return Outcome::Integer(0);
    }
    put(change, &command.to, stream.copied(change.version()));
    change.note_shared_blobs();
    Outcome::Integer(1)
}

/// RESTORE. If the deadline is in the past, the key is missing afterwards.
pub(super) fn restore(change: &mut Change<'_>, command: &Restore) -> Outcome {
    if command.if_exists == IfExists::Keep && change.keyspace.get(&command.key).is_some() {
        return Outcome::Rejected(Rejection::KeyExists);
    }
    // Replicas of earlier releases cannot read such a payload.
    if change.version() < dump_version(&command.payload) {
        return Outcome::Rejected(Rejection::PayloadInvalid);
    }
    let Ok(mut stream) = undump(&command.payload, change.context) else {
        return Outcome::Rejected(Rejection::PayloadInvalid);
    };
    let stamp = i64::try_from(change.stamp.get()).unwrap_or(i64::MAX);
    let at = command.deadline.map(|deadline| match deadline {
        Deadline::InMs(ms) => stamp.saturating_add(ms),
        Deadline::AtUnixMs(ms) => ms,
    });
    stream.deadline = at.map(|at| UnixMillis::new(u64::try_from(at).unwrap_or(0)));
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
    put(change, &command.key, stream);
    Outcome::Done
}

/// Stores a stream under a key. The effect makes readers that wait for the key look at the new stream. If the stream's
/// deadline has passed, the key is missing afterwards.
pub(crate) fn put(change: &mut Change<'_>, key: &StreamKey, mut stream: Stream) {
    if stream.deadline.is_some_and(|deadline| deadline <= change.stamp) {
        remove(change, key);
        return;
    }
    if change.version() >= versions::QUEUES {
        stream.begin_counting();
    }
    if change.version() >= versions::ACCOUNTS {
        open_accounts(key, &mut stream);
    }
    change.keyspace.put(key, stream);
    change.effects.entry_added(key);
}

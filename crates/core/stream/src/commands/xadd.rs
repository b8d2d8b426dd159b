//! XADD.

use rivermark_commands::command::{IdempotentId, MissingKey, NewEntryId, Settings, XAdd};
use rivermark_commands::dead_letter::has_origin;
use rivermark_commands::outcome::{Outcome, Rejection};
use rivermark_commands::{BlobResult, Fields};
use rivermark_types::{EntryId, UnixMillis, versions};

use super::Change;
use super::queue::create_with_default;
use super::queue::delay::delayed_id;
use crate::keyspace::StreamMut;
use crate::stream::trim::Trimmer;

/// Adds an entry, then trims, which may remove the new entry itself (`MAXLEN 0`).
pub(super) fn apply(change: &mut Change<'_>, command: &XAdd) -> BlobResult<Outcome> {
    let version = change.version();
    let copy_limits = change.copy_limits(command.key.database());
    let guards_imports = change.guards_imports();
    let is_created = command.missing_key == MissingKey::Create && create_with_default(change, &command.key);
    let Change {
        keyspace,
        settings,
        effects,
        context,
        stamp,
        trim_budget,
        is_admitted,
        is_import,
        time_epoch,
        ..
    } = change;
    let added = keyspace.change(&command.key, command.missing_key, |mut stream: StreamMut<'_>| {
        let pair = command.id.idempotent_id();
        if let Some(id) = pair.and_then(|pair| added_before(&mut stream, pair, *stamp, settings)) {
            return Ok(Outcome::EntryId(id));
        }
        let load = command.id.load();
        if load.is_some_and(|batch| !stream.idempotence_mut().loads.admits(batch)) {
            return Ok(Outcome::Rejected(Rejection::LoadExpired));
        }
        let mut delayed = None;
        if stream.policy.is_some() {
            delayed = match delayed_id(&stream, command, *stamp, version) {
                Ok(delayed) => delayed,
                Err(rejection) => return Ok(Outcome::Rejected(rejection)),
            };
            // Entries that are due would lose their ids if this one came first.
            if delayed.is_none() && stream.append_due(*stamp, u64::MAX, settings, context)? > 0 {
                stream.touch();
            }
        }
        let id = match delayed.map_or_else(|| stream.next_id(&command.id, *stamp), Ok) {
            Ok(id) if stream.policy.is_none() || matches!(command.id, NewEntryId::Exact(_)) => id,
            Ok(id) => stream.skip_cancelled(id),
            Err(rejection) => return Ok(Outcome::Rejected(rejection)),
        };
        let mut trimmer = command.trim.as_ref().map(|trim| Trimmer {
            trim,
            settings,
            version,
            copy_limits,
            guards_imports,
            context,
        });
        let appended = delayed.is_none().then_some(id);
        if stream.enforces_full_error(guards_imports)
            && stream.is_full(appended, &command.fields, trimmer.as_ref(), context.blobs)?
        {
            if !*is_admitted {
                return Ok(Outcome::Rejected(Rejection::QueueFull));
            }
            // The stream has filled up since the admission. It exceeds its limit rather than lose a job.
            trimmer = None;
        }
        match delayed {
            Some(id) => delay(&mut stream, id, &command.fields, *stamp, version),
            None => stream.add(id, &command.fields, settings, context)?,
        }
        if *is_import {
            stream.drop_passed_delayed(*stamp);
        }
        if has_origin(&command.fields) && version >= versions::ACCOUNTS && !stream.is_importing() {
            stream.record_imitation(id);
        }
        if let Some(pair) = pair {
            let idempotence = stream.idempotence_mut();
            if delayed.is_some() || **time_epoch > 0 && id.ms > stamp.get() {
                idempotence.insert_delayed(pair, id, *stamp, settings);
            } else {
                idempotence.insert(pair, id, settings);
            }
            idempotence.added += 1;
            if let Some(batch) = load {
                idempotence.count_loaded(pair, batch);
            }
        }
        let outcome = match trimmer {
            Some(trimmer) => trim_budget.trim(&trimmer, (&command.key, &mut stream), Some(id))?.1,
            None => Outcome::EntryId(id),
        };
        stream.touch();
        effects.entry_added(&command.key);
        Ok(outcome)
    });
    // Only a default policy makes a new stream refuse an entry.
    if is_created && matches!(added, Some(Ok(Outcome::Rejected(_)))) {
        keyspace.remove_unrecorded(&command.key);
    }
    added.unwrap_or(Ok(Outcome::Nil))
}

/// The entry that was already added under the idempotent id, even if it has been deleted since. Such a
/// command does not change the stream any further, so clients that watch the key do not notice it.
fn added_before(
    stream: &mut StreamMut<'_>,
    pair: &IdempotentId,
    stamp: UnixMillis,
    settings: &Settings,
) -> Option<EntryId> {
    let idempotence = stream.idempotence_mut();
    idempotence.forget_old(stamp, settings);
    let id = idempotence.find(pair)?;
    idempotence.duplicates += 1;
    Some(id)
}

fn delay(stream: &mut StreamMut<'_>, id: EntryId, fields: &Fields, now: UnixMillis, version: u32) {
    let offset_ms = stream.next_delay_offset_ms(now);
    stream.change_policy(|state| {
        if state.head.extension.delays_since_ms == 0 && version >= versions::ACCOUNTS {
            state.head.extension.delays_since_ms = now.get();
        }
        state.head.delay_offset_ms = offset_ms;
        state.delay(id, fields);
    });
}

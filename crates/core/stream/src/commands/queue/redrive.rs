//! XGROUP REDRIVE. The dead-letter stream's shard decides: the step that deletes a dead letter also sends it, so two redrives never
//! send the same one.

use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_commands::dead_letter::{self, Origin, job_id, original_fields, original_id};
use rivermark_commands::{BlobResult, Blobs, Fields, Outcome, Rejection};
use rivermark_types::{EntryId, StreamKey};

use super::dead_letters::{self, Path, fits, path, send};
use crate::commands::Change;
use crate::queries::integer;
use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::group_policy::selection::order_key_of;
use crate::stream::jobs::Presence;

/// `origins` is `None` for the command of version 8.
pub(super) fn take(
    change: &mut Change<'_>,
    key: &StreamKey,
    source: &GroupRef,
    origins: Option<&[Origin]>,
    ids: &[EntryId],
) -> BlobResult<Outcome> {
    if dead_letters::would_hold(change, key, &source.key) {
        return Ok(Outcome::Rejected(Rejection::Fenced));
    }
    let mut taken = 0;
    let mut last_message = None;
    for id in ids {
        let Some(path) = path(change, key, &source.key).filter(|path| !matches!(path, Path::Held)) else {
            break;
        };
        let Some(mut stream) = change.keyspace.get_mut(key) else { break };
        let mut finder = Finder::new(&stream.entries, change.context.blobs);
        let letter = finder.get(*id)?.map(|entry| Fields::from_pairs(entry.fields().collect::<Vec<_>>()));
        let is_of_group = |letter: &Fields| {
            let job = origins.map_or_else(
                || original_id(letter.iter(), source),
                |origins| job_id(letter.iter(), source, origins),
            );
            job.is_some() && !stream.is_forged(*id) && fits(source, key, letter)
        };
        let Some(letter) = letter.filter(is_of_group) else { continue };
        stream.delete(*id, change.context)?;
        stream.count_deleted(&mut [*id]);
        stream.touch();
        drop(stream);
        change.keyspace.recent.record_transfer(key, &source.key, true);
        let target = source.clone();
        let from = key.clone();
        let command = match origins {
            Some(_) => QueueCommand::RequeueJob { target, from, letter },
            None => QueueCommand::Requeue { target, from, letter },
        };
        last_message = send(change, path, &command)?;
        taken += 1;
    }
    Ok(Outcome::Posted { numbers: last_message.into_iter().collect(), own: vec![integer(taken)] })
}

/// Gives the group its own copy of the job. If the group cannot take it any more, the dead letter goes back.
pub(super) fn requeue_job(
    change: &mut Change<'_>,
    target: &GroupRef,
    from: &StreamKey,
    letter: &Fields,
) -> BlobResult<()> {
    let watchers = change.metadata_watchers();
    let fields = original_fields(letter);
    let original =
        dead_letter::value(letter.iter(), dead_letter::ID).and_then(|id| EntryId::parse(id, 0).ok());
    let stream = change.keyspace.get(&target.key).filter(|stream| !stream.is_suspended());
    let found = stream.and_then(|stream| Some((stream, stream.group(&target.group)?)));
    let id = match found.filter(|(_, group)| group.owns_jobs()).zip(original) {
        Some(((stream, group), id)) => id_for(stream, group, id, &fields, change.context.blobs)?,
        None => None,
    };
    let Some(id) = id else {
        let back =
            QueueCommand::AddDeadLetter { key: from.clone(), source: target.clone(), letter: letter.clone() };
        return send(change, dead_letters::forced_path(change, &target.key, from), &back).map(drop);
    };
    let mut stream = change.keyspace.get_mut(&target.key).expect("it was found above");
    stream.last_id = stream.last_id.max(id);
    stream.count_change(watchers);
    let mut group = stream.group_mut(&target.group).expect("it was found above");
    // After XGROUP SETID, it may be pending again, and even have a consumer.
    let record = group.pending.get(id).copied();
    group.pass(1);
    group.book(End::Discarded, record.is_some().into());
    match (record, group.order().and_then(|order| order_key_of(fields.iter(), &order))) {
        (None, Some(order_key)) => group.enqueue(id, order_key),
        (Some(record), _) if record.consumer().is_some() || record.is_queued() => {}
        _ => group.release(id, 0),
    }
    let mut unanswered =
        group.account.as_mut().map(|account| account.take_unanswered(id)).unwrap_or_default();
    group.change_job(id, |job| {
        job.presence = Presence::Redriven;
        job.fields = Some(fields);
        job.expired = unanswered.pop().or(job.expired);
        job.superseded.extend(unanswered);
    });
    if let Some(order_key) = group.pending.order_key_of(id) {
        group.advance(order_key);
    }
    Ok(())
}

/// A stream that was recreated may have another entry under the job's id, or get one. Then the job takes the next free id.
fn id_for(
    stream: &Stream,
    group: &Group,
    id: EntryId,
    fields: &Fields,
    blobs: &dyn Blobs,
) -> BlobResult<Option<EntryId>> {
    let is_free = match group.jobs.entry(id, &mut Finder::new(&stream.entries, blobs))? {
        Some(entry) => entry.pairs().into_iter().eq(fields.iter()),
        None => id <= stream.last_id && group.pending.get(id).is_none(),
    };
    let last_pending = group.pending.edges().map_or(EntryId::MIN, |(_, last)| last);
    Ok(if is_free { Some(id) } else { stream.last_id.max(last_pending).successor() })
}

/// The command of version 8, which relies on the stream for the job's fields.
pub(super) fn requeue(
    change: &mut Change<'_>,
    target: &GroupRef,
    from: &StreamKey,
    letter: &Fields,
) -> BlobResult<()> {
    let (watchers, Some(id)) = (change.metadata_watchers(), original_id(letter.iter(), target)) else {
        return Ok(());
    };
    let stream = change.keyspace.get(&target.key).filter(|stream| !stream.is_suspended());
    if stream.and_then(|stream| stream.group(&target.group)).is_some_and(|group| group.account.is_some()) {
        return requeue_job(change, target, from, letter);
    }
    let fields = original_fields(letter);
    let has_original = match stream.filter(|stream| stream.group(&target.group).is_some()) {
        // A stream that was recreated may have another entry under the id.
        Some(stream) => Finder::new(&stream.entries, change.context.blobs)
            .get(id)?
            .is_some_and(|entry| entry.fields().eq(fields.iter())),
        // The group cannot take it any more, so it goes back.
        None if let Some(path) = path(change, &target.key, from) => {
            let back = QueueCommand::AddDeadLetter {
                key: from.clone(),
                source: target.clone(),
                letter: letter.clone(),
            };
            return send(change, path, &back).map(drop);
        }
        None => false,
    };
    if !has_original {
        return dead_letters::append(change, &target.key, &fields);
    }
    let mut stream = change.keyspace.get_mut(&target.key).expect("it was found above");
    stream.count_change(watchers);
    let mut group = stream.group_mut(&target.group).expect("it was found above");
    // After XGROUP SETID, a consumer may have it again.
    if group.pending.get(id).is_none_or(|record| record.consumer().is_none()) {
        group.release(id, 0);
    }
    Ok(())
}

//! XGROUP REDRIVE. The dead-letter stream's shard decides: the step that deletes a letter also sends it, so two redrives never
//! send the same one.

use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_commands::dead_letter::{original_fields, original_id};
use rivermark_commands::{BlobResult, Fields, Outcome, Rejection};
use rivermark_types::{EntryId, StreamKey};

use super::letters::{self, Path, fits, path, send};
use crate::commands::{Change, integer};
use crate::stream::entries::Finder;

pub(super) fn take(
    change: &mut Change<'_>,
    key: &StreamKey,
    source: &GroupRef,
    ids: &[EntryId],
) -> BlobResult<Outcome> {
    if letters::would_hold(change, key, &source.key) {
        return Ok(Outcome::Rejected(Rejection::Fenced));
    }
    let (mut taken, mut last_message) = (0, None);
    for id in ids {
        let Some(path) = path(change, key, &source.key).filter(|path| !matches!(path, Path::Held)) else {
            break;
        };
        let Some(mut stream) = change.keyspace.get_mut(key) else { break };
        let mut finder = Finder::new(&stream.entries, change.context.blobs);
        let letter = finder.get(*id)?.map(|entry| Fields::from_pairs(entry.fields().collect::<Vec<_>>()));
        let is_of_group =
            |letter: &Fields| original_id(letter.iter(), source).is_some() && fits(source, key, letter);
        let Some(letter) = letter.filter(is_of_group) else { continue };
        stream.delete(*id, change.context)?;
        stream.count_deleted(&mut [*id]);
        stream.touch();
        drop(stream);
        last_message =
            send(change, path, &QueueCommand::Requeue { target: source.clone(), from: key.clone(), letter })?;
        taken += 1;
    }
    Ok(Outcome::Posted { numbers: last_message.into_iter().collect(), own: vec![integer(taken)] })
}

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
    let fields = original_fields(letter);
    let has_original = match stream.filter(|stream| stream.group(&target.group).is_some()) {
        // A stream that was recreated may have another entry under the id.
        Some(stream) => Finder::new(&stream.entries, change.context.blobs)
            .get(id)?
            .is_some_and(|entry| entry.fields().eq(fields.iter())),
        // The group cannot take it any more, so it goes back.
        None if let Some(path) = path(change, &target.key, from) => {
            let back =
                QueueCommand::AddLetter { key: from.clone(), source: target.clone(), letter: letter.clone() };
            return send(change, path, &back).map(drop);
        }
        None => false,
    };
    if !has_original {
        return letters::append(change, &target.key, &fields);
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

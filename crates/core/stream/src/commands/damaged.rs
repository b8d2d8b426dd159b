//! Gives up entries that no replica can read: by XDELDAMAGED, or by an amendment if a committed log entry needs them.

use rivermark_commands::command::{Amend, XDelDamaged};
use rivermark_commands::outcome::Loss;
use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Outcome, Rejection};

use crate::commands::Change;
use crate::stream::Stream;
use crate::stream::entries::Span;

/// XDELDAMAGED. It is rejected if its range has only a part of a damaged one.
pub(super) fn delete(
    change: &mut Change<'_>,
    XDelDamaged { key, start, end }: &XDelDamaged,
) -> BlobResult<Outcome> {
    let Some(mut stream) = change.keyspace.get_mut(key) else {
        return Ok(Outcome::Rejected(Rejection::NoSuchKey));
    };
    let ranges: Vec<_> =
        stream.remaining_damage().filter(|(first, last)| start <= last && first <= end).collect();
    if let Some(&(first, last)) = ranges.iter().find(|(first, last)| first < start || end < last) {
        return Ok(Outcome::Rejected(Rejection::EntriesDamaged(first, last)));
    }
    let lost_by_groups =
        |stream: &Stream| Vec::from_iter(stream.groups.values().map(|group| stream.account_of(group).lost));
    let before = lost_by_groups(&stream);
    let mut loss = Loss::default();
    for (first, last) in ranges {
        let removed = stream.lose_entries(first, last, change.context)?;
        loss.entries += removed;
        if removed > 0 {
            loss.ranges.push((first, last));
        }
    }
    let lost =
        lost_by_groups(&stream).into_iter().zip(before).map(|(after, before)| after.wrapping_sub(before));
    loss.groups = stream.groups.keys().cloned().zip(lost).collect();
    if loss.entries > 0 {
        stream.touch();
        drop(stream);
        change.record_loss(Some(key.database()));
    }
    Ok(Outcome::Loss(Box::new(loss)))
}

/// An amendment in its own place in the log. Reads with a COUNT that were replayed without the lost entries have gone that much
/// further than they did for their clients. So the groups get that many entries again.
pub(super) fn rewind(change: &mut Change<'_>, amendment: &Amend) -> BlobResult<Outcome> {
    for range in &amendment.ranges {
        change.record_loss(Some(range.key.database()));
        let (Some(mut stream), Some(from)) = (change.keyspace.get_mut(&range.key), range.last.successor())
        else {
            continue;
        };
        for name in stream.groups.keys().filter(|_| !range.is_arriving).cloned().collect::<Vec<_>>() {
            let before = range
                .delivered
                .iter()
                .find(|(group, _)| *group == name)
                .map_or(0, |(_, delivered)| *delivered);
            let group = &stream.groups[&name];
            let count =
                group.counts.map_or(0, |counts| counts.delivered.saturating_sub(before)).min(range.entries);
            let span = Span { from, to: group.last_id, count, direction: Direction::Backward };
            let mut cursor = None;
            stream.entries.visit(span, change.context.blobs, |entry| {
                cursor = entry.id.predecessor();
                true
            })?;
            let Some(cursor) = cursor else { continue };
            stream.group_mut(&name).expect("it was just listed").entries_read = None;
            stream.set_cursor(&name, cursor, change.context.blobs)?;
            change.effects.entry_added(&range.key);
        }
    }
    Ok(Outcome::Done)
}

//! Gives up entries that no replica can read: by XDELDAMAGED, or by an amendment if a committed log entry needs them.

use std::collections::BTreeSet;

use rivermark_commands::command::{Amend, AmendedRange, QueueCommand, XDelDamaged};
use rivermark_commands::outcome::Loss;
use rivermark_commands::query::Direction;
use rivermark_commands::{
    BlobLocation, BlobResult, Blobs, CachedOnly, Outcome, Part, PartBuilder, Rejection,
};
use rivermark_types::limits::BATCH_COMMANDS_MAX;
use rivermark_types::{BlobRef, EntryId, SessionId, versions};

use super::Change;
use crate::history::locate_around_in;
use crate::machine::Machine;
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
    let (before, mut loss) = (lost_by_groups(&stream), Loss::default());
    for (first, last) in ranges {
        let removed = stream.lose_entries(first, last, change.context)?;
        loss.entries += removed;
        loss.ranges.extend((removed > 0).then_some((first, last)));
    }
    let lost =
        lost_by_groups(&stream).into_iter().zip(before).map(|(after, before)| after.wrapping_sub(before));
    loss.groups = stream.groups.keys().cloned().zip(lost).collect();
    if loss.entries > 0 {
        stream.touch();
    }
    Ok(Outcome::Loss(Box::new(loss)))
}

/// An amendment in its own place in the log. Reads with a COUNT that were replayed without the lost entries have gone that much
/// further than they did for their clients. So the groups get that many entries again.
pub(super) fn rewind(change: &mut Change<'_>, amendment: &Amend) -> BlobResult<Outcome> {
    for range in &amendment.ranges {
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
            let (span, mut cursor) =
                (Span { from, to: group.last_id, count, direction: Direction::Backward }, None);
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

impl Machine {
    /// The range around these entries that the log has recorded as damaged on every replica.
    pub fn recorded_range(
        &self,
        BlobLocation { key, first, last }: &BlobLocation,
    ) -> Option<(EntryId, EntryId)> {
        self.keyspace.get(key)?.damaged().iter().copied().find(|range| range.0 <= *first && *last <= range.1)
    }

    /// The commands that record these ranges, which are in the order of keys, unless the log has them already.
    pub fn unrecorded_damage(&self, lost: &[BlobLocation], blobs: &dyn Blobs) -> Option<Part> {
        let missing = lost.chunk_by(|one, next| one.key == next.key).filter_map(|same| {
            let stream = self.keyspace.get(&same[0].key).filter(|_| self.version() >= versions::ACCOUNTS)?;
            // The list may be older than the removal of a range.
            let is_left = |(first, last): &(EntryId, EntryId)| {
                stream.entries.count_between(*first, *last, 1, &CachedOnly(blobs)) > 0
            };
            let ranges: Vec<_> = same.iter().map(|lost| (lost.first, lost.last)).collect();
            let ranges: Vec<_> = if ranges == stream.damaged() {
                return None;
            } else {
                ranges.into_iter().filter(is_left).collect()
            };
            (!ranges.is_empty() && ranges != stream.damaged())
                .then(|| QueueCommand::SetDamaged { key: same[0].key.clone(), ranges })
        });
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        missing.take(BATCH_COMMANDS_MAX).for_each(|command| part.push(&command.into()));
        Some(part.finish()).filter(|part| part.count > 0)
    }

    /// See [`rivermark_commands::StateMachine::amendment`].
    pub(crate) fn plan_amendment(
        &self,
        index: u64,
        blob: BlobRef,
        lost: &BTreeSet<BlobRef>,
        blobs: &dyn Blobs,
    ) -> Option<Amend> {
        let stored = self.keyspace.iter().map(|(key, stream)| (key, stream, false));
        let streams = stored.chain(self.cross_shard.inbox.streams().map(|(key, stream)| (key, stream, true)));
        let ranges = streams.filter_map(|(key, stream, is_arriving)| {
            let BlobLocation { key, first, last } = locate_around_in(key, stream, blob, lost, blobs)?;
            let delivered = stream.groups.iter().map(|(name, group)| {
                let before = group.counts.map_or(0, |counts| counts.delivered);
                (name.clone(), if group.last_id < last { before } else { u64::MAX })
            });
            let entries = stream.entries.count_between(first, last, u64::MAX, blobs);
            Some(AmendedRange { key, is_arriving, first, last, entries, delivered: delivered.collect() })
        });
        let amendment = Amend { index, blob, ranges: ranges.collect() };
        (!amendment.ranges.is_empty() && self.clone().remove_amended(&amendment, blobs).is_ok())
            .then_some(amendment)
    }

    /// See [`rivermark_commands::StateMachine::amend`]. No key gets a new version, or a replayed WATCH would fail.
    pub(crate) fn remove_amended(&mut self, amendment: &Amend, blobs: &dyn Blobs) -> BlobResult<()> {
        let remove = |change: &mut Change<'_>, range: &AmendedRange| {
            let context = change.context;
            let lose = |stream: &mut Stream| stream.lose_entries(range.first, range.last, context).map(drop);
            if !range.is_arriving {
                return change.keyspace.get_mut(&range.key).map_or(Ok(()), |mut stream| lose(&mut stream));
            }
            let arriving = change
                .cross_shard
                .inbox
                .arriving
                .values_mut()
                .filter_map(|arriving| arriving.object.as_mut());
            arriving
                .filter(|(key, _)| *key == range.key)
                .filter_map(|(_, it)| it.stream_mut())
                .try_for_each(lose)
        };
        self.change(self.last_stamp, blobs, |change, _| {
            amendment.ranges.iter().try_for_each(|range| remove(change, range))
        })
        .map(drop)
    }
}

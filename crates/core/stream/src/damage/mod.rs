//! Entries that no replica can read: where they are, how the log records them, and how an amendment removes them.

pub(crate) mod replay;

use std::collections::BTreeSet;

use rivermark_commands::command::{Amend, AmendedRange, QueueCommand};
use rivermark_commands::{BlobLocation, BlobResult, Blobs, CachedOnly, Part, PartBuilder};
use rivermark_types::limits::BATCH_COMMANDS_MAX;
use rivermark_types::{BlobRef, EntryId, SessionId, versions};

use crate::commands::Change;
use crate::history::locate_around_in;
use crate::machine::Machine;
use crate::stream::Stream;

/// In each stream that needs a blob, the run of entries that lie in it and in its neighbours among `others`.
pub fn locate_around(
    machine: &Machine,
    blob: BlobRef,
    others: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Vec<BlobLocation> {
    machine
        .streams_with_history()
        .filter_map(|(key, stream)| locate_around_in(key, stream, blob, others, blobs))
        .collect()
}

/// The range around these entries that the log has recorded as damaged on every replica.
pub fn recorded_range(
    machine: &Machine,
    BlobLocation { key, first, last }: &BlobLocation,
) -> Option<(EntryId, EntryId)> {
    machine.keyspace.get(key)?.damaged().iter().copied().find(|range| range.0 <= *first && *last <= range.1)
}

/// The commands that record these ranges, which are in the order of keys, unless the log has them already.
pub fn unrecorded_damage(machine: &Machine, lost: &[BlobLocation], blobs: &dyn Blobs) -> Option<Part> {
    if machine.version() < versions::ACCOUNTS {
        return None;
    }
    let missing = lost.chunk_by(|one, next| one.key == next.key).filter_map(|same| {
        let stream = machine.keyspace.get(&same[0].key)?;
        // The list may be older than the removal of a range.
        let is_left = |(first, last): &(EntryId, EntryId)| {
            stream.entries.count_between(*first, *last, 1, &CachedOnly(blobs)) > 0
        };
        let mut ranges: Vec<_> = same.iter().map(|lost| (lost.first, lost.last)).collect();
        if ranges != stream.damaged() {
            ranges.retain(is_left);
        }
        if ranges.is_empty() || ranges == stream.damaged() {
            return None;
        }
        Some(QueueCommand::SetDamaged { key: same[0].key.clone(), ranges })
    });
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    for command in missing.take(BATCH_COMMANDS_MAX) {
        part.push(&command.into());
    }
    Some(part.finish()).filter(|part| part.count > 0)
}

/// See [`rivermark_commands::Tiered::plan_amendment`].
pub(crate) fn plan_amendment(
    machine: &Machine,
    index: u64,
    blob: BlobRef,
    lost: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Option<Amend> {
    let stored = machine.keyspace.iter().map(|(key, stream)| (key, stream, false));
    let streams = stored.chain(machine.cross_shard.inbox.streams().map(|(key, stream)| (key, stream, true)));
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
    if amendment.ranges.is_empty() || amend(&mut machine.clone(), &amendment, blobs).is_err() {
        return None;
    }
    Some(amendment)
}

/// See [`rivermark_commands::Tiered::amend`]. No key gets a new version, or a replayed WATCH would fail.
pub(crate) fn amend(machine: &mut Machine, amendment: &Amend, blobs: &dyn Blobs) -> BlobResult<()> {
    let remove = |change: &mut Change<'_>, range: &AmendedRange| {
        let context = change.context;
        let lose = |stream: &mut Stream| stream.lose_entries(range.first, range.last, context).map(drop);
        if !range.is_arriving {
            return change.keyspace.get_mut(&range.key).map_or(Ok(()), |mut stream| lose(&mut stream));
        }
        let arriving =
            change.cross_shard.inbox.arriving.values_mut().filter_map(|arriving| arriving.object.as_mut());
        arriving.filter(|(key, _)| *key == range.key).filter_map(|(_, it)| it.stream_mut()).try_for_each(lose)
    };
    machine
        .change(machine.last_stamp, blobs, |change, _| {
            amendment.ranges.iter().try_for_each(|range| remove(change, range))
        })
        .map(drop)
}

//! Finds where a machine may still hold the values of removed entries, and the copies that it keeps on purpose.

use rivermark_commands::command::{Erase, MessageId};
use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Blobs, dead_letter};
use rivermark_types::{EntryId, GroupName, KeyPosition, StreamKey};

use crate::machine::Machine;

/// What a machine holds for routers and other shards at one moment. Any of it may have entries that are removed by now.
pub struct Remains {
    /// The outcomes. Their routers usually fetch and acknowledge them within moments.
    pub outcomes: Erase,
    messages: Vec<MessageId>,
}

/// What some blocks hold.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ErasureScan {
    /// The blocks whose deleted entries still have values, for [`Erase::blocks`].
    pub blocks: Vec<(StreamKey, EntryId)>,
    /// The number of dead letters in each block, and behind each value, that has any. They go by their fields, because their groups may be gone.
    pub letters: Vec<(StreamKey, u64)>,
    /// The place to continue from.
    pub next: Option<(StreamKey, EntryId)>,
}

pub fn remains(machine: &Machine) -> Remains {
    let sessions = machine.sessions.iter().filter_map(|(id, session)| {
        let last = session.outcomes.iter().rposition(|outcome| outcome.has_values())?;
        Some((id, session.first_remembered() + last as u64 + 1))
    });
    let state = &machine.cross_shard;
    let receipts =
        state.receipts.iter().filter(|(_, receipt)| receipt.outcome.has_values()).map(|(id, _)| *id);
    Remains {
        outcomes: Erase { blocks: Vec::new(), sessions: sessions.collect(), receipts: receipts.collect() },
        messages: messages_in_transit(machine).collect(),
    }
}

/// Whether it still has a slot image, or a message that was in transit at that moment.
pub fn is_still_sending(machine: &Machine, remains: &Remains) -> bool {
    machine.migration.image.is_some() || messages_in_transit(machine).any(|id| remains.messages.contains(&id))
}

fn messages_in_transit(machine: &Machine) -> impl Iterator<Item = MessageId> {
    let state = &machine.cross_shard;
    state.outbox.oldest(usize::MAX).map(|(id, _)| id).chain(state.inbox.arriving.keys().copied())
}

/// Reads the blocks from a place on, about `blocks_max` of them.
///
/// # Errors
/// A blob is missing.
pub fn scan_for_erasure(
    machine: &Machine,
    from: Option<&(StreamKey, EntryId)>,
    blocks_max: usize,
    blobs: &dyn Blobs,
) -> BlobResult<ErasureScan> {
    let start = StreamKey::lower_bound(KeyPosition::START);
    let mut scan = ErasureScan::default();
    let mut blocks = 0..blocks_max;
    if from.is_none() {
        scan.letters.extend(machine.waiting_dead_letters().map(|(key, count)| (key.clone(), count)));
    }
    let (start, mut first) = from.map_or((&start, EntryId::MIN), |(key, id)| (key, *id));
    for (key, stream) in machine.keyspace.streams().range_from(start) {
        for row in
            stream.entries.blocks.rows(std::mem::take(&mut first), EntryId::MAX, Direction::Forward, blobs)
        {
            let row = row?;
            if blocks.next().is_none() {
                return Ok(ErasureScan { next: Some((key.clone(), row.first)), ..scan });
            }
            let block = row.block.get(blobs)?;
            // The last live entry is the one that trimming leaves longest.
            if block.has_deleted_values() {
                scan.blocks.push((key.clone(), row.last_live));
            }
            let letters =
                block.iter().filter(|entry| dead_letter::value(entry.fields(), dead_letter::ID).is_some());
            scan.letters.extend(Some((key.clone(), letters.count() as u64)).filter(|(_, count)| *count > 0));
        }
    }
    Ok(scan)
}

/// Each group that has its own copies of jobs, with their number.
pub fn kept_jobs(machine: &Machine) -> Vec<(StreamKey, GroupName, u64)> {
    let groups =
        machine.keyspace.iter().flat_map(|(key, stream)| stream.groups.iter().map(move |group| (key, group)));
    let kept = groups.filter_map(|(key, (name, group))| {
        let jobs = group.jobs.all().iter().filter(|(_, job)| job.fields.is_some()).count() as u64;
        (jobs > 0).then(|| (key.clone(), name.clone(), jobs))
    });
    kept.collect()
}

//! Finds where a machine may still hold the values of removed entries, and the copies that it keeps on purpose.

use std::collections::BTreeSet;

use rivermark_commands::command::{Erase, MessageId};
use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName, KeyPosition, StreamKey};

use super::Machine;

/// What a machine holds for routers and other shards at one moment. Any of it may have entries that are removed by now.
pub struct Remains {
    /// The outcomes. Their routers usually fetch and acknowledge them within moments.
    pub outcomes: Erase,
    messages: Vec<MessageId>,
}

/// Copies of entries, which removing the entries does not remove.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KeptCopies {
    /// Each group with the number of jobs that it has its own copy of.
    pub jobs: Vec<(StreamKey, GroupName, u64)>,
    /// The streams that groups have sent dead letters to.
    pub dead_letter_streams: BTreeSet<StreamKey>,
}

impl Machine {
    pub fn remains(&self) -> Remains {
        let sessions = self.sessions.iter().filter_map(|(id, session)| {
            let last = session.outcomes.iter().rposition(|outcome| outcome.has_values())?;
            Some((id, session.first_remembered() + last as u64 + 1))
        });
        let state = &self.cross_shard;
        let receipts =
            state.receipts.iter().filter(|(_, receipt)| receipt.outcome.has_values()).map(|(id, _)| *id);
        Remains {
            outcomes: Erase {
                blocks: Vec::new(),
                sessions: sessions.collect(),
                receipts: receipts.collect(),
            },
            messages: self.messages_in_transit().collect(),
        }
    }

    /// Whether it still has a slot image, or a message that was in transit at that moment.
    pub fn is_still_sending(&self, remains: &Remains) -> bool {
        self.migration.image.is_some() || self.messages_in_transit().any(|id| remains.messages.contains(&id))
    }

    fn messages_in_transit(&self) -> impl Iterator<Item = MessageId> {
        let state = &self.cross_shard;
        state.outbox.oldest(usize::MAX).map(|(id, _)| id).chain(state.inbox.arriving.keys().copied())
    }

    /// Reads the blocks from a place on, about `blocks_max` of them. Returns those whose deleted entries still have values, and the
    /// place to continue from.
    ///
    /// # Errors
    /// A blob is missing.
    #[expect(clippy::type_complexity, reason = "both are pairs of a key and an id")]
    pub fn find_deleted_values(
        &self,
        from: Option<&(StreamKey, EntryId)>,
        mut blocks_max: usize,
        blobs: &dyn Blobs,
    ) -> BlobResult<(Vec<(StreamKey, EntryId)>, Option<(StreamKey, EntryId)>)> {
        let (start, mut found) = (StreamKey::lower_bound(KeyPosition::START), Vec::new());
        let (start, mut first) = from.map_or((&start, EntryId::MIN), |(key, id)| (key, *id));
        for (key, stream) in self.keyspace.streams().range_from(start) {
            for row in stream.entries.blocks.rows(
                std::mem::take(&mut first),
                EntryId::MAX,
                Direction::Forward,
                blobs,
            ) {
                let row = row?;
                let Some(left) = blocks_max.checked_sub(1) else {
                    return Ok((found, Some((key.clone(), row.first))));
                };
                blocks_max = left;
                // The last live entry is the one that trimming leaves longest.
                found
                    .extend(row.block.get(blobs)?.has_deleted_values().then(|| (key.clone(), row.last_live)));
            }
        }
        Ok((found, None))
    }

    pub fn kept_copies(&self) -> KeptCopies {
        let mut kept = KeptCopies::default();
        for (key, stream) in self.keyspace.iter() {
            for (name, group) in stream.groups.iter() {
                let jobs = group.jobs.all().iter().filter(|(_, job)| job.fields.is_some()).count() as u64;
                kept.jobs.extend((jobs > 0).then(|| (key.clone(), name.clone(), jobs)));
                let targets =
                    group.origins().iter().map(|origin| &origin.dead_letter).chain(group.dead_letter());
                kept.dead_letter_streams
                    .extend(targets.map(|name| StreamKey::new(key.database(), name.clone())));
            }
        }
        kept
    }
}

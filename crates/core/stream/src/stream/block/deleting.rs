//! Marks entries of a block as deleted, overwrites their values, and removes such tombstones from its end.

use std::ops::Range;
use std::sync::Arc;

use rivermark_types::EntryId;

use super::{Block, BlockEntry, DELETED};

/// What to do with a live entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Delete,
    Keep,
    /// Keep it and all entries after it.
    Stop,
}

/// Entries to delete. They are chosen first, because a block that loses none or all of them is not changed.
pub(crate) struct Deletion {
    offsets: Vec<usize>,
    /// `None` if no entry stays.
    pub first_kept: Option<EntryId>,
    /// `None` if the last live entry stays and was not looked at.
    pub last_kept: Option<EntryId>,
}

impl Deletion {
    pub fn count(&self) -> u32 {
        self.offsets.len() as u32
    }
}

impl Block {
    pub fn choose(&self, mut action: impl FnMut(&BlockEntry<'_>) -> Action) -> Deletion {
        let mut deletion = Deletion { offsets: Vec::new(), first_kept: None, last_kept: None };
        for (entry, offset) in self.live_with_offsets() {
            let action = action(&entry);
            if action == Action::Delete {
                deletion.offsets.push(offset);
                continue;
            }
            deletion.first_kept.get_or_insert(entry.id);
            deletion.last_kept = (action == Action::Keep).then_some(entry.id);
            if action == Action::Stop {
                break;
            }
        }
        deletion
    }

    /// The entries must have been chosen in this version of the block.
    pub fn delete(&mut self, deletion: &Deletion, zeroes: bool) {
        let entries = deletion.offsets.iter().filter(|_| zeroes).filter_map(|offset| self.entry_at(*offset));
        let values = entries.flat_map(|entry| self.values_of(entry)).collect();
        self.zero(values);
        let packed = self.packed_mut();
        deletion.offsets.iter().for_each(|offset| packed[*offset] |= DELETED);
        self.live -= deletion.count();
        self.deleted += deletion.count();
    }

    /// Whether a deleted entry still has a value, as those from before `versions::ACCOUNTS` or from Redis do.
    pub fn has_deleted_values(&self) -> bool {
        self.deleted_values().any(|range| self.packed[range].iter().any(|byte| *byte != 0))
    }

    pub fn zero_deleted(&mut self) {
        self.zero(self.deleted_values().collect());
    }

    /// For a block that leaves the cluster.
    pub fn without_deleted_values(mut self: Arc<Self>) -> Arc<Self> {
        if self.has_deleted_values() {
            Arc::make_mut(&mut self).zero_deleted();
        }
        self
    }

    fn deleted_values(&self) -> impl Iterator<Item = Range<usize>> {
        let deleted = self.all().filter(|entry| entry.deleted).take(self.deleted as usize);
        deleted.flat_map(|entry| self.values_of(entry))
    }

    /// Where the values of an entry lie, and its own field names. The first entry's names stay, because others share them. So do
    /// all lengths, because they decide where blocks end.
    fn values_of<'a>(&'a self, entry: BlockEntry<'a>) -> impl Iterator<Item = Range<usize>> {
        let has_own_names = entry.names.is_none() && entry.id != self.first;
        let texts = entry
            .fields()
            .flat_map(move |(name, value)| has_own_names.then_some(name).into_iter().chain([value]));
        texts.map(|text| {
            let start = text.as_ptr().addr() - self.packed.as_ptr().addr();
            start..start + text.len()
        })
    }

    fn zero(&mut self, ranges: Vec<Range<usize>>) {
        ranges.into_iter().for_each(|range| self.packed_mut()[range].fill(0));
    }

    /// Removes the entries after `id`, which must all be deleted, so that ids stay in order when XSETID sets the last id back.
    /// As in Redis, they still count towards the node's bytes.
    pub fn truncate_after(&mut self, id: EntryId) {
        let (mut cursor, mut kept, mut end, mut last) = (self.all(), 0, 0, self.first);
        while let Some(entry) = cursor.next().filter(|entry| entry.id <= id) {
            (kept, end, last) = (kept + 1, self.packed.len() - cursor.rest.len(), entry.id);
        }
        self.packed_mut().truncate(end);
        (self.last, self.deleted) = (last, kept - self.live);
    }
}

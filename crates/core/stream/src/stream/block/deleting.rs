//! Marks entries of a block as deleted, and removes such tombstones from its end.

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
    pub fn delete(&mut self, deletion: &Deletion) {
        let packed = self.packed_mut();
        deletion.offsets.iter().for_each(|offset| packed[*offset] |= DELETED);
        self.live -= deletion.count();
        self.deleted += deletion.count();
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

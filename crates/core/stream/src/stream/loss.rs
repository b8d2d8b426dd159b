//! Entries that no replica can read: the ranges that the log has recorded, and their removal.

use rivermark_commands::BlobResult;
use rivermark_types::EntryId;

use super::Stream;
use super::blob::BlobContext;
use super::progress::Progress;

impl Stream {
    /// As recorded, in order. Entries may have been trimmed since.
    pub fn damaged(&self) -> &[(EntryId, EntryId)] {
        self.policy.as_ref().map_or(&[], |state| &state.damaged)
    }

    /// Without what has been trimmed.
    pub fn remaining_damage(&self) -> impl Iterator<Item = (EntryId, EntryId)> {
        let first_live = self.entries.blocks.first_live().unwrap_or(EntryId::MAX);
        self.damaged()
            .iter()
            .map(move |(first, last)| (first_live.max(*first), *last))
            .filter(|(first, last)| first <= last)
    }

    /// Removes whole blocks without reading them, and returns how many entries they had. Each group that had not finished one has
    /// lost it, unless it has its own copy.
    pub fn lose_entries(
        &mut self,
        first: EntryId,
        last: EntryId,
        context: &BlobContext<'_>,
    ) -> BlobResult<u64> {
        let before = Progress::of(self);
        let removed = self.entries.blocks.remove_between(first, last, context)?;
        if removed > 0 {
            self.max_deleted_id = self.max_deleted_id.max(last);
            // The next read builds them again.
            drop(self.entries.take_indexes());
            self.count_lost((first, last), removed, &before, context.blobs)?;
        }
        if !self.damaged().is_empty() {
            self.change_policy(|state| state.damaged.retain(|range| range.1 < first || last < range.1));
        }
        Ok(removed)
    }
}

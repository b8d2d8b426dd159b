//! Keeps the counts of groups exact while their cursors and their stream change.

use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName};

use super::GroupCounts;
use crate::stream::Stream;
use crate::stream::group::Group;
use crate::stream::progress::Progress;

impl Group {
    /// Records that a read has moved the cursor past this many entries. Returns whether the caller has to
    /// [recount](Stream::recount).
    #[inline]
    pub fn count_delivered(&mut self, delivered: u64, stream: &Progress) -> bool {
        let Some(counts) = &mut self.counts else { return false };
        counts.delivered = counts.delivered.saturating_add(delivered);
        let left = match self.last_id >= stream.last_id {
            true => Some(0),
            false => counts.undelivered(stream).map(|undelivered| undelivered.saturating_sub(delivered)),
        };
        counts.set_undelivered(stream, left);
        left.is_none()
    }
}

impl Stream {
    /// Starts the counts of groups that come from Redis or an earlier release. It reads no blob, and trusts their lag.
    pub fn begin_counting(&mut self) {
        let progress = Progress::of(self);
        self.groups.change_where(
            |group| group.counts.is_none(),
            |group| {
                let undelivered = match group.last_id {
                    cursor if cursor >= progress.last_id => (cursor == progress.last_id).then_some(0),
                    cursor if cursor < progress.first_id => Some(progress.length),
                    _ => group.lag(&progress).map(|lag| lag.min(progress.length)),
                };
                group.counts.insert(GroupCounts::default()).set_undelivered(&progress, undelivered);
            },
        );
    }

    /// Must follow every jump of a group's cursor. It reads the block that the cursor is in.
    pub fn recount(&mut self, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<()> {
        let Some(group) = self.group(name).filter(|group| group.counts.is_some()) else { return Ok(()) };
        let (cursor, progress) = (group.last_id, Progress::of(self));
        let undelivered = (cursor <= self.last_id).then(|| self.entries.count_after_exactly(cursor, blobs));
        let undelivered = undelivered.transpose()?;
        if let Some(counts) = &mut self.group_mut(name).expect("the group was found above").counts {
            counts.set_undelivered(&progress, undelivered);
        }
        Ok(())
    }

    /// Records that these entries were deleted by their ids.
    pub fn count_deleted(&mut self, ids: &mut [EntryId]) {
        ids.sort_unstable();
        let Some(&last) = ids.last() else { return };
        self.groups.change_where(
            |group| group.last_id < last && group.counts.is_some(),
            |group| {
                let missed = (ids.len() - ids.partition_point(|id| *id <= group.last_id)) as u64;
                let counts = group.counts.get_or_insert_default();
                counts.missed = counts.missed.saturating_add(missed);
                counts.position = counts.position.map(|position| position.wrapping_add(missed));
            },
        );
    }

    /// Must follow XSETID, which has changed the counters from `before`.
    pub fn rebase_counts(&mut self, before: &Progress) {
        let after = Progress::of(self);
        self.groups.change_where(
            |group| group.counts.is_some(),
            |group| {
                let is_ahead = group.last_id > after.last_id;
                let counts = group.counts.get_or_insert_default();
                let undelivered = counts.undelivered(before).filter(|_| !is_ahead);
                counts.set_undelivered(before, None);
                counts.set_undelivered(&after, undelivered);
            },
        );
    }
}

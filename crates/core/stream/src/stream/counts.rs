//! Counts what a group has got, finished and lost.
//!
//! Trimming must visit no group and read no block. So each group knows how many entries it has yet to get, and whatever that
//! exceeds the stream's length by was trimmed before its delivery. Only deletions by id are counted as they happen.

use rivermark_commands::codec::wire_struct;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName};

use super::Stream;
use super::group::{Group, Progress};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupCounts {
    /// The stream's `entries_added` minus the entries that the group has yet to get, wrapping. It is unknown until the next
    /// delivery if the cursor is ahead of the stream, or if counting began while the lag was unknown.
    position: Option<u64>,
    /// Without those that were trimmed since `position` was set.
    missed: u64,
    /// Entries that were removed while they were pending.
    pub lost: u64,
    /// Entries that the cursor has passed by a read.
    pub delivered: u64,
    pub acked: u64,
}

wire_struct! { GroupCounts { position, missed, lost, delivered, acked } }

impl GroupCounts {
    /// The entries that were removed before their delivery.
    pub fn missed(&self, stream: &Progress) -> u64 {
        self.missed.saturating_add(self.behind(stream).unwrap_or(0).saturating_sub(stream.length))
    }

    pub fn reset_missed(&mut self) {
        self.missed = 0;
    }

    /// The live entries after the cursor.
    pub fn undelivered(&self, stream: &Progress) -> Option<u64> {
        self.behind(stream).map(|behind| behind.min(stream.length))
    }

    fn behind(&self, stream: &Progress) -> Option<u64> {
        self.position
            .map(|position| stream.entries_added.wrapping_sub(position).cast_signed().max(0).unsigned_abs())
    }

    fn set_undelivered(&mut self, stream: &Progress, undelivered: Option<u64>) {
        self.missed = self.missed(stream);
        self.position = undelivered.map(|undelivered| stream.entries_added.wrapping_sub(undelivered));
    }
}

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

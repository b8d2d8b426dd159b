//! Counts what a group has got, finished and lost.
//!
//! Trimming must visit no group and read no block. So each group knows how many entries it has yet to get, and whatever that
//! exceeds the stream's length by was trimmed before its delivery. Only deletions by id are counted as they happen.

use rivermark_commands::codec::wire_struct;

use crate::stream::progress::Progress;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupCounts {
    /// The stream's `entries_added` minus the entries that the group has yet to get, wrapping. It is unknown until the next
    /// delivery if the cursor is ahead of the stream, or if counting began while the lag was unknown.
    pub(crate) position: Option<u64>,
    /// Without those that were trimmed since `position` was set.
    pub(crate) missed: u64,
    /// Entries that were removed while they were pending.
    pub lost: u64,
    /// Entries that the cursor has passed by a read.
    pub delivered: u64,
    pub acked: u64,
    /// The entries among `delivered` that were queued, and that no consumer has got since. Kept from `versions::FIELD_COUNTS` on.
    pub unstarted: u64,
}

wire_struct! { GroupCounts { unstarted: extended, position, missed, lost, delivered, acked } }

impl GroupCounts {
    /// The entries that were removed before their delivery.
    pub fn missed(&self, stream: &Progress) -> u64 {
        self.missed.saturating_add(self.trimmed(stream))
    }

    /// The entries that were trimmed since `position` was set.
    pub(crate) fn trimmed(&self, stream: &Progress) -> u64 {
        self.behind(stream).unwrap_or(0).saturating_sub(stream.length)
    }

    pub fn reset_missed(&mut self) {
        self.missed = 0;
    }

    /// The live entries after the cursor.
    pub fn undelivered(&self, stream: &Progress) -> Option<u64> {
        self.behind(stream).map(|behind| behind.min(stream.length))
    }

    pub(crate) fn behind(&self, stream: &Progress) -> Option<u64> {
        self.position
            .map(|position| stream.entries_added.wrapping_sub(position).cast_signed().max(0).unsigned_abs())
    }

    pub(crate) fn set_undelivered(&mut self, stream: &Progress, undelivered: Option<u64>) {
        self.missed = self.missed(stream);
        self.position = undelivered.map(|undelivered| stream.entries_added.wrapping_sub(undelivered));
    }
}

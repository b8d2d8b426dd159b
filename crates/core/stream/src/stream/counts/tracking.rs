//! Keeps the counts and accounts of groups exact while their cursors and their stream change.

use rivermark_commands::outcome::Account;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, GroupName};

use super::GroupCounts;
use crate::stream::Stream;
use crate::stream::account::End;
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
        self.set_undelivered(stream, left);
        left.is_none()
    }

    /// A group that has no account yet shows the one that it would start with.
    pub fn statement(&self, stream: &Progress) -> Account {
        let counts = self.counts.unwrap_or_default();
        let (undelivered, trimmed) = (counts.undelivered(stream).unwrap_or(0), counts.trimmed(stream));
        let open = undelivered + self.pending.len() as u64;
        let Some(account) = &self.account else {
            return Account { offered: open, open, ..Account::default() };
        };
        Account {
            offered: self.passed.wrapping_add(undelivered + trimmed),
            acknowledged: account.acknowledged,
            open,
            dead_lettered: account.dead_lettered,
            discarded: account.discarded,
            lost: account.lost.wrapping_add(trimmed),
            filtered: account.filtered,
        }
    }

    /// Starts an account from the open entries.
    pub fn open_account(&mut self, stream: &Progress) {
        self.set_undelivered(stream, self.counts.and_then(|counts| counts.undelivered(stream)));
        // The dead letters that it had before or has imported stay its own.
        let origins = self.account.take().map(|account| account.origins).unwrap_or_default();
        self.account.insert(Box::default()).origins = origins;
        self.passed = self.pending.len() as u64;
    }

    #[inline]
    pub fn lacks_position(&self) -> bool {
        self.account.is_some() && self.counts.is_some_and(|counts| counts.position.is_none())
    }

    /// Records that entries after the cursor were removed, other than by a trim.
    fn miss(&mut self, end: End, missed: u64) {
        let Some(counts) = &mut self.counts else { return };
        counts.missed = counts.missed.saturating_add(missed);
        self.withdraw_offers(end, missed);
    }

    /// A job after the cursor is about to be trimmed. What becomes of the job says whether the entry is lost, not its second offer.
    pub fn discard_second_offer(&mut self, is_kept: bool) {
        if is_kept { self.withdraw_offers(End::Discarded, 1) } else { self.miss(End::Discarded, 1) }
    }

    fn withdraw_offers(&mut self, end: End, count: u64) {
        let Some(counts) = &mut self.counts else { return };
        counts.position = counts.position.map(|position| position.wrapping_add(count));
        self.end_undelivered(end, count);
    }

    fn end_undelivered(&mut self, end: End, count: u64) {
        self.pass(count);
        self.book(end, count);
    }

    fn set_undelivered(&mut self, stream: &Progress, undelivered: Option<u64>) {
        let Some(counts) = &mut self.counts else { return };
        let trimmed = counts.trimmed(stream);
        counts.set_undelivered(stream, undelivered);
        self.end_undelivered(End::Lost, trimmed);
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

    /// Starts the accounts of the groups that have none. They must have counts.
    pub fn open_accounts(&mut self) {
        let progress = Progress::of(self);
        self.groups.change_where(|group| group.account.is_none(), |group| group.open_account(&progress));
    }

    /// An import moves cursors and claims entries only to copy them, so its groups have nothing but open entries.
    pub fn account_of(&self, group: &Group) -> Account {
        let account @ Account { open, .. } = group.statement(&Progress::of(self));
        if self.is_importing() { Account { offered: open, open, ..Account::default() } } else { account }
    }

    /// Must precede the addition of an entry that may be the first after a cursor.
    #[cold]
    pub fn begin_offering(&mut self, id: EntryId) {
        let (progress, top) = (Progress::of(self), self.entries.last_live().unwrap_or(EntryId::MIN));
        let is_reached = |group: &Group| group.lacks_position() && (top..id).contains(&group.last_id);
        self.groups.change_where(is_reached, |group| group.set_undelivered(&progress, Some(0)));
        self.groups.recheck_ahead();
    }

    /// Lets a group's cursor jump, which discards the entries that it passes, or offers them again.
    pub fn set_cursor(&mut self, name: &GroupName, cursor: EntryId, blobs: &dyn Blobs) -> BlobResult<()> {
        let first_id = self.first_id();
        if let Some(mut group) = self.group_mut(name) {
            let before = std::mem::replace(&mut group.last_id, cursor);
            group.follow_cursor(before);
            let passed = before.successor().filter(|first| *first <= cursor);
            if let Some(account) = &mut group.account {
                account.skip(passed.map(|first| (first, cursor)));
                account.keep_skipped(first_id, cursor);
            }
        }
        self.recount(name, End::Discarded, blobs)
    }

    /// Counts the entries after a group's cursor, and books any decrease. It reads the block that the cursor is in.
    pub fn recount(&mut self, name: &GroupName, end: End, blobs: &dyn Blobs) -> BlobResult<()> {
        let Some(Group { last_id: cursor, counts: Some(counts), .. }) = self.group(name) else {
            return Ok(());
        };
        let progress = Progress::of(self);
        let undelivered = (*cursor <= self.last_id).then(|| self.entries.count_after_exactly(*cursor, blobs));
        let (before, undelivered) = (counts.undelivered(&progress).unwrap_or(0), undelivered.transpose()?);
        let mut group = self.group_mut(name).expect("the group was found above");
        group.set_undelivered(&progress, undelivered);
        group.end_undelivered(end, before.saturating_sub(undelivered.unwrap_or(0)));
        Ok(())
    }

    /// Counts the entries after a group's cursor, whose own stream was as `before`. Trimmed entries that are back are no longer lost.
    pub fn recount_after_merge(
        &mut self,
        name: &GroupName,
        before: &Progress,
        blobs: &dyn Blobs,
    ) -> BlobResult<()> {
        let (cursor, added) = (self.groups[name].last_id, self.entries_added);
        let undelivered = self.entries.count_after_exactly(cursor, blobs)?;
        let newer = self.entries.count_after_exactly(cursor.max(before.last_id), blobs)?;
        let position = (cursor <= self.last_id).then(|| added.saturating_sub(undelivered));
        let mut group = self.group_mut(name).expect("the group was found above");
        group.entries_read = position;
        let Some(counts) = &mut group.counts else { return Ok(()) };
        let lost = counts.behind(before).unwrap_or(0).saturating_sub(undelivered - newer);
        (counts.position, counts.missed) = (position, counts.missed.saturating_add(lost));
        group.end_undelivered(End::Lost, lost);
        Ok(())
    }

    /// Records that these entries were deleted by their ids.
    pub fn count_deleted(&mut self, ids: &mut [EntryId]) {
        ids.sort_unstable();
        let Some(&last) = ids.last() else { return };
        self.groups.change_where(
            |group| group.last_id < last && group.counts.is_some(),
            |group| {
                group
                    .miss(End::Discarded, (ids.len() - ids.partition_point(|id| *id <= group.last_id)) as u64)
            },
        );
        self.delete_jobs(ids);
    }

    /// Records that all entries in a range were lost. They were `removed` many, and left a stream that was as `before`.
    pub fn count_lost(
        &mut self,
        (first, last): (EntryId, EntryId),
        removed: u64,
        before: &Progress,
        blobs: &dyn Blobs,
    ) -> BlobResult<()> {
        for name in self.groups.keys().cloned().collect::<Vec<_>>() {
            let Group { last_id: cursor, counts, .. } = *self.groups[&name];
            let missed = match counts.and_then(|counts| counts.undelivered(before)) {
                _ if cursor < first => removed,
                Some(undelivered) if cursor < last => {
                    undelivered.saturating_sub(self.entries.count_after_exactly(cursor, blobs)?)
                }
                _ => 0,
            };
            let mut group = self.group_mut(&name).expect("it was just listed");
            group.miss(End::Lost, missed);
            let pending = group.pending.range(&first, &last).map(|(id, _)| *id);
            for id in pending.filter(|id| group.jobs.fields(*id).is_none()).collect::<Vec<_>>() {
                group.lose(id);
            }
        }
        Ok(())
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
                group.set_undelivered(before, None);
                group.set_undelivered(&after, undelivered);
            },
        );
    }
}

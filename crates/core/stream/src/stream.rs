//! One stream: its entries, its ids and counters, and its groups.
//!
//! Invariant: no entry's id is above `last_id`. `entries_added` has no invariant, as XSETID can set it to anything.

pub(crate) mod account;
pub(crate) mod blob;
pub(crate) mod block;
pub(crate) mod blocks;
pub(crate) mod consumer;
pub(crate) mod counts;
pub(crate) mod entries;
pub(crate) mod field_index;
pub(crate) mod group;
pub(crate) mod group_policy;
pub(crate) mod groups;
pub(crate) mod idempotence;
pub(crate) mod jobs;
pub(crate) mod jumps;
pub(crate) mod listpack;
pub(crate) mod loads;
pub(crate) mod pending;
pub(crate) mod policy;
pub(crate) mod progress;
pub(crate) mod row;
pub(crate) mod section;
pub(crate) mod trim;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::allowance::ReplySize;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::command::{NewEntryId, QueueTable, References, Settings, TrimKeep};
use rivermark_commands::dead_letter::Origin;
use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::outcome::{Account, StreamHead};
use rivermark_commands::policy::{Locator, StreamPolicy};
use rivermark_commands::{BlobResult, Blobs, Fields, Rejection};
use rivermark_types::limits::{NACK_REASON_BYTES_MAX, PLAUSIBLE_TIMES_MS, POLICY_NAME_BYTES_MAX};
use rivermark_types::{EntryId, GroupName, StreamIdentity, StreamKey, UnixMillis, versions};

use self::account::End;
use self::blob::BlobContext;
use self::counts::GroupCounts;
use self::entries::{EntryLog, Finder};
use self::group::{Group, Holder};
use self::group_policy::selection::order_key_of;
use self::groups::{GroupMut, Groups};
use self::idempotence::Idempotence;
use self::jobs::{CopyLimits, Job, Presence};
use self::pending::{DELIVERY_COUNT_MAX, OrderKey, Owner, PendingRecord};
use self::policy::tables::JobRow;
use self::policy::{PolicyHead, StreamPolicyState, Sweep};
use self::progress::Progress;
use self::trim::Trimmer;
use crate::sizes;
use crate::sizes::steps_of_bytes;
use crate::timers::{Timer, Timers};

/// RETAIN-AGE and sweeps run at multiples of this, so that a busy stream causes few batches.
const RETENTION_INTERVAL_MS: u64 = 500;
/// Only a client chooses a sequence number as great as this. Skipping it could use up the ids of every earlier millisecond.
const SKIPPED_SEQUENCE_MAX: u64 = 1 << 63;
/// A page ends with the row that takes it beyond this.
const PAGE_BYTES: usize = 64 * 1024;
const QUEUED: &[u8] = b"queued";
const ORDER_KEY: &[u8] = b"order-key";

/// Clones share entries and groups until either side changes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub entries: EntryLog,
    /// The greatest id ever generated, or the one set by XSETID.
    pub last_id: EntryId,
    /// The greatest id ever deleted, or the one set by XSETID; 0-0 if there is none. Trimming does not count.
    pub max_deleted_id: EntryId,
    /// The number of entries ever added, or the one set by XSETID.
    pub entries_added: u64,
    pub groups: Groups,
    /// Changes with everything that WATCH notices; never 0.
    pub version: u64,
    /// `None` in a stream from before `versions::STANDBY`, and in a copy that has yet to get a key.
    pub identity: Option<StreamIdentity>,
    pub deadline: Option<UnixMillis>,
    /// Present only if idempotent ids have ever been used or configured for the stream.
    pub idempotence: Option<Arc<Idempotence>>,
    /// Present only while the stream has a policy, or something that one has left.
    pub policy: Option<Arc<StreamPolicyState>>,
}

impl Stream {
    pub fn length(&self) -> u64 {
        self.entries.length()
    }

    /// The first live entry's id; 0-0 if the stream is empty.
    pub fn first_id(&self) -> EntryId {
        self.entries.blocks.first_live().unwrap_or(EntryId::MIN)
    }

    /// Appends an entry with an id from [`Self::next_id`].
    pub fn add(
        &mut self,
        id: EntryId,
        fields: &Fields,
        settings: &Settings,
        context: &BlobContext<'_>,
    ) -> BlobResult<()> {
        if self.groups.may_be_ahead() {
            self.begin_offering(id);
        }
        if self.policy.is_some() {
            self.note_added(id);
        }
        self.last_id = id;
        self.entries_added = self.entries_added.saturating_add(1);
        self.entries.append(id, fields, settings, context)
    }

    /// Deletes an entry as XDEL does, leaving a tombstone; false if there is no such entry. The caller passes the ids of all
    /// that it has deleted to [`Self::count_deleted`].
    pub fn delete(&mut self, id: EntryId, context: &BlobContext<'_>) -> BlobResult<bool> {
        let deleted = self.entries.delete(id, context)?;
        if deleted {
            self.max_deleted_id = self.max_deleted_id.max(id);
        }
        Ok(deleted)
    }

    /// The copy that COPY creates in a cluster of this version.
    pub fn copied(&self, version: u32) -> Self {
        if version >= versions::COPY_IDEMPOTENT_IDS {
            let mut copy = Self { identity: None, ..self.clone() };
            // The dead letters stay the original's.
            copy.retain_origins(|_| false);
            return copy;
        }
        let idempotence = self.idempotence.as_ref().map(|idempotence| Arc::new(idempotence.bounds()));
        Self { idempotence, identity: None, ..self.clone() }
    }

    pub fn group(&self, name: &GroupName) -> Option<&Group> {
        self.groups.get(name).map(|group| &**group)
    }

    pub fn group_mut(&mut self, name: &GroupName) -> Option<GroupMut<'_>> {
        self.groups.get_mut(name)
    }

    /// Whether any group has yet to deliver the entry or has it pending.
    pub fn is_referenced(&self, id: EntryId) -> bool {
        self.groups.values().any(|group| group.references(id))
    }

    /// Removes the entry from the pending entries of all groups; false if no group had it.
    pub fn drop_references(&mut self, id: EntryId) -> bool {
        let mut dropped = false;
        self.groups
            .change_where(|group| group.pending.get(id).is_some(), |group| dropped |= group.discard(id));
        dropped
    }

    /// The state of idempotent ids, created if there is none yet.
    pub fn idempotence_mut(&mut self) -> &mut Idempotence {
        Arc::make_mut(self.idempotence.get_or_insert_default())
    }

    /// The part that both forms of XINFO STREAM begin with.
    pub fn head(&self, now: UnixMillis, settings: &Settings) -> StreamHead {
        let none = Idempotence::default();
        let idempotence = self.idempotence.as_deref().unwrap_or(&none);
        StreamHead {
            length: self.length(),
            blocks: self.entries.block_count() as u64,
            last_id: self.last_id,
            max_deleted_id: self.max_deleted_id,
            entries_added: self.entries_added,
            first_id: self.first_id(),
            idempotence: idempotence.info(now, settings),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let idempotence = self.idempotence.as_ref().map_or(0, |idempotence| idempotence.memory_bytes());
        let policy = self.policy.as_ref().map_or(0, |policy| policy.memory_bytes());
        sizes::STREAM + self.entries.memory_bytes() + self.groups.memory_bytes() + idempotence + policy
    }

    /// The id that a new entry gets.
    pub fn next_id(&self, wanted: &NewEntryId, stamp: UnixMillis) -> Result<EntryId, Rejection> {
        let last = self.last_id;
        let successor = last.successor().ok_or(Rejection::IdsExhausted)?;
        let id = match *wanted {
            NewEntryId::Auto | NewEntryId::Idempotent(_) | NewEntryId::Loaded(_) if stamp.get() > last.ms => {
                EntryId::new(stamp.get(), 0)
            }
            NewEntryId::Auto | NewEntryId::Idempotent(_) | NewEntryId::Loaded(_) => successor,
            NewEntryId::AutoSequence(ms) if ms == last.ms => {
                // `ms-*` must not carry over into the next millisecond.
                EntryId::new(ms, last.seq.checked_add(1).ok_or(Rejection::IdTooSmall)?)
            }
            NewEntryId::AutoSequence(ms) => EntryId::new(ms, 0),
            NewEntryId::Exact(id) => id,
        };
        if id > last { Ok(id) } else { Err(Rejection::IdTooSmall) }
    }
}

/// Entries that no replica can read: the ranges that the log has recorded, and their removal.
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

/// What a policy means for its stream: when it has work to do, and how delayed entries enter the stream.
impl Stream {
    /// Whether the stream may have timers.
    #[inline]
    pub fn has_policies(&self) -> bool {
        self.policy.is_some() || self.groups.have_policies()
    }

    /// The options in force.
    pub fn options(&self) -> Option<&StreamPolicy> {
        self.policy
            .as_ref()
            .filter(|state| !state.head.extension.is_importing)
            .map(|state| &state.head.options)
    }

    pub fn is_suspended(&self) -> bool {
        self.is_importing() || self.policy.as_ref().is_some_and(|state| state.suspended_since.is_some())
    }

    pub fn is_importing(&self) -> bool {
        self.policy.as_ref().is_some_and(|state| state.head.extension.is_importing)
    }

    pub fn is_forged(&self, id: EntryId) -> bool {
        self.policy.as_ref().is_some_and(|state| state.forged.contains_key(&id))
    }

    /// Records that a client has added an entry that looks like a dead letter, and forgets those that were trimmed.
    pub fn record_imitation(&mut self, id: EntryId) {
        let first = self.first_id();
        self.change_policy(|state| {
            while state
                .forged
                .first()
                .is_some_and(|(old, ())| *old < first && !state.delayed.contains_key(old))
            {
                state.forged.pop_first();
            }
            state.forged.insert(id, ());
        });
    }

    pub fn note_added(&mut self, id: EntryId) {
        if self.policy.as_ref().is_some_and(|state| id.ms < state.head.extension.first_time_ms)
            && PLAUSIBLE_TIMES_MS.contains(&id.ms)
        {
            self.change_policy(|state| state.head.extension.first_time_ms = id.ms);
        }
    }

    /// An empty state is dropped, because a snapshot has no record for it.
    pub fn change_policy<T>(&mut self, change: impl FnOnce(&mut StreamPolicyState) -> T) -> T {
        let state = Arc::make_mut(self.policy.get_or_insert_default());
        let result = change(state);
        if state.delayed.is_empty()
            && state.forged.is_empty()
            && state.suspended_since.is_none()
            && state.head == PolicyHead::default()
        {
            self.policy = None;
        }
        result
    }

    pub fn timers(&self) -> Timers {
        let of_groups = self.groups.earliest_timers();
        let Some(state) = &self.policy else { return of_groups };
        if self.is_suspended() {
            return Timers::NONE
                .with(Timer::Suspension, state.suspended_since)
                .with(Timer::Import, self.is_importing().then_some(UnixMillis::default()));
        }
        let first_ms = self.first_id().ms.max(state.head.extension.first_time_ms);
        let may_age = self.length() > 0 && state.head.extension.first_time_ms < u64::MAX;
        let age_s = Some(state.head.options.retain_age_s).filter(|age_s| *age_s > 0 && may_age);
        let is_too_large = self.excess_bytes() > 0
            && (!state.head.options.full_error || self.first_id() < self.first_unfinished());
        let retention = [
            age_s.map(|age_s| after(UnixMillis::new(first_ms).plus_ms(age_s.saturating_mul(1000)))),
            is_too_large.then_some(UnixMillis::default()),
            state.head.sweep.map(|sweep| sweep.due),
        ];
        let delay = if self.last_id < EntryId::MAX { state.next_due() } else { None };
        of_groups.with(Timer::Delay, delay).with(Timer::Retention, retention.into_iter().flatten().min())
    }

    /// By how much the blocks exceed RETAIN-BYTES; zero if only the newest one is left.
    pub fn excess_bytes(&self) -> u64 {
        let max = self.options().map(|options| options.retain_bytes);
        let max = max.filter(|max| *max > 0 && self.entries.block_count() > 1);
        max.map_or(0, |max| (self.entries.memory_bytes() as u64).saturating_sub(max))
    }

    /// Whether RETAIN-ACKED is 0.
    #[inline]
    pub fn removes_acked(&self) -> bool {
        self.options().is_some_and(|options| options.removes_acked)
    }

    /// Must be called if a group may have finished entries other than by their ids.
    #[inline]
    pub fn schedule_sweep(&mut self, now: UnixMillis) {
        if self.removes_acked() {
            self.change_policy(|state| {
                let first = Sweep { due: after(now), from: EntryId::MIN, repeats: false };
                let sweep = state.head.sweep.get_or_insert(first);
                sweep.repeats = sweep.from > EntryId::MIN;
            });
        }
    }

    #[inline]
    pub fn note_trimmed(&mut self, id: EntryId) {
        if self.policy.as_ref().is_some_and(|state| state.head.options.gap_error) {
            self.change_policy(|state| state.head.trimmed_id = state.head.trimmed_id.max(id));
        }
    }

    /// The [`PolicyHead::delay_offset_ms`] for a new delayed entry. While none is waiting, the offset shrinks to what keeps ids from
    /// going back.
    pub fn next_delay_offset_ms(&self, now: UnixMillis) -> u64 {
        let Some(state) = &self.policy else { return 0 };
        if state.delayed.is_empty() {
            state.head.delay_offset_ms.min(self.last_id.ms.saturating_sub(now.get()))
        } else {
            state.head.delay_offset_ms
        }
    }

    /// The next free id for an entry that is due at this millisecond.
    pub fn next_delayed_id(&self, ms: u64) -> Option<EntryId> {
        let delayed = self.policy.as_ref().and_then(|state| state.delayed.floor(&EntryId::new(ms, u64::MAX)));
        let taken = delayed.map(|(id, _)| *id).into_iter().chain([self.last_id]).filter(|id| id.ms == ms);
        taken
            .max()
            .map_or(Some(0), |id| id.seq.checked_add(1))
            .map(|seq| self.skip_cancelled(EntryId::new(ms, seq)))
    }

    /// Raises a generated id above those that cancelled entries may have had, so that a repeated XDEL cannot hit another entry.
    pub fn skip_cancelled(&self, id: EntryId) -> EntryId {
        let bound =
            self.policy.as_ref().map(|state| state.head.cancelled_below).filter(|bound| id.ms <= bound.ms);
        bound.map_or(id, |bound| EntryId::new(id.ms, id.seq.max(bound.seq)))
    }

    /// Removes a delayed entry; false if there is none with this id.
    #[inline]
    pub fn cancel_delayed(&mut self, id: EntryId) -> bool {
        let last_ms = self.last_id.ms;
        self.policy.as_ref().is_some_and(|state| state.delayed.contains_key(&id))
            && self.change_policy(|state| {
                let bound = &mut state.head.cancelled_below;
                if id.seq < SKIPPED_SEQUENCE_MAX {
                    let earlier = if bound.ms < last_ms { 0 } else { bound.seq };
                    *bound = EntryId::new(bound.ms.max(id.ms), earlier.max(id.seq + 1));
                }
                state.take(id).is_some()
            })
    }

    /// Must follow an import's change of the last id. The source has appended the delayed entries that this id has passed, and the
    /// copy must not append them again when the import ends.
    #[cold]
    pub fn drop_passed_delayed(&mut self, now: UnixMillis) {
        if !self.is_importing() {
            return;
        }
        let last_id = self.last_id;
        self.change_policy(|state| {
            state.take(last_id);
            while let Some((id, _)) =
                state.delayed.first().filter(|(id, _)| *id < last_id && id.ms <= now.get())
            {
                state.take(*id);
            }
        });
    }

    /// The delayed entries that [`Self::append_due`] would append.
    pub fn due_entries(&self, now: UnixMillis) -> impl Iterator<Item = &(EntryId, Fields)> {
        let state = if self.is_suspended() { None } else { self.policy.as_ref() };
        state.into_iter().flat_map(move |state| {
            let last_ms = now.plus_ms(state.head.delay_offset_ms).get();
            state.delayed.iter().take_while(move |(id, _)| id.ms <= last_ms)
        })
    }

    /// Appends delayed entries that are due, for about `steps_max` steps. Returns the steps that it took. An entry whose id
    /// the stream has passed gets the next free one.
    pub fn append_due(
        &mut self,
        now: UnixMillis,
        steps_max: u64,
        settings: &Settings,
        context: &BlobContext<'_>,
    ) -> BlobResult<u64> {
        let mut steps = 0;
        while steps < steps_max {
            let first = self.due_entries(now).next().map(|(id, _)| *id);
            let Some((id, free)) = first.zip(self.last_id.successor()) else { break };
            let fields = self.change_policy(|state| state.take(id)).expect("it was just found");
            self.add(id.max(free), &fields, settings, context)?;
            if id < free && self.is_forged(id) {
                self.record_imitation(free);
            }
            steps += sizes::steps_to_copy(fields.packed().len());
        }
        Ok(steps)
    }
}

/// How far RETAIN-BYTES reaches into a stream, and when FULL-ERROR refuses an entry.
impl Stream {
    #[inline]
    pub fn has_full_error(&self) -> bool {
        self.policy.as_ref().is_some_and(|state| state.head.options.full_error)
    }

    /// Whether some of its entries are only in history files.
    pub fn is_cold(&self) -> bool {
        self.entries.blocks.totals().cold_bytes > 0
    }

    /// See [`Trimmer::guards_imports`].
    #[inline]
    pub fn enforces_full_error(&self, guards_imports: bool) -> bool {
        self.has_full_error() && (guards_imports || !self.is_importing())
    }

    /// The last id of the oldest blocks that take this many bytes, and the bytes that are left because the newest block is not
    /// among them. It reads at most one section, and no block.
    pub fn oldest_bytes(&self, mut bytes: u64, blobs: &dyn Blobs) -> BlobResult<(Option<EntryId>, u64)> {
        let mut last = None;
        for (_, summary) in self.entries.blocks.summaries() {
            match bytes.checked_sub(summary.totals().bytes) {
                Some(left) => {
                    bytes = left;
                    last = Some(summary.last);
                }
                None if bytes == 0 => break,
                // The section may be damaged.
                None if self.is_suspended() => return Ok((Some(summary.last), 0)),
                None => {
                    let section = summary.section.get(blobs)?;
                    let mut rows = section.rows.iter();
                    while let Some(row) = rows.next()
                        && bytes > 0
                    {
                        bytes = bytes.saturating_sub(row.bytes.into());
                        last = Some(row.last);
                    }
                }
            }
        }
        Ok((last, bytes))
    }

    /// By how much the entries, the delayed entries and some more bytes would exceed RETAIN-BYTES.
    pub fn excess_with(&self, added: u64) -> u64 {
        let Some(state) = self.policy.as_ref().filter(|state| state.head.options.retain_bytes > 0) else {
            return 0;
        };
        added
            .saturating_add((self.entries.memory_bytes() + state.delayed_bytes) as u64)
            .saturating_sub(state.head.options.retain_bytes)
    }

    /// Whether one more entry would make RETAIN-BYTES or its own trim remove an unfinished job, now or once the delayed entries are
    /// due. `id` is `None` if the entry is delayed itself.
    pub fn is_full(
        &self,
        id: Option<EntryId>,
        fields: &Fields,
        trimmer: Option<&Trimmer<'_>>,
        blobs: &dyn Blobs,
    ) -> BlobResult<bool> {
        let delayed = self.policy.as_ref().map_or(0, |state| state.delayed.len() as u64);
        let (last, left) = self.oldest_bytes(self.excess_with(fields.packed().len() as u64), blobs)?;
        let unfinished = self.first_unfinished();
        let last = if left > 0 { self.entries.last_live() } else { last };
        if last >= Some(unfinished) || (left > 0 && delayed > 0) {
            return Ok(true);
        }
        let Some(trimmer) = trimmer.filter(|it| it.trim.references != References::Acknowledged) else {
            return Ok(false);
        };
        if let TrimKeep::MaxLength(max) = trimmer.trim.keep
            && (delayed > 0 || id.is_none())
        {
            let open =
                self.groups.values().map(|group| group.current_account(&Progress::of(self)).open).max();
            if open.unwrap_or(u64::MAX).min(self.length()) + delayed >= max {
                return Ok(true);
            }
        }
        trimmer.would_reach(self, unfinished, id)
    }
}

/// Keeps the counts and accounts of groups exact while their cursors and their stream change.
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
        let account @ Account { open, .. } = group.current_account(&Progress::of(self));
        if self.is_importing() { Account { offered: open, open, ..Account::default() } } else { account }
    }

    /// Must precede the addition of an entry that may be the first after a cursor.
    #[cold]
    pub fn begin_offering(&mut self, id: EntryId) {
        let progress = Progress::of(self);
        let top = self.entries.last_live().unwrap_or(EntryId::MIN);
        let is_reached = |group: &Group| group.lacks_position() && (top..id).contains(&group.last_id);
        self.groups.change_where(is_reached, |group| group.set_undelivered(&progress, Some(0)));
        self.groups.recheck_ahead();
    }

    /// Lets a group's cursor jump, which discards the entries that it passes, or offers them again.
    pub fn set_cursor(&mut self, name: &GroupName, cursor: EntryId, blobs: &dyn Blobs) -> BlobResult<()> {
        let first_id = self.first_id();
        if let Some(mut group) = self.group_mut(name) {
            let before = std::mem::replace(&mut group.last_id, cursor);
            group.jumps.clear();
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
        let before = counts.undelivered(&progress).unwrap_or(0);
        let undelivered = undelivered.transpose()?;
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
        let cursor = self.groups[name].last_id;
        let added = self.entries_added;
        let undelivered = self.entries.count_after_exactly(cursor, blobs)?;
        let newer = self.entries.count_after_exactly(cursor.max(before.last_id), blobs)?;
        let position = (cursor <= self.last_id).then(|| added.saturating_sub(undelivered));
        let mut group = self.group_mut(name).expect("the group was found above");
        group.entries_read = position;
        let Some(counts) = &mut group.counts else { return Ok(()) };
        let lost = counts.behind(before).unwrap_or(0).saturating_sub(undelivered - newer);
        counts.position = position;
        counts.missed = counts.missed.saturating_add(lost);
        group.end_undelivered(End::Lost, lost);
        Ok(())
    }

    /// Records that these entries were deleted by their ids.
    pub fn count_deleted(&mut self, ids: &mut [EntryId]) {
        self.count_deleted_sparing(ids, |_, _| false);
    }

    /// Like [`Self::count_deleted`], but a group keeps the jobs that `is_spared` selects.
    pub fn count_deleted_sparing(&mut self, ids: &mut [EntryId], is_spared: fn(&Group, EntryId) -> bool) {
        ids.sort_unstable();
        let Some(&last) = ids.last() else { return };
        self.groups.change_where(
            |group| group.last_id < last && group.counts.is_some(),
            |group| {
                group
                    .miss(End::Discarded, (ids.len() - ids.partition_point(|id| *id <= group.last_id)) as u64)
            },
        );
        self.delete_jobs(ids, is_spared);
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
                let undelivered = if is_ahead { None } else { counts.undelivered(before) };
                group.set_undelivered(before, None);
                group.set_undelivered(&after, undelivered);
            },
        );
    }
}

/// A group with a policy owns a job from its first delivery, whatever happens to the entry or to the names of its streams.
impl Stream {
    /// Must precede the trimming of all entries up to an id. A job whose fields are damaged, or beyond the limits, is not
    /// copied. Groups share the bytes of their copies. Returns the steps that it took.
    #[cold]
    pub fn keep_jobs(
        &mut self,
        last: EntryId,
        limits: &mut CopyLimits,
        blobs: &dyn Blobs,
    ) -> BlobResult<u64> {
        let first = self.first_id();
        let mut result = Ok(());
        let mut finder = Finder::new(&self.entries, blobs);
        let mut copies = BTreeMap::<EntryId, Fields>::new();
        let mut steps = 0;
        let mut keep = |group: &mut Group| {
            for id in group.jobs_in_stream(&first, &last).collect::<Vec<_>>() {
                let room = limits.group_bytes.saturating_sub(group.jobs.trimmed_bytes());
                let is_damaged = self.policy.as_ref().is_some_and(|state| state.is_damaged(id, id));
                let fields = match copies.get(&id) {
                    _ if is_damaged || !group.keeps_trimmed() => None,
                    Some(copy) if copy.packed().len() > room.min(limits.spare_bytes) => None,
                    Some(copy) => {
                        limits.spare_bytes -= copy.packed().len();
                        Some(copy.clone())
                    }
                    None => {
                        let copy = finder
                            .get(id)?
                            .map(|entry| Fields::from_pairs(entry.fields().collect::<Vec<_>>()));
                        steps += copy.as_ref().map_or(0, |copy| steps_of_bytes(copy.packed().len()));
                        let copy = copy.filter(|copy| copy.packed().len() <= room);
                        if let Some(copy) = &copy {
                            copies.insert(id, copy.clone());
                        }
                        copy
                    }
                };
                if id > group.last_id {
                    group.discard_second_offer(fields.is_some());
                }
                group.remove_job(id, Presence::Trimmed, fields);
                steps += 1;
            }
            Ok(())
        };
        let is_affected =
            |group: &Group| group.owns_jobs() && group.jobs_in_stream(&first, &last).next().is_some();
        self.groups.change_where(is_affected, |group| result = result.and_then(|()| keep(group)));
        result.map(|()| steps)
    }

    /// The first job from an id on that a trim would copy.
    pub fn first_job_to_copy(&self, from: EntryId) -> Option<EntryId> {
        let keeping = self.groups.values().filter(|group| group.keeps_trimmed());
        keeping.filter_map(|group| group.jobs_in_stream(&from, &EntryId::MAX).next()).min()
    }

    /// Marks the pending entries that were trimmed before their groups began to own them.
    pub fn mark_trimmed_jobs(&mut self) {
        let Some(last) = self.entries.blocks.first_live().map_or(Some(EntryId::MAX), EntryId::predecessor)
        else {
            return;
        };
        let trimmed = |group: &Group| group.jobs_in_stream(&EntryId::MIN, &last).collect::<Vec<_>>();
        self.groups.change_where(
            |group| group.owns_jobs() && !trimmed(group).is_empty(),
            |group| {
                for id in trimmed(group) {
                    group.remove_job(id, Presence::Trimmed, None);
                }
            },
        );
    }

    /// Discards the jobs with these ordered ids, which a client has deleted.
    fn delete_jobs(&mut self, ids: &[EntryId], is_spared: fn(&Group, EntryId) -> bool) {
        self.groups.change_where(
            |group| {
                group.pending.len() > 0 && group.account.is_some() && !group.pending_among(ids).is_empty()
            },
            |group| {
                for id in group.pending_among(ids) {
                    if !is_spared(group, id) {
                        group.remove_job(id, Presence::Deleted, None);
                    }
                }
            },
        );
    }

    /// Deletes a job that only groups have; false if there is none.
    #[inline]
    pub fn delete_kept(&mut self, id: EntryId) -> bool {
        let is_kept = self.groups.may_have_copies()
            && self.groups.values().any(|group| group.jobs.fields(id).is_some());
        if is_kept {
            self.delete_jobs(&[id], |_, _| false);
        }
        is_kept
    }

    /// The lowest id that some group still needs from the stream. Without groups, nothing is finished.
    pub fn first_unfinished(&self) -> EntryId {
        let first = self.first_id();
        let of_group = |group: &Group| {
            let undelivered = group.last_id.successor().unwrap_or(EntryId::MAX);
            if self.length() == 0 {
                return undelivered;
            }
            group.jobs_in_stream(&first, &undelivered).next().unwrap_or(undelivered)
        };
        self.groups.values().map(|group| of_group(group)).min().unwrap_or(EntryId::MIN)
    }

    /// Lets groups that have not recorded their dead letters find them after a change of names.
    pub fn adopt_dead_letters(&mut self, key: &StreamKey, may_have_any: impl Fn(&Group) -> bool) {
        let ids = (EntryId::MIN, self.last_id);
        self.groups.change_where(
            |group| group.keeps_trimmed() && may_have_any(group),
            |group| {
                if let Some((name, account)) = group.dead_letter().cloned().zip(group.account.as_mut()) {
                    account.note_dead_letters(&name, key.name(), ids);
                }
            },
        );
    }

    pub fn retain_origins(&mut self, is_kept: impl Fn(&Origin) -> bool) {
        self.groups.change_where(
            |group| !group.origins().iter().all(&is_kept),
            |group| {
                if let Some(account) = &mut group.account {
                    account.origins.retain(&is_kept);
                }
            },
        );
    }
}

impl Stream {
    /// Reads the key of each pending entry of a group.
    pub fn rebuild_key_queues(&mut self, name: &GroupName, blobs: &dyn Blobs) -> BlobResult<()> {
        let group = &self.groups[name];
        let keys = self.find_order_keys(group, group.order(), u64::MAX, blobs)?;
        self.group_mut(name).expect("the group was found above").set_order_keys(keys.unwrap_or_default());
        Ok(())
    }

    /// The key queues in which a field puts the pending entries of a group. `None` if that would read more than `bytes_max`.
    pub fn find_order_keys(
        &self,
        group: &Group,
        field: Option<Locator<'_>>,
        mut bytes_max: u64,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Vec<(EntryId, OrderKey)>>> {
        let mut entries = Finder::new(&self.entries, blobs);
        let mut members = Vec::new();
        let is_same_field = group.order() == field;
        let Some(field) = &field else { return Ok(Some(members)) };
        for (id, _) in group.pending.iter() {
            let Some(entry) = group.jobs.entry(*id, &mut entries)? else {
                if is_same_field && let Some(key) = group.pending.order_key_of(*id) {
                    members.push((*id, key));
                }
                continue;
            };
            let Some(left) = bytes_max.checked_sub(entry.kept_bytes()) else { return Ok(None) };
            bytes_max = left;
            members.extend(order_key_of(entry.pairs().into_iter(), field).map(|key| (*id, key)));
        }
        Ok(Some(members))
    }
}

impl Stream {
    /// One page. A missing group has no rows.
    pub fn export_rows(&self, table: &QueueTable, start: EntryId) -> Entries {
        let state = self.policy.iter();
        let end = &EntryId::MAX;
        match table {
            QueueTable::Delayed => {
                let first = self.delayed_id_of_row(start);
                page(state.flat_map(|state| {
                    let row_id =
                        |id: &EntryId| EntryId::new(id.ms.saturating_sub(state.head.delay_offset_ms), id.seq);
                    state.delayed.range(&first, end).map(move |(id, fields)| (row_id(id), fields.clone()))
                }))
            }
            QueueTable::Forged => page(state.flat_map(|state| {
                let ids = state.forged.range(&start, end).map(|(id, ())| *id);
                ids.filter(|id| *id >= self.first_id() || state.delayed.contains_key(id))
                    .map(|id| (id, Fields::from_pairs([(&b"forged"[..], &b"1"[..])])))
            })),
            QueueTable::Jobs(name) => page(self.group(name).into_iter().flat_map(|group| {
                group.pending.range(&start, end).map(|(id, record)| (*id, job_row(group, *id, record)))
            })),
            QueueTable::Origins(name) => {
                let rows = self.group(name).into_iter().flat_map(Group::origins).map(origin_row);
                page((1..).map(|number| EntryId::new(number, 0)).zip(rows).filter(|(id, _)| *id >= start))
            }
        }
    }

    /// The row of a delayed entry has its due time as its id, because the other cluster has not had this shard's resets.
    fn delayed_id_of_row(&self, row: EntryId) -> EntryId {
        let offset_ms = self.policy.as_ref().map_or(0, |state| state.head.delay_offset_ms);
        EntryId::new(row.ms.saturating_add(offset_ms), row.seq)
    }

    /// Estimates the size of a page.
    pub fn export_bytes(&self, table: &QueueTable) -> usize {
        match table {
            QueueTable::Delayed | QueueTable::Forged => {
                self.policy.as_ref().map_or(0, |state| state.memory_bytes())
            }
            QueueTable::Jobs(name) | QueueTable::Origins(name) => self.group(name).map_or(0, |group| {
                group.memory_bytes() + group.account.as_ref().map_or(0, |account| account.bytes())
            }),
        }
    }

    /// Replaces or removes a row. Origins are only ever added to. Returns `None`, and changes nothing, if the row is invalid.
    pub fn import_row(
        &mut self,
        table: &QueueTable,
        id: EntryId,
        row: Option<&Fields>,
        now: UnixMillis,
    ) -> Option<()> {
        match (table, row) {
            (QueueTable::Delayed, None) => _ = self.cancel_delayed(self.delayed_id_of_row(id)),
            (QueueTable::Delayed, Some(fields)) => {
                let id = self.delayed_id_of_row(id);
                self.change_policy(|state| {
                    state.take(id);
                    state.delay(id, fields);
                });
            }
            (QueueTable::Forged, None) => _ = self.change_policy(|state| state.forged.remove(&id)),
            (QueueTable::Forged, Some(_)) => _ = self.change_policy(|state| state.forged.insert(id, ())),
            (QueueTable::Jobs(name), None) => _ = self.group_mut(name)?.remove_pending(id, End::Discarded),
            (QueueTable::Jobs(_), Some(_)) if id > self.last_id => return None,
            (QueueTable::Jobs(name), Some(row)) => import_job(&mut *self.group_mut(name)?, id, row, now)?,
            (QueueTable::Origins(_), None) => {}
            (QueueTable::Origins(name), Some(row)) => {
                let (dead_letter, rest) = row
                    .iter()
                    .next()
                    .filter(|(name, _)| (1..=POLICY_NAME_BYTES_MAX).contains(&name.len()))?;
                let (stream, ids) = decoded(rest)?;
                self.group_mut(name)?.account.as_mut()?.note_dead_letters(
                    &Bytes::copy_from_slice(dead_letter),
                    &stream,
                    ids,
                );
            }
        }
        Some(())
    }
}

impl Progress {
    pub fn of(stream: &Stream) -> Self {
        Self {
            length: stream.length(),
            entries_added: stream.entries_added,
            first_id: stream.first_id(),
            last_id: stream.last_id,
            max_deleted_id: stream.max_deleted_id,
        }
    }
}

/// The first multiple of [`RETENTION_INTERVAL_MS`] after a time.
fn after(time: UnixMillis) -> UnixMillis {
    UnixMillis::new(time.get() - time.get() % RETENTION_INTERVAL_MS).plus_ms(RETENTION_INTERVAL_MS)
}

fn page(rows: impl Iterator<Item = (EntryId, Fields)>) -> Entries {
    let mut out = EntriesBuilder::default();
    for (id, fields) in rows {
        out.begin(id, fields.pairs());
        out.packed_pairs(fields.packed());
        if out.bytes() > PAGE_BYTES {
            break;
        }
    }
    out.finish()
}

fn origin_row(origin: &Origin) -> Fields {
    Fields::from_pairs([(&origin.dead_letter[..], &encoded(&(origin.stream.clone(), origin.ids))[..])])
}

fn job_row(group: &Group, id: EntryId, record: &PendingRecord) -> Fields {
    let Job { presence, fields, error, .. } = group.jobs.get(id).cloned().unwrap_or_default();
    let (consumer, timer) = match record.owner {
        Owner::Consumer(consumer) => {
            (Some(group.consumers.get(consumer).name.clone()), Some(record.delivery_time))
        }
        Owner::Waiting { until } => (None, Some(until)),
        Owner::Released { .. } | Owner::Queued => (None, None),
    };
    let job = encoded(&JobRow { consumer, deliveries: record.delivery_count, presence, fields, error });
    let timer_name = if record.consumer().is_some() { &b"leased"[..] } else { b"waiting" };
    let row = [
        Some((&b"job"[..], job)),
        Some((b"timer", encoded(&timer))),
        (presence == Presence::Redriven).then(|| (&b"redriven"[..], b"1".to_vec())),
        record.is_queued().then(|| (QUEUED, b"1".to_vec())),
        timer.map(|time| (timer_name, time.get().to_string().into_bytes())),
        group.removed_order_key(id).map(|key| (ORDER_KEY, encoded(&key))),
    ];
    Fields::from_pairs(row.iter().flatten().map(|(name, value)| (*name, &value[..])).collect::<Vec<_>>())
}

/// A group's own copy of an entry, from the first value of the job's row. The outer `None` means that the row is invalid.
pub fn entry_in_job_row(value: &[u8]) -> Option<Option<Fields>> {
    decoded(value).map(|JobRow { fields, .. }| fields)
}

fn import_job(group: &mut Group, id: EntryId, row: &Fields, now: UnixMillis) -> Option<()> {
    let mut values = row.iter().map(|(_, value)| value);
    let JobRow { consumer, deliveries, presence, fields, error } = decoded(values.next()?)?;
    let timer: Option<UnixMillis> = decoded(values.next()?)?;
    let order_key = match row.iter().find(|(name, _)| *name == ORDER_KEY) {
        Some((_, key)) => Some(decoded(key)?),
        None => None,
    };
    let order_key = if group.is_ordered() { order_key } else { None };
    let is_valid = deliveries <= DELIVERY_COUNT_MAX
        && error.as_ref().is_none_or(|error| error.len() <= NACK_REASON_BYTES_MAX)
        && (presence == Presence::Trimmed || fields.is_some() == (presence == Presence::Redriven));
    if !is_valid {
        return None;
    }
    let is_new = group.pending.get(id).is_none();
    match (consumer, timer) {
        (Some(_), None) => return None,
        (Some(name), Some(delivered)) => {
            let (consumer, _) = group.consumers.find_or_create(&name, now);
            group.assign(id, Holder { consumer, connection: None }, delivered, deliveries);
        }
        (None, Some(until)) => group.postpone(id, deliveries, until),
        (None, None) if row.iter().any(|(name, _)| name == QUEUED) => group.mark_queued(id),
        (None, None) => group.release(id, deliveries),
    }
    group.pending.leave(id);
    if let Some(order_key) = order_key {
        group.pending.join(id, order_key);
    }
    group.pass(is_new.into());
    group.change_job(id, |job| *job = Job { presence, fields, error, ..Job::default() });
    Some(())
}

fn encoded(value: &impl WireValue) -> Vec<u8> {
    let mut out = Vec::new();
    value.encode(&mut out);
    out
}

fn decoded<T: WireValue>(bytes: &[u8]) -> Option<T> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut reader = Reader::new(&bytes);
    let value = T::decode(&mut reader).ok()?;
    reader.finish().ok().map(|()| value)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_stream_stays_small_because_millions_are_in_memory() {
        // With the 16 bytes of its `Arc`, it must fit the allocator's size class of 320 bytes.
        assert!(size_of::<super::Stream>() <= 304, "{}", size_of::<super::Stream>());
    }
}

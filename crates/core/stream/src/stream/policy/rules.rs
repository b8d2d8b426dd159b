//! What a policy means for its stream: when it has work to do, and how delayed entries enter the stream.

use std::sync::Arc;

use rivermark_commands::command::Settings;
use rivermark_commands::policy::StreamPolicy;
use rivermark_commands::{BlobResult, Fields};
use rivermark_types::limits::PLAUSIBLE_TIMES_MS;
use rivermark_types::{EntryId, UnixMillis};

use super::{PolicyHead, StreamPolicyState, Sweep};
use crate::alarms::{Alarm, Alarms};
use crate::sizes;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

/// RETAIN-AGE and sweeps run at multiples of this, so that a busy stream causes few batches.
const RETENTION_INTERVAL_MS: u64 = 500;
/// Only a client chooses a sequence number as great as this. Skipping it could use up the ids of every earlier millisecond.
const SKIPPED_SEQUENCE_MAX: u64 = 1 << 63;

impl Stream {
    /// Whether the stream may have alarms.
    #[inline]
    pub fn has_policies(&self) -> bool {
        self.policy.is_some() || self.groups.have_policies()
    }

    /// Those in force.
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
    pub fn note_forged(&mut self, id: EntryId) {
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

    pub fn alarms(&self) -> Alarms {
        let of_groups = self.groups.earliest_alarms();
        let Some(state) = &self.policy else { return of_groups };
        if self.is_suspended() {
            return Alarms::NONE.with(Alarm::Suspension, state.suspended_since);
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
        of_groups
            .with(Alarm::Delay, state.next_due().filter(|_| self.last_id < EntryId::MAX))
            .with(Alarm::Retention, retention.into_iter().flatten().min())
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
        if self.options().is_some_and(|options| options.gap_error) {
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

    /// The delayed entries that [`Self::append_due`] would append.
    pub fn due_entries(&self, now: UnixMillis) -> impl Iterator<Item = &(EntryId, Fields)> {
        let state = self.policy.iter().filter(|_| !self.is_suspended());
        state.flat_map(move |state| {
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
                self.note_forged(free);
            }
            steps += sizes::steps_to_copy(fields.packed().len());
        }
        Ok(steps)
    }
}

/// The first multiple of [`RETENTION_INTERVAL_MS`] after a time.
fn after(time: UnixMillis) -> UnixMillis {
    UnixMillis::new(time.get() - time.get() % RETENTION_INTERVAL_MS).plus_ms(RETENTION_INTERVAL_MS)
}

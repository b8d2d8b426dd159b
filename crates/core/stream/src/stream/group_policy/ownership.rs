//! A group with a policy owns a job from its first delivery, whatever happens to the entry or to the names of its streams.

use std::collections::BTreeMap;

use rivermark_commands::dead_letter::Origin;
use rivermark_commands::{BlobResult, Blobs, Fields};
use rivermark_types::{EntryId, StreamKey, UnixMillis};

use crate::cost;
use crate::stream::Stream;
use crate::stream::entries::Finder;
use crate::stream::group::Group;
use crate::stream::jobs::{CopyLimits, Presence};
use crate::stream::pending::{NEVER, Owner};

/// The end of a wait that the next batch ends.
const AT_ONCE: UnixMillis = UnixMillis::new(0);

impl Group {
    #[inline]
    pub fn owns_jobs(&self) -> bool {
        self.policy.is_some() && self.account.is_some()
    }

    /// Whether a trim must copy the group's pending entries.
    pub fn keeps_trimmed(&self) -> bool {
        self.owns_jobs() && self.dead_letter().is_some()
    }

    /// The pending entries from an id on for which the group relies on the stream.
    pub fn jobs_in_stream<'a>(
        &'a self,
        first: &'a EntryId,
        last: &'a EntryId,
    ) -> impl Iterator<Item = EntryId> {
        self.pending
            .range(first, last)
            .map(|(id, _)| *id)
            .filter(|id| self.jobs.presence(*id) == Presence::InStream)
    }

    /// Takes an entry from a consumer that is deleted, for the others.
    pub fn take_back(&mut self, id: EntryId) {
        let Some(count) = self.pending.get(id).map(|record| record.delivery_count) else { return };
        self.note_unanswered(id);
        if self.jobs.is_removed(id) { self.postpone(id, count, AT_ONCE) } else { self.release(id, count) }
    }

    /// Lets the timer try again to dead-letter the parked entries.
    pub fn unpark(&mut self) {
        let parked =
            self.pending.iter().filter(|(_, record)| record.owner == Owner::Waiting { until: NEVER });
        for (id, record) in parked.copied().collect::<Vec<_>>() {
            self.postpone(id, record.delivery_count, AT_ONCE);
        }
    }

    /// A worker that has the lease may still acknowledge the job. Without a policy, the record stays, as in Redis.
    fn remove_job(&mut self, id: EntryId, presence: Presence, fields: Option<Fields>) {
        let is_kept = fields.is_some();
        self.change_job(id, |job| (job.presence, job.fields) = (presence, fields));
        match self.pending.get(id).filter(|record| record.consumer().is_none() && self.owns_jobs()) {
            Some(record) if is_kept => self.postpone(id, record.delivery_count, AT_ONCE),
            Some(_) => _ = self.lose(id),
            None => {}
        }
    }

    /// Those of these ordered ids that are pending. It goes through the shorter of the two lists.
    fn pending_among(&self, ids: &[EntryId]) -> Vec<EntryId> {
        if self.pending.len() < ids.len() {
            self.pending.iter().map(|(id, _)| *id).filter(|id| ids.binary_search(id).is_ok()).collect()
        } else {
            ids.iter().copied().filter(|id| self.pending.get(*id).is_some()).collect()
        }
    }
}

impl Stream {
    /// Must precede the trimming of all entries up to an id. A job whose fields are damaged, or beyond the limits, is not
    /// copied. Groups share the bytes of their copies. Returns the [steps](cost) that it took.
    #[cold]
    pub fn keep_jobs(
        &mut self,
        last: EntryId,
        limits: &mut CopyLimits,
        blobs: &dyn Blobs,
    ) -> BlobResult<u64> {
        let (first, mut result, mut finder) = (self.first_id(), Ok(()), Finder::new(&self.entries, blobs));
        let (mut copies, mut steps) = (BTreeMap::<EntryId, Fields>::new(), 0);
        let mut keep = |group: &mut Group| {
            for id in group.jobs_in_stream(&first, &last).collect::<Vec<_>>() {
                let room = limits.group_bytes.saturating_sub(group.jobs.trimmed_bytes());
                let is_damaged = self.policy.as_ref().is_some_and(|state| state.is_damaged(id, id));
                let fields = match copies.get(&id) {
                    _ if is_damaged || !group.keeps_trimmed() => None,
                    Some(copy) => (copy.packed().len() <= room.min(limits.spare_bytes)).then(|| {
                        limits.spare_bytes -= copy.packed().len();
                        copy.clone()
                    }),
                    None => {
                        let copy = finder
                            .get(id)?
                            .map(|entry| Fields::from_pairs(entry.fields().collect::<Vec<_>>()));
                        steps += copy.as_ref().map_or(0, |copy| cost::of_bytes(copy.packed().len()));
                        copy.filter(|copy| copy.packed().len() <= room)
                            .inspect(|copy| _ = copies.insert(id, copy.clone()))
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
            |group| trimmed(group).into_iter().for_each(|id| group.remove_job(id, Presence::Trimmed, None)),
        );
    }

    /// Discards the jobs with these ordered ids, which a client has deleted.
    pub fn delete_jobs(&mut self, ids: &[EntryId]) {
        self.groups.change_where(
            |group| {
                group.pending.len() > 0 && group.account.is_some() && !group.pending_among(ids).is_empty()
            },
            |group| {
                group
                    .pending_among(ids)
                    .into_iter()
                    .for_each(|id| group.remove_job(id, Presence::Deleted, None))
            },
        );
    }

    /// Deletes a job that only groups have; false if there is none.
    #[inline]
    pub fn delete_kept(&mut self, id: EntryId) -> bool {
        let is_kept = self.groups.may_have_copies()
            && self.groups.values().any(|group| group.jobs.fields(id).is_some());
        if is_kept {
            self.delete_jobs(&[id]);
        }
        is_kept
    }

    /// The lowest id that some group still needs from the stream. Without groups, nothing is finished.
    pub fn first_unfinished(&self) -> EntryId {
        let first = self.first_id();
        let of_group = |group: &Group| {
            let undelivered = group.last_id.successor().unwrap_or(EntryId::MAX);
            group
                .jobs_in_stream(&first, &undelivered)
                .next()
                .filter(|_| self.length() > 0)
                .unwrap_or(undelivered)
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
            |group| group.account.iter_mut().for_each(|account| account.origins.retain(&is_kept)),
        );
    }
}

//! What a group knows about some of its pending entries besides their records: above all, the fields of those that it still owns
//! although the stream may not have them. Most pending entries have nothing here.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::allowance::{ReplySize, entry_reply_bytes};
use rivermark_commands::codec::{wire_enum, wire_struct};
use rivermark_commands::fields::EntriesBuilder;
use rivermark_commands::{BlobResult, Fields};
use rivermark_types::{EntryId, UnixMillis};

use super::block::BlockEntry;
use super::consumer::ConsumerId;
use super::entries::Finder;
use crate::chunk_map::ChunkMap;
use crate::sizes;

/// An XNACK that is later than this many further deliveries is not recognised.
const SUPERSEDED_MAX: usize = 16;

/// How much the groups of a stream may copy of the jobs that a trim removes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyLimits {
    pub group_bytes: usize,
    /// What `maxmemory` and the database's limit leave. The first copy of an entry needs none of it, because it replaces the entry.
    pub spare_bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    #[default]
    InStream,
    /// The group has its own copy, which trimming does not concern.
    Redriven,
    /// The entry is not delivered again. If the group has a copy, it becomes a dead letter.
    Trimmed,
    Deleted,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Job {
    pub presence: Presence,
    pub fields: Option<Fields>,
    /// The connection whose lease has ended without an answer, until the next delivery.
    pub expired: Option<u64>,
    /// Such connections whose delivery has passed to another.
    pub superseded: Vec<u64>,
    /// When the delivery count last rose, if reads of pending entries have renewed the lease since.
    pub counted_at: Option<UnixMillis>,
    /// The REASON of the last XNACK that gave one.
    pub error: Option<Bytes>,
}

wire_enum! { Presence { 0 => InStream, 1 => Redriven, 2 => Trimmed, 3 => Deleted } }
wire_struct! { Job { presence, fields, expired, superseded, counted_at, error } }

impl Job {
    pub fn is_removed(&self) -> bool {
        matches!(self.presence, Presence::Trimmed | Presence::Deleted)
    }

    pub fn deliver_on(&mut self, connection: Option<u64>) {
        self.superseded.extend(self.expired.take());
        self.superseded.retain(|earlier| Some(*earlier) != connection);
        self.superseded.drain(..self.superseded.len().saturating_sub(SUPERSEDED_MAX));
    }

    fn field_bytes(&self) -> usize {
        self.fields.as_ref().map_or(0, |fields| fields.packed().len())
    }

    /// A deletion must not take memory.
    fn memory_bytes(&self) -> usize {
        let own = if self.presence == Presence::Deleted { 0 } else { sizes::JOB };
        own + self.field_bytes() + self.error.as_ref().map_or(0, Bytes::len)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Jobs {
    by_id: ChunkMap<EntryId, Job>,
    totals: Totals,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Totals {
    memory_bytes: usize,
    trimmed_bytes: usize,
    redriven_bytes: usize,
    /// Leases of removed entries use up no limit.
    removed_leases: usize,
    removed_by_consumer: BTreeMap<ConsumerId, usize>,
}

impl Totals {
    fn count(&mut self, job: &Job, holder: Option<ConsumerId>, change: fn(&mut usize, usize)) {
        change(&mut self.memory_bytes, job.memory_bytes());
        change(
            if job.is_removed() { &mut self.trimmed_bytes } else { &mut self.redriven_bytes },
            job.field_bytes(),
        );
        if let Some(holder) = holder.filter(|_| job.is_removed()) {
            change(&mut self.removed_leases, 1);
            let held = self.removed_by_consumer.entry(holder).or_default();
            change(held, 1);
            if *held == 0 {
                self.removed_by_consumer.remove(&holder);
            }
        }
    }
}

impl Jobs {
    pub fn all(&self) -> &ChunkMap<EntryId, Job> {
        &self.by_id
    }

    #[inline]
    pub fn get(&self, id: EntryId) -> Option<&Job> {
        if self.by_id.is_empty() { None } else { self.by_id.get(&id) }
    }

    pub fn presence(&self, id: EntryId) -> Presence {
        self.get(id).map_or(Presence::InStream, |job| job.presence)
    }

    pub fn is_removed(&self, id: EntryId) -> bool {
        self.get(id).is_some_and(Job::is_removed)
    }

    pub fn fields(&self, id: EntryId) -> Option<&Fields> {
        self.get(id)?.fields.as_ref()
    }

    /// The group's copy of a pending entry, or else the stream's.
    #[inline]
    pub fn entry<'a>(&'a self, id: EntryId, stream: &'a mut Finder<'_>) -> BlobResult<Option<JobEntry<'a>>> {
        match self.fields(id) {
            Some(fields) => Ok(Some(JobEntry::Kept(id, fields))),
            None => Ok(stream.get(id)?.map(JobEntry::Stored)),
        }
    }

    /// `holder` must be the one that it was put with.
    #[inline]
    pub fn take(&mut self, id: EntryId, holder: Option<ConsumerId>) -> Option<Job> {
        self.get(id)?;
        let job = self.by_id.remove(&id)?;
        self.totals.count(&job, holder, |total, own| *total -= own);
        Some(job)
    }

    pub fn put(&mut self, id: EntryId, holder: Option<ConsumerId>, job: Job) {
        if job != Job::default() {
            self.totals.count(&job, holder, |total, own| *total += own);
            self.by_id.insert(id, job);
        }
    }

    pub fn removed_leases(&self) -> usize {
        self.totals.removed_leases
    }

    pub fn removed_leases_of(&self, consumer: ConsumerId) -> usize {
        self.totals.removed_by_consumer.get(&consumer).copied().unwrap_or(0)
    }

    pub fn trimmed_bytes(&self) -> usize {
        self.totals.trimmed_bytes
    }

    pub fn redriven_bytes(&self) -> usize {
        self.totals.redriven_bytes
    }

    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.totals.memory_bytes
    }

    pub fn is_valid(&self, holder: impl Fn(EntryId) -> Option<ConsumerId>) -> bool {
        let mut expected = Self::default();
        for (id, job) in self.by_id.iter() {
            expected.put(*id, holder(*id), job.clone());
        }
        expected.totals == self.totals
    }
}

pub(crate) enum JobEntry<'a> {
    Stored(BlockEntry<'a>),
    Kept(EntryId, &'a Fields),
}

impl JobEntry<'_> {
    pub fn pairs(&self) -> Vec<(&[u8], &[u8])> {
        match self {
            Self::Stored(entry) => entry.fields().collect(),
            Self::Kept(_, fields) => fields.iter().collect(),
        }
    }

    pub fn copy_to(&self, out: &mut EntriesBuilder) {
        match self {
            Self::Stored(entry) => entry.copy_to(out),
            Self::Kept(id, fields) => {
                out.begin(*id, fields.pairs());
                out.packed_pairs(fields.packed());
            }
        }
    }
}

impl ReplySize for JobEntry<'_> {
    fn reply_bytes(&self) -> u64 {
        match self {
            Self::Stored(entry) => entry.reply_bytes(),
            Self::Kept(id, fields) => {
                let lengths = fields.iter().map(|(name, value)| (name.len(), value.len()));
                entry_reply_bytes(*id, Some(fields.pairs().into()), lengths)
            }
        }
    }

    fn kept_bytes(&self) -> u64 {
        match self {
            Self::Stored(entry) => entry.kept_bytes(),
            Self::Kept(_, fields) => (size_of::<EntryId>() + fields.packed().len()) as u64,
        }
    }
}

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
pub(crate) mod listpack;
mod loss;
pub(crate) mod pending;
pub(crate) mod policy;
pub(crate) mod progress;
pub(crate) mod row;
pub(crate) mod section;
pub(crate) mod trim;

use std::sync::Arc;

use rivermark_commands::BlobResult;
use rivermark_commands::command::{NewEntryId, Settings};
use rivermark_commands::fields::Fields;
use rivermark_commands::outcome::{Rejection, StreamHead};
use rivermark_types::{EntryId, GroupName, UnixMillis, versions};

use crate::sizes;
use crate::stream::blob::BlobContext;
use crate::stream::entries::EntryLog;
use crate::stream::group::Group;
use crate::stream::groups::{GroupMut, Groups};
use crate::stream::idempotence::Idempotence;
use crate::stream::policy::StreamPolicyState;
use crate::stream::progress::Progress;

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
            let mut copy = self.clone();
            // The dead letters stay the original's.
            copy.retain_origins(|_| false);
            return copy;
        }
        let idempotence = self.idempotence.as_ref().map(|idempotence| Arc::new(idempotence.bounds()));
        Self { idempotence, ..self.clone() }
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
            NewEntryId::Auto | NewEntryId::Idempotent(_) if stamp.get() > last.ms => {
                EntryId::new(stamp.get(), 0)
            }
            NewEntryId::Auto | NewEntryId::Idempotent(_) => successor,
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_stream_stays_small_because_millions_are_in_memory() {
        assert!(size_of::<super::Stream>() <= 256, "{}", size_of::<super::Stream>());
    }
}

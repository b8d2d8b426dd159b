//! Key queues: the pending entries that have the same value in their group's ORDERFIELD.
//!
//! This is the index. `group_policy/order.rs` decides when a member ceases to be queued.

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::EntryId;

use super::{Owner, Pending, PendingRecord};
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

/// A hash of the value. It is stored, so that an XACK reads no entry. A collision only makes two keys wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderKey(u64);

/// In a key queue, the queued members come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    key: OrderKey,
    is_queued: bool,
    id: EntryId,
}

#[derive(Clone, Debug, Default)]
pub(super) struct KeyQueues {
    of_entry: ChunkMap<EntryId, OrderKey>,
    members: ChunkMap<Member, ()>,
}

/// A key queue that has queued entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The entry that holds up the others.
    pub first: EntryId,
    pub first_queued: EntryId,
    pub queued: u64,
}

impl OrderKey {
    pub fn of(value: &[u8]) -> Self {
        let mut digest = Digest::default();
        digest.update(value);
        Self(digest.value())
    }
}

impl WireValue for OrderKey {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u64::decode(reader).map(Self)
    }
}

impl KeyQueues {
    pub fn len(&self) -> usize {
        self.of_entry.len()
    }

    /// Must be called when a record is queued, or ceases to be.
    pub fn set_queued(&mut self, id: EntryId, is_queued: bool) {
        if let Some(&key) = self.of_entry.get(&id) {
            self.members.remove(&Member { key, is_queued: !is_queued, id });
            self.members.insert(Member { key, is_queued, id }, ());
        }
    }

    fn first(&self, key: OrderKey) -> Option<Member> {
        let mut members = self.members.iter_from(Member { key, is_queued: false, id: EntryId::MIN });
        members.next().map(|(member, ())| *member).filter(|member| member.key == key)
    }
}

impl Pending {
    pub fn order_key_of(&self, id: EntryId) -> Option<OrderKey> {
        self.key_queues.as_ref()?.of_entry.get(&id).copied()
    }

    /// Whether an entry has to wait for another member of a key queue.
    pub fn is_behind(&self, id: EntryId, key: OrderKey) -> bool {
        self.first_in(key).is_some_and(|first| !first.is_queued || first.id < id)
    }

    /// The member that is in progress, or else the lowest queued one, and whether it is queued.
    pub fn head(&self, key: OrderKey) -> Option<(EntryId, bool)> {
        self.first_in(key).map(|first| (first.id, first.is_queued))
    }

    /// The key queue of each member from `first` to `last`.
    pub fn order_keys<'a>(&'a self, first: &'a EntryId, last: &'a EntryId) -> impl Iterator<Item = OrderKey> {
        self.key_queues.iter().flat_map(|it| it.of_entry.range(first, last)).map(|(_, key)| *key)
    }

    /// Adds a pending entry that is in no key queue to one, in its present state.
    pub fn join(&mut self, id: EntryId, key: OrderKey) {
        let Some(is_queued) = self.get(id).map(PendingRecord::is_queued) else { return };
        let key_queues = self.key_queues.get_or_insert_default();
        key_queues.of_entry.insert(id, key);
        key_queues.members.insert(Member { key, is_queued, id }, ());
    }

    /// Takes a pending entry out of its key queue, if it is in one.
    pub fn leave(&mut self, id: EntryId) {
        self.leave_queue(id, self.get(id).is_some_and(PendingRecord::is_queued));
    }

    /// The queued entries stay so until the group sets new order keys.
    pub fn clear_order_keys(&mut self) {
        self.key_queues = None;
    }

    pub fn queued_ids(&self) -> impl Iterator<Item = EntryId> {
        let queued = self.iter().filter(|(_, record)| record.owner == Owner::Queued);
        queued.map(|(id, _)| *id).take(self.queued as usize)
    }

    /// The members of all key queues that are not queued.
    pub fn queue_heads(&self) -> impl Iterator<Item = (EntryId, OrderKey)> {
        self.members().filter(|member| !member.is_queued).map(|member| (member.id, member.key))
    }

    pub fn backlogs(&self) -> impl Iterator<Item = Backlog> {
        let mut members = self.members().peekable();
        let key_queues = std::iter::from_fn(move || {
            let first = members.next()?;
            let own = std::iter::from_fn(|| members.next_if(|member| member.key == first.key));
            // One that is queued as a whole waits for the cursor, not for an entry.
            let mut queued = own.filter(|member| member.is_queued && !first.is_queued);
            let backlog = |next: Member| Backlog { first: first.id, first_queued: next.id, queued: 0 };
            Some(queued.next().map(backlog).map(|it| Backlog { queued: 1 + queued.count() as u64, ..it }))
        });
        key_queues.flatten()
    }

    pub(super) fn leave_queue(&mut self, id: EntryId, is_queued: bool) {
        let Some(key_queues) = &mut self.key_queues else { return };
        let Some(key) = key_queues.of_entry.remove(&id) else { return };
        key_queues.members.remove(&Member { key, is_queued, id });
    }

    pub(super) fn key_queues_are_valid(&self) -> bool {
        let is_indexed = |Member { key, is_queued, id }| {
            self.order_key_of(id) == Some(key)
                && self.get(id).map(PendingRecord::is_queued) == Some(is_queued)
        };
        self.members().all(is_indexed)
            && self.members().count() == self.key_queues.as_ref().map_or(0, |it| it.len())
    }

    fn first_in(&self, key: OrderKey) -> Option<Member> {
        self.key_queues.as_ref()?.first(key)
    }

    fn members(&self) -> impl Iterator<Item = Member> {
        self.key_queues.iter().flat_map(|key_queues| key_queues.members.iter()).map(|(member, ())| *member)
    }
}

//! The consumers of a group.
//!
//! Pending records refer to their consumer by number, so that a million records do not hold a million names.
//! Numbers are assigned in order and never reused within a group.
//!
//! Invariant: `by_name` and `by_id` hold the same consumers; every number is below `next`.

use rivermark_types::{ConsumerName, EntryId, UnixMillis};

use crate::chunk_map::ChunkMap;
use crate::sizes;

/// A consumer's number within its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConsumerId(pub u64);

#[derive(Clone, Debug)]
pub(crate) struct Consumer {
    pub name: ConsumerName,
    /// When the consumer last tried to get entries.
    pub seen_time: UnixMillis,
    /// When the consumer last got entries to acknowledge; `None` means never.
    pub active_time: Option<UnixMillis>,
    /// Ids of the group's pending records that belong to this consumer.
    pub pending: ChunkMap<EntryId, ()>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Consumers {
    by_name: ChunkMap<ConsumerName, ConsumerId>,
    by_id: ChunkMap<ConsumerId, Consumer>,
    next: u64,
    bytes: usize,
}

/// Whether a consumer had to be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Created {
    Yes,
    No,
}

impl Consumers {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn id(&self, name: &ConsumerName) -> Option<ConsumerId> {
        self.by_name.get(name).copied()
    }

    pub fn find(&self, name: &ConsumerName) -> Option<&Consumer> {
        self.id(name).map(|id| self.get(id))
    }

    /// The consumer with this number, which must exist. It does if the number comes from a pending record.
    pub fn get(&self, id: ConsumerId) -> &Consumer {
        self.by_id.get(&id).expect("pending records are removed with their consumer")
    }

    pub fn get_mut(&mut self, id: ConsumerId) -> &mut Consumer {
        self.by_id.get_mut(&id).expect("pending records are removed with their consumer")
    }

    /// The consumer with this name, created if there is none.
    pub fn find_or_create(&mut self, name: &ConsumerName, now: UnixMillis) -> (ConsumerId, Created) {
        if let Some(id) = self.id(name) {
            return (id, Created::No);
        }
        let id = ConsumerId(self.next);
        let name = name.detached();
        self.insert(id, Consumer { name, seen_time: now, active_time: None, pending: ChunkMap::default() });
        (id, Created::Yes)
    }

    /// Adds a consumer under a number that is not in use.
    pub fn insert(&mut self, id: ConsumerId, consumer: Consumer) {
        self.next = self.next.max(id.0.saturating_add(1));
        self.bytes += bytes_of(&consumer.name);
        self.by_name.insert(consumer.name.clone(), id);
        self.by_id.insert(id, consumer);
    }

    /// Removes a consumer. The caller must remove its pending records.
    pub fn remove(&mut self, name: &ConsumerName) -> Option<Consumer> {
        let id = self.by_name.remove(name)?;
        let consumer = self.by_id.remove(&id)?;
        self.bytes -= bytes_of(name);
        Some(consumer)
    }

    /// The number for the next consumer.
    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn restore_next(&mut self, next: u64) {
        self.next = self.next.max(next);
    }

    /// In name order.
    pub fn iter(&self) -> impl Iterator<Item = (ConsumerId, &Consumer)> {
        self.by_name.iter().map(|(_, id)| (*id, self.get(*id)))
    }

    pub fn contains(&self, id: ConsumerId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Without their pending entries.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_valid(&self) -> bool {
        let named = self.by_name.iter().all(|(name, id)| self.by_id.get(id).is_some_and(|c| c.name == *name));
        let numbered = self.by_id.iter().all(|(id, _)| id.0 < self.next);
        let lists = self.by_id.iter().all(|(_, consumer)| consumer.pending.is_valid());
        let counted = self.by_name.iter().map(|(name, _)| bytes_of(name)).sum::<usize>() == self.bytes;
        counted && named && numbered && lists && self.by_name.len() == self.by_id.len()
    }
}

fn bytes_of(name: &ConsumerName) -> usize {
    sizes::CONSUMER + 2 * name.as_bytes().len()
}

//! A shard's slots and limits. It refuses keys of other shards, and growth beyond a limit.

use rivermark_commands::Rejection;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::Bound;
use rivermark_commands::limit::{DatabaseBound, FullDatabase, Limit};
use rivermark_types::{DatabaseIndex, SLOT_COUNT, Slot, StreamKey, UnixMillis};

use crate::keyspace::Keyspace;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Empty until the slots are set through the log. Until then the shard accepts any key.
    pub slots: Vec<(Slot, Slot)>,
    /// The id of the last migration that changed the slots. Once it is above 0, only migrations change them, and empty slots mean
    /// none.
    pub slot_epoch: u64,
    pub bytes_max: Option<u64>,
    /// Nothing may grow before this stamp.
    pub held_until: UnixMillis,
    /// The same, for lack of disk space.
    pub disk_held_until: UnixMillis,
    pub databases: Vec<DatabaseBound>,
}

/// The record of earlier releases. `disk_held_until` is in that of history, `slot_epoch` in that of migrations, and
/// `databases` has its own.
impl WireValue for Bounds {
    fn encode(&self, out: &mut Vec<u8>) {
        self.slots.encode(out);
        (self.bytes_max, self.held_until).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (slots, (bytes_max, held_until)) = WireValue::decode(reader)?;
        Ok(Self { slots, bytes_max, held_until, ..Self::default() })
    }
}

impl Bounds {
    pub(crate) fn are_set(&self) -> bool {
        *self != Self::default()
    }

    pub(crate) fn set(&mut self, bound: &Bound, stamp: UnixMillis) {
        match bound {
            Bound::Slots(_) if self.slot_epoch > 0 => {}
            Bound::Slots(slots) => self.slots.clone_from(slots),
            Bound::Bytes(max) => self.bytes_max = *max,
            Bound::HoldMs(ms) => self.held_until = UnixMillis::new(stamp.get().saturating_add(*ms)),
            Bound::DiskHoldMs(ms) => self.disk_held_until = UnixMillis::new(stamp.get().saturating_add(*ms)),
            Bound::Databases(bounds) => self.databases.clone_from(bounds),
        }
    }

    pub(crate) fn full_databases(&self, keyspace: &Keyspace) -> impl Iterator<Item = FullDatabase> {
        self.databases.iter().filter_map(|bound| bound.exceeded_by(keyspace.usage_of(bound.database)))
    }

    /// How much more a database may store. `None` if it has no such limit.
    pub(crate) fn room_in(&self, keyspace: &Keyspace, database: DatabaseIndex, limit: Limit) -> Option<u64> {
        let bound = self.databases.iter().find(|bound| (bound.database, bound.limit) == (database, limit))?;
        Some(bound.bytes_max.saturating_sub(keyspace.usage_of(database).of(limit)))
    }

    /// Lets each bound follow the keys of a migration, so that the shard keeps its room until the bounds are set again.
    pub(crate) fn adjust_databases(&mut self, moved: &Keyspace, operation: fn(u64, u64) -> u64) {
        for bound in &mut self.databases {
            bound.bytes_max = operation(bound.bytes_max, moved.usage_of(bound.database).of(bound.limit));
        }
    }

    pub(crate) fn own<'a>(&self, mut keys: impl Iterator<Item = &'a StreamKey>) -> bool {
        self.accept_any_key() || keys.all(|key| contains(&self.slots, key.slot()))
    }

    pub(crate) fn accept_any_key(&self) -> bool {
        self.slots.is_empty() && self.slot_epoch == 0
    }

    /// Whether the shard has given away all its slots.
    pub(crate) fn is_retired(&self) -> bool {
        self.slots.is_empty() && self.slot_epoch > 0
    }

    /// The slots whose keys the shard accepts.
    pub(crate) fn slot_set(&self) -> SlotSet {
        SlotSet(vec![self.accept_any_key(); SLOT_COUNT.into()]).with(&self.slots, true)
    }

    /// Whether anything can be refused for lack of memory or disk space.
    pub(crate) fn limit_memory(&self, stamp: UnixMillis) -> bool {
        self.bytes_max.is_some() || stamp < self.held_until.max(self.disk_held_until)
    }

    /// The rejection, if any, for commands that need memory while the shard stores `bytes`.
    pub(crate) fn shortage(&self, bytes: u64, stamp: UnixMillis) -> Option<Rejection> {
        let full = self.bytes_max.filter(|max| bytes > *max).map(|_| Rejection::OutOfMemory);
        full.or((stamp < self.held_until).then_some(Rejection::MemoryShort))
            .or((stamp < self.disk_held_until).then_some(Rejection::DiskShort))
    }
}

#[inline]
pub(crate) fn contains(ranges: &[(Slot, Slot)], slot: Slot) -> bool {
    ranges.iter().any(|(first, last)| (*first..=*last).contains(&slot))
}

/// A flag for each slot, to test many keys quickly.
pub(crate) struct SlotSet(Vec<bool>);

impl SlotSet {
    pub fn without(self, ranges: &[(Slot, Slot)]) -> Self {
        self.with(ranges, false)
    }

    pub fn contains(&self, slot: Slot) -> bool {
        self.0[usize::from(slot.get())]
    }

    pub fn ranges(&self) -> Vec<(Slot, Slot)> {
        let mut ranges: Vec<(Slot, Slot)> = Vec::new();
        for slot in (0..SLOT_COUNT).filter_map(Slot::new).filter(|slot| self.contains(*slot)) {
            match ranges.last_mut() {
                Some((_, last)) if last.get() + 1 == slot.get() => *last = slot,
                _ => ranges.push((slot, slot)),
            }
        }
        ranges
    }

    fn with(mut self, ranges: &[(Slot, Slot)], flag: bool) -> Self {
        for (first, last) in ranges.iter().filter(|(first, last)| first <= last) {
            self.0[usize::from(first.get())..=usize::from(last.get())].fill(flag);
        }
        self
    }
}

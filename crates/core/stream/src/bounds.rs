//! A shard's slots and memory limit. It refuses keys of other shards, and growth beyond the limit.

use rivermark_commands::Rejection;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::Bound;
use rivermark_types::{Slot, StreamKey, UnixMillis};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Empty until the slots are set through the log. Until then the shard accepts any key.
    pub slots: Vec<(Slot, Slot)>,
    pub bytes_max: Option<u64>,
    /// Nothing may grow before this stamp.
    pub held_until: UnixMillis,
    /// The same, for lack of disk space.
    pub disk_held_until: UnixMillis,
}

/// The record of earlier releases. `disk_held_until` is in that of history.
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
            Bound::Slots(slots) => self.slots.clone_from(slots),
            Bound::Bytes(max) => self.bytes_max = *max,
            Bound::HoldMs(ms) => self.held_until = UnixMillis::new(stamp.get().saturating_add(*ms)),
            Bound::DiskHoldMs(ms) => self.disk_held_until = UnixMillis::new(stamp.get().saturating_add(*ms)),
        }
    }

    pub(crate) fn own<'a>(&self, mut keys: impl Iterator<Item = &'a StreamKey>) -> bool {
        let is_owned = |slot: Slot| self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
        self.slots.is_empty() || keys.all(|key| is_owned(key.slot()))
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

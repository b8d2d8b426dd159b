//! The deadlines of a hash's fields, by the fields' numbers.

use rivermark_types::UnixMillis;

use crate::chunk_map::ChunkMap;

/// Invariant: both maps have the same pairs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadlines {
    by_number: ChunkMap<u64, UnixMillis>,
    in_order: ChunkMap<(UnixMillis, u64), ()>,
    /// Set while a restore loads the hash in pieces. It counts the fields, so none expires meanwhile.
    pub is_suspended: bool,
}

impl Deadlines {
    pub fn count(&self) -> usize {
        self.by_number.len()
    }

    pub fn by_number(&self) -> &ChunkMap<u64, UnixMillis> {
        &self.by_number
    }

    pub(super) fn set(&mut self, number: u64, deadline: Option<UnixMillis>) {
        let before = match deadline {
            Some(deadline) => self.by_number.insert(number, deadline),
            None => self.by_number.remove(&number),
        };
        if let Some(before) = before {
            self.in_order.remove(&(before, number));
        }
        if let Some(deadline) = deadline {
            self.in_order.insert((deadline, number), ());
        }
    }

    /// When the next field expires, and its number.
    pub fn next(&self) -> Option<(UnixMillis, u64)> {
        self.in_order.first().filter(|_| !self.is_suspended).map(|(next, ())| *next)
    }

    pub fn count_expired(&self, now: UnixMillis) -> usize {
        if self.is_suspended { 0 } else { self.in_order.count_up_to(&(now, u64::MAX)) }
    }
}

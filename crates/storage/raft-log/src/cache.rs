//! Bounds the memory that recent entries take: the most recently appended ones of all shards stay cached.
//!
//! The entries themselves sit in their shard's index; the writer keeps this list of them in the order they were
//! written. An entry dropped by a purge or truncation stays in the list, and counts, until it becomes the oldest.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use rivermark_types::ShardId;

/// A small entry takes several times its size, with its place in the index and the buffer in which it has arrived. So many are still
/// seconds of a busy node's log.
const ENTRIES_MAX: usize = 16_000;
/// Followers that keep up have read an entry long before. Without this limit, a slow writer would fill the cache over hours, with
/// entries that each keep a whole buffer.
const AGE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Item {
    shard: ShardId,
    ticket: u64,
    bytes: u64,
    written_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct CacheLedger {
    items: VecDeque<Item>,
    bytes: u64,
}

impl CacheLedger {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn add(&mut self, shard: ShardId, ticket: u64, bytes: u64, written_at: Instant) {
        self.items.push_back(Item { shard, ticket, bytes, written_at });
        self.bytes += bytes;
    }

    /// Passes the oldest entries to `evict` until the rest fits.
    pub(crate) fn shrink(&mut self, bytes_max: u64, mut evict: impl FnMut(ShardId, u64)) {
        while self.bytes > bytes_max || self.items.len() > ENTRIES_MAX {
            let Some(item) = self.items.pop_front() else { return };
            self.bytes -= item.bytes;
            evict(item.shard, item.ticket);
        }
    }

    /// Passes the entries to `evict` that are [`AGE_MAX`] older than the newest one.
    pub(crate) fn expire(&mut self, mut evict: impl FnMut(ShardId, u64)) {
        let Some(expired_at) = self.items.back().and_then(|last| last.written_at.checked_sub(AGE_MAX)) else {
            return;
        };
        while let Some(item) = self.items.pop_front_if(|item| item.written_at <= expired_at) {
            self.bytes -= item.bytes;
            evict(item.shard, item.ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_entries_are_limited_by_their_number() {
        let mut ledger = CacheLedger::default();
        let mut evicted = Vec::new();
        for ticket in 0..ENTRIES_MAX as u64 + 2 {
            ledger.add(ShardId::new(0), ticket, 50, Instant::now());
            ledger.shrink(24 << 20, |_, ticket| evicted.push(ticket));
        }
        assert_eq!(evicted, [0, 1]);
    }

    #[test]
    fn a_slow_writer_keeps_only_the_entries_of_the_last_ten_seconds() {
        let start = Instant::now();
        let mut ledger = CacheLedger::default();
        let mut evicted = Vec::new();
        for second in 0..13 {
            ledger.add(ShardId::new(0), second, 50, start + Duration::from_secs(second));
            ledger.expire(|_, ticket| evicted.push(ticket));
        }
        assert_eq!((evicted, ledger.bytes), (vec![0, 1, 2], 500));
    }
}

//! Bounds the memory that recent entries take: the most recently appended ones of all shards stay cached.
//!
//! The entries themselves sit in their shard's index; the writer keeps this list of them in the order they were
//! written. An entry dropped by a purge or truncation stays in the list, and counts, until it becomes the oldest.

use std::collections::VecDeque;

use rivermark_types::ShardId;

#[derive(Debug)]
struct Item {
    shard: ShardId,
    ticket: u64,
    bytes: u64,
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

    pub(crate) fn add(&mut self, shard: ShardId, ticket: u64, bytes: u64) {
        self.items.push_back(Item { shard, ticket, bytes });
        self.bytes += bytes;
    }

    /// Passes the oldest entries to `evict` until the rest fits.
    pub(crate) fn shrink(&mut self, bytes_max: u64, mut evict: impl FnMut(ShardId, u64)) {
        while self.bytes > bytes_max {
            let Some(item) = self.items.pop_front() else { return };
            self.bytes -= item.bytes;
            evict(item.shard, item.ticket);
        }
    }
}

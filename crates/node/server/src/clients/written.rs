//! The shards that a client has written to, so that WAIT need not ask the others.

use std::sync::atomic::{AtomicU64, Ordering};

use rivermark_types::ShardId;

/// Shards may share a bit, which can only lower the reply to WAIT.
#[derive(Debug, Default)]
pub struct WrittenShards(AtomicU64);

impl WrittenShards {
    pub fn add(&self, shard: ShardId) {
        if !self.may_have(shard) {
            self.0.fetch_or(bit(shard), Ordering::Relaxed);
        }
    }

    pub fn add_all(&self) {
        self.0.store(u64::MAX, Ordering::Relaxed);
    }

    pub fn may_have(&self, shard: ShardId) -> bool {
        self.0.load(Ordering::Relaxed) & bit(shard) != 0
    }
}

fn bit(shard: ShardId) -> u64 {
    1 << (shard.get() % u64::BITS)
}

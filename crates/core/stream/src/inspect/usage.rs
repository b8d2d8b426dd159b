//! Who uses a shard's space: each database exactly, and the prefixes of its keys from a sample.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::limit::DatabaseUsage;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, StreamKey, versions};

use crate::chunk_map::ChunkMap;
use crate::machine::Machine;
use crate::sizes;
use crate::usage::Usage;

/// Of streams, and as many of values. That takes about a millisecond.
const SAMPLED_KEYS_MAX: usize = 2048;
const PREFIX_BYTES_MAX: usize = 64;
/// Without a colon, a prefix ends at one of these, as in `celery-task-meta-…`.
const OTHER_SEPARATORS: &[u8] = b"-_./|";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixUsage {
    pub database: DatabaseIndex,
    pub prefix: Bytes,
    pub usage: DatabaseUsage,
}

impl Machine {
    pub fn usage_of(&self, database: DatabaseIndex) -> DatabaseUsage {
        self.keyspace.usage_of(database)
    }

    /// Of the databases that have keys.
    pub fn usage_by_database(&self) -> impl Iterator<Item = (DatabaseIndex, DatabaseUsage)> {
        let all =
            (0..DATABASES).filter_map(DatabaseIndex::new).map(|database| (database, self.usage_of(database)));
        all.filter(|(_, usage)| usage.keys > 0)
    }

    /// An estimate, which may miss a large key among thousands of small ones.
    pub fn usage_by_prefix(&self) -> Vec<PrefixUsage> {
        let mut sums = BTreeMap::<(DatabaseIndex, Bytes), DatabaseUsage>::new();
        let mut add = |key: &StreamKey, bytes: u64, entry_bytes: u64, keys: u64| {
            *sums.entry((key.database(), Bytes::copy_from_slice(prefix_of(key.name())))).or_default() +=
                DatabaseUsage { keys, memory_bytes: (bytes - entry_bytes) * keys, disk_bytes: bytes * keys };
        };
        for ((key, stream), weight) in sample(self.keyspace.streams()) {
            let usage = Usage::with_key(key, stream);
            add(key, usage.bytes as u64, usage.entry_bytes, weight);
        }
        for ((key, value), weight) in sample(self.keyspace.values().by_key()) {
            let key = key.to_key();
            add(
                &key,
                (sizes::KEY + key.name().len() + value.counted_bytes(versions::SMALLER_VALUES)) as u64,
                0,
                weight,
            );
        }
        let estimate = |((database, prefix), sum): ((DatabaseIndex, Bytes), DatabaseUsage)| {
            let all = self.usage_of(database);
            let usage = DatabaseUsage {
                keys: sum.keys.min(all.keys),
                memory_bytes: sum.memory_bytes.min(all.memory_bytes),
                disk_bytes: sum.disk_bytes.min(all.disk_bytes),
            };
            PrefixUsage { database, prefix, usage }
        };
        sums.into_iter().map(estimate).collect()
    }
}

/// Evenly spaced items, each with the number of items that it stands for.
fn sample<K: Ord + Clone, V: Clone>(map: &ChunkMap<K, V>) -> impl Iterator<Item = (&(K, V), u64)> {
    let step = map.len().div_ceil(SAMPLED_KEYS_MAX).max(1);
    (0..map.len()).step_by(step).filter_map(move |at| Some((map.nth(at)?, step.min(map.len() - at) as u64)))
}

/// With its separator. A name without one is its own prefix.
fn prefix_of(name: &[u8]) -> &[u8] {
    let name = &name[..name.len().min(PREFIX_BYTES_MAX)];
    let colon = name.iter().position(|byte| *byte == b':');
    let end = colon.or_else(|| name.iter().position(|byte| OTHER_SEPARATORS.contains(byte)));
    end.map_or(name, |end| &name[..=end])
}

//! At which end workers take the items of a list, so that a join can put old jobs there. It is no part of the replicated state, and
//! outlives a flush.

use rivermark_commands::value::End;
use rivermark_types::StreamKey;

use super::merged::KeyHash;
use crate::chunk_map::ChunkMap;

/// At least so many lists are remembered. A program may use a new list for each request.
const REMEMBERED_LISTS: usize = 4096;

#[derive(Clone, Debug, Default)]
pub(crate) struct ListEnds {
    popped: RecentEnds,
    /// By the push that has created the list.
    pushed: RecentEnds,
}

#[derive(Clone, Debug, Default)]
struct RecentEnds {
    newer: ChunkMap<KeyHash, End>,
    older: ChunkMap<KeyHash, End>,
}

impl ListEnds {
    pub fn record_pop(&mut self, key: &StreamKey, end: End) {
        self.popped.record(KeyHash::of(key), end);
    }

    pub fn record_first_push(&mut self, key: &StreamKey, end: End) {
        self.pushed.record(KeyHash::of(key), end);
    }

    /// A list from which nobody has popped is taken for a queue.
    pub fn of_workers(&self, key: &StreamKey) -> Option<End> {
        let key = KeyHash::of(key);
        let opposite = |end| if end == End::Front { End::Back } else { End::Front };
        self.popped.get(&key).or(self.pushed.get(&key).map(opposite))
    }
}

impl RecentEnds {
    fn record(&mut self, key: KeyHash, end: End) {
        if self.newer.get(&key) == Some(&end) {
            return;
        }
        if self.newer.len() >= REMEMBERED_LISTS {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, end);
    }

    fn get(&self, key: &KeyHash) -> Option<End> {
        self.newer.get(key).or(self.older.get(key)).copied()
    }
}

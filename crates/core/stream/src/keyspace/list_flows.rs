//! What goes into and out of the lists that serve as queues. It is for monitoring, and no part of the replicated state.
//!
//! Every replica applies every pop, also those of scripts, so a new leader knows what the old one knew.

use std::cmp::Reverse;

use rivermark_types::{StreamKey, UnixMillis};

use crate::chunk_map::ChunkMap;

/// A list is followed from this length on, even if nobody pops from it.
pub const LONG_LIST_ITEMS: usize = 100;
/// A program may pop from a new list for each request. At twice this many, the less active half is forgotten.
pub const FOLLOWED_LISTS_MAX: usize = 1024;

/// What has happened to a list since this replica began to follow it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListFlow {
    pub since: UnixMillis,
    pub added: u64,
    /// By pops, and also by LREM and LTRIM.
    pub removed: u64,
    /// The last pop, whether or not it got an item.
    pub asked_at: Option<UnixMillis>,
    pub popped_at: Option<UnixMillis>,
    /// Whether items were added after the last removal.
    pub has_grown: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ListFlows {
    pub by_key: ChunkMap<StreamKey, ListFlow>,
    /// Of all lists.
    pub added: u64,
    pub removed: u64,
}

impl ListFlows {
    /// Records a write that has changed the length of a list from `before` to `after`.
    pub fn record(
        &mut self,
        key: &StreamKey,
        (before, after): (usize, usize),
        is_pop: bool,
        now: UnixMillis,
    ) {
        let added = after.saturating_sub(before) as u64;
        let removed = before.saturating_sub(after) as u64;
        self.added += added;
        self.removed += removed;
        let update = |flow: &mut ListFlow| {
            flow.added += added;
            flow.removed += removed;
            if before != after {
                flow.has_grown = after > before;
            }
            if is_pop {
                flow.asked_at = Some(now);
            }
            if is_pop && removed > 0 {
                flow.popped_at = Some(now);
            }
        };
        if let Some(flow) = self.by_key.get_mut(key) {
            update(flow);
        } else if is_pop || after >= LONG_LIST_ITEMS {
            let mut flow = ListFlow { since: now, ..ListFlow::default() };
            update(&mut flow);
            self.make_room();
            self.by_key.insert(key.detached(), flow);
        }
    }

    /// Keeps the lists from which several items were popped, and then those that were asked last.
    fn make_room(&mut self) {
        if self.by_key.len() < 2 * FOLLOWED_LISTS_MAX {
            return;
        }
        let mut all: Vec<_> = self.by_key.iter().collect();
        all.select_nth_unstable_by_key(FOLLOWED_LISTS_MAX, |(_, flow)| {
            Reverse((flow.popped_at.is_some() && flow.removed > 1, flow.asked_at, flow.since))
        });
        all.truncate(FOLLOWED_LISTS_MAX);
        all.sort_unstable_by_key(|(key, _)| key);
        self.by_key = ChunkMap::from_sorted(all.into_iter().cloned());
    }
}

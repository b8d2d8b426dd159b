//! What goes into and out of the lists and sorted sets that serve as queues. It is for monitoring, and no part of the replicated
//! state.
//!
//! Every replica applies every pop, also those of scripts, so a new leader knows what the old one knew.

use std::cmp::Reverse;

use rivermark_commands::value::{End, ValueType};
use rivermark_types::{StreamKey, UnixMillis};

use crate::chunk_map::ChunkMap;

/// A list is followed from this length on, even if nobody pops from it.
pub const LONG_LIST_ITEMS: usize = 100;
/// A program may pop from a new list for each request. At twice this many, the less active half is forgotten.
pub const FOLLOWED_KEYS_MAX: usize = 1024;
/// If so many pops in a row leave the same length, they trim or rotate their key.
const CAPPING_POPS_MIN: u32 = 10;

/// What has happened to a key since this replica began to follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    pub kind: ValueType,
    pub since: UnixMillis,
    pub added: u64,
    /// By pops, and also by commands such as LREM, LTRIM and ZREM.
    pub removed: u64,
    /// The last pop, whether or not it got an item.
    pub asked: Option<(UnixMillis, End)>,
    pub popped_at: Option<UnixMillis>,
    pub added_at: Option<UnixMillis>,
    /// When the key last got its first item.
    pub filled_at: Option<UnixMillis>,
    /// Whether items were added after the last removal.
    pub has_grown: bool,
    /// The length that the last pop has left, and how many pops in a row have left it.
    left: (u64, u32),
}

/// A write that has changed the length of a list or a sorted set from `before` to `after`.
#[derive(Clone, Copy)]
pub(crate) struct LengthChange {
    pub kind: ValueType,
    pub before: usize,
    pub after: usize,
    /// `None` if the write is no pop.
    pub popped_end: Option<End>,
}

impl Flow {
    /// The length to which pops keep cutting the key back, as in a list of the latest items. Such pops are no workers.
    pub fn cap(&self) -> Option<u64> {
        let (length, pops) = self.left;
        (length > 0 && pops >= CAPPING_POPS_MIN).then_some(length)
    }

    fn new(kind: ValueType, since: UnixMillis) -> Self {
        Self {
            kind,
            since,
            added: 0,
            removed: 0,
            asked: None,
            popped_at: None,
            added_at: None,
            filled_at: None,
            has_grown: false,
            left: (0, 0),
        }
    }

    fn record(&mut self, LengthChange { kind, before, after, popped_end }: LengthChange, now: UnixMillis) {
        self.kind = kind;
        self.added += after.saturating_sub(before) as u64;
        self.removed += before.saturating_sub(after) as u64;
        if before != after {
            self.has_grown = after > before;
        }
        if after > before {
            self.added_at = Some(now);
        }
        if before == 0 && after > 0 {
            self.filled_at = Some(now);
        }
        let Some(end) = popped_end else { return };
        self.asked = Some((now, end));
        if after < before {
            self.popped_at = Some(now);
            let pops = if self.left.0 == after as u64 { self.left.1.saturating_add(1) } else { 1 };
            self.left = (after as u64, pops);
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Flows {
    pub by_key: ChunkMap<StreamKey, Flow>,
    /// Of all lists.
    pub added_to_lists: u64,
    pub removed_from_lists: u64,
}

impl Flows {
    pub fn record(&mut self, key: &StreamKey, change: LengthChange, now: UnixMillis) {
        let is_list = change.kind == ValueType::List;
        if is_list {
            self.added_to_lists += change.after.saturating_sub(change.before) as u64;
            self.removed_from_lists += change.before.saturating_sub(change.after) as u64;
        }
        if let Some(flow) = self.by_key.get_mut(key) {
            flow.record(change, now);
        } else if change.popped_end.is_some() || (is_list && change.after >= LONG_LIST_ITEMS) {
            let mut flow = Flow::new(change.kind, now);
            flow.record(change, now);
            self.make_room();
            self.by_key.insert(key.detached(), flow);
        }
    }

    /// Keeps the keys from which several items were popped, and then those that were asked last.
    fn make_room(&mut self) {
        if self.by_key.len() < 2 * FOLLOWED_KEYS_MAX {
            return;
        }
        let mut all: Vec<_> = self.by_key.iter().collect();
        all.select_nth_unstable_by_key(FOLLOWED_KEYS_MAX, |(_, flow)| {
            Reverse((flow.popped_at.is_some() && flow.removed > 1, flow.asked.map(|(at, _)| at), flow.since))
        });
        all.truncate(FOLLOWED_KEYS_MAX);
        all.sort_unstable_by_key(|(key, _)| key);
        self.by_key = ChunkMap::from_sorted(all.into_iter().cloned());
    }
}

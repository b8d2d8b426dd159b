//! The counters of a stream from which the lag of its groups follows.

use rivermark_types::EntryId;

/// The values of a stream that the lag depends on, copied before the group is borrowed mutably.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub length: u64,
    pub entries_added: u64,
    pub first_id: EntryId,
    pub last_id: EntryId,
    pub max_deleted_id: EntryId,
}

impl Progress {
    /// How many entries were ever added up to `id`; `None` if the counters do not determine it.
    pub fn distance(&self, id: EntryId) -> Option<u64> {
        if self.entries_added == 0 {
            return Some(0);
        }
        if self.length == 0 && id <= self.last_id {
            return Some(self.entries_added);
        }
        if id != EntryId::MIN && id < self.max_deleted_id {
            return None;
        }
        if id >= self.last_id {
            return (id == self.last_id).then_some(self.entries_added);
        }
        if self.max_deleted_id == EntryId::MIN || self.max_deleted_id < self.first_id {
            let before_first = self.entries_added.saturating_sub(self.length);
            if id < self.first_id {
                return Some(before_first);
            }
            if id == self.first_id {
                return Some(before_first + 1);
            }
        }
        None
    }

    pub fn has_tombstones_after(&self, id: EntryId) -> bool {
        self.length > 0 && self.max_deleted_id != EntryId::MIN && id <= self.max_deleted_id
    }
}

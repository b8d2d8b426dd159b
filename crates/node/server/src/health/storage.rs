//! A node's memory for entries and its disk, as the status shows them.

use rivermark_output::human;
use rivermark_wire::peer as wire;
use serde::{Deserialize, Serialize};

const YEAR_SECONDS: u64 = 365 * 86_400;

/// A node's memory for entries, and its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageStatus {
    /// The entries that are cached, or not written to history files yet.
    pub history_memory_bytes: u64,
    /// `history-memory` or its default; less while the machine is low on memory.
    pub history_memory_max_bytes: u64,
    /// Since the process started.
    pub cache_hits: u64,
    pub cache_misses: u64,
    /// The data directory, and the entries that are about to be written to it.
    pub disk_used_bytes: u64,
    /// `maxdisk`, or what the file system leaves. Absent if neither is known.
    pub disk_limit_bytes: Option<u64>,
    /// Writes are refused while less than this is left of the limit.
    pub disk_reserve_bytes: u64,
    /// When the reserve is reached, at the rate of the last hour. Absent unless the data grows.
    pub disk_full_in_seconds: Option<u64>,
    /// Whether the node refuses writes for lack of disk space.
    pub is_disk_short: bool,
}

macro_rules! convert_storage {
    ($($from:ty => $to:ty),+) => {$(
        impl From<$from> for $to {
            fn from(from: $from) -> Self {
                Self {
                    history_memory_bytes: from.history_memory_bytes,
                    history_memory_max_bytes: from.history_memory_max_bytes,
                    cache_hits: from.cache_hits,
                    cache_misses: from.cache_misses,
                    disk_used_bytes: from.disk_used_bytes,
                    disk_limit_bytes: from.disk_limit_bytes,
                    disk_reserve_bytes: from.disk_reserve_bytes,
                    disk_full_in_seconds: from.disk_full_in_seconds,
                    is_disk_short: from.is_disk_short,
                }
            }
        }
    )+};
}
convert_storage!(wire::Storage => StorageStatus, StorageStatus => wire::Storage);

impl StorageStatus {
    /// How much more the node may write before it reaches its reserve; `None` without a limit.
    pub fn disk_room(&self) -> Option<u64> {
        Some(
            self.disk_limit_bytes?
                .saturating_sub(self.disk_used_bytes.saturating_add(self.disk_reserve_bytes)),
        )
    }

    /// For people: the memory for entries, the cache's hit ratio, the disk, and when it is full.
    pub fn describe(&self) -> [String; 4] {
        let share = |used, limit: Option<u64>| match limit {
            Some(limit) => format!("{} of {}", human::bytes(used), human::bytes(limit)),
            None => human::bytes(used),
        };
        let hits = self
            .cache_hits
            .saturating_mul(100)
            .checked_div(self.cache_hits.saturating_add(self.cache_misses));
        let full_in = match self.disk_full_in_seconds {
            _ if self.is_disk_short => "now".to_owned(),
            Some(seconds) if seconds > YEAR_SECONDS => "over a year".to_owned(),
            Some(seconds) => human::duration(seconds * 1000),
            None => "-".to_owned(),
        };
        [
            share(self.history_memory_bytes, Some(self.history_memory_max_bytes)),
            hits.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            share(self.disk_used_bytes, self.disk_limit_bytes),
            full_in,
        ]
    }
}

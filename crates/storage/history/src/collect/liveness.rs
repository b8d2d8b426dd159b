//! Which blobs of one file are needed.

use crate::file::OpenFile;
use crate::table::TableEntry;

/// By default, none is.
#[derive(Default)]
pub(super) struct Liveness {
    /// One bit for each entry of the file's table.
    is_live: Vec<u64>,
    live_entries: usize,
    /// Sizes are before compression.
    live_bytes: u64,
    pub all_bytes: u64,
}

impl Liveness {
    pub fn all(open: &OpenFile) -> Self {
        let entries = open.footer.entries;
        let bytes = open.footer.blob_bytes;
        Self {
            is_live: vec![u64::MAX; entries.div_ceil(64)],
            live_entries: entries,
            live_bytes: bytes,
            all_bytes: bytes,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.live_entries == 0
    }

    pub fn dead_bytes(&self) -> u64 {
        self.all_bytes.saturating_sub(self.live_bytes)
    }

    pub fn has(&self, position: usize) -> bool {
        self.is_live.get(position / 64).is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    /// Returns `is_live`.
    pub fn set(&mut self, open: &OpenFile, position: usize, entry: TableEntry, is_live: bool) -> bool {
        self.is_live.resize(open.footer.entries.div_ceil(64), 0);
        self.all_bytes = open.footer.blob_bytes;
        if self.has(position) != is_live {
            self.is_live[position / 64] ^= 1 << (position % 64);
            let bytes = u64::from(entry.blob_bytes);
            (self.live_entries, self.live_bytes) = match is_live {
                true => (self.live_entries + 1, self.live_bytes + bytes),
                false => (self.live_entries - 1, self.live_bytes.saturating_sub(bytes)),
            };
        }
        is_live
    }
}

//! Reads cold blobs from a simulated disk without its node. A read through the node would fill its cache, and would find
//! damage that a scenario wants it to find in another way.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs, MissingBlob};
use rivermark_fs::SimulatedFileSystem;
use rivermark_history::FrameSplitter;
use rivermark_types::BlobRef;

use super::files::HistoryFile;

/// The blobs of all shards, because after a migration a replica borrows files from its source.
pub struct DiskBlobs {
    disk: SimulatedFileSystem,
    intact: OnceCell<BTreeMap<BlobRef, Bytes>>,
    has_missed: Cell<bool>,
}

impl DiskBlobs {
    pub fn new(disk: SimulatedFileSystem) -> Self {
        Self { disk, intact: OnceCell::new(), has_missed: Cell::new(false) }
    }

    /// Whether a blob was asked for in vain since the last call.
    pub fn take_missed(&self) -> bool {
        self.has_missed.take()
    }

    pub fn read_intact(&self) -> BTreeMap<BlobRef, Bytes> {
        let mut intact = BTreeMap::new();
        for file in HistoryFile::all(&self.disk) {
            for bytes in file.frames.iter().filter_map(|frame| file.bytes.get(frame.range.clone())) {
                for frame in FrameSplitter::default().push(bytes).unwrap_or_default() {
                    intact.extend(frame.unpack().unwrap_or_default());
                }
            }
        }
        intact
    }
}

impl Blobs for DiskBlobs {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.get(blob).ok()
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        let found = self.intact.get_or_init(|| self.read_intact()).get(&blob).cloned();
        if found.is_none() {
            self.has_missed.set(true);
        }
        found.ok_or(MissingBlob(blob))
    }
}

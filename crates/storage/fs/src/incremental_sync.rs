//! Syncs large files incrementally while they are written, instead of all at once.
//!
//! A sync waits for everything that the device has accepted before, whichever file it belongs to. A hundred
//! megabytes synced at once hold up the log, and with it every client, for as long as the disk needs to write
//! them.

use std::io;

use crate::File;

/// Syncs of other files wait for no more than this, and for one flush.
const SYNCED_TOGETHER_BYTES: u64 = 2 * 1024 * 1024;

/// Syncs a large file in small steps while it is being written.
#[derive(Debug, Default)]
pub struct IncrementalSync {
    unsynced_bytes: u64,
}

impl IncrementalSync {
    /// Must be called after each write. The last writes need a sync of their own at the end.
    ///
    /// # Errors
    /// A sync failed. It is then unknown what the file holds, and a later sync may succeed all the same.
    pub fn record_write(&mut self, file: &dyn File, bytes: u64) -> io::Result<()> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes < SYNCED_TOGETHER_BYTES {
            return Ok(());
        }
        self.unsynced_bytes = 0;
        file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{CrashOptions, FileSystem, SimulatedFileSystem, Unsynced};

    #[test]
    fn unsynced_bytes_stay_bounded() {
        let fs = SimulatedFileSystem::new();
        let directory = Path::new("/data");
        let path = Path::new("/data/large");
        fs.create_directory(directory).expect("a new directory");
        let file = fs.create(path).expect("a new file");
        fs.sync_directory(directory).expect("its names are durable");
        let mut syncer = IncrementalSync::default();
        let chunk = vec![7; 700 * 1024];
        for number in 0..10 {
            file.write_all_at(&chunk, number * chunk.len() as u64).expect("room");
            syncer.record_write(&*file, chunk.len() as u64).expect("synced");
        }
        let fs = fs.crash(CrashOptions { seed: 0, unsynced: Unsynced::Lost });
        let kept = fs.open(path).expect("its name is durable").length().expect("a length");
        assert_eq!(kept, 9 * chunk.len() as u64, "three writes are synced together");
    }
}

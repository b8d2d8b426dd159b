//! Rereads a shard's files from the disk. A pass over a terabyte takes longer than some nodes run, so its position is saved.

use crate::file::OpenFile;
use crate::shard::ShardHistory;

/// Holds the sequence of the file that was verified last. It is not synced: losing it only repeats some reads.
const POSITION_FILE: &str = "scrubbed";

impl ShardHistory {
    /// Verifies the files that the current pass has not reached, and marks those that are damaged. `progress` gets the size of
    /// each read, and returns false to interrupt the pass.
    pub fn scrub(&self, progress: &mut dyn FnMut(u64) -> bool) {
        let (fs, position_path) = (&*self.shared.fs, self.directory.join(POSITION_FILE));
        let mut saved = [0; 8];
        let read = fs.open(&position_path).and_then(|file| file.read_exact_at(&mut saved, 0));
        let mut position = read.map_or(0, |()| u64::from_le_bytes(saved));
        // Later files were verified when they were written.
        let end = self.files().iter().map(|file| file.name.sequence).max().unwrap_or(0);
        // The list is taken again for each file, so that the pass keeps no others from being removed.
        let next = |after: u64| {
            let files = self.files();
            files
                .iter()
                .filter(|file| after < file.name.sequence && file.name.sequence <= end)
                .min_by_key(|file| file.name.sequence)
                .cloned()
        };
        while let Some(file) = next(position) {
            let mut goes_on = true;
            let mut read = |bytes| {
                goes_on = progress(bytes);
                goes_on
            };
            self.guarded(&file, || OpenFile::open_uncached(fs, &file.path)?.verify(&mut read));
            if !goes_on {
                return;
            }
            position = file.name.sequence;
            let saving = fs.open(&position_path).or_else(|_| fs.create(&position_path));
            let _ = saving.and_then(|saved| saved.write_all_at(&position.to_le_bytes(), 0));
        }
        let _ = fs.remove(&position_path);
    }
}

//! Keeps a large file from taking the space that the log needs for its next segments. Without those, the node would stop.

use std::io;
use std::path::Path;

use crate::FileSystem;

/// Two segments of the log.
const KEPT_FREE_BYTES: u64 = 128 << 20;

/// How much more a new file may take.
#[derive(Debug)]
pub struct SpaceBudget(u64);

impl SpaceBudget {
    /// On a disk that is nearly full already, a file may take half of the rest, because space is freed by writing a snapshot or
    /// by rewriting a file.
    pub fn measure(fs: &dyn FileSystem, path: &Path) -> Self {
        Self::keeping(KEPT_FREE_BYTES, fs, path)
    }

    /// Writes are refused before a snapshot would leave the log less than the usual room, and it must then still fit.
    pub fn for_snapshot(fs: &dyn FileSystem, path: &Path) -> Self {
        Self::keeping(KEPT_FREE_BYTES / 4, fs, path)
    }

    /// The free space with which a file of this size leaves the log the usual room.
    pub fn needed_for(bytes: u64) -> u64 {
        bytes + bytes.min(KEPT_FREE_BYTES)
    }

    /// The size of the largest file for which this much free space is what [`Self::needed_for`] asks.
    pub fn largest_within(available: u64) -> u64 {
        available.saturating_sub(KEPT_FREE_BYTES).max(available / 2)
    }

    pub fn left(&self) -> u64 {
        self.0
    }

    fn keeping(kept: u64, fs: &dyn FileSystem, path: &Path) -> Self {
        let available = fs.available_bytes(path).unwrap_or(u64::MAX);
        Self(available.saturating_sub(kept).max(available / 2))
    }

    /// Must be called before each write.
    ///
    /// # Errors
    /// The error of a full disk.
    pub fn spend(&mut self, bytes: u64) -> io::Result<()> {
        self.0 = self.0.checked_sub(bytes).ok_or(io::ErrorKind::StorageFull)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimulatedFileSystem;

    #[test]
    fn a_file_leaves_room_for_the_log_or_half_of_what_is_left() {
        for (available, allowed) in [(1000, 872), (256, 128), (100, 50)] {
            let fs = SimulatedFileSystem::new();
            fs.set_capacity_bytes(Some(available << 20));
            let mut budget = SpaceBudget::measure(&fs, Path::new("/"));
            budget.spend(allowed << 20).unwrap();
            assert_eq!(budget.spend(1).unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
    }
}

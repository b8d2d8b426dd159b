//! Keeps a large file from taking the space that the log needs for its next segments. Without those, the node would stop.

use std::io;
use std::path::Path;

use rivermark_types::room::{DiskUsage, Room};

use crate::FileSystem;

/// Measures the room for a file that is begun now.
pub fn room_at(fs: &dyn FileSystem, path: &Path) -> Room {
    let available_bytes = fs.available_bytes(path).unwrap_or(u64::MAX);
    Room::of(&DiskUsage { available_bytes, ..DiskUsage::UNKNOWN }, 0, false)
}

/// How much more a new file may take.
#[derive(Debug)]
pub struct SpaceBudget(u64);

impl SpaceBudget {
    pub fn for_history(fs: &dyn FileSystem, path: &Path) -> Self {
        Self(room_at(fs, path).history_file_max())
    }

    pub fn for_snapshot(fs: &dyn FileSystem, path: &Path) -> Self {
        Self(room_at(fs, path).snapshot_max())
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
            let mut budget = SpaceBudget::for_history(&fs, Path::new("/"));
            budget.spend(allowed << 20).unwrap();
            assert_eq!(budget.spend(1).unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
    }
}

//! Power cuts that are timed by a node's work on its history files. That work takes no simulated time, so a cut between two
//! ticks never interrupts it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_fs::{File, FileSystem, SimulatedFileSystem};

use super::files;
use crate::cluster::DATA_DIRECTORY;

/// Enough to write a history file, and then to publish a snapshot or to remove the files that it replaces.
const OPERATIONS_MAX: u64 = 12;

/// An operation in the history directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Begins a file, to write out, to fill a replica, to rewrite or to merge, or links one after a migration.
    Create,
    /// Begins a file while a received snapshot waits for its blobs.
    Fill,
    /// Collects a file.
    Remove,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PowerCut {
    #[default]
    None,
    /// After `skips` triggers, the power fails at this operation, counted from the next trigger.
    Armed { trigger: Trigger, skips: u32, operation: u64 },
    /// The disk has the number of the operation.
    Triggered,
}

impl PowerCut {
    /// Leaves a replica with the first file of a fill, and without the rest.
    pub const AMID_FILL: Self = Self::Armed { trigger: Trigger::Fill, skips: 1, operation: 1 };

    pub fn random(trigger: Trigger, random: &mut StdRng) -> Self {
        Self::Armed {
            trigger,
            skips: random.random_range(0..3),
            operation: random.random_range(1..=OPERATIONS_MAX),
        }
    }
}

/// A simulated disk that triggers a [`PowerCut`].
#[derive(Debug)]
pub struct TriggeringDisk {
    pub disk: SimulatedFileSystem,
    pub cut: Arc<Mutex<PowerCut>>,
}

impl TriggeringDisk {
    fn before(&self, next: Trigger, path: &Path) {
        let mut cut = self.cut.lock();
        let PowerCut::Armed { trigger, skips, operation } = &mut *cut else { return };
        // A killed process still runs its destructors, on a disk that is off.
        if !path.starts_with(files::directory()) || self.disk.is_powered_off() {
            return;
        }
        if *trigger != next
            && !((*trigger, next) == (Trigger::Fill, Trigger::Create) && self.is_receiving_snapshot(path))
        {
            return;
        }
        if *skips > 0 {
            *skips -= 1;
            return;
        }
        self.disk.cut_power_at(self.disk.operations() + *operation);
        *cut = PowerCut::Triggered;
    }

    /// A replica begins its own snapshots only after it has written out, so an unfinished one is from a leader.
    fn is_receiving_snapshot(&self, history_file: &Path) -> bool {
        let shard = history_file.parent().and_then(Path::file_name).unwrap_or_default();
        let snapshots =
            self.disk.list(&Path::new(DATA_DIRECTORY).join("snapshots").join(shard)).unwrap_or_default();
        snapshots.iter().any(|path| path.extension().is_some_and(|extension| extension == "tmp"))
    }
}

impl FileSystem for TriggeringDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.before(Trigger::Create, path);
        self.disk.create(path)
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<Arc<dyn File>> {
        self.disk.create_temporary(directory)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.before(Trigger::Remove, path);
        self.disk.remove(path)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before(Trigger::Create, to);
        self.disk.link(from, to)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_directory(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(directory)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.disk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_directory(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.total_bytes(path)
    }
}

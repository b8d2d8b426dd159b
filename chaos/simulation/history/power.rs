//! Power cuts that are timed by a node's work on its history files. That work takes no simulated time, so a cut between two
//! ticks never interrupts it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use rivermark_fs::{File, FileSystem, SimulatedFileSystem};

use super::files;

/// Enough to write a history file, and then to publish a snapshot or to remove the files that it replaces.
const OPERATIONS_MAX: u64 = 12;

/// An operation in the history directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// Begins a file, to write out, to fill a replica, to rewrite or to merge.
    Create,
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
    pub fn random(trigger: Trigger, random: &mut StdRng) -> Self {
        Self::Armed {
            trigger,
            skips: random.random_range(0..4),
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
        if *trigger != next || !path.starts_with(files::directory()) || self.disk.is_powered_off() {
            return;
        }
        if *skips > 0 {
            *skips -= 1;
            return;
        }
        self.disk.cut_power_at(self.disk.operations() + *operation);
        *cut = PowerCut::Triggered;
    }
}

impl FileSystem for TriggeringDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.before(Trigger::Create, path);
        self.disk.create(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.before(Trigger::Remove, path);
        self.disk.remove(path)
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

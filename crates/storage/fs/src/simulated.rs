//! A disk in memory that can crash.
//!
//! Each file keeps its synced content apart from the writes made since, and each name change waits for a sync
//! of its directory. [`SimulatedFileSystem::crash`] returns the disk that a power cut would leave: each unsynced
//! write is kept, lost or torn at page or sector boundaries, and each unsynced name change is kept or lost. A
//! seed decides which, so the same seed gives the same disk. Operations that change the disk are counted, and
//! the power can be cut at any of them, so a test can visit every crash point.
//!
//! As on Linux, the pages covered by a failed sync count as clean afterwards: a later sync succeeds without
//! making them durable. Two things are not modelled: unsynced directories (creating or removing one is durable at once), and
//! reordering of anything smaller than a 512-byte sector.

mod disk;
mod file;
mod names;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{File, FileSystem};
use disk::Disk;
use file::SimulatedFile;

/// How a power cut treats writes and names that were not synced.
#[derive(Debug, Clone, Copy)]
pub struct CrashOptions {
    /// Decides what happens to each unsynced write and name.
    pub seed: u64,
    pub unsynced: Unsynced,
}

/// What a power cut may do to unsynced writes and names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unsynced {
    /// Each write or name is kept or lost at random. A write may also be torn.
    Random,
    Lost,
    /// All are kept, as when only the process dies.
    Kept,
}

impl CrashOptions {
    /// A power cut with random damage, which `seed` determines.
    pub fn random(seed: u64) -> Self {
        Self { seed, unsynced: Unsynced::Random }
    }
}

/// A shared handle to one simulated disk. Clones see the same disk.
#[derive(Debug, Clone, Default)]
pub struct SimulatedFileSystem {
    disk: Arc<Mutex<Disk>>,
}

impl SimulatedFileSystem {
    /// An empty disk without a capacity limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Cuts the power: from now on, every handle of this disk fails. Returns the disk that the next start
    /// finds, without the injected faults.
    pub fn crash(&self, options: CrashOptions) -> Self {
        let mut disk = self.disk.lock();
        disk.power = disk::Power::Off;
        Self { disk: Arc::new(Mutex::new(disk.after_power_cut(options))) }
    }

    /// Simulates the death of the process that uses the disk: from now on, every handle fails. Writes that were not
    /// synced are still in the page cache. The next start, on the disk returned, can read them, and a later power cut
    /// may lose them.
    pub fn end_process(&self) -> Self {
        let mut disk = self.disk.lock();
        let left = std::mem::take(&mut *disk);
        disk.power = disk::Power::Off;
        Self { disk: Arc::new(Mutex::new(left.with_power())) }
    }

    /// An independent copy of the disk as the running system sees it, with everything synced and without
    /// faults.
    pub fn copy(&self) -> Self {
        Self { disk: Arc::new(Mutex::new(self.disk.lock().synced_copy())) }
    }

    /// How many operations have changed or synced the disk so far.
    pub fn operations(&self) -> u64 {
        self.disk.lock().operations
    }

    /// Cuts the power at the `n`-th operation that changes the disk, counted from its creation (the first is
    /// 1). If that is a write, it counts as issued, so it may be kept, lost or torn. Any other operation does
    /// not happen.
    pub fn cut_power_at(&self, n: u64) {
        self.disk.lock().power = disk::Power::CutAt(n);
    }

    pub fn is_powered_off(&self) -> bool {
        self.disk.lock().power == disk::Power::Off
    }

    /// Makes the next `count` syncs of files fail with EIO.
    pub fn fail_next_syncs(&self, count: u64) {
        self.disk.lock().faults.syncs = count;
    }

    /// Makes the next `count` writes fail with EIO.
    pub fn fail_next_writes(&self, count: u64) {
        self.disk.lock().faults.writes = count;
    }

    /// Makes the next `count` reads fail with EIO.
    pub fn fail_next_reads(&self, count: u64) {
        self.disk.lock().faults.reads = count;
    }

    /// Makes hard links fail, as on a file system without them, until the next crash.
    pub fn refuse_links(&self) {
        self.disk.lock().faults.refuses_links = true;
    }

    /// Limits the total size of all files. Growing beyond it fails with ENOSPC.
    pub fn set_capacity_bytes(&self, bytes: Option<u64>) {
        self.disk.lock().capacity_bytes = bytes;
    }

    /// The total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.disk.lock().used_bytes()
    }

    /// From now on, syncs succeed without making anything durable, on this disk and on the ones that crashes
    /// leave. This shows what would happen to the data of a program that forgets to sync.
    pub fn ignore_syncs(&self) {
        self.disk.lock().ignores_syncs = true;
    }

    /// Flips one bit of a file, durably. Bit 0 is the lowest bit of the first byte.
    ///
    /// # Panics
    /// If the file does not exist or is shorter.
    pub fn flip_bit(&self, path: &Path, bit: u64) {
        self.disk.lock().edit(path, |bytes| bytes[(bit / 8) as usize] ^= 1 << (bit % 8));
    }

    /// Overwrites bytes of a file, durably, as bit rot or a misdirected write would.
    ///
    /// # Panics
    /// If the file does not exist or is shorter.
    pub fn overwrite(&self, path: &Path, offset: u64, with: &[u8]) {
        let offset = offset as usize;
        self.disk.lock().edit(path, |bytes| bytes[offset..offset + with.len()].copy_from_slice(with));
    }

    /// Truncates a file, durably.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn truncate_file(&self, path: &Path, length: u64) {
        self.disk.lock().edit(path, |bytes| bytes.truncate(length as usize));
    }

    /// The bytes that a running process reads from a file; `None` if the file does not exist.
    pub fn file_bytes(&self, path: &Path) -> Option<Vec<u8>> {
        self.disk.lock().bytes(path).map(<[u8]>::to_vec)
    }
}

impl FileSystem for SimulatedFileSystem {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.lock().create_directory(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.lock().list(directory)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let inode = self.disk.lock().create(path)?;
        Ok(Arc::new(SimulatedFile::new(Arc::clone(&self.disk), inode)))
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<Arc<dyn File>> {
        let inode = self.disk.lock().create_temporary(directory)?;
        Ok(Arc::new(SimulatedFile::new(Arc::clone(&self.disk), inode)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let inode = self.disk.lock().open(path)?;
        Ok(Arc::new(SimulatedFile::new(Arc::clone(&self.disk), inode)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.lock().rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.lock().remove(path)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.lock().link(from, to)
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.lock().remove_directory(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.lock().sync_directory(path)
    }

    fn available_bytes(&self, _path: &Path) -> io::Result<u64> {
        self.disk.lock().available_bytes()
    }

    fn total_bytes(&self, _path: &Path) -> io::Result<u64> {
        Ok(self.disk.lock().capacity_bytes.unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests;

//! Tracks the operations in flight on a file system. A disk that hangs returns no error, so only their age reveals it.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::{File, FileSystem, SharedFileSystem};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Also opening a file and listing a directory.
    Read,
    /// Also creating, renaming and removing.
    Write,
    Sync,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
        })
    }
}

/// An operation that has not returned.
#[derive(Clone, Debug)]
pub struct PendingOperation {
    /// Operations are numbered in the order in which they begin.
    pub number: u64,
    pub operation: Operation,
    pub path: Arc<Path>,
    since: Instant,
}

/// Called at the start of each operation, which it may delay.
pub type DiskFault = Arc<dyn Fn(Operation, &Arc<Path>) + Send + Sync>;

#[derive(Default)]
pub struct DiskMonitor(Mutex<State>);

#[derive(Default)]
struct State {
    begun: u64,
    pending: BTreeMap<u64, PendingOperation>,
    longest: Duration,
    fault: Option<DiskFault>,
}

impl fmt::Debug for DiskMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskMonitor").field(&self.oldest()).finish()
    }
}

/// The operation is pending until this is dropped.
pub struct InFlight<'a> {
    monitor: &'a DiskMonitor,
    number: u64,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut state = self.monitor.0.lock();
        if let Some(ended) = state.pending.remove(&self.number) {
            state.longest = state.longest.max(ended.since.elapsed());
        }
    }
}

impl DiskMonitor {
    /// Returns a file system whose operations this monitor tracks.
    pub fn watch(self: &Arc<Self>, inner: SharedFileSystem) -> SharedFileSystem {
        Arc::new(MonitoredFileSystem { monitor: Arc::clone(self), inner })
    }

    pub fn begin(&self, operation: Operation, path: Arc<Path>) -> InFlight<'_> {
        let mut state = self.0.lock();
        state.begun += 1;
        let number = state.begun;
        state.pending.insert(number, PendingOperation { number, operation, path, since: Instant::now() });
        InFlight { monitor: self, number }
    }

    pub fn oldest(&self) -> Option<PendingOperation> {
        self.0.lock().pending.values().next().cloned()
    }

    /// The duration of the longest operation that has ended since the last call, or is still pending.
    pub fn take_longest(&self) -> Duration {
        let mut state = self.0.lock();
        let pending = state.pending.values().next().map(|oldest| oldest.since.elapsed());
        std::mem::take(&mut state.longest).max(pending.unwrap_or_default())
    }

    /// Replaces the injected fault.
    pub fn set_fault(&self, fault: Option<DiskFault>) {
        self.0.lock().fault = fault;
    }

    fn run<T>(&self, operation: Operation, path: &Arc<Path>, work: impl FnOnce() -> T) -> T {
        let _in_flight = self.begin(operation, Arc::clone(path));
        let fault = self.0.lock().fault.clone();
        if let Some(fault) = &fault {
            fault(operation, path);
        }
        work()
    }
}

#[derive(Debug)]
struct MonitoredFileSystem {
    monitor: Arc<DiskMonitor>,
    inner: SharedFileSystem,
}

#[derive(Debug)]
struct MonitoredFile {
    monitor: Arc<DiskMonitor>,
    inner: Arc<dyn File>,
    path: Arc<Path>,
}

impl MonitoredFileSystem {
    fn open_with(
        &self,
        operation: Operation,
        path: Arc<Path>,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Arc<dyn File>> {
        let inner = self.monitor.run(operation, &path, open)?;
        Ok(Arc::new(MonitoredFile { monitor: Arc::clone(&self.monitor), inner, path }))
    }
}

impl FileSystem for MonitoredFileSystem {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Write, &path.into(), || self.inner.create_directory(path))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.monitor.run(Operation::Read, &directory.into(), || self.inner.list(directory))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open_with(Operation::Write, path.into(), || self.inner.create(path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open_with(Operation::Read, path.into(), || self.inner.open(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Write, &to.into(), || self.inner.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Write, &to.into(), || self.inner.link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Write, &path.into(), || self.inner.remove(path))
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Write, &path.into(), || self.inner.remove_directory(path))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Sync, &path.into(), || self.inner.sync_directory(path))
    }

    fn sync_file_system(&self, directory: &Path) -> io::Result<()> {
        self.monitor.run(Operation::Sync, &directory.into(), || self.inner.sync_file_system(directory))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.monitor.run(Operation::Read, &path.into(), || self.inner.available_bytes(path))
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.monitor.run(Operation::Read, &path.into(), || self.inner.total_bytes(path))
    }
}

impl File for MonitoredFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.monitor.run(Operation::Write, &self.path, || self.inner.write_all_at(bytes, offset))
    }

    fn write_all_vectored_at(&self, parts: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.monitor.run(Operation::Write, &self.path, || self.inner.write_all_vectored_at(parts, offset))
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.monitor.run(Operation::Read, &self.path, || self.inner.read_exact_at(bytes, offset))
    }

    fn length(&self) -> io::Result<u64> {
        self.inner.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.monitor.run(Operation::Write, &self.path, || self.inner.set_length(length))
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.monitor.run(Operation::Write, &self.path, || self.inner.reserve(length))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.monitor.run(Operation::Sync, &self.path, || self.inner.sync_data())
    }

    fn drop_cached(&self) -> io::Result<()> {
        self.inner.drop_cached()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimulatedFileSystem;

    #[test]
    fn the_oldest_operation_is_known_until_it_returns() {
        let monitor = Arc::new(DiskMonitor::default());
        let fs = monitor.watch(Arc::new(SimulatedFileSystem::new()));
        let seen = Arc::new(Mutex::new(Vec::new()));
        let watching = Arc::downgrade(&monitor);
        let record = Arc::clone(&seen);
        monitor.set_fault(Some(Arc::new(move |_, _| {
            let oldest = watching.upgrade().and_then(|monitor| monitor.oldest()).expect("pending");
            record.lock().push(format!("{} {}", oldest.operation, oldest.path.display()));
            std::thread::sleep(Duration::from_millis(2));
        })));
        fs.create_directory(Path::new("/d")).expect("created");
        let file = fs.create(Path::new("/d/f")).expect("created");
        file.sync_data().expect("synced");
        let hung = monitor.begin(Operation::Read, Path::new("/d/hung").into());
        file.write_all_at(b"x", 0).expect("written");
        assert_eq!(*seen.lock(), ["write /d", "write /d/f", "sync /d/f", "read /d/hung"]);
        drop(hung);
        assert!(monitor.oldest().is_none());
        assert!(monitor.take_longest() >= Duration::from_millis(2));
        assert_eq!(monitor.take_longest(), Duration::ZERO);
    }
}

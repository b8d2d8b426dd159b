//! A queue of bytes in temporary files, for what a connection cannot keep in memory.
//!
//! The files have no names, so a crash leaves nothing behind. One read or write runs at a time, on another thread.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_fs::{File, IncrementalSync};
use rivermark_raft::{drop_in_background, offload};

use crate::clients::spool_space::{SpoolShare, SpoolSpace};

/// A file's space is freed when all of it has been read.
const FILE_BYTES: u64 = 32 << 20;

struct Segment {
    file: Arc<dyn File>,
    written: u64,
    read: u64,
    /// Unsynced pages would count against the node's memory, and delay the syncs of its log.
    sync: IncrementalSync,
    share: SpoolShare,
}

enum Completed {
    Write(Segment),
    Read(Bytes),
}

#[derive(Default)]
pub(super) struct Spool {
    /// While a write runs, it has the last one.
    segments: VecDeque<Segment>,
    running: Option<BoxFuture<'static, io::Result<Completed>>>,
    is_writing: bool,
    len: u64,
    disk_bytes: u64,
}

impl Spool {
    /// The bytes that were appended, and that [`Self::completed`] has not returned.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Begins to write bytes behind all others. The spool must not be busy.
    pub(super) fn append(&mut self, space: &Arc<SpoolSpace>, bytes: Bytes) {
        debug_assert!(!self.is_busy() && !bytes.is_empty());
        let length = bytes.len() as u64;
        self.is_writing = true;
        self.len += length;
        self.disk_bytes += length;
        let share = space.take(length);
        let space = Arc::clone(space);
        let last = self.segments.pop_back_if(|last| last.written < FILE_BYTES);
        self.begin(move || {
            let mut segment = match last {
                Some(mut segment) => {
                    segment.share.merge(share);
                    segment
                }
                None => Segment {
                    file: space.create_file()?,
                    written: 0,
                    read: 0,
                    sync: IncrementalSync::default(),
                    share,
                },
            };
            segment.file.write_all_at(&bytes, segment.written)?;
            segment.sync.record_write(&*segment.file, length)?;
            segment.written += length;
            Ok(Completed::Write(segment))
        });
    }

    /// Begins to read the first bytes, unless the spool is empty or busy.
    pub(super) fn fetch(&mut self, bytes_max: usize) {
        let Some(first) = self.segments.front().filter(|_| !self.is_busy()) else { return };
        let file = Arc::clone(&first.file);
        let offset = first.read;
        let length = (first.written - first.read).min(bytes_max as u64) as usize;
        self.begin(move || {
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, offset)?;
            Ok(Completed::Read(bytes.into()))
        });
    }

    fn begin(&mut self, work: impl FnOnce() -> io::Result<Completed> + Send + 'static) {
        self.running = Some(Box::pin(async move { offload(work).await? }));
    }

    /// Waits for the read or write that has begun, and returns what it has read. It may be cancelled, and never returns if the spool
    /// is not busy.
    ///
    /// # Errors
    /// The disk has failed or is full. The spool is useless then.
    pub(super) async fn completed(&mut self) -> io::Result<Bytes> {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let result = running.await;
        self.running = None;
        self.is_writing = false;
        match result? {
            Completed::Write(segment) => {
                self.segments.push_back(segment);
                Ok(Bytes::new())
            }
            Completed::Read(bytes) => {
                self.len -= bytes.len() as u64;
                self.segments[0].read += bytes.len() as u64;
                if let Some(finished) = self.segments.pop_front_if(|first| first.read == first.written) {
                    self.disk_bytes -= finished.written;
                    drop_in_background(finished);
                }
                Ok(bytes)
            }
        }
    }
}

impl Drop for Spool {
    /// Closing a large file can take long.
    fn drop(&mut self) {
        if !self.segments.is_empty() {
            drop_in_background(std::mem::take(&mut self.segments));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use rivermark_fs::{FileSystem, SimulatedFileSystem};

    use super::*;

    const MIB: usize = 1 << 20;

    fn space() -> (SimulatedFileSystem, Arc<SpoolSpace>) {
        let fs = SimulatedFileSystem::new();
        fs.create_directory(Path::new("/data")).expect("a directory");
        (fs.clone(), Arc::new(SpoolSpace::new(Arc::new(fs), "/data".into())))
    }

    async fn wait_for_use(fs: &SimulatedFileSystem, space: &SpoolSpace, bytes: u64) {
        let is_reached = async {
            while (fs.used_bytes(), space.used_bytes()) != (bytes, bytes) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), is_reached).await.expect("the space is freed");
    }

    #[tokio::test]
    async fn bytes_return_in_order_and_free_their_space() {
        let (fs, space) = space();
        let mut spool = Spool::default();
        let mut expected = VecDeque::new();
        // The reads fall behind the writes, and end in the second file.
        for number in 0..48 {
            let bytes = vec![number; MIB];
            expected.push_back(bytes.clone());
            spool.append(&space, bytes.into());
            assert!(spool.completed().await.expect("room").is_empty());
            if number % 4 > 0 {
                spool.fetch(MIB);
                assert!(spool.completed().await.expect("intact") == expected.pop_front().expect("written"));
            }
        }
        assert_eq!((spool.len(), spool.disk_bytes()), (12 * MIB as u64, 16 * MIB as u64));
        wait_for_use(&fs, &space, spool.disk_bytes()).await;
        assert!(fs.list(Path::new("/data")).expect("a directory").is_empty());
        drop(spool);
        wait_for_use(&fs, &space, 0).await;
    }

    #[tokio::test]
    async fn a_full_disk_is_an_error() {
        let (fs, space) = space();
        fs.set_capacity_bytes(Some(10));
        let mut spool = Spool::default();
        spool.append(&space, vec![0; 11].into());
        assert_eq!(spool.completed().await.expect_err("no room").kind(), io::ErrorKind::StorageFull);
        wait_for_use(&fs, &space, 0).await;
    }
}

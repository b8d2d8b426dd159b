//! Entries that have left the cache are read from the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rivermark_fs::{DiskMonitor, Operation, SimulatedFileSystem};

use crate::tests::harness::{DIRECTORY, Image, Step, Tracked, shard, small};
use crate::{Options, RaftLog, WriterMode};

#[test]
fn small_entries_share_a_read_even_between_those_of_other_shards() {
    let monitor = Arc::new(DiskMonitor::default());
    let fs = SimulatedFileSystem::new();
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, ..small(WriterMode::Inline) };
    let (log, _) = RaftLog::open(monitor.watch(Arc::new(fs.clone())), DIRECTORY, options).unwrap();
    let mut shards = [1, 2].map(|raw| Tracked::new(log.shard(shard(raw))));
    for _ in 0..20 {
        for tracked in &mut shards {
            tracked.perform(&Step::Append { term: 1, count: 5, length: 2000 }).unwrap();
        }
    }
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&reads);
    monitor.set_fault(Some(Arc::new(move |operation, _| {
        counted.fetch_add((operation == Operation::Read).into(), Ordering::Relaxed);
    })));
    assert_eq!(&Image::of(&shards[0].log).unwrap(), shards[0].image());
    // The entries lie in two windows, and one of them may cross the boundary.
    let reads = reads.load(Ordering::Relaxed);
    assert!((2..=3).contains(&reads), "{reads} reads for 100 entries");

    // The bad sector may belong to the other shard.
    fs.fail_next_reads(1);
    assert_eq!(&Image::of(&shards[0].log).unwrap(), shards[0].image());
}

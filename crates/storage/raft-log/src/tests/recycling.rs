//! Segments are retired, recycled and reused.

use std::path::Path;
use std::sync::Arc;

use crate::{Options, RaftLog, WriterMode};
use rivermark_fs::{FileSystem, OsFileSystem, SimulatedFileSystem, Unsynced};
use rivermark_types::ShardId;

use crate::tests::harness::{DIRECTORY, Image, Step, Tracked, open, segment_files, shard, small};

const SEGMENT_BYTES: u64 = 6144;

fn append(count: u64) -> Step {
    Step::Append { term: 1, count, length: 300 }
}

#[test]
fn many_rotations_need_few_files() {
    let fs = SimulatedFileSystem::new();
    let (mut log, _) = open(&fs, small(WriterMode::Inline));
    let mut shards: Vec<Tracked> = (0..3).map(|raw| Tracked::new(log.shard(shard(raw)))).collect();
    shards[2].perform(&Step::Vote(7)).unwrap();
    for round in 0..150u64 {
        for tracked in &mut shards[..2] {
            tracked.perform(&append(2)).unwrap();
            let next = tracked.image().next();
            tracked.perform(&Step::PurgeTo(next - 3)).unwrap();
        }
        let files = fs.list(Path::new(DIRECTORY)).unwrap().len();
        assert!(files <= 5, "round {round}: {files} files");
        if round % 40 == 13 {
            let images: Vec<Image> = shards.iter().map(|tracked| tracked.image().clone()).collect();
            drop((shards, log));
            let (reopened, recovered) = open(&fs, small(WriterMode::Inline));
            assert_eq!(recovered.corruptions, []);
            log = reopened;
            shards = (0..3).map(|raw| Tracked::new(log.shard(shard(raw)))).collect();
            for (tracked, image) in shards.iter().zip(images) {
                assert_eq!(*tracked.image(), image, "round {round}");
            }
        }
    }
    assert_eq!(shards[2].image().vote, Some(crate::tests::harness::vote(7)), "votes outlive their segment");
    let newest = segment_files(&fs).pop().unwrap();
    let id = u64::from_str_radix(newest.file_stem().unwrap().to_str().unwrap(), 16).unwrap();
    assert!(id > 50, "segment {id}");
    assert!(log.counters().segments_retired > 10);
}

#[test]
fn a_laggard_pins_segments_until_it_is_purged() {
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Inline));
    let mut laggard = Tracked::new(log.shard(shard(1)));
    let mut busy = Tracked::new(log.shard(shard(2)));
    laggard.perform(&append(1)).unwrap();
    for _ in 0..40 {
        busy.perform(&append(1)).unwrap();
        let next = busy.image().next();
        busy.perform(&Step::PurgeTo(next - 1)).unwrap();
    }
    let segments = log.counters().segments;
    assert!(segments > 5, "{segments}");
    assert_eq!(log.bytes_pinned_by(shard(1)), segments * SEGMENT_BYTES);
    assert_eq!(log.bytes_pinned_by(shard(2)), 0, "it holds nothing");
    assert_eq!(log.counters().log_bytes[&shard(1)], 64 + 304);
    assert_eq!(Image::of(&laggard.log).unwrap(), *laggard.image(), "old entries stay readable");
    laggard.perform(&Step::PurgeTo(1)).unwrap();
    let counters = log.counters();
    assert_eq!((counters.segments, counters.spare_segments), (1, 1), "one is kept for reuse");
    assert_eq!(log.bytes_pinned_by(shard(1)), 0);
    let files = || fs.list(Path::new(DIRECTORY)).unwrap().len();
    assert_eq!(files(), 2);
    log.release_spares().unwrap();
    assert_eq!((files(), log.counters().spare_segments), (1, 0), "the disk has it back");
    busy.perform(&append(20)).unwrap();
}

#[test]
fn an_erasure_ends_in_a_log_without_shards() {
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Inline));
    let erasure = log.begin_erasure();
    while !erasure.rotate_unless_new(crate::OnDurable::ignore()).unwrap() {}
    assert!(erasure.finish().unwrap());
    let crashed = fs.crash(rivermark_fs::CrashOptions { seed: 0, unsynced: Unsynced::Lost });
    assert_eq!(open(&crashed, small(WriterMode::Inline)).1.corruptions, []);
}

#[test]
fn an_erasure_leaves_no_file_that_was_written_before() {
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Inline));
    let mut tracked = Tracked::new(log.shard(shard(1)));
    for _ in 0..10 {
        tracked.perform(&append(10)).unwrap();
        tracked.perform(&Step::PurgeTo(tracked.image().next() - 2)).unwrap();
    }
    let erasure = log.begin_erasure();
    while !erasure.rotate_unless_new(crate::OnDurable::ignore()).unwrap() {}
    assert!(erasure.waits_for(shard(1)) && !erasure.finish().unwrap());
    tracked.perform(&Step::PurgeTo(tracked.image().next() - 1)).unwrap();
    assert!(!erasure.waits_for(shard(1)) && erasure.finish().unwrap());
    let crashed = fs.crash(rivermark_fs::CrashOptions { seed: 0, unsynced: Unsynced::Lost });
    for path in crashed.list(Path::new(DIRECTORY)).unwrap() {
        let used = crashed.file_bytes(&path).unwrap().iter().filter(|byte| **byte != 0).count();
        assert!(used < 300, "{path:?} has room for an entry");
    }
    let (log, recovered) = open(&crashed, small(WriterMode::Inline));
    assert_eq!(recovered.corruptions, []);
    assert_eq!(Image::of(&log.shard(shard(1))).unwrap(), *tracked.image());
}

#[test]
fn forgetting_a_shard_frees_it() {
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Inline));
    let mut tracked = Tracked::new(log.shard(shard(1)));
    tracked.perform(&Step::Vote(3)).unwrap();
    tracked.perform(&append(20)).unwrap();
    tracked.log.forget(crate::OnDurable::ignore()).unwrap();
    assert_eq!(Image::of(&tracked.log).unwrap(), Image::default());
    assert_eq!(log.counters().segments, 1);
    drop((log, tracked));
    let (log, recovered) = open(&fs, small(WriterMode::Inline));
    assert_eq!(recovered.corruptions, []);
    assert_eq!(Image::of(&log.shard(shard(1))).unwrap(), Image::default());
}

#[test]
fn background_preparation_recycles_on_a_real_disk() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options { segment_bytes: 64 * 1024, spare_segments_max: 4, ..Options::default() };
    let open = || RaftLog::open(Arc::new(OsFileSystem), directory.path(), options.clone()).unwrap().0;
    let log = open();
    let mut tracked = Tracked::new(log.shard(ShardId::new(1)));
    for _ in 0..60 {
        tracked.perform(&Step::Append { term: 1, count: 10, length: 3000 }).unwrap();
        let next = tracked.image().next();
        tracked.perform(&Step::PurgeTo(next - 2)).unwrap();
    }
    let image = tracked.image().clone();
    drop((tracked, log));
    let log = open();
    assert_eq!(Image::of(&log.shard(ShardId::new(1))).unwrap(), image);
    // Recycling continues in the background.
    let files = || std::fs::read_dir(directory.path()).unwrap().count();
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while files() > 7 {
        assert!(std::time::Instant::now() < deadline, "{} files", files());
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

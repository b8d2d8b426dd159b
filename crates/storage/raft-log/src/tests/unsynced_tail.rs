//! A process dies between a write and its sync. The next process finds the frames in the system's page cache
//! and continues behind them. Then the power is cut.

use crate::WriterMode;
use rivermark_fs::{CrashOptions, SimulatedFileSystem, Unsynced};

use crate::tests::harness::{Step, Tracked, open, segment_files, shard, small};

/// Returns whether the second process began a new segment while the last frames of the old one were not yet synced.
fn survives(length: usize) -> bool {
    let append = |count, length| Step::Append { term: 1, count, length };
    let fs = SimulatedFileSystem::new();
    let (log, _) = open(&fs, small(WriterMode::Manual));
    let mut tracked = Tracked::new(log.shard(shard(1)));
    tracked.perform(&append(1, 400)).expect("appended");
    log.commit_waiting();
    tracked.perform(&append(1, length)).expect("appended");
    // The write happens, the sync doesn't.
    fs.cut_power_at(fs.operations() + 2);
    log.commit_waiting();
    assert!(fs.is_powered_off());
    let fs = fs.end_process();
    let segments = segment_files(&fs).len();

    let (log, recovered) = open(&fs, small(WriterMode::Manual));
    assert_eq!(recovered.corruptions, [], "{length}");
    let mut tracked = Tracked::new(log.shard(shard(1)));
    let has_moved_on = segment_files(&fs).len() > segments;
    tracked.perform(&append(1, 100)).expect("appended");
    log.commit_waiting();

    let fs = fs.crash(CrashOptions { seed: 0, unsynced: Unsynced::Lost });
    let (log, recovered) = open(&fs, small(WriterMode::Manual));
    assert_eq!(recovered.corruptions, [], "an entry of {length} bytes, then a power cut");
    tracked.check_recovered(&log.shard(shard(1)), "after both");
    has_moved_on
}

#[test]
fn unsynced_frames_of_a_dead_process_are_synced_before_rotation() {
    let moved_on = (1000..1460).step_by(16).filter(|length| survives(*length)).count();
    assert!(moved_on > 0, "no length left too little room in the segment");
}

//! Failing disks. A node stops rather than guess, and never loses what it has acknowledged.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rivermark_fs::{CrashOptions, SimulatedFileSystem};
use rivermark_raft::{EncodedPart, FatalError, ProposeError, RaftRole, ScrubOptions};
use rivermark_types::ShardId;

use crate::support::{Cluster, RunningNode, Session, TIMEOUT, add, length, wait};

const SHARD: ShardId = ShardId::new(1);

fn single_node_on(disk: &SimulatedFileSystem) -> Cluster {
    let mut cluster = Cluster::prepare(1, 1, 1);
    cluster.fs = Arc::new(disk.clone());
    cluster.start_node(1);
    cluster.wait_for_leaders();
    cluster
}

#[test]
fn a_failed_sync_stops_the_node() {
    let disk = SimulatedFileSystem::new();
    let cluster = single_node_on(&disk);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"v");
    let running = cluster.node(1);
    let fatal = running.node.fatal();
    // One would not be enough, because the log's next segment is synced in the background too, and created again if that fails.
    disk.fail_next_syncs(8);
    let answer = running.node.replica(SHARD).unwrap().submit(session.part(&[add(b"lost")]));
    let fatal = running.block_on(fatal);
    assert!(matches!(fatal, FatalError::Log(_) | FatalError::Replica { .. }), "{fatal:?}");
    let answer = running.block_on(answer);
    assert_eq!(answer.unwrap(), Err(ProposeError::OutcomeUnknown), "never acknowledged");
}

#[test]
fn an_undecodable_payload_stops_the_node() {
    let cluster = single_node_on(&SimulatedFileSystem::new());
    let running = cluster.node(1);
    let fatal = running.node.fatal();
    let nonsense = EncodedPart { bytes: vec![0xff; 40].into(), count: 1 };
    let answer = running.node.replica(SHARD).unwrap().submit(nonsense);
    let fatal = running.block_on(fatal);
    assert!(matches!(fatal, FatalError::Replica { shard: SHARD, .. }), "{fatal:?}");
    assert_eq!(running.block_on(answer).unwrap(), Err(ProposeError::OutcomeUnknown));
}

#[test]
fn a_power_cut_loses_no_acknowledged_write() {
    let mut disk = SimulatedFileSystem::new();
    let mut cluster = single_node_on(&disk);
    cluster.snapshot_log_bytes = 64 << 10;
    cluster.kill(1);
    cluster.start_node(1);
    cluster.wait_for_leaders();
    let mut session = Session::new(1);
    let value = vec![b'x'; 4 << 10];
    for round in 1..=3u64 {
        for _ in 0..20 {
            session.write(&cluster, SHARD, &value);
        }
        disk = disk.crash(CrashOptions::random(round));
        cluster.kill(1);
        cluster.fs = Arc::new(disk.clone());
        cluster.start_node(1);
        cluster.wait_for_leaders();
        assert_eq!(length(&cluster, SHARD), round as i64 * 20, "after cut {round}");
    }
}

/// Returns the shards whose replicas on this node are out of service.
fn out_of_service(running: &RunningNode) -> Vec<ShardId> {
    let statuses = running.node.statuses().into_iter();
    statuses.filter(|status| status.role == RaftRole::Stopped).map(|status| status.shard).collect()
}

/// Waits until a damaged replica has been rebuilt, votes again, and has the same state as the others.
fn wait_until_rebuilt(cluster: &Cluster, node: u64, entries: i64) {
    let running = cluster.node(node);
    let counters = running.node.scrub_counters();
    wait("the replica is rebuilt", || (counters.rebuilt.load(Relaxed) > 0).then_some(()));
    wait("the replica votes again", || {
        let voters = cluster.leader_replica(SHARD)?.voters();
        (out_of_service(running).is_empty() && voters.len() == 3).then_some(())
    });
    cluster.wait_until_equal(SHARD);
    assert_eq!(length(cluster, SHARD), entries);
}

/// Returns a cluster with one entry, and a stopped follower whose log is damaged.
fn cluster_with_a_damaged_log() -> (Cluster, Session, u64) {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, MARK);
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let damaged = (1..=3).find(|id| *id != leader).unwrap();
    // An orderly shutdown marks the end of the log. Otherwise the damage would look like a torn write.
    cluster.stop(damaged);
    flip_a_bit_of(MARK, &cluster.data_dir(damaged).join("log"));
    (cluster, session, damaged)
}

#[test]
fn a_replica_found_damaged_at_the_start_is_rebuilt_from_its_peers() {
    let (mut cluster, mut session, damaged) = cluster_with_a_damaged_log();
    cluster.start_node(damaged);
    session.write(&cluster, SHARD, b"meanwhile");
    wait_until_rebuilt(&cluster, damaged, 2);
}

/// In the opposite order, a crash in between would leave a voter that has forgotten which candidate it voted for.
#[test]
fn a_damaged_log_stays_until_the_number_of_its_successor_is_on_disk() {
    let (mut cluster, _, damaged) = cluster_with_a_damaged_log();
    let directory = cluster.data_dir(damaged);
    // This prevents a file from being written there.
    let in_the_way = directory.join("replicas.tmp");
    std::fs::create_dir_all(in_the_way.join("taken")).unwrap();
    cluster.start_node(damaged);
    let failure = || cluster.node(damaged).node.statuses().into_iter().find_map(|status| status.failure);
    wait("it says what is in the way", || failure()?.to_string().contains("replicas.tmp").then_some(()));
    let mut damaged_mark = MARK.to_vec();
    damaged_mark[0] ^= 1;
    assert!(find(&damaged_mark, &directory.join("log")).is_some(), "the old log is gone");
    std::fs::remove_dir_all(in_the_way).unwrap();
    wait_until_rebuilt(&cluster, damaged, 1);
}

#[test]
fn damage_found_while_running_is_repaired() {
    let mut cluster = Cluster::prepare(3, 1, 3);
    cluster.scrub = ScrubOptions { bytes_per_second: 1 << 30, interval: Duration::from_millis(200) };
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, MARK);
    cluster.wait_until_equal(SHARD);
    // Damage matters most on the leader.
    let damaged = cluster.wait_for_leader(SHARD);
    flip_a_bit_of(MARK, &cluster.data_dir(damaged).join("log"));
    session.write(&cluster, SHARD, b"meanwhile");
    wait_until_rebuilt(&cluster, damaged, 2);

    // A damaged snapshot is replaced by one of the machine in memory.
    let running = cluster.node(damaged);
    running.block_on(running.node.save(TIMEOUT)).unwrap();
    let counters = running.node.scrub_counters();
    let rebuilt = counters.rebuilt.load(Relaxed);
    let found = counters.snapshot_damage.load(Relaxed);
    flip_a_bit_of(MARK, &cluster.data_dir(damaged).join("snapshots").join(SHARD.to_string()));
    wait("it is found", || (counters.snapshot_damage.load(Relaxed) > found).then_some(()));
    let passes = counters.passes.load(Relaxed);
    wait("it is valid again", || (counters.passes.load(Relaxed) > passes + 2).then_some(()));
    assert_eq!(counters.rebuilt.load(Relaxed), rebuilt, "nothing had to be fetched");
    let found = counters.snapshot_damage.load(Relaxed);
    let passes = counters.passes.load(Relaxed);
    wait("another search", || (counters.passes.load(Relaxed) > passes + 1).then_some(()));
    assert_eq!(counters.snapshot_damage.load(Relaxed), found, "the damage is gone");
}

#[test]
fn a_shard_with_a_damaged_majority_refuses_and_says_why() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, MARK);
    cluster.wait_until_equal(SHARD);
    for id in [1, 2] {
        cluster.stop(id);
        flip_a_bit_of(MARK, &cluster.data_dir(id).join("log"));
    }
    cluster.start_node(1);
    cluster.start_node(2);
    wait("each tells of the other", || {
        let failures = [1, 2].map(|id| {
            let statuses = cluster.node(id).node.statuses();
            let of_shard = statuses.iter().find(|status| status.shard == SHARD)?;
            Some(of_shard.failure.as_ref()?.to_string())
        });
        failures
            .iter()
            .all(|failure| failure.as_ref().is_some_and(|t| t.contains("its replica is damaged too")))
            .then_some(())
    });
    let healthy = cluster.node(3);
    let replica = healthy.node.replica(SHARD).expect("its log is intact");
    let answer = healthy
        .block_on(async { tokio::time::timeout(Duration::from_secs(2), replica.read_barrier()).await });
    assert!(!matches!(answer, Ok(Ok(()))), "one of three may not decide");
    assert!(
        out_of_service(cluster.node(1)).contains(&SHARD) && out_of_service(cluster.node(2)).contains(&SHARD)
    );
}

const MARK: &[u8] = b"a value that stands out";

/// Damages the last occurrence of `mark` in a file.
fn flip_a_bit_of(mark: &[u8], log: &Path) {
    let Some((path, at)) = find(mark, log) else { panic!("the mark is nowhere in {}", log.display()) };
    // Only this byte is written, because the file may be in use.
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

/// Returns a file that has `mark`, and the offset of its last occurrence there.
fn find(mark: &[u8], log: &Path) -> Option<(PathBuf, u64)> {
    std::fs::read_dir(log).unwrap().find_map(|entry| {
        let path = entry.unwrap().path();
        let at = std::fs::read(&path).unwrap().windows(mark.len()).rposition(|window| window == mark)?;
        Some((path, at as u64))
    })
}

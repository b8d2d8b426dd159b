//! Followers that have missed more than the log keeps get a snapshot.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::process::Command;
use std::time::Duration;

use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{RaftRole, ReplicaError};
use rivermark_types::ShardId;

use crate::support::{Cluster, Session, length, wait};

const SHARD: ShardId = ShardId::new(1);
const WRITES: i64 = 60;
/// This variable is set in a process that runs a single test, which may therefore switch on a mutant for all its nodes.
const ALONE: &str = "RIVERMARK_TEST_ALONE";

/// Returns a cluster with a follower that is down, after the leader has purged log entries that this follower lacks.
fn cluster_that_left_a_follower_behind() -> (Cluster, Session, u64) {
    let mut cluster = Cluster::prepare(3, 1, 3);
    cluster.snapshot_log_bytes = 256 << 10;
    cluster.compare_every = Duration::from_millis(200);
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let had = cluster.node(follower).node.replica(SHARD).unwrap().status().last_log;
    cluster.kill(follower);
    let value = vec![b'x'; 32 << 10];
    for _ in 1..WRITES {
        session.write(&cluster, SHARD, &value);
    }
    let status = wait("what the follower lacks is purged", || {
        let status = cluster.leader_replica(SHARD)?.status();
        (status.purged > had).then_some(status)
    });
    assert!(status.snapshot.is_some() && status.purged <= status.snapshot);
    assert!(status.log_bytes < (WRITES as u64) << 15, "{} bytes of log", status.log_bytes);
    (cluster, session, follower)
}

#[test]
fn a_follower_that_was_away_too_long_gets_a_snapshot() {
    let (mut cluster, mut session, follower) = cluster_that_left_a_follower_behind();
    cluster.start_node(follower);
    session.write(&cluster, SHARD, b"last");
    cluster.wait_until_equal(SHARD);
    assert_eq!(length(&cluster, SHARD), WRITES + 1);
    let replica = cluster.node(follower).node.replica(SHARD).unwrap();
    assert!(replica.status().snapshot.is_some(), "it was sent one");

    // All nodes restart from their snapshots and the rest of the log.
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    assert_eq!(length(&cluster, SHARD), WRITES + 1);
    session.write(&cluster, SHARD, b"again");
    cluster.wait_until_equal(SHARD);
}

#[test]
fn an_inconsistent_replica_stops_and_keeps_its_data() {
    if std::env::var_os(ALONE).is_none() {
        let test = std::thread::current().name().unwrap().to_owned();
        let mut alone = Command::new(std::env::current_exe().unwrap());
        assert!(alone.args(["--exact", &test]).env(ALONE, "1").status().unwrap().success());
        return;
    }
    let (mut cluster, mut session, follower) = cluster_that_left_a_follower_behind();
    mutants::switch_on(Mutant::HalfSnapshot);
    cluster.start_node(follower);
    let running = cluster.node(follower);
    let stopped = wait("the leader notices", || {
        let statuses = running.node.statuses().into_iter();
        statuses.filter(|status| status.shard == SHARD).find(|status| status.role == RaftRole::Stopped)
    });
    let failure = stopped.failure.unwrap();
    assert!(matches!(failure, ReplicaError::Inconsistent(_)), "{failure}");
    let message = failure.to_string();
    assert!(message.contains("differs from that of most replicas"), "{message}");
    assert!(cluster.data_dir(follower).join("snapshots").join(SHARD.to_string()).exists());

    // The replica does not come back by itself, and the others continue.
    session.write(&cluster, SHARD, b"last");
    assert_eq!(length(&cluster, SHARD), WRITES + 1);
    assert!(running.node.replica(SHARD).is_none());
}

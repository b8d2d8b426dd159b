//! Shards are added to a running cluster, and removed from it.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Instant;

use rivermark_cluster::Command;
use rivermark_raft::RaftRole;
use rivermark_types::{ReplicaId, ShardId};

use crate::lost_disks::copy;
use crate::support::{Cluster, TIMEOUT, wait};

#[test]
fn a_shard_is_added_and_removed_even_on_a_node_that_was_down() {
    let mut cluster = Cluster::start(3, 1, 3);
    let shard = cluster.add_shard([2, 3, 1]);
    let added_at = Instant::now();
    cluster.wait_until_formed(shard);
    println!("formed in {:?}", added_at.elapsed());
    let voters = cluster.leader_replica(shard).unwrap().status().voters;
    assert!(voters.len() == 3 && voters.iter().all(|voter| voter.number() != 0), "{voters:?}");
    assert!(voters.contains(&cluster.topology().shard(shard).unwrap().founder.unwrap()));

    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leader(shard);
    cluster.wait_until_equal(shard);
    assert_eq!(cluster.leader_replica(shard).unwrap().status().voters, voters);
    for running in cluster.running() {
        running.block_on(running.node.save(TIMEOUT)).unwrap();
    }

    cluster.kill(3);
    cluster.change(|| Command::RemoveShard(shard));
    cluster.start_node(3);
    cluster.wait_until_deleted(shard);
    cluster.stop(3);
    cluster.start_node(3);
    assert!(cluster.node(3).node.replica(shard).is_none(), "its log is gone");
}

/// Node 1 leads a new shard alone, because nodes 4 and 5 are down.
fn cluster_with_a_lone_founder() -> (Cluster, ShardId, ReplicaId) {
    let mut cluster = Cluster::start(5, 1, 3);
    for id in [4, 5] {
        cluster.kill(id);
    }
    let shard = cluster.add_shard([1, 4, 5]);
    let has_begun = || cluster.leader_replica(shard).filter(|leader| leader.status().applied.is_some());
    let founder = wait("the founder leads", has_begun).status().id;
    (cluster, shard, founder)
}

#[test]
fn a_shard_whose_founder_restarts_or_loses_its_disk_before_the_others_vote_is_removed() {
    for loses_disk in [false, true] {
        let (mut cluster, shard, _) = cluster_with_a_lone_founder();
        cluster.kill(1);
        if loses_disk {
            std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
        }
        cluster.start_node(1);
        wait("the shard is removed", || {
            assert!(cluster.node(1).node.replica(shard).is_none(), "the founder runs again");
            cluster.topology().is_shard_removed(shard).then_some(())
        });
        cluster.wait_until_deleted(shard);
    }
}

#[test]
fn a_copy_of_a_lone_founder_starts_no_second_group() {
    let (mut cluster, shard, founder) = cluster_with_a_lone_founder();
    let saved = cluster.directory.path().join("saved");
    copy(&cluster.data_dir(1), &saved);
    for id in [4, 5] {
        cluster.start_node(id);
    }
    cluster.wait_until_formed(shard);
    cluster.wait_until_equal(shard);
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    std::fs::rename(saved, cluster.data_dir(1)).unwrap();
    cluster.start_node(1);
    wait("a successor votes", || {
        let status = cluster.node(1).node.replica(shard)?.status();
        assert_ne!(status.id, founder, "the copy runs");
        matches!(status.role, RaftRole::Follower | RaftRole::Leader).then_some(())
    });
    cluster.wait_until_equal(shard);
}

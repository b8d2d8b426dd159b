//! Nodes that start with the wrong disk, or with none, while their own still exists.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use rivermark_fs::OsFileSystem;
use rivermark_store::{NodeIdentity, ReplicaNumbers};
use rivermark_types::{NodeId, UnixMillis};

use crate::lost_disks::{SHARD, lose_disk, wait_for_preferred_leader, wait_until_fully_replicated};
use crate::support::{Cluster, Direction, Links, Session, length, wait};

/// Nodes reconnect to a peer at least once a second.
const RECONNECT_WITHIN: Duration = Duration::from_secs(2);

#[test]
fn a_node_that_gets_its_disk_back_leaves_no_learner_behind() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    let leader = wait_for_preferred_leader(&cluster);
    Session::new(1).write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let node = leader % 3 + 1;
    let unmounted = cluster.directory.path().join("unmounted");
    cluster.stop(node);
    std::fs::rename(cluster.data_dir(node), &unmounted).unwrap();
    // The empty directory's replica is added as a learner, but does not catch up.
    let directions = [leader, node % 3 + 1].map(|by| Direction::Requests { by, to: node });
    links.hold(directions);
    cluster.start_node(node);
    wait("it is a learner", || {
        cluster.leader_replica(SHARD)?.learners().contains(&NodeId::new(node)).then_some(())
    });

    lose_disk(&mut cluster, node);
    std::fs::rename(&unmounted, cluster.data_dir(node)).unwrap();
    for direction in directions {
        links.release(direction);
    }
    cluster.start_node(node);
    wait_until_fully_replicated(&cluster);
}

#[test]
fn a_leader_whose_followers_have_no_disks_says_what_is_lost() {
    let mut cluster = Cluster::start(3, 1, 3);
    Session::new(1).write(&cluster, SHARD, b"first");
    let leader = wait_for_preferred_leader(&cluster);
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for node in followers {
        lose_disk(&mut cluster, node);
    }
    for node in followers {
        cluster.start_node(node);
    }
    let replica = cluster.node(leader).node.replica(SHARD).unwrap();
    wait("it says what is lost", || {
        replica.status().failure?.to_string().contains("lost for good").then_some(())
    });
}

/// Such a directory counts as an initial member, and may hold votes, but its identity names no cluster.
#[test]
fn a_directory_from_an_unfinished_bootstrap_takes_part_in_no_other_cluster() {
    let mut cluster = Cluster::start(3, 1, 3);
    Session::new(1).write(&cluster, SHARD, b"first");
    lose_disk(&mut cluster, 2);
    let is_up = |cluster: &Cluster| cluster.node(1).node.peers_up().borrow().contains(&NodeId::new(2));
    wait("the node counts as down", || (!is_up(&cluster)).then_some(()));
    let directory = cluster.data_dir(2);
    let mut identity =
        NodeIdentity::open(&OsFileSystem, &directory, NodeId::new(2), UnixMillis::new(0)).unwrap();
    let numbers =
        ReplicaNumbers { directory: 7, initial_directories: vec![5, 7, 9], ..ReplicaNumbers::default() };
    numbers.save(&OsFileSystem, &directory, &mut identity).unwrap();
    cluster.start_node(2);
    let fatal = cluster.node(2).node.fatal();
    let fatal = cluster.node(2).block_on(fatal);
    assert!(fatal.to_string().contains("but nodes 1, 3 belong to cluster"));
    assert_eq!(length(&cluster, SHARD), 1);
    // Node 2 still responds, but the leaders that it reports must be ignored.
    std::thread::sleep(RECONNECT_WITHIN);
    assert!(!is_up(&cluster));
}

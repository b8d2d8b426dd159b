//! Nodes that come back with an empty directory, an old one or that of another node. Acknowledged writes survive, or
//! the shard refuses all requests until a node that has them is back.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::path::Path;
use std::time::Duration;

use rivermark_cluster::Command;
use rivermark_stream::Machine;
use rivermark_types::{NodeId, ShardId};

use crate::support::{Cluster, Direction, Links, Session, length, wait, wait_or_show};

pub const SHARD: ShardId = ShardId::new(1);
/// Enough time for several elections.
const SEVERAL_ELECTIONS: Duration = Duration::from_millis(2500);

/// Kills a node and removes its directory.
pub fn lose_disk(cluster: &mut Cluster, node: u64) {
    cluster.kill(node);
    std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
}

/// Waits until every node has a replica that votes, and no former replicas are left.
pub fn wait_until_fully_replicated(cluster: &Cluster) {
    wait_or_show("every node votes", || {
        let shards = [ShardId::METADATA, SHARD];
        let statuses: Vec<_> = cluster.running().flat_map(|running| running.node.statuses()).collect();
        let is_whole = shards.iter().all(|shard| {
            let of_shard: Vec<_> = statuses.iter().filter(|status| status.shard == *shard).collect();
            let is_member = |status: &&&rivermark_raft::ReplicaStatus| {
                status.failure.is_none() && status.voters.len() == 3 && status.learners.is_empty()
            };
            of_shard.len() == 3 && of_shard.iter().filter(is_member).count() == 3
        });
        if is_whole { Ok(()) } else { Err(statuses) }
    });
    cluster.wait_until_equal(SHARD);
}

#[test]
fn a_node_that_lost_its_disk_votes_again_by_itself() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let seed = cluster.node(2).node.session_seed();
    for round in 1..=3 {
        lose_disk(&mut cluster, 2);
        session.write(&cluster, SHARD, b"without it");
        cluster.start_node(2);
        session.write(&cluster, SHARD, b"with it");
        wait_until_fully_replicated(&cluster);
        assert_eq!(length(&cluster, SHARD), 1 + round * 2);
    }
    assert_ne!(
        cluster.node(2).node.session_seed(),
        seed,
        "its sessions would be taken for those of its earlier incarnation"
    );

    // The node's vote counts: without another node, the remaining two still have a majority.
    cluster.kill(1);
    session.write(&cluster, SHARD, b"of two");
    assert_eq!(length(&cluster, SHARD), 8);
}

#[test]
fn an_empty_directory_does_not_vote_away_what_its_node_acknowledged() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let [lost, away] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    cluster.kill(away);
    session.write(&cluster, SHARD, b"on two of three");
    lose_disk(&mut cluster, lost);
    cluster.kill(leader);
    cluster.start_node(lost);
    cluster.start_node(away);
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None, "nobody who answers has the last write");
    cluster.start_node(leader);
    wait_until_fully_replicated(&cluster);
    assert_eq!(length(&cluster, SHARD), 2);
}

#[test]
fn nodes_that_lost_their_disks_do_not_bootstrap_while_one_is_down() {
    let mut cluster = Cluster::start(3, 1, 3);
    Session::new(1).write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    cluster.kill(1);
    lose_disk(&mut cluster, 2);
    lose_disk(&mut cluster, 3);
    cluster.start_node(2);
    cluster.start_node(3);
    std::thread::sleep(SEVERAL_ELECTIONS);
    for id in [2, 3] {
        assert_eq!(cluster.node(id).node.topology().borrow().cluster_id(), None);
        wait_or_show("it says what it waits for", || {
            let obstacles = cluster.node(id).node.bootstrap_blockers();
            let is_named = obstacles.first().is_some_and(|it| it.starts_with("node 1 has not answered"));
            if is_named { Ok(()) } else { Err(obstacles) }
        });
    }
    // This is the only node left that knows anything, and it must not decide alone.
    cluster.start_node(1);
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None);
    let replica = wait("its data is where it was", || {
        let replica = cluster.node(1).node.replica(SHARD)?;
        (replica.with_machine(|machine: &Machine| machine.key_count()) == 1).then_some(replica)
    });
    wait("it says what is lost", || {
        let message = replica.status().failure?.to_string();
        message.contains("lost for good, those on nodes 2, 3").then_some(())
    });
}

/// Waits until the preferred node leads. Otherwise leadership could move there during the test.
pub fn wait_for_preferred_leader(cluster: &Cluster) -> u64 {
    wait("the preferred node leads", || {
        let preferred = cluster.node(1).node.topology().borrow().replicas(SHARD).first()?.get();
        // After the bootstrap, a candidate with a greater id can still win the same term. It recognizes no leader until then.
        let leaders = cluster.running().filter_map(|running| running.node.replica(SHARD)?.status().leader);
        let agreeing = leaders.filter(|leader| leader.get() == preferred).count();
        let voters = cluster.node(1).node.topology().borrow().replicas(SHARD).len();
        if agreeing < voters || !cluster.leads(preferred, SHARD) {
            return None;
        }
        // A new leader proposes nothing until its followers have answered it, and the test may be about to cut them off.
        let running = cluster.node(preferred);
        let answer = running.node.replica(SHARD)?.submit(Session::new(0).part(&[]));
        let answer = running.block_on(async { tokio::time::timeout(Duration::from_secs(2), answer).await });
        matches!(answer, Ok(Ok(Ok(_)))).then_some(preferred)
    })
}

pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Returns all connections between a node and the others.
pub fn all_directions(node: u64) -> Vec<Direction> {
    let others = (1..=3).filter(|other| *other != node);
    let pairs = others.flat_map(|other| [(node, other), (other, node)]);
    pairs.flat_map(|(by, to)| [Direction::Requests { by, to }, Direction::Responses { by, to }]).collect()
}

#[test]
fn a_directory_restored_from_a_copy_does_not_vote_away_what_was_acknowledged_since() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    let leader = wait_for_preferred_leader(&cluster);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let [copied, away] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    let kept = cluster.directory.path().join("copy");
    cluster.stop(copied);
    copy(&cluster.data_dir(copied), &kept);
    cluster.start_node(copied);
    session.write(&cluster, SHARD, b"on all");
    cluster.wait_until_equal(SHARD);
    // The node that will be down must first learn and persist the others' ack watermarks.
    std::thread::sleep(Duration::from_secs(5));
    wait("the preferred node leads again, should an election have come between", || {
        (cluster.leader(SHARD) == Some(leader)).then_some(())
    });
    links.hold(all_directions(away));
    session.write(&cluster, SHARD, b"on two of three");

    lose_disk(&mut cluster, copied);
    copy(&kept, &cluster.data_dir(copied));
    cluster.kill(leader);
    // The only witness must keep its watermarks through a crash of its own.
    cluster.kill(away);
    for direction in all_directions(away) {
        links.release(direction);
    }
    cluster.start_node(away);
    cluster.start_node(copied);
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None, "nobody who answers has the last write");
    cluster.start_node(leader);
    wait_until_fully_replicated(&cluster);
    assert_eq!(length(&cluster, SHARD), 3);
    assert!(
        cluster.node(copied).node.statuses().iter().any(|status| status.id.number() > 0),
        "it was rebuilt"
    );
}

#[test]
fn directories_copied_at_different_moments_begin_no_second_history() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(1);
    let copies = cluster.directory.path().join("copies");
    for id in 1..=3 {
        session.write(&cluster, SHARD, b"before a copy");
        cluster.wait_until_equal(SHARD);
        // The node must first learn and persist the others' ack watermarks.
        std::thread::sleep(Duration::from_secs(5));
        cluster.stop(id);
        copy(&cluster.data_dir(id), &copies.join(id.to_string()));
        cluster.start_node(id);
    }
    for id in 1..=3 {
        lose_disk(&mut cluster, id);
        copy(&copies.join(id.to_string()), &cluster.data_dir(id));
    }
    for id in [1, 2] {
        cluster.start_node(id);
    }
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None, "the two older copies lack the last write");
    cluster.start_node(3);
    let newest = wait("the replica starts", || cluster.node(3).node.replica(SHARD));
    wait_or_show("it says what is lost", || {
        assert_eq!(cluster.leader(SHARD), None);
        let message = newest.status().failure.map(|failure| failure.to_string()).unwrap_or_default();
        if message.contains("lost for good, those on nodes 1, 2") { Ok(()) } else { Err(message) }
    });
}

#[test]
fn a_directory_of_another_cluster_takes_part_in_nothing() {
    // Shard 1 is placed on nodes 2, 3 and 4. Node 4 holds no metadata, so when it starts, only its directory says which cluster it
    // belongs to.
    let mut cluster = Cluster::start(4, 1, 3);
    let mut session = Session::new(1);
    for _ in 0..20 {
        session.write(&cluster, SHARD, b"of another cluster");
    }
    cluster.wait_until_equal(SHARD);
    let foreign = cluster.directory.path().join("foreign");
    for id in 1..=4 {
        cluster.stop(id);
    }
    std::fs::rename(cluster.data_dir(2), &foreign).unwrap();
    for id in [1, 3, 4] {
        std::fs::remove_dir_all(cluster.data_dir(id)).unwrap();
    }

    for id in 1..=4 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    lose_disk(&mut cluster, 2);
    std::fs::rename(&foreign, cluster.data_dir(2)).unwrap();
    // The node's log looks longer than any other, and a leader has to be elected.
    for id in [1, 3, 4] {
        cluster.kill(id);
    }
    for id in [2, 4] {
        cluster.start_node(id);
    }
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None);
    for id in [1, 3] {
        cluster.start_node(id);
    }
    session.write(&cluster, SHARD, b"second");
    assert_eq!(length(&cluster, SHARD), 2);
    let fatal = cluster.node(2).node.fatal();
    let fatal = cluster.node(2).block_on(fatal);
    assert!(fatal.to_string().contains("Keep this directory"));
    lose_disk(&mut cluster, 2);
    cluster.start_node(2);
    wait_until_fully_replicated(&cluster);
}

#[test]
fn a_copy_with_the_longest_log_is_not_elected_if_it_is_behind_its_watermark() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    let leader = wait_for_preferred_leader(&cluster);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let [copied, slow] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    // Log entries take minutes on this link, but ack watermarks use another connection.
    links.slow_down(Direction::Requests { by: leader, to: slow }, 50_000);
    for _ in 0..4 {
        session.write(&cluster, SHARD, &vec![b'v'; 1 << 20]);
    }
    let kept = cluster.directory.path().join("copy");
    cluster.stop(copied);
    copy(&cluster.data_dir(copied), &kept);
    cluster.start_node(copied);
    session.write(&cluster, SHARD, b"after the copy");
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cluster.wait_for_leader(SHARD), leader);

    lose_disk(&mut cluster, copied);
    copy(&kept, &cluster.data_dir(copied));
    cluster.kill(leader);
    cluster.start_node(copied);
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None, "nobody who answers has the last write");
    links.slow_down(Direction::Requests { by: leader, to: slow }, 1 << 30);
    cluster.start_node(leader);
    wait_until_fully_replicated(&cluster);
    assert_eq!(length(&cluster, SHARD), 6);
}

#[test]
fn a_node_that_a_shard_has_left_does_not_vote_for_one_that_missed_it() {
    let mut cluster = Cluster::start(4, 1, 3);
    let leader = wait_for_preferred_leader(&cluster);
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    let hosts = cluster.node(1).node.topology().borrow().replicas(SHARD).to_vec();
    let free = (1..=4).find(|id| !hosts.contains(&NodeId::new(*id))).unwrap();
    let [left, missed] = hosts.iter().map(|id| id.get()).filter(|id| *id != leader).collect::<Vec<_>>()[..]
    else {
        panic!()
    };
    cluster.kill(missed);
    let replicas = [leader, missed, free].map(NodeId::new).to_vec();
    let proposer = cluster.node(leader);
    let command = Command::SetReplicas { shard: SHARD, replicas };
    proposer.block_on(proposer.node.propose_metadata(command)).unwrap();
    wait("the shard has left the node", || cluster.node(left).node.replica(SHARD).is_none().then_some(()));
    session.write(&cluster, SHARD, b"without both");
    let moved = cluster.node(free).node.replica(SHARD).unwrap().status().id;
    assert_ne!(moved.number(), 0, "a copy of the directory from before the move would use this id again");

    // As far as the node that was away knows, it and the node that the shard has left are two of three voters.
    for id in [leader, free] {
        cluster.kill(id);
    }
    cluster.start_node(missed);
    std::thread::sleep(SEVERAL_ELECTIONS);
    assert_eq!(cluster.leader(SHARD), None, "nobody who answers has the last write");
    for id in [leader, free] {
        cluster.start_node(id);
    }
    wait("the shard is whole", || (cluster.leader_replica(SHARD)?.voters().len() == 3).then_some(()));
    cluster.wait_until_equal(SHARD);
    assert_eq!(length(&cluster, SHARD), 2);
}

/// Otherwise a replica that waits to be rebuilt would keep the shard without writes.
#[test]
fn a_leader_whose_transfer_failed_steps_down() {
    let links = Links::new();
    let cluster = Cluster::start_linked(&links);
    let leader = wait_for_preferred_leader(&cluster);
    let running = cluster.node(leader);
    let replica = running.node.replica(SHARD).unwrap();
    let directions = all_directions(leader);
    let mut session = Session::new(7);
    wait("a leadership transfer begins that reaches no follower", || {
        for direction in &directions {
            links.release(*direction);
        }
        session.write(&cluster, SHARD, b"before");
        cluster.wait_until_equal(SHARD);
        links.hold(directions.clone());
        running.block_on(replica.transfer_leadership(NodeId::new(leader % 3 + 1))).ok()
    });
    wait("it resigns", || (!replica.leadership().borrow().is_local_leader).then_some(()));
    for direction in directions {
        links.release(direction);
    }
    session.write(&cluster, SHARD, b"after");
    cluster.wait_until_equal(SHARD);
}

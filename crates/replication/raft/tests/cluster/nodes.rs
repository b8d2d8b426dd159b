//! Healthy nodes: bootstrap, writes and reads, failover, restart, leadership transfer, balancing, routers.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rivermark_cluster::{Command, Outcome};
use rivermark_commands::command::{GroupRef, XAck};
use rivermark_commands::{Command as StreamCommand, Effect, PartOutcome};
use rivermark_raft::{ProposeError, ReadError, Role};
use rivermark_stream::Machine;
use rivermark_types::{GroupName, NodeId, ShardId};

use crate::lost_disks::wait_for_preferred_leader;
use crate::support::{Cluster, Direction, Links, Session, TIMEOUT, add, key, length, wait};

const SHARD: ShardId = ShardId::new(1);

#[test]
fn a_single_node_serves() {
    let mut cluster = Cluster::start(1, 1, 1);
    let mut session = Session::new(1);
    for _ in 0..10 {
        session.write(&cluster, SHARD, b"v");
    }
    assert_eq!(length(&cluster, SHARD), 10);
    assert!(cluster.node(1).sink.effects.lock().contains(&(SHARD, Effect::EntriesAdded(key()))));
    cluster.kill(1);
    cluster.start_node(1);
    cluster.wait_for_leaders();
    assert_eq!(length(&cluster, SHARD), 10, "recovered from disk");
    session.write(&cluster, SHARD, b"v");
    assert_eq!(length(&cluster, SHARD), 11);
}

#[test]
fn submissions_keep_their_order_and_share_batches() {
    let cluster = Cluster::start(1, 1, 1);
    let running = cluster.node(1);
    let replica = running.node.replica(SHARD).unwrap();
    let before = replica.status().last_log.unwrap().get();
    let mut session = Session::new(1);
    let receivers: Vec<_> = (0..2000).map(|_| replica.submit(session.part(&[add(b"v")]))).collect();
    for receiver in receivers {
        // If a part were out of order, the answer would be a gap.
        let outcome = running.block_on(receiver).unwrap().unwrap();
        assert!(matches!(outcome, PartOutcome::Applied(_)), "{outcome:?}");
    }
    assert_eq!(length(&cluster, SHARD), 2000);
    let batches = replica.status().last_log.unwrap().get() - before;
    assert!(batches < 1000, "{batches} batches for 2000 parts");
}

#[test]
fn lookups_are_counted_by_the_node_that_proposed_the_command() {
    let cluster = Cluster::start(3, 1, 3);
    let target = GroupRef { key: key(), group: GroupName::new(Bytes::from_static(b"g")) };
    let part = Session::new(1).part(&[StreamCommand::XAck(XAck { target, ids: Vec::new() })]);
    wait("a leader takes the command", || {
        let running = cluster.node(cluster.leader(SHARD)?);
        let replica = running.node.replica(SHARD)?;
        running.block_on(replica.submit(part.clone())).unwrap().ok()
    });
    cluster.wait_until_equal(SHARD);
    let mut misses: Vec<u64> = cluster.running().map(|running| running.sink.tally.lock().misses).collect();
    misses.sort_unstable();
    assert_eq!(misses, [0, 0, 1]);
}

#[test]
fn acknowledged_writes_survive_the_leaders_death() {
    let mut cluster = Cluster::start(3, 2, 3);
    let mut sessions: BTreeMap<ShardId, Session> =
        cluster.shards().map(|shard| (shard, Session::new(7))).collect();
    for _ in 0..50 {
        for (shard, session) in &mut sessions {
            session.write(&cluster, *shard, b"before");
        }
    }
    let leader = cluster.wait_for_leader(SHARD);
    cluster.kill(leader);
    let session = sessions.get_mut(&SHARD).unwrap();
    session.write(&cluster, SHARD, b"after");
    assert_eq!(length(&cluster, SHARD), 51);
    for _ in 0..49 {
        session.write(&cluster, SHARD, b"after");
    }

    cluster.start_node(leader);
    for (shard, session) in &mut sessions {
        session.write(&cluster, *shard, b"together");
        cluster.wait_until_equal(*shard);
    }
    assert_eq!(length(&cluster, SHARD), 101);

    // Even if all nodes die at once, everything is still there.
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    assert_eq!(length(&cluster, SHARD), 101);
    assert_eq!(length(&cluster, ShardId::new(2)), 51);
    sessions.get_mut(&SHARD).unwrap().write(&cluster, SHARD, b"again");
    assert_eq!(length(&cluster, SHARD), 102);
}

#[test]
fn followers_and_minorities_refuse() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(3);
    session.write(&cluster, SHARD, b"v");
    // Until the preferred node leads, leadership may still move there.
    let leader = wait_for_preferred_leader(&cluster);
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let running = cluster.node(follower);
    let replica = running.node.replica(SHARD).unwrap();
    let hint = Some(NodeId::new(leader));
    wait("the follower knows the leader", || (replica.leadership().borrow().leader == hint).then_some(()));
    let answer = running.block_on(replica.submit(Session::new(9).part(&[add(b"x")]))).unwrap();
    assert_eq!(answer, Err(ProposeError::NotLeader { leader: hint }));
    assert_eq!(running.block_on(replica.read_barrier()), Err(ReadError::NotLeader { leader: hint }));

    for id in (1..=3).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let running = cluster.node(leader);
    let replica = running.node.replica(SHARD).unwrap();
    // There is no signal when the leader's lease ends, so the test waits. After that, writes and reads are refused.
    std::thread::sleep(Duration::from_millis(700));
    let answer = running.block_on(replica.submit(session.part(&[add(b"x")]))).unwrap();
    assert_eq!(answer, Err(ProposeError::NotLeader { leader: None }));
    let read = running.block_on(replica.read_barrier());
    assert!(matches!(read, Err(ReadError::Timeout | ReadError::NotLeader { .. })), "{read:?}");
    assert_eq!(
        replica.with_machine(|machine: &Machine| machine.key_count()),
        1,
        "stale reads are the caller's choice"
    );
}

#[test]
fn a_leader_without_a_quorum_refuses_writes_behind_one_that_cannot_commit() {
    let mut cluster = Cluster::start(3, 1, 3);
    let mut session = Session::new(3);
    session.write(&cluster, SHARD, b"v");
    let leader = wait_for_preferred_leader(&cluster);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let running = cluster.node(leader);
    let replica = running.node.replica(SHARD).unwrap();
    // The lease is still valid, so this one is appended.
    let mut appended = replica.submit(session.part(&[add(b"x")]));
    std::thread::sleep(Duration::from_millis(700));
    let answer = running.block_on(replica.submit(session.part(&[add(b"y")]))).unwrap();
    assert_eq!(answer, Err(ProposeError::NotLeader { leader: None }));
    assert!(!matches!(appended.try_recv(), Ok(Ok(_))), "no quorum has it");
}

#[test]
fn leaders_are_balanced_and_transferred() {
    let cluster = Cluster::start(3, 3, 3);
    let balanced = |cluster: &Cluster| {
        let leaders: Option<Vec<u64>> = cluster.shards().map(|shard| cluster.leader(shard)).collect();
        let mut leaders = leaders?;
        leaders.sort_unstable();
        (leaders == [1, 2, 3]).then_some(())
    };
    wait("leaders are spread", || balanced(&cluster));

    let mut session = Session::new(5);
    session.write(&cluster, SHARD, b"v");
    let leader = cluster.wait_for_leader(SHARD);
    let running = cluster.node(leader);
    let all = running.block_on(running.node.transfer_all_leadership(TIMEOUT));
    assert!(all, "all leadership was transferred");
    session.write(&cluster, SHARD, b"v");
    assert_ne!(cluster.leader(SHARD), Some(leader));
    wait("the loss is reported", || running.sink.lost.lock().contains(&SHARD).then_some(()));
    assert_eq!(length(&cluster, SHARD), 2);
}

#[test]
fn routers_and_metadata() {
    let cluster = Cluster::start(3, 2, 3);
    let directory = tempfile::tempdir().unwrap();
    let router = cluster.launch(9, Role::Router, directory.path(), None);
    wait("the router knows the cluster", || {
        let topology = std::sync::Arc::clone(&router.node.topology().borrow());
        let leaders_known = cluster
            .shards()
            .all(|shard| router.node.leader_of(shard).map(NodeId::get) == cluster.leader(shard));
        let is_bootstrapped = topology.stream_shards().filter(|shard| shard.is_bootstrapped).count() == 2;
        (topology.nodes().len() == 3 && is_bootstrapped && leaders_known).then_some(())
    });
    assert!(router.node.replica(SHARD).is_none() && router.node.statuses().is_empty());

    let command = Command::set_settings([("stream-node-max-entries", "50")]).unwrap();
    let outcome = router.block_on(router.node.propose_metadata(command.clone())).unwrap();
    let Outcome::Changed { epoch } = outcome else { panic!("{outcome:?}") };
    for running in cluster.running().chain([&router]) {
        wait("everyone sees the change", || {
            (running.node.topology().borrow().epoch() == epoch).then_some(())
        });
    }
    let again = router.block_on(router.node.propose_metadata(command)).unwrap();
    assert_eq!(again, Outcome::Unchanged { epoch });
    let seeds: std::collections::BTreeSet<u64> =
        cluster.running().chain([&router]).map(|running| running.node.session_seed()).collect();
    assert_eq!(seeds.len(), 4);
}

#[test]
fn shards_live_only_where_the_topology_says() {
    let cluster = Cluster::start(4, 2, 1);
    for shard in cluster.shards() {
        let hosts = cluster.running().filter(|running| running.node.replica(shard).is_some()).count();
        assert_eq!(hosts, 1);
        let leader = cluster.leader(shard).map(NodeId::new);
        // Even a node that hosts neither this shard nor the metadata knows the leader.
        wait("everyone knows the leader", || {
            cluster.running().all(|running| running.node.leader_of(shard) == leader).then_some(())
        });
    }
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"v");

    // The shard moves to a node that never had it, and then returns. It must not be bootstrapped a second time there.
    let initial_host = cluster.wait_for_leader(SHARD);
    assert_ne!(initial_host, 4);
    for (moves, (from, to)) in (1..).zip([(initial_host, 4), (4, initial_host)]) {
        let command = Command::SetReplicas { shard: SHARD, replicas: vec![NodeId::new(to)] };
        let proposer = cluster.node(to);
        proposer.block_on(proposer.node.propose_metadata(command)).unwrap();
        wait("the shard moved", || {
            let is_gone = cluster.node(from).node.replica(SHARD).is_none();
            (is_gone && cluster.leader(SHARD) == Some(to)).then_some(())
        });
        session.write(&cluster, SHARD, b"v");
        assert_eq!(length(&cluster, SHARD), 1 + moves);
    }
}

#[test]
fn a_follower_is_replaced_by_another_node() {
    let cluster = Cluster::start(4, 1, 3);
    // Shard 1 is placed on nodes 2, 3 and 4.
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"v");
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let removed = [2, 3, 4].into_iter().find(|id| *id != leader).unwrap();
    let replicas: Vec<NodeId> =
        [leader, 1, 2, 3, 4].into_iter().filter(|id| *id != removed).map(NodeId::new).collect();
    let mut seen = std::collections::BTreeSet::new();
    let replicas: Vec<NodeId> = replicas.into_iter().filter(|id| seen.insert(*id)).collect();
    let command = Command::SetReplicas { shard: SHARD, replicas: replicas.clone() };
    let proposer = cluster.node(1);
    proposer.block_on(proposer.node.propose_metadata(command)).unwrap();
    wait("the follower's place was taken", || {
        let is_gone = cluster.node(removed).node.replica(SHARD).is_none();
        let voters = cluster.leader_replica(SHARD)?.voters();
        (is_gone && voters == replicas.iter().copied().collect()).then_some(())
    });
    session.write(&cluster, SHARD, b"v");
    cluster.wait_until_equal(SHARD);
    assert!(cluster.node(1).node.replica(SHARD).is_some());
    assert_eq!(length(&cluster, SHARD), 2);
}

#[test]
fn a_shard_that_left_and_returned_while_a_node_was_down_takes_it_back() {
    let mut cluster = Cluster::start(4, 1, 3);
    // Shard 1 is placed on nodes 2, 3 and 4.
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"v");
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let [stays, away] = [2, 3, 4].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!()
    };
    cluster.kill(away);
    let place = |cluster: &Cluster, last: u64| {
        let replicas: Vec<NodeId> = [leader, stays, last].map(NodeId::new).into();
        let command = Command::SetReplicas { shard: SHARD, replicas: replicas.clone() };
        let proposer = cluster.node(1);
        proposer.block_on(proposer.node.propose_metadata(command)).unwrap();
        replicas.into_iter().collect::<std::collections::BTreeSet<_>>()
    };
    let wait_for = |cluster: &Cluster, voters| {
        wait("the shard moved", || (cluster.leader_replica(SHARD)?.voters() == voters).then_some(()));
    };
    let moved = place(&cluster, 1);
    wait_for(&cluster, moved);
    let returned = place(&cluster, away);
    session.write(&cluster, SHARD, b"v");
    // According to its own log, it has always been a member.
    cluster.start_node(away);
    wait_for(&cluster, returned);
    cluster.wait_until_equal(SHARD);
    assert_eq!(length(&cluster, SHARD), 2);
}

#[test]
fn a_cut_link_between_two_nodes_is_relayed() {
    let links = Links::breaking_when_held();
    let mut cluster = Cluster::prepare(3, 1, 3);
    cluster.links = Some(links.clone());
    for id in 1..=3 {
        cluster.start_node(id);
    }
    cluster.wait_for_leaders();
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"first");
    cluster.wait_until_equal(SHARD);
    let leader = cluster.wait_for_leader(SHARD);
    let cut_off = (1..=3).find(|id| *id != leader).unwrap();
    let directions = [(leader, cut_off), (cut_off, leader)]
        .map(|(by, to)| [Direction::Requests { by, to }, Direction::Responses { by, to }])
        .concat();
    links.hold(directions.clone());
    for _ in 0..20 {
        session.write(&cluster, SHARD, b"around the cut");
    }
    cluster.wait_until_equal(SHARD);
    let relayed_peers = || [leader, cut_off].map(|id| cluster.node(id).node.relayed_peers().len());
    assert_ne!(relayed_peers(), [0, 0], "the third node relays their messages");
    wait("the node that reaches both leads", || {
        let third = cluster.leader(SHARD)?;
        (![leader, cut_off].contains(&third)).then_some(())
    });
    for direction in directions {
        links.release(direction);
    }
    wait("they connect directly again", || (relayed_peers() == [0, 0]).then_some(()));
    session.write(&cluster, SHARD, b"last");
    cluster.wait_until_equal(SHARD);
    assert_eq!(length(&cluster, SHARD), 22);
}

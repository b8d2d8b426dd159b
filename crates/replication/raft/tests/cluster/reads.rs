//! A leader answers reads only as long as no other leader can have been elected.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use rivermark_raft::{Replica, Timing};
use rivermark_stream::Machine;
use rivermark_types::ShardId;

use crate::support::{Cluster, Direction, Links, Session, add, wait};

const SHARD: ShardId = ShardId::new(1);

/// Returns a cluster with one shard, and the node that leads it. Leadership will not move by itself.
fn led_cluster(links: &Links, timing: Timing) -> (Cluster, u64) {
    let mut cluster = Cluster::prepare(3, 1, 3);
    cluster.links = Some(links.clone());
    cluster.timing = timing;
    for id in 1..=3 {
        cluster.start_node(id);
    }
    let leader = wait("the preferred node leads", || {
        let preferred = cluster.node(1).node.topology().borrow().replicas(SHARD).first()?.get();
        (cluster.leader(SHARD) == Some(preferred)).then_some(preferred)
    });
    (cluster, leader)
}

/// A leader is cut off while responses from its followers are in flight. The followers elect another leader, which
/// accepts a write. Then the old responses arrive one after another. They prove nothing about who leads now.
#[test]
fn late_answers_do_not_confirm_a_read() {
    let links = Links::new();
    let (cluster, leader) = led_cluster(&links, Timing::default());
    let mut session = Session::new(1);
    session.write(&cluster, SHARD, b"before");
    cluster.wait_until_equal(SHARD);

    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    links.hold(others.iter().map(|to| Direction::Responses { by: leader, to: *to }));
    let old = cluster.node(leader);
    let old_replica = old.node.replica(SHARD).unwrap();
    let _unanswered = old_replica.submit(session.part(&[add(b"during")]));
    std::thread::sleep(Duration::from_millis(100));
    links.hold(others.iter().flat_map(|other| {
        let by = leader;
        let to = *other;
        [
            Direction::Requests { by, to },
            Direction::Requests { by: to, to: by },
            Direction::Responses { by: to, to: by },
        ]
    }));
    let after = Session::new(2).part(&[add(b"after")]);
    let new = wait("a leader of the others accepts a write", || {
        let new = cluster.node(others.iter().copied().find(|id| cluster.leads(*id, SHARD))?);
        let written = new.node.replica(SHARD)?.submit(after.clone());
        new.block_on(written).unwrap().is_ok().then_some(new)
    });
    let digest = |replica: &Replica| replica.with_machine(|machine: &Machine| machine.digest());

    let read = old.spawn({
        let votes =
            others.iter().filter_map(|id| cluster.node(*id).node.replica(SHARD)?.saved_vote()).collect();
        let replica = old_replica.clone();
        async move { replica.read_barrier_with(votes).await }
    });
    for other in others {
        std::thread::sleep(Duration::from_millis(50));
        links.release(Direction::Responses { by: leader, to: other });
    }
    let read = old.block_on(read).unwrap();
    let is_current = digest(&old_replica) == digest(&new.node.replica(SHARD).unwrap());
    assert!(read.is_err() || is_current, "a read was served without the last write");
}

#[test]
fn a_followers_vote_confirms_a_read_without_any_message() {
    let links = Links::new();
    let (cluster, leader) =
        led_cluster(&links, Timing { election_min_ms: 3_000, election_max_ms: 3_100, ..Timing::default() });
    let replica = cluster.node(leader).node.replica(SHARD).unwrap();
    let follower = leader % 3 + 1;
    let read = |votes| cluster.node(leader).block_on(replica.read_barrier_with(votes));
    wait("a read is served", || read(Vec::new()).ok());
    assert_eq!(replica.missing_votes(&[]).len(), 2);
    let vote = wait("the follower's vote is enough", || {
        let vote = cluster.node(follower).node.replica(SHARD)?.saved_vote()?;
        replica.missing_votes(&[vote]).is_empty().then_some(vote)
    });
    links.hold([follower, follower % 3 + 1].map(|to| Direction::Requests { by: leader, to }));
    assert_eq!(read(vec![vote]), Ok(()));
    assert!(read(Vec::new()).is_err(), "an earlier read's vote is not remembered");
}

/// A leader that is cut off from its followers answers reads until its lease ends, and no longer.
#[test]
fn a_lease_serves_reads_until_it_ends() {
    let links = Links::new();
    let slow =
        Timing { election_min_ms: 3_000, election_max_ms: 3_100, lease_reads: true, ..Timing::default() };
    let (cluster, leader) = led_cluster(&links, slow);
    let replica = cluster.node(leader).node.replica(SHARD).unwrap();
    let read = || cluster.node(leader).block_on(replica.read_barrier());
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let directions = others.map(|to| Direction::Requests { by: leader, to });
    // On a busy machine, the lease may end between the two reads.
    wait("a read is served without the others, who have promised to elect nobody", || {
        for direction in directions {
            links.release(direction);
        }
        read().ok()?;
        links.hold(directions);
        read().ok()
    });
    std::thread::sleep(Duration::from_millis(2_100));
    assert!(read().is_err(), "they may have elected another by now");
}

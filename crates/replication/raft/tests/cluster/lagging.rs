//! A replica behind a slow link catches up without stalling the shard in the meantime.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use rivermark_types::ShardId;

use crate::support::{Cluster, Direction, Links, Session, length, wait};

const SHARD: ShardId = ShardId::new(1);
const ENTRIES: usize = 24;
const ENTRY_BYTES: usize = 1 << 20;
/// At this speed, catching up takes longer than a leader waits before it transfers leadership to the preferred node.
const BYTES_PER_SECOND: u64 = 5 << 20;

#[test]
fn a_replica_leads_again_only_once_it_has_caught_up() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    let preferred = wait("the shard is led where it belongs", || {
        let preferred = cluster.node(1).node.topology().borrow().replicas(SHARD).first()?.get();
        cluster.leads(preferred, SHARD).then_some(preferred)
    });
    cluster.kill(preferred);
    let mut session = Session::new(1);
    for _ in 0..ENTRIES {
        // There are only a few entries, but they are large.
        session.write(&cluster, SHARD, &vec![b'v'; ENTRY_BYTES]);
    }
    for by in 1..=3 {
        links.slow_down(Direction::Requests { by, to: preferred }, BYTES_PER_SECOND);
    }
    let interim_leader = cluster.wait_for_leader(SHARD);
    let interim_replica = cluster.node(interim_leader).node.replica(SHARD).unwrap();
    cluster.start_node(preferred);
    let replica = wait("its replica runs", || cluster.node(preferred).node.replica(SHARD));
    wait("it knows that it is behind", || replica.status().lags.then_some(()));
    let followers = interim_replica.status().followers;
    let missing = followers.iter().find(|follower| follower.node.get() == preferred).unwrap().missing_bytes;
    assert!(missing > ENTRY_BYTES as u64 && missing < ((ENTRIES + 1) * ENTRY_BYTES) as u64, "{missing}");
    wait("it catches up", || {
        let lags = replica.status().lags;
        assert!(!lags || cluster.leads(interim_leader, SHARD), "the leader gave way to one that lags");
        (!lags).then_some(())
    });
    wait("it leads again", || cluster.leads(preferred, SHARD).then_some(()));
    assert_eq!(length(&cluster, SHARD), ENTRIES as i64);
}

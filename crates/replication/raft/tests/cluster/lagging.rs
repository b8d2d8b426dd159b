//! A replica behind a slow line catches up, and nobody has to wait for it in the meantime.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::time::Duration;

use rivermark_types::ShardId;

use crate::support::{Cluster, Links, Session, Way, length, wait};

const SHARD: ShardId = ShardId::new(1);
const ENTRIES: usize = 24;
const ENTRY_BYTES: usize = 1 << 20;
/// At this speed, catching up takes longer than a leader waits before it hands over to the preferred node.
const BYTES_PER_SECOND: u64 = 5 << 20;

#[test]
fn a_replica_leads_again_only_once_it_has_caught_up() {
    let links = Links::new();
    let mut cluster = Cluster::start_linked(&links);
    let home = wait("the shard is led where it belongs", Duration::from_secs(15), || {
        let home = cluster.node(1).node.topology().borrow().replicas(SHARD).first()?.get();
        cluster.leads(home, SHARD).then_some(home)
    });
    cluster.kill(home);
    let mut session = Session::new(1);
    for _ in 0..ENTRIES {
        // There are only a few entries, but they are large.
        session.write(&cluster, SHARD, &vec![b'v'; ENTRY_BYTES]);
    }
    (1..=3).for_each(|by| links.slow_down(Way::Requests { by, to: home }, BYTES_PER_SECOND));
    let deputy = cluster.led_by(SHARD);
    let deputy_replica = cluster.node(deputy).node.replica(SHARD).unwrap();
    cluster.start_node(home);
    let replica =
        wait("its replica runs", Duration::from_secs(10), || cluster.node(home).node.replica(SHARD));
    wait("it knows that it is behind", Duration::from_secs(5), || replica.status().lags.then_some(()));
    let followers = deputy_replica.status().followers;
    let missing = followers.iter().find(|follower| follower.node.get() == home).unwrap().missing_bytes;
    assert!(missing > ENTRY_BYTES as u64 && missing < ((ENTRIES + 1) * ENTRY_BYTES) as u64, "{missing}");
    wait("it catches up", Duration::from_secs(20), || {
        let lags = replica.status().lags;
        assert!(!lags || cluster.leads(deputy, SHARD), "the leader gave way to one that lags");
        (!lags).then_some(())
    });
    wait("it leads again", Duration::from_secs(15), || cluster.leads(home, SHARD).then_some(()));
    assert_eq!(length(&cluster, SHARD), ENTRIES as i64);
}

//! More history than memory: entries lie in files, which are read, sent, repaired and removed.

mod damage;
mod erasure;
mod hung_disk;
mod lost;
mod moves;
mod removal;
mod space;
pub mod stream;

use std::fs;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_chaos::all_vote;
use rivermark_tests::{Cluster, Reply};

use self::stream::{Stream, VALUE_BYTES, history_bytes, history_files, ok, save};
use rivermark_tests::load::{Load, verify};

const MIB: u64 = 1 << 20;
const NODES: u16 = 3;

/// A cluster of one shard that takes a snapshot every 4 MiB.
fn start(history_memory: u64) -> Cluster {
    let settings =
        format!("history-memory = {history_memory}\nenable-debug-command = 'local'\nsnapshot-log-mib = 4");
    Cluster::start_with(NODES, 1, &settings)
}

/// A metric without its prefix `rivermark_history_`.
fn history(cluster: &Cluster, node: u16, name: &str) -> u64 {
    cluster.metric(node, &format!("rivermark_history_{name}")) as u64
}

/// The node that leads the shard of the streams.
fn leader(cluster: &Cluster) -> u16 {
    let slots = ok(&mut cluster.connect(0), "CLUSTER SLOTS");
    let port = &slots.items()[0].items()[2].items()[1];
    (0..NODES).find(|node| *port == Reply::Integer(cluster.port(*node).into())).expect("a node leads")
}

/// The scenarios share a cluster and its entries, because making those takes most of the time.
#[test]
fn a_stream_of_ten_times_the_memory_is_read_changed_and_sent_to_replicas() {
    let mut cluster = start(MIB);
    let mut stream = Stream::new("large");
    let mut random = StdRng::seed_from_u64(1);
    stream.add(&cluster, 8000);
    // First, because a leader estimates how much log it keeps from the mean size of its log entries.
    follower_returns(&mut cluster, &mut stream);
    read_and_change(&cluster, &mut stream, "before", &mut random);
    cluster.kill_all();
    cluster.restart_all();
    read_and_change(&cluster, &mut stream, "after", &mut random);
    leader_dies_while_a_replica_is_filled(&mut cluster, &stream);
}

fn read_and_change(cluster: &Cluster, stream: &mut Stream, group: &str, random: &mut StdRng) {
    let mut connection = cluster.connect(1);
    let key = stream.key;
    for _ in 0..20 {
        let from = random.random_range(1..=stream.last);
        let count = random.random_range(1..100);
        let forwards = ok(&mut connection, &format!("XRANGE {key} {from} + COUNT {count}"));
        stream.assert_entries(&forwards, stream.live.range(from..).take(count));
        let backwards = ok(&mut connection, &format!("XREVRANGE {key} {from} - COUNT {count}"));
        stream.assert_entries(&backwards, stream.live.range(..=from).rev().take(count));
    }
    stream.deliver(cluster, group);
    let scattered: Vec<u64> =
        stream.live.iter().copied().skip(random.random_range(0..300)).step_by(301).collect();
    let ids: Vec<String> = scattered.iter().map(u64::to_string).collect();
    let claimed = ok(&mut connection, &format!("XCLAIM {key} {group} other 0 {}", ids.join(" ")));
    stream.assert_entries(&claimed, &scattered);
    assert_eq!(
        ok(&mut connection, &format!("XDEL {key} {}", ids.join(" "))),
        Reply::Integer(ids.len() as i64)
    );
    stream.live.retain(|number| !scattered.contains(number));
    let from = scattered[10] - 20;
    let claimed = ok(&mut connection, &format!("XAUTOCLAIM {key} {group} third 0 {from} COUNT 50"));
    // The deleted entry counts among the 50.
    stream.assert_entries(&claimed.items()[1], stream.live.range(from..).take(49));
    assert_eq!(claimed.items()[2].items()[0].text(), Some(format!("{}-0", scattered[10])));
    stream.trim_before(cluster, scattered[2] + 2);
    let length = stream.live.len() - 333;
    assert_eq!(ok(&mut connection, &format!("XTRIM {key} MAXLEN {length}")), Reply::Integer(333));
    stream.live = stream.live.iter().copied().skip(333).collect();
    stream.verify(cluster, 2);
    cluster.assert_replicas_agree();
    for node in 0..NODES {
        let metric = |name| history(cluster, node, name);
        cluster.wait_until("entries fit in history-memory", |_| {
            metric("fresh_bytes") + metric("cached_bytes") <= MIB
        });
        assert!(metric("cache_misses_total") > 0, "node {node} has read no file");
        assert_eq!(metric("unforeseen_reads_total"), 0, "node {node}");
    }
}

fn follower_returns(cluster: &mut Cluster, stream: &mut Stream) {
    let away = if leader(cluster) == 2 { 1 } else { 2 };
    cluster.assert_replicas_agree();
    save(cluster, away);
    cluster.kill(away);
    // More than the log that a leader keeps behind its snapshot.
    let missed = 3000;
    stream.add(cluster, missed);
    for node in (0..NODES).filter(|node| *node != away) {
        save(cluster, node);
    }
    cluster.wait_until("the log that it needs is purged", |cluster| {
        let is_purged = |node| cluster.metric(node, "rivermark_replica_log_bytes") < (2 * MIB) as f64;
        (0..NODES).filter(|node| *node != away).all(is_purged)
    });
    cluster.restart(away);
    let fetched = assert_has_all_history(cluster, away, stream, "returned");
    let missed = missed * VALUE_BYTES;
    assert!(fetched > 0 && fetched < missed * 5 / 4, "missed {missed} bytes and fetched {fetched}");
}

fn leader_dies_while_a_replica_is_filled(cluster: &mut Cluster, stream: &Stream) {
    let dying = leader(cluster);
    let new = (dying + 1) % NODES;
    let other = (dying + 2) % NODES;
    let stored = history_bytes(cluster, dying);
    let load = Load::start(2, &[cluster.port(other)]);
    cluster.kill(new);
    cluster.wait_for_exit(new);
    fs::remove_dir_all(cluster.data().join(format!("node-{}", new + 1))).expect("the directory is ours");
    cluster.start_again(new);
    // The transfer is over too soon for `wait_until`.
    let deadline = Instant::now() + Duration::from_secs(30);
    while history_files(cluster, new).is_empty() {
        assert!(Instant::now() < deadline, "the new replica gets no history");
        std::thread::sleep(Duration::from_millis(1));
    }
    cluster.kill(dying);
    cluster.restart(dying);
    cluster.wait_until("the new replica votes", |cluster| all_vote(&cluster.status(other)));
    load.wait_for_acks(20);
    for (key, written) in load.finish() {
        verify(&mut cluster.connect(new), &key, &written);
    }
    let fetched = assert_has_all_history(cluster, new, stream, "filled");
    assert!(fetched > stored / 2 && fetched < stored * 6 / 5, "fetched {fetched} of {stored} bytes");
}

/// Every replica reads what a group is delivered, and would fetch what it lacks. Returns what the node has fetched.
fn assert_has_all_history(cluster: &Cluster, node: u16, stream: &Stream, group: &str) -> u64 {
    cluster.wait_until_healthy();
    cluster.assert_replicas_agree();
    let fetched = history(cluster, node, "fetched_bytes_total");
    stream.deliver(cluster, group);
    ok(&mut cluster.connect(0), &format!("XGROUP DESTROY {} {group}", stream.key));
    cluster.assert_replicas_agree();
    assert_eq!(history(cluster, node, "fetched_bytes_total"), fetched, "node {node} lacked entries");
    fetched
}

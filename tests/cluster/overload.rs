//! Overload: clients wait, are refused or are disconnected, and memory stays bounded.

mod budget;
mod long_pipelines;
mod slow_readers;

use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

const MIB: usize = 1024 * 1024;
/// A connection that queues more is served by another thread.
const LIGHT_TRANSACTION_COMMANDS_MAX: usize = 4096;

fn expect(connection: &mut Connection, words: &[&str]) -> Reply {
    let reply = connection.command(words).expect("an answer");
    assert!(!reply.is_error(), "{}: {reply:?}", words[0]);
    reply
}

/// Adds an entry with a value of this size, and keeps the stream at this length.
fn add(connection: &mut Connection, key: &str, length_max: usize, value_bytes: usize) {
    let length_max = length_max.to_string();
    let value = "x".repeat(value_bytes);
    expect(connection, &["XADD", key, "MAXLEN", &length_max, "*", "value", &value]);
}

fn disconnections(connection: &mut Connection) -> u64 {
    let info = expect(connection, &["INFO", "stats"]).text().expect("text");
    let line = info.lines().find_map(|line| line.strip_prefix("client_output_buffer_limit_disconnections:"));
    line.and_then(|count| count.parse().ok()).expect("a count")
}

fn resident_mib(pid: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it has a size");
    line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number") / 1024
}

#[test]
fn only_a_client_that_exceeds_its_output_buffer_limit_is_disconnected() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    for _ in 0..32 {
        add(&mut connection, "big", 32, MIB);
    }
    // The hard limit applies at once, the soft limit after a second.
    for (number, limit) in [(1, "normal 4mb 0 0"), (2, "normal 0 1mb 1")] {
        expect(&mut connection, &["CONFIG", "SET", "client-output-buffer-limit", limit]);
        let mut slow = cluster.connect(0);
        slow.send(&encode(&["XRANGE", "big", "-", "+"])).expect("sent");
        cluster.wait_until("the slow client is disconnected", |_| disconnections(&mut connection) == number);
        let mut taken = Vec::new();
        // A reset ends the connection too.
        let _ = slow.stream().read_to_end(&mut taken);
        assert!(taken.len() < 32 * MIB, "it got all of its reply");
    }
    let reply = expect(&mut connection, &["XRANGE", "big", "-", "+"]);
    assert_eq!(reply.items().len(), 32);
    assert_eq!(disconnections(&mut connection), 2);
}

#[test]
fn beyond_the_leaders_maxmemory_every_node_refuses_entries_until_some_are_deleted() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let leader = cluster.status(0)["shards"][1]["leader"].as_u64().expect("a leader");
    let leader = u16::try_from(leader - 1).expect("a node");
    let mut connection = cluster.connect((leader + 1) % 3);
    expect(&mut cluster.connect(leader), &["CONFIG", "SET", "maxmemory", "1mb"]);
    let refused = Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".to_owned());
    for _ in 0..3 {
        add(&mut connection, "s", 9, MIB);
        cluster.wait_until("entries are refused", |_| {
            connection.command(&["XADD", "s", "*", "n", "2"]).expect("an answer") == refused
        });
        assert!(expect(&mut connection, &["XLEN", "s"]) != Reply::Integer(0));
        expect(&mut connection, &["XTRIM", "s", "MAXLEN", "0"]);
    }
}

#[test]
fn an_idle_node_releases_the_memory_of_deleted_streams() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    // This is too little for a snapshot, whose thread would release memory when it exits.
    for _ in 0..48 {
        add(&mut connection, "big", 48, MIB);
    }
    let full = resident_mib(cluster.pid(0));
    expect(&mut connection, &["DEL", "big"]);
    let deleted = Instant::now();
    cluster.wait_until("the memory is back", |_| resident_mib(cluster.pid(0)) + 32 < full);
    assert!(
        deleted.elapsed() < Duration::from_secs(9),
        "it came back only when the thread that freed it ended"
    );
}

#[test]
fn large_reads_stay_in_order_and_only_clients_that_do_not_read_are_evicted() {
    let cluster = Cluster::start(3, 3);
    let mut connection = cluster.connect(0);
    for key in ["a", "b", "c"] {
        for _ in 0..8 {
            add(&mut connection, key, 8, MIB);
        }
    }
    expect(&mut connection, &["CONFIG", "SET", "maxmemory-clients", "4mb"]);
    let before = resident_mib(cluster.pid(0));
    let mut silent = [cluster.connect(0), cluster.connect(0)];
    for silent in silent.iter_mut() {
        silent.send(&b"XRANGE a - +\r\n".repeat(60)).expect("sent");
    }
    cluster.wait_until("the silent clients have replies", |_| {
        silent.iter().all(|silent| silent.stream().peek(&mut [0]).is_ok())
    });
    assert!(resident_mib(cluster.pid(0)) < before + 128, "more than one reply is held for each");
    let lines = [
        "XRANGE a - + COUNT 2",
        "KEYS a",
        "XREAD COUNT 2 STREAMS a b c 0 0 0",
        "XRANGE b - + COUNT 4",
        "KEYS [ab]",
    ];
    let reads = lines.map(|line| line.split(' ').map(Vec::from).collect());
    cluster.wait_until("a silent client is disconnected", |_| {
        let replies = connection.pipeline(&reads).expect("answers");
        assert_eq!(replies.iter().map(|reply| reply.items().len()).collect::<Vec<_>>(), [2, 1, 3, 4, 2]);
        disconnections(&mut connection) > 0
    });
}

#[test]
fn a_paused_follower_does_not_fill_the_memory_of_its_leader() {
    const WRITTEN_MIB: usize = 256;
    const GROWTH_MIB_MAX: usize = 128;
    let cluster = Cluster::start(3, 1);
    let leader = cluster.status(0)["shards"][1]["leader"].as_u64().expect("a leader");
    let leader = u16::try_from(leader - 1).expect("a node");
    let follower = (leader + 1) % 3;
    let mut connection = cluster.connect(leader);
    // The memory that a node needs for this load while all followers are up.
    for _ in 0..64 {
        add(&mut connection, "much", 4, MIB);
    }
    let before = resident_mib(cluster.pid(leader));
    cluster.signal(follower, Signal::STOP);
    for _ in 0..WRITTEN_MIB {
        add(&mut connection, "much", 4, MIB);
        let now = resident_mib(cluster.pid(leader));
        assert!(now < before + GROWTH_MIB_MAX, "the leader grew from {before} to {now} MiB");
    }
    cluster.signal(follower, Signal::CONT);
    cluster.wait_until_caught_up(follower);
}

#[test]
fn a_writer_gets_backpressure_without_a_quorum() {
    const OFFERED_MIB: usize = 512;
    let cluster = Cluster::start(3, 1);
    let mut connection = cluster.connect(0);
    add(&mut connection, "held", 10, 1);
    for node in [1, 2] {
        cluster.signal(node, Signal::STOP);
    }
    connection.stream().set_write_timeout(Some(Duration::from_secs(2))).expect("a timeout");
    let request = encode(&["XADD", "held", "MAXLEN", "10", "*", "value", &"x".repeat(MIB / 4)]);
    let accepted = (0..OFFERED_MIB * 4).take_while(|_| match connection.send(&request) {
        Ok(()) => true,
        Err(error) => {
            assert!(matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{error}");
            false
        }
    });
    let accepted = accepted.count();
    for node in [1, 2] {
        cluster.signal(node, Signal::CONT);
    }
    assert!(accepted < OFFERED_MIB * 4, "the node accepted all requests");
    // The last request was cut short, so this connection is useless now. Others are served again.
    drop(connection);
    let mut connection = cluster.connect(0);
    cluster.wait_until("the shard serves again", |_| {
        !connection.command(&["XADD", "held", "*", "n", "1"]).expect("an answer").is_error()
    });
}

#[test]
fn replies_stay_in_order_after_offloaded_transactions() {
    let cluster = Cluster::start(3, 1);
    let add = encode(&["XADD", "s", "*", "f", &"x".repeat(600)]);
    let mut length = 0;
    // One of the nodes leads, and the others forward. With these values, the parts are heavy for the leader too.
    for (node, more, end) in
        [(0, 0, "EXEC"), (0, 1, "EXEC"), (1, 1, "EXEC"), (2, 1, "EXEC"), (2, 1, "DISCARD")]
    {
        let mut connection = cluster.connect(node);
        let count = LIGHT_TRANSACTION_COMMANDS_MAX + more;
        expect(&mut connection, &["MULTI"]);
        connection
            .send(&[&add.repeat(count)[..], &encode(&[end]), &encode(&["XLEN", "s"])].concat())
            .expect("sent");
        let mut replies = std::iter::repeat_with(|| connection.reply().expect("an answer")).skip(count);
        let ended = replies.next().expect("endless");
        if end == "EXEC" {
            assert_eq!(ended.items().len(), count);
            length += count as i64;
        }
        assert_eq!(replies.next(), Some(Reply::Integer(length)));
    }
}

#[test]
fn pipelines_of_claims_and_of_known_replies_wait_for_their_client() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    add(&mut connection, "a", 1, MIB);
    expect(&mut connection, &["XGROUP", "CREATE", "a", "g", "0"]);
    expect(&mut connection, &["XREADGROUP", "GROUP", "g", "c", "STREAMS", "a", ">"]);
    for (line, count) in
        [("XAUTOCLAIM a g c 0 0", 400), ("XREADGROUP GROUP g c COUNT 1 STREAMS a 0", 400), ("COMMAND", 2000)]
    {
        let before = resident_mib(cluster.pid(0));
        let mut silent = cluster.connect(0);
        silent.send(format!("{line}\r\n").repeat(count).as_bytes()).expect("sent");
        cluster.wait_until("the client has replies", |_| silent.stream().peek(&mut [0]).is_ok());
        assert!(resident_mib(cluster.pid(0)) < before + 128, "{line}");
    }
}

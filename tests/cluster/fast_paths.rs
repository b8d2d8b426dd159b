//! Commands that take fewer log entries or queries than they would one by one, and behave the same.

use std::net::Shutdown;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rivermark_tests::keys::{exec, is_error, pipeline, run, words};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

const NODES: u16 = 3;

fn total(cluster: &Cluster, metric: &str) -> f64 {
    (0..NODES).map(|node| cluster.metric(node, metric)).sum()
}

#[test]
fn a_trim_that_removes_nothing_is_a_write() {
    let cluster = Cluster::start_with(NODES, 1, "retry-ms-max = 2000");
    let mut connection = cluster.connect(0);
    run(&mut connection, "XADD s * a 1");
    let began = Instant::now();
    run(&mut cluster.connect(0), "CLIENT PAUSE 500 WRITE");
    assert_eq!(run(&mut connection, "XTRIM s MAXLEN 5"), Reply::Integer(0));
    assert!(began.elapsed() >= Duration::from_millis(500));
    for node in 1..NODES {
        cluster.kill(node);
    }
    let reply = run(&mut connection, "XTRIM s MAXLEN 5");
    assert!(is_error(&reply, "CLUSTERDOWN") || is_error(&reply, "TIMEOUT"), "{reply:?}");
}

#[test]
fn equal_reads_that_arrive_together_share_their_queries() {
    const READERS: u32 = 200;
    let cluster = Cluster::start_with(NODES, 1, "io-threads = 1");
    let mut readers: Vec<Connection> = (0..READERS).map(|_| cluster.connect(0)).collect();
    for reader in &mut readers {
        run(reader, "PING");
    }
    let id = run(&mut cluster.connect(0), "XADD s * a 1");
    let before = cluster.metric(0, "rivermark_queries_total");
    cluster.signal(0, Signal::STOP);
    for reader in &mut readers {
        reader.send(&encode(&words("XREAD BLOCK 0 STREAMS s 0"))).expect("sent");
    }
    cluster.signal(0, Signal::CONT);
    for reader in &mut readers {
        assert_eq!(reader.reply().expect("a reply").items()[0].items()[1].items()[0].items()[0], id);
    }
    let queries = cluster.metric(0, "rivermark_queries_total") - before;
    assert!(queries < f64::from(READERS / 2), "{queries} queries");
}

/// Returns once the consumer waits at the leader.
fn block(cluster: &Cluster, consumer: &mut Connection, key: &str) {
    let parked = |cluster: &Cluster| total(cluster, "rivermark_blocked_readers_parked");
    cluster.wait_until("nobody waits", |it| parked(it) == 0.0);
    consumer.send(&encode(&words(&format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >")))).expect("sent");
    cluster.wait_until("the consumer waits", |it| parked(it) == 1.0);
}

#[test]
fn an_add_that_cannot_commit_leaves_consumers_blocked() {
    let cluster = Cluster::start_with(NODES, 1, "retry-ms-max = 2000");
    let slots = run(&mut cluster.connect(0), "CLUSTER SLOTS");
    let leads =
        |node: &u16| slots.items()[0].items()[2].items()[1] == Reply::Integer(cluster.port(*node).into());
    let (leader, followers): (Vec<u16>, Vec<u16>) = (0..NODES).partition(leads);
    let mut producer = cluster.connect(leader[0]);
    let mut consumer = cluster.connect(leader[0]);
    run(&mut producer, "XGROUP CREATE s g 0 MKSTREAM");
    block(&cluster, &mut consumer, "s");
    let signal_followers = |signal| {
        for node in followers.iter() {
            cluster.signal(*node, signal);
        }
    };
    signal_followers(Signal::STOP);
    // Longer than one and a half heartbeats.
    sleep(Duration::from_millis(200));
    assert!(is_error(&run(&mut producer, "XADD s * a 1"), ""));
    sleep(Duration::from_millis(500));
    signal_followers(Signal::CONT);
    cluster.wait_until("the shard serves", |_| !is_error(&run(&mut producer, "XADD s * a 2"), ""));
    let reply = consumer.reply().expect("a reply");
    assert!(!is_error(&reply, "") && !reply.is_null(), "{reply:?}");
}

#[test]
fn an_add_that_is_refused_or_a_duplicate_wakes_no_consumer() {
    let cluster = Cluster::start(NODES, 1);
    let mut producer = cluster.connect(0);
    let mut consumer = cluster.connect(0);
    run(&mut producer, "XADD s IDMP p 1 * a 1");
    run(&mut producer, "XGROUP CREATE s g $");
    block(&cluster, &mut consumer, "s");
    // A read would create it again.
    run(&mut producer, "XGROUP DELCONSUMER s g c");
    for add in ["XADD s 0-1 a 1", "XADD s IDMP p 1 * a 1"].repeat(10) {
        run(&mut producer, add);
    }
    assert_eq!(run(&mut producer, "XINFO CONSUMERS s g").items(), []);
}

#[test]
fn a_read_that_need_not_wait_is_answered_after_the_end_of_input() {
    let cluster = Cluster::start(NODES, 1);
    let mut producer = cluster.connect(0);
    let mut consumer = cluster.connect(0);
    run(&mut producer, "XGROUP CREATE s g 0 MKSTREAM");
    block(&cluster, &mut consumer, "s");
    run(&mut producer, "XADD s * a 1");
    consumer.reply().expect("a reply");
    let id = run(&mut producer, "XADD s * a 2");
    let commands = ["XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XLEN s"];
    consumer.send(&commands.map(|line| encode(&words(line))).concat()).expect("sent");
    consumer.stream().shutdown(Shutdown::Write).expect("it is open");
    assert_eq!(consumer.reply().expect("a reply").items()[0].items()[1].items()[0].items()[0], id);
    assert_eq!(consumer.reply().expect("a reply"), Reply::Integer(2));
}

#[test]
fn nothing_runs_behind_the_blocking_read_of_a_client_that_is_gone() {
    let cluster = Cluster::start(1, 1);
    run(&mut cluster.connect(0), "XGROUP CREATE s g 0 MKSTREAM");
    for read in ["XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"].repeat(5) {
        let mut client = cluster.connect(0);
        client.send(format!("{read}\r\nSET behind 1\r\n").as_bytes()).expect("sent");
        client.stream().shutdown(Shutdown::Write).expect("it is open");
        assert!(client.reply().is_err(), "{read}");
    }
    assert!(run(&mut cluster.connect(0), "GET behind").is_null());
}

#[test]
fn a_blocked_consumer_notices_a_group_that_was_created_again_except_in_a_transaction() {
    let cluster = Cluster::start(NODES, 1);
    let mut operator = cluster.connect(0);
    let create = "XGROUP CREATE s g $ MKSTREAM";
    run(&mut operator, create);
    for (node, removal) in (0..NODES).zip(["XGROUP DESTROY s g", "DEL s", "FLUSHALL"]) {
        let mut consumer = cluster.connect(node);
        let lines = [removal, create].map(String::from);
        block(&cluster, &mut consumer, "s");
        pipeline(&mut operator, &lines);
        assert!(is_error(&consumer.reply().expect("a reply"), "NOGROUP"), "{removal}");
        block(&cluster, &mut consumer, "s");
        exec(&mut operator, &lines);
        run(&mut operator, "XADD s * a 1");
        assert!(!consumer.reply().expect("a reply").is_error(), "{removal}");
    }
}

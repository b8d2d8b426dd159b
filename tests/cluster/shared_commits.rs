//! Pipelines within one shard share their commits, and get the replies that their commands would get one by one.

use rivermark_tests::keys::{is_error, pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};

/// How many parts the node has sent to leaders, and how many queries. Each takes a round trip.
fn round_trips(cluster: &Cluster) -> f64 {
    cluster.metric(0, "rivermark_proposals_total") + cluster.metric(0, "rivermark_queries_total")
}

/// Repeats commands, with `#` as the number of the repetition.
fn lines(script: &str, repeats: usize) -> Vec<String> {
    let repetition =
        |number: usize| script.split("; ").map(move |line| line.replace('#', &number.to_string()));
    (1..=repeats).flat_map(repetition).collect()
}

fn reset(connection: &mut Connection) {
    pipeline(connection, &lines("FLUSHALL; XGROUP CREATE jobs g 0 MKSTREAM", 1));
    pipeline(connection, &lines("XADD jobs # f v", 1100));
    run(connection, "XREADGROUP GROUP g c COUNT 30 STREAMS jobs >");
    run(connection, "XGROUP CREATE retries g 0 MKSTREAM");
    run(connection, "XGROUP SETPOLICY retries g ACKWAIT 1h");
    pipeline(connection, &lines("XADD retries # f v", 20));
    run(connection, "XREADGROUP GROUP g c STREAMS retries >");
}

#[test]
fn a_mixed_pipeline_takes_one_commit() {
    let mut cluster = Cluster::start(3, 1);
    let mut router = Connection::open(cluster.start_router()).expect("the router listens");
    let mut connection = cluster.connect(0);
    for (script, repeats, expected_trips) in [
        ("XADD s # f v; XLEN s", 30, 1),
        ("XLEN s; PING; XADD s # f v", 30, 1),
        ("SET k #; GET k; XADD s # f v; XRANGE s - + COUNT 2; OBJECT ENCODING s; XLEN k", 10, 1),
        ("MULTI; XADD s # f v; PING; INCR s; XLEN s; EXEC", 30, 1),
        ("MULTI; XADD s # f v; XACK jobs g #; EXEC", 30, 1),
        ("XADD s # f v; XACK jobs g #", 30, 1),
        ("MULTI; XADD s # f v; EXEC; XLEN s; XACK jobs g #", 30, 1),
        ("XADD s MAXLEN ~ 9 # f v; XACK jobs g #; XREADGROUP GROUP g c COUNT 2 BLOCK 0 STREAMS jobs >", 1, 1),
        (
            "XNACK retries g FAIL IDS 1 # DELAY 1h; XNACK retries g FAIL IDS 1 1# REASON busy; XACK jobs g #",
            9,
            1,
        ),
        ("MULTI; XNACK retries g FAIL IDS 1 # DELAY 1h; EXEC", 9, 1),
        ("XADD s # f v; XREAD BLOCK 0 STREAMS s 0", 1, 1),
        // The read takes two slices.
        ("XADD s # f v; XACK jobs g #; XREADGROUP GROUP g c BLOCK 0 STREAMS jobs >", 1, 2),
        // An exact trim may be long, which a transaction could not slice.
        ("XADD s MAXLEN 9 # f v; XACK jobs g #", 30, 2),
    ] {
        let lines = lines(script, repeats);
        reset(&mut connection);
        let expected: Vec<Reply> = lines.iter().map(|line| run(&mut connection, line)).collect();
        reset(&mut router);
        assert_eq!(pipeline(&mut router, &lines), expected, "{script}");
        // A connection first learns how large its replies are, and the node has some work of its own.
        cluster.wait_until(script, |cluster| {
            reset(&mut connection);
            let before = round_trips(cluster);
            assert_eq!(pipeline(&mut connection, &lines), expected, "{script}");
            round_trips(cluster) - before == f64::from(expected_trips)
        });
    }
}

#[test]
fn only_a_few_small_reads_enter_the_log() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    for (value_bytes, reads, is_logged) in
        [(63 << 10, 1, true), (65 << 10, 1, false), (1, 64, true), (1, 65, false)]
    {
        run(&mut connection, &format!("SET k {}", "x".repeat(value_bytes)));
        let read = if reads == 1 { "GET k" } else { "EXISTS k" };
        let before = cluster.metric(0, "rivermark_queries_total");
        pipeline(&mut connection, &[lines("INCR n", 1), lines(read, reads)].concat());
        assert_eq!(
            cluster.metric(0, "rivermark_queries_total") == before,
            is_logged,
            "{reads} of {value_bytes} bytes"
        );
    }
}

#[test]
fn large_replies_that_nobody_foresaw_share_a_commit_only_a_few_at_a_time() {
    let mut cluster = Cluster::start(1, 1);
    let router = cluster.start_router();
    let mut node = cluster.connect(0);
    let log_entries = |node: &mut Connection| -> u64 {
        let info = run(node, "INFO replication").text().expect("text");
        info.lines()
            .find_map(|line| line.strip_prefix("master_repl_offset:")?.parse().ok())
            .expect("an offset")
    };
    run(&mut node, &format!("SET big {}", "x".repeat(100_000)));
    for (port, first, script) in [
        (router, "PING", "INCR n; GET big"),
        (router, "PING", "MULTI; GET big; EXEC"),
        (cluster.port(0), "RENAME big moved", "INCR n; GET moved"),
    ] {
        let mut connection = Connection::open(port).expect("it listens");
        pipeline(&mut connection, &lines("INCR n; GET n", 300));
        let before = log_entries(&mut node);
        pipeline(&mut connection, &[lines(first, 1), lines(script, 160)].concat());
        assert!(log_entries(&mut node) - before >= 10, "{first}; {script}");
    }
}

#[test]
fn a_watch_sees_the_writes_that_share_its_commit() {
    let cluster = Cluster::start(1, 1);
    let script = "WATCH s; XADD s 1 f v; XACK s g 1; MULTI; XADD s 2 f v; EXEC; XLEN s";
    let replies = pipeline(&mut cluster.connect(0), &lines(script, 1));
    assert!(replies[5].is_null() && replies[6] == Reply::Integer(1), "{replies:?}");
}

#[test]
fn a_blocked_reader_at_the_leader_needs_no_second_query() {
    let cluster = Cluster::start(1, 1);
    let mut reader = cluster.connect(0);
    reader.send(b"XREAD BLOCK 0 STREAMS s $\r\n").expect("sent");
    cluster.wait_until("the reader waits", |it| it.metric(0, "rivermark_blocked_readers_parked") == 1.0);
    let before = cluster.metric(0, "rivermark_queries_total");
    let id = run(&mut cluster.connect(0), "XADD s * f v");
    assert_eq!(reader.reply().expect("a reply").items()[0].items()[1].items()[0].items()[0], id);
    assert_eq!(cluster.metric(0, "rivermark_queries_total"), before);
}

#[test]
fn a_follower_answers_reads_and_misses_no_write() {
    let cluster = Cluster::start(3, 1);
    let mut writer = cluster.connect(0);
    let mut readers = [1, 2].map(|node| cluster.connect(node));
    for number in 1..=100 {
        run(&mut writer, "XADD s * f v");
        for reader in &mut readers {
            assert_eq!(run(reader, "XLEN s"), Reply::Integer(number));
        }
    }
    for reader in &mut readers {
        cluster.wait_until("the node counts a hit of its own", |_| {
            run(reader, "XLEN s");
            !run(reader, "INFO stats").text().expect("text").contains("keyspace_hits:0\r")
        });
    }
}

#[test]
fn one_shard_is_advised_and_cures_crossslot() {
    let cluster = Cluster::start(1, 3);
    let mut connection = cluster.connect(0);
    let watching = lines("WATCH a; MULTI; EXISTS b; EXEC", 1);
    let refusal = pipeline(&mut connection, &watching).remove(3);
    assert!(is_error(&refusal, "CROSSSLOT") && format!("{refusal:?}").contains("reshard 1"), "{refusal:?}");
    cluster.wait_until("doctor advises one shard", |cluster| {
        pipeline(&mut connection, &lines("INCR a; INCR b", 300));
        cluster.doctor(0).is_some_and(|report| report["hints"].to_string().contains("many-shards"))
    });
    assert!(cluster.operate(&["reshard", "1"]).status.success());
    assert_eq!(pipeline(&mut connection, &watching)[3].items(), [Reply::Integer(1)]);
}

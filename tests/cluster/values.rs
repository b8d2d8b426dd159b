//! Values in a real cluster: through failures and resharding, at their limits, and in the status.

use std::time::Instant;

use rivermark_tests::cluster::{expect_success, http_get};
use rivermark_tests::keys::{exec, is_error, pipeline, run};
use rivermark_tests::values::Values;
use rivermark_tests::{Cluster, Connection, Reply, environment_number};

use crate::cluster::history::stream::{ok, save};

const MIB: usize = 1 << 20;

/// `VALUES_COUNT` sets the number of keys.
#[test]
fn values_survive_a_crash_of_all_nodes_a_rebuilt_replica_and_resharding() {
    let mut cluster = Cluster::start(3, 3);
    let values = Values { count: environment_number("VALUES_COUNT", 20_000) };
    let started = Instant::now();
    let verify = |step: &str, port| {
        let mut connection = Connection::open(port).expect("it listens");
        values.verify(&mut connection);
        assert_eq!(run(&mut connection, "DBSIZE"), Reply::Integer(values.keys() as i64));
        println!("{step}: {:.1?}", started.elapsed());
    };
    ok(&mut cluster.connect(0), "CONFIG SET pipeline-order relaxed");
    values.write(&mut cluster.connect(0));
    save(&cluster, 0);
    cluster.kill_all();
    cluster.restart_all();
    verify("restarted", cluster.port(1));
    cluster.kill(2);
    let new = cluster.start_node(4);
    expect_success(&cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]));
    expect_success(&cluster.operate(&["replace-node", "3", "4"]));
    cluster.assert_replicas_agree();
    for shards in ["5", "2"] {
        expect_success(&cluster.operate(&["reshard", shards, "--wait-seconds", "300"]));
        verify("resharded", new.port);
    }
    cluster.assert_replicas_agree();
}

#[test]
fn values_count_towards_maxmemory_and_none_is_evicted() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    let text = "x".repeat(100_000);
    run(&mut connection, "HSETEX fields EX 600 FIELDS 1 f v");
    ok(&mut connection, "CONFIG SET maxmemory 2mb");
    let is_taken = |n: &i64| run(&mut connection, &format!("SET k{n} {text}")) == Reply::Simple("OK".into());
    let taken = (0..100).take_while(is_taken).count() as i64;
    assert!((15..=22).contains(&taken), "{taken}");
    for refused in [
        "SET a b",
        "INCR n",
        "HSET h f v",
        "HEXPIRE fields 600 FIELDS 1 f",
        "HGETEX fields EX 600 FIELDS 1 f",
        "PFADD p m",
        "SADD s m",
        "ZADD z 1 m",
        "RPUSH l m",
        "EVAL redis.call('SET','a',1) 0",
        "XADD x * f v",
    ] {
        assert!(is_error(&run(&mut connection, refused), "OOM"), "{refused}");
    }
    assert_eq!(run(&mut connection, "DBSIZE"), Reply::Integer(taken + 1));
    assert_eq!(run(&mut connection, "HEXPIRE fields 900 XX FIELDS 1 f").items(), [Reply::Integer(1)]);
    // What frees memory still works, and a lock can be extended and released.
    ok(&mut connection, &format!("SET k1 {text} IFEQ {text} PX 60000"));
    assert_eq!(run(&mut connection, "GETDEL k0").text(), Some(text.clone()));
    let release = format!("EVALSHA c3f8721cbb97f72bc19e972846bd7aaf91901658 1 k1 {text}");
    assert_eq!(run(&mut connection, &release), Reply::Integer(1));
    cluster.wait_until("there is room again", |_| !run(&mut connection, "SET a b").is_error());
}

#[test]
fn a_request_and_a_reply_are_taken_up_to_their_limits() {
    let cluster = Cluster::start(1, 1);
    let mut connection = cluster.connect(0);
    let text = "x".repeat(16 * MIB - 2000);
    ok(&mut connection, &format!("SET k {text}"));
    let mget = |count| format!("MGET{}", " k".repeat(count));
    assert!(run(&mut connection, &mget(16)).items() == vec![Reply::Bulk(text.into_bytes()); 16]);
    assert!(is_error(&run(&mut connection, &mget(17)), "ERR The reply would hold more than the 256 MiB"));
    let replies = exec(&mut connection, &vec!["GET k".to_owned(); 40]);
    assert_eq!(replies.items().iter().filter(|reply| !reply.is_error()).count(), 17);
    let refusal = cluster.connect(0).command(&["SET", "k", &"y".repeat(16 * MIB + 1)]);
    assert!(refusal.is_err() || refusal.is_ok_and(|reply| reply.is_error()));
    assert!(run(&mut connection, "GET k").text().is_some_and(|text| text.starts_with('x')));
}

#[test]
fn the_status_and_the_console_count_values_and_name_a_key_that_keeps_dead_letters_waiting() {
    let cluster = Cluster::start(3, 3);
    let mut connection = cluster.connect(0);
    let lines = "SET dead in-the-way;SET a 1;SET b 2;ZADD c 1 m;XADD jobs 1 n 1;XGROUP CREATE jobs g 0;\
        XGROUP SETPOLICY jobs g ACKWAIT 60000 DEADLETTER dead;XREADGROUP GROUP g c STREAMS jobs >;XNACK jobs g FATAL IDS 1 1";
    let replies = pipeline(&mut connection, &lines.split(';').map(str::to_owned).collect::<Vec<_>>());
    assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
    cluster.wait_until("the status names the key", |cluster| {
        let status = cluster.status(1);
        let shards = status["shards"].as_array().expect("shards");
        shards.iter().filter_map(|shard| shard["values"]["string"]["keys"].as_u64()).sum::<u64>() == 3
            && status["findings"][0]["kind"] == "dead-letters-waiting"
            && status["findings"][0]["what"].as_str().is_some_and(|what| what.contains("the key dead "))
    });
    let page = http_get(cluster.http_port(1), "/").expect("the start page");
    assert!(page.contains("Values") && page.contains("zset") && !page.contains("in-the-way"), "{page}");
    ok(&mut connection, "RENAME dead elsewhere");
    cluster.wait_until("the dead letter arrives", |_| run(&mut connection, "XLEN dead") == Reply::Integer(1));
    cluster.wait_until_healthy();
}

/// Returns all items, sorted. `each_page` runs between the pages.
fn scan_all(connection: &mut Connection, command: &str, each_page: fn(&mut Connection, &str)) -> Vec<String> {
    let mut cursor = 0u64;
    let mut all = Vec::new();
    for _ in 0..100 {
        let page = run(connection, &format!("{command} {cursor}"));
        let items: Vec<String> = page.items()[1].items().iter().filter_map(Reply::text).collect();
        each_page(connection, &items.join(" "));
        all.extend(items);
        cursor = page.items()[0].text().and_then(|text| text.parse().ok()).expect("a cursor");
        assert!(cursor < 1 << 53);
        if cursor == 0 {
            all.sort();
            return all;
        }
    }
    panic!("{command} does not end");
}

#[test]
fn cursors_fit_a_double_and_do_not_follow_new_members() {
    let cluster = Cluster::start(1, 3);
    let connection = &mut cluster.connect(0);
    let names: Vec<String> = (100..400).map(|number| format!("n{number}")).collect();
    pipeline(connection, &names.iter().map(|name| format!("XADD {name} * a 1")).collect::<Vec<_>>());
    assert_eq!(scan_all(connection, "SCAN", |_, _| {}), names);
    run(connection, &format!("SADD s {}", names.join(" ")));
    let add_again = |connection: &mut Connection, page: &str| {
        pipeline(connection, &[format!("SREM s {page}"), format!("SADD s {page}")]);
    };
    assert_eq!(scan_all(connection, "SSCAN s", add_again), names);
}

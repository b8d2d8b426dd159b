//! Scripts and blocking pops in a real cluster: at their limits, through restarts and resharding, and in the status.

use std::thread;
use std::time::Duration;

use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{exec, is_error, pipeline, run};
use rivermark_tests::{Cluster, Connection, Reply};

use crate::cluster::history::stream::{ok, save};

fn load(connection: &mut Connection, source: &str) -> String {
    connection.command(&["SCRIPT", "LOAD", source]).expect("a reply").text().expect("a hash")
}

fn has_hint(cluster: &Cluster, text: &str) -> bool {
    cluster.status(0)["hints"].to_string().contains(text)
}

/// A script that takes so many seconds, and then does something.
fn slow(seconds: f64, then: &str) -> String {
    format!("local began = os.clock() while os.clock() - began < {seconds} do end {then}")
}

#[test]
fn a_script_that_exceeds_a_limit_writes_nothing_and_its_refused_commands_are_named() {
    let cluster = Cluster::start(1, 1);
    let connection = &mut cluster.connect(0);
    ok(connection, "CONFIG SET script-max-memory 4mb");
    for (rest, error) in [
        ("while true do end", "ERR The script exceeded its time limit"),
        ("string.rep('x', 5e6)", "ERR The script exceeded its memory limit"),
        (
            "for i = 1, 9 do redis.call('SETRANGE', i, 1e6, 'x') end",
            "ERR The script exceeded its memory limit",
        ),
    ] {
        let reply = connection
            .command(&["EVAL", &format!("redis.call('SET', 'k', 1) {rest}"), "0"])
            .expect("a reply");
        assert!(is_error(&reply, error), "{rest}: {reply:?}");
        assert_eq!(run(connection, "DBSIZE"), Reply::Integer(0));
    }

    assert_eq!(cluster.metric(0, "rivermark_refused_scripts_total").to_string(), "3");
    cluster.wait_until("the limit is named", |cluster| has_hint(cluster, "at script-timeout-ms (1)"));

    ok(connection, "CONFIG SET script-cache-size 1mb");
    let large = |number| format!("return {number} --{}", "x".repeat(400_000));
    for number in [1, 2, 2] {
        load(connection, &large(number));
    }
    cluster.wait_until("the cache is nearly full", |cluster| has_hint(cluster, "script-cache-size"));
    assert!(connection.command(&["SCRIPT", "LOAD", &large(3)]).expect("a reply").is_error());
    ok(connection, "CONFIG SET script-cache-size 2mb");
    assert_eq!(load(connection, &large(3)).len(), 40);

    run(connection, "GEOADD k a");
    run(connection, "EVAL redis.pcall('GEOADD','k','a') 0");
    let is_named = |cluster: &Cluster| has_hint(cluster, "GEOADD (2)");
    cluster.wait_until("the hint comes", is_named);
    ok(connection, "CONFIG RESETSTAT");
    cluster.wait_until("the hint goes", |cluster| !is_named(cluster));
}

#[test]
fn one_transaction_adds_a_backlog_by_hash_and_one_script_moves_and_returns_it() {
    const JOBS: usize = 10_000;
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let connection = &mut cluster.connect(1);
    let add = format!("redis.call('RPUSH', KEYS[1], string.rep('j', 1000)) --{}", "x".repeat(20_000));
    let calls = vec![format!("EVALSHA {} 1 due", load(connection, &add)); JOBS];
    assert_eq!(exec(connection, &calls).items().len(), JOBS);

    let promote = "local due = redis.call('LRANGE', 'due', 0, -1) \
        for _, job in ipairs(due) do redis.call('RPUSH', 'ready', job) end redis.call('DEL', 'due') return due";
    assert_eq!(connection.command(&["EVAL", promote, "0"]).expect("a reply").items().len(), JOBS);
    assert_eq!(run(connection, "LLEN ready"), Reply::Integer(JOBS as i64));
    cluster.assert_replicas_agree();
}

#[test]
fn slow_scripts_take_turns_with_other_clients_time_out_nobody_and_can_be_killed() {
    let cluster = Cluster::start_with(1, 1, "retry-ms-max = 1000\nscript-timeout-ms = 5000");
    let mut busy = cluster.connect(0);
    let other = &mut cluster.connect(0);
    let call = format!("EVALSHA {} 0", load(other, &slow(0.3, "return redis.call('INCR', 'scripts')")));
    let scripts = thread::spawn(move || pipeline(&mut busy, &vec![call; 10]));
    cluster.wait_until("the first has run", |_| !run(other, "GET scripts").is_null());
    let done_before = run(other, "INCRBY scripts 0");
    assert!(matches!(done_before, Reply::Integer(..10)), "{done_before:?}");
    assert_eq!(scripts.join().expect("replies"), Vec::from_iter((1..=10).map(Reply::Integer)));

    let mut busy = cluster.connect(0);
    let endless =
        thread::spawn(move || busy.command(&["EVAL", "redis.call('DEL', 'scripts') while true do end", "0"]));
    cluster.wait_until("it is killed", |_| !run(other, "SCRIPT KILL").is_error());
    assert!(is_error(&endless.join().expect("it ends").expect("a reply"), "ERR Script killed"));
    assert_eq!(run(other, "EXISTS scripts"), Reply::Integer(1));
    assert!(is_error(&run(other, "SCRIPT KILL"), "NOTBUSY"));
}

#[test]
fn a_script_that_outlasts_election_timeouts_keeps_its_leader() {
    let cluster = Cluster::start_with(3, 1, "script-timeout-ms = 5000");
    cluster.wait_until_balanced();
    let connection = &mut cluster.connect(0);
    assert!(!run(connection, "EVAL return 0").is_error());
    let terms = || Vec::from_iter((0..3).map(|node| cluster.metric(node, "rivermark_replica_term")));
    let before = terms();
    let reply = connection.command(&["EVAL", &slow(4.0, "return redis.call('INCR', 'runs')"), "0"]);
    assert_eq!(reply.expect("a reply"), Reply::Integer(1));
    assert_eq!(terms(), before);
}

#[test]
fn the_messages_of_scripts_arrive_in_the_order_of_the_log_even_if_their_client_leaves() {
    const CALLS: usize = 100;
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let subscriber = &mut cluster.connect(2);
    run(subscriber, "SUBSCRIBE news");
    let connection = &mut cluster.connect(0);
    let publish = "return redis.call('PUBLISH', 'news', redis.call('INCR', 'count'))";
    let call = format!("EVALSHA {} 0", load(connection, publish));
    cluster.wait_until("the subscriber counts", |_| run(connection, &call) == Reply::Integer(1));

    thread::scope(|scope| {
        for node in 0..3 {
            let (mut own, call) = (cluster.connect(node), &call);
            scope.spawn(move || (0..CALLS).for_each(|_| assert_eq!(run(&mut own, call), Reply::Integer(1))));
        }
    });
    let count: u64 =
        run(connection, "GET count").text().and_then(|text| text.parse().ok()).expect("a number");
    let late = format!("EVALSHA {} 0\r\n", load(connection, &slow(0.3, publish)));
    let mut leaving = cluster.connect(1);
    // Closing a socket with unread input resets the connection.
    leaving.send(format!("PING\r\n{late}").as_bytes()).expect("it is sent");
    thread::sleep(Duration::from_millis(200));
    drop(leaving);
    for number in 1..=count + 1 {
        assert_eq!(subscriber.reply().expect("a message").items()[2].text(), Some(number.to_string()));
    }
}

#[test]
fn the_cache_survives_a_restart_and_waiting_pops_a_split_that_scripts_make_forced() {
    let mut cluster = Cluster::start(1, 1);
    let hash =
        run(&mut cluster.connect(0), "SCRIPT LOAD redis.call('RPUSH',ARGV[1],'job')").text().expect("a hash");
    save(&cluster, 0);
    cluster.kill_all();
    cluster.restart_all();

    let connection = &mut cluster.connect(0);
    let workers = ["a", "b"].map(|key| {
        let mut own = cluster.connect(0);
        thread::spawn(move || run(&mut own, &format!("BLPOP {key} 0")))
    });
    assert!(run(connection, &format!("EVALSHA {hash} 1 declared undeclared")).is_null());
    assert!(String::from_utf8_lossy(&cluster.operate(&["reshard", "2"]).stderr).contains("undeclared"));
    expect_success(&cluster.operate(&["reshard", "2", "--force"]));
    for (key, worker) in ["a", "b"].into_iter().zip(workers) {
        assert!(run(connection, &format!("EVALSHA {hash} 0 {key}")).is_null());
        assert_eq!(worker.join().expect("a reply").items()[1].text().as_deref(), Some("job"));
    }
}

#[test]
fn the_clients_of_all_nodes_pop_in_order_through_a_failover_and_meet_their_own_nodes_memory_limit() {
    let mut cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    // On a busy machine, a later client may reach the leader first. By chance alone, one attempt in 70 would have this order.
    let is_in_order = (0..3).any(|_| {
        cluster.wait_until("the first node leads", |it| it.status(0)["shards"][1]["leader"] == 1);
        let workers = [1, 2, 2, 1, 2, 1, 1, 2].map(|node| {
            let mut own = cluster.connect(node);
            let worker =
                thread::spawn(move || run(&mut own, "BLPOP jobs 0").items()[1].text().expect("an item"));
            thread::sleep(Duration::from_millis(300));
            worker
        });
        cluster.kill(0);
        cluster.restart(0);
        cluster.wait_until_healthy();
        // Elements that arrive together are in order only among the clients of one node.
        let mut producer = cluster.connect(1);
        for element in 'a'..='h' {
            run(&mut producer, &format!("RPUSH jobs {element}"));
            cluster.wait_until("it is taken", |_| run(&mut producer, "LLEN jobs") == Reply::Integer(0));
        }
        workers.map(|worker| worker.join().expect("a reply")).concat() == "abcdefgh"
    });
    assert!(is_in_order);

    let connection = &mut cluster.connect(0);
    ok(connection, "SET k 1");
    let follower = &mut cluster.connect(2);
    ok(follower, "CONFIG SET maxmemory 1");
    cluster.wait_until("the node is full", |_| is_error(&run(follower, "SET k 1"), "OOM"));
    assert!(is_error(&run(follower, "EVAL redis.call('SET','k',2) 0"), "OOM"));
    assert!(run(follower, "EVAL redis.call('DEL','k') 0").is_null());
}

#[test]
fn a_script_that_needs_all_keys_keeps_the_only_shard_from_being_split() {
    let cluster = Cluster::start(1, 1);
    let reply = cluster.connect(0).command(&["EVAL", "return redis.call('DBSIZE')", "0"]).expect("a reply");
    assert_eq!(reply, Reply::Integer(0));
    let refused = cluster.operate(&["reshard", "2"]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("a script on node 1 called DBSIZE"),
        "{refused:?}"
    );
    expect_success(&cluster.operate(&["reshard", "2", "--force"]));
}

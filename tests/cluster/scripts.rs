//! Scripts and blocking pops in a real cluster: at their limits, through restarts and resharding, and in the status.

use std::thread;
use std::time::Duration;

use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{is_error, run};
use rivermark_tests::{Cluster, Reply};

use crate::cluster::history::stream::{ok, save};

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

    run(connection, "PFADD k a");
    run(connection, "EVAL redis.pcall('PFADD','k','a') 0");
    let is_named = |cluster: &Cluster| cluster.status(0)["hints"].to_string().contains("PFADD (2)");
    cluster.wait_until("the hint comes", is_named);
    ok(connection, "CONFIG RESETSTAT");
    cluster.wait_until("the hint goes", |cluster| !is_named(cluster));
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
        run(&mut cluster.connect(1), "RPUSH jobs a b c d e f g h");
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

//! The status goes by what clients get, and blames the cluster only for what they cannot avoid.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use rivermark_tests::cluster::http_get;
use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use serde_json::Value;

/// The text of a finding or a hint.
fn reported(cluster: &Cluster, list: &str, kind: &str) -> Option<String> {
    let status = cluster.status(0);
    let found = status[list].as_array()?.iter().find(|finding| finding["kind"] == kind)?;
    found["what"].as_str().map(str::to_owned)
}

fn terms(cluster: &Cluster) -> Vec<Value> {
    cluster.status(0)["shards"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|shard| shard["term"].clone())
        .collect()
}

#[test]
fn a_full_router_degrades_the_cluster_until_it_has_room() {
    let mut cluster = Cluster::start(3, 1);
    let port = cluster.start_router();
    let connect = || Connection::open(port).expect("it listens");
    let mut leaked = [(); 3].map(|()| connect());
    run(&mut leaked[0], "ACL SETUSER leaky on >secret +@all ~*");
    for connection in &mut leaked {
        cluster.wait_until("the login works", |_| !run(connection, "AUTH leaky secret").is_error());
    }
    run(&mut leaked[0], "CONFIG SET maxclients 3");
    assert!(connect().reply().expect("an error").is_error());
    let what = "clients of node 100 cannot connect, because the node has reached maxclients";
    cluster.wait_until(what, |it| {
        reported(it, "findings", "unserved-maxclients").is_some_and(|found| {
            found.starts_with(what) && found.ends_with("the user leaky has 3 of its connections")
        })
    });
    assert_eq!(cluster.status(0)["routers"][0]["refusals"][0]["cause"], "maxclients");
    drop(leaked);
    cluster.wait_until_healthy();
}

#[test]
fn mistakes_blocked_reads_and_pauses_degrade_nothing() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_balanced();
    let admin = &mut cluster.connect(0);
    run(admin, "ACL SETUSER limited on >secret +get ~own:*");
    let limited = &mut cluster.connect(0);
    run(limited, "AUTH limited secret");
    let mut blocked = cluster.connect(0);
    blocked.send(b"BLPOP nothing 0\r\n").expect("sent");
    let mut paused = cluster.connect(1);
    paused.send(b"CLIENT PAUSE 60000 WRITE\r\nSET k v\r\n").expect("sent");
    // Longer than any wait takes to become a finding.
    for _ in 0..26 {
        assert!(run(limited, "GET other").is_error());
        assert!(
            admin
                .command(&["EVAL", "return redis.error_reply('OOM made up')", "0"])
                .expect("a reply")
                .is_error()
        );
        let status = cluster.status(0);
        let findings = status["findings"].as_array().expect("a list");
        assert!(
            !findings.iter().any(|it| it["kind"].as_str().is_some_and(|kind| kind.starts_with("unserved"))),
            "{findings:?}"
        );
        sleep(Duration::from_millis(500));
    }
    let hint = reported(&cluster, "hints", "refused-permission").expect("a hint");
    assert!(hint.contains("(26 in ") && hint.contains("as user limited"), "{hint}");
    let metrics = http_get(cluster.http_port(0), "/metrics").expect("metrics");
    assert!(metrics.contains(r#"rivermark_refusals_total{cause="permission",user="limited"} 26"#));
    let log = fs::read_to_string(cluster.data().join("node-1.log")).expect("a log");
    assert_eq!(log.matches("that their users may not run").count(), 1);
    run(admin, "CONFIG RESETSTAT");
    assert_eq!(reported(&cluster, "hints", "refused-permission"), None);
}

#[test]
fn writers_behind_a_long_script_cause_neither_a_finding_nor_an_election() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_balanced();
    let before = terms(&cluster);
    let mut looping = cluster.connect(1);
    run(&mut looping, "CONFIG SET script-timeout-ms 5000");
    looping.send(b"EVAL \"while true do end\" 0\r\n").expect("sent");
    sleep(Duration::from_millis(100));
    let mut writer = cluster.connect(2);
    writer.send(b"INCR n\r\n").expect("sent");
    cluster.wait_until("the script has met its limit", |it| {
        assert_eq!(reported(it, "findings", "unserved-no-answer"), None);
        reported(it, "hints", "refused-scripts").is_some()
    });
    assert_eq!(writer.reply().expect("a reply"), Reply::Integer(1));
    assert_eq!(terms(&cluster), before);
}

#[test]
fn a_node_gets_its_shard_back_after_one_restart_but_not_after_two() {
    let mut cluster = Cluster::start(3, 1);
    for _ in 0..2 {
        cluster.wait_until_balanced();
        assert_eq!(reported(&cluster, "hints", "passed-over"), None);
        cluster.signal(0, Signal::TERM);
        cluster.restart(0);
    }
    cluster.wait_until("the hint", |it| {
        reported(it, "hints", "passed-over")
            .is_some_and(|what| what.starts_with("node 1 has failed 2 times in a row"))
    });
    sleep(Duration::from_secs(4));
    assert_ne!(cluster.status(0)["shards"][1]["leader"], 1);
}

#[test]
fn a_node_that_cannot_accept_connections_degrades_the_cluster() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_balanced();
    let pid = Pid::from_raw(cluster.pid(1).try_into().expect("a process id"));
    let limit = |current| {
        prlimit(pid, Resource::Nofile, Rlimit { current, ..getrlimit(Resource::Nofile) }).expect("set")
    };
    let before = limit(Some(8));
    let mut waiting = cluster.connect(1);
    cluster.wait_until("the finding", |it| {
        reported(it, "findings", "unserved-accept").is_some_and(|what| what.contains("Too many open files"))
    });
    limit(before.current);
    assert!(!run(&mut waiting, "PING").is_error());
    let log = fs::read_to_string(cluster.data().join("node-2.log")).expect("a log");
    assert!(log.matches("cannot accept connections").count() <= 3, "{log}");
}

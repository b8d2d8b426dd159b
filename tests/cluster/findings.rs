//! How faults are reported to operators: the rows of the table in docs/reference/findings.md, in the same words.

use std::fs;
use std::process::Command;

use rivermark_tests::cluster::{binary, text_of};
use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;

const MANUAL: &str = include_str!("../../docs/reference/findings.md");

/// Waits until the status and the log of `node` report the finding `what`.
fn wait_until_reported(cluster: &Cluster, node: u16, health: &str, what: &str) {
    assert!(MANUAL.contains(what), "docs/reference/findings.md does not mention: {what}");
    cluster.wait_until(what, |cluster| {
        let status = cluster.status(node);
        let findings = status["findings"].as_array().expect("a list");
        let is_reported =
            findings.iter().any(|finding| finding["what"].as_str().unwrap_or_default().contains(what));
        status["health"] == health && is_reported && cluster.log(node).contains(what)
    });
}

/// The output of `rivermark health` for a node.
fn readiness(cluster: &Cluster, node: u16) -> String {
    let address = format!("127.0.0.1:{}", cluster.http_port(node));
    let output =
        Command::new(binary()).args(["health", "--address", &address]).output().expect("the binary runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn clock_skew_and_unreachable_nodes_are_reported() {
    let mut cluster = Cluster::start(3, 1);
    cluster.configure(1, |config| {
        config.insert("enable-debug-command".to_owned(), "local".into());
    });
    cluster.signal(1, Signal::TERM);
    cluster.restart(1);
    cluster.wait_until_healthy();
    let skew = |cluster: &Cluster, ms: &str| {
        let reply = cluster.connect(1).command(&["DEBUG", "SET-CLOCK-SKEW", ms]).expect("an answer");
        assert_eq!(reply, Reply::Simple("OK".to_owned()));
    };
    skew(&cluster, "600000");
    wait_until_reported(&cluster, 0, "degraded", "the clock of node 2 is 600.");
    cluster.wait_until("another node leads", |cluster| {
        let status = cluster.status(0);
        status["nodes"][1]["leads"].as_array().is_some_and(Vec::is_empty)
    });
    skew(&cluster, "0");
    cluster.wait_until_healthy();

    cluster.kill(1);
    wait_until_reported(&cluster, 0, "degraded", "node 2 is unreachable");
    assert_eq!(readiness(&cluster, 0), "ready\n");
    let info = text_of(&cluster.connect(0).command(&["INFO", "cluster"]).expect("an answer"));
    assert!(info.contains("cluster_health:degraded\r\n"), "{info}");
    assert!(info.contains("cluster_finding0:node 2 is unreachable\r\n"), "{info}");

    cluster.kill(2);
    wait_until_reported(&cluster, 0, "down", "shard 1 has no leader");
    let output = readiness(&cluster, 0);
    assert!(output.contains("has no leader: nodes 2, 3 do not answer node 1"), "{output}");

    cluster.restart(2);
    cluster.restart(1);
    cluster.wait_until_healthy();
    let log = cluster.data().join("node-1.log");
    cluster.wait_until("the log says that it is over", |_| {
        fs::read_to_string(&log).expect("a log").contains("resolved: node 2 is unreachable")
    });
}

#[test]
fn a_node_beyond_its_maxmemory_is_reported_with_the_shards_that_refuse_writes() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let send = |node: u16, command: &[&str]| cluster.connect(node).command(command).expect("an answer");
    assert!(!send(0, &["XADD", "s", "*", "f", &"x".repeat(100_000)]).is_error());
    assert!(!send(0, &["SET", "k", "v"]).is_error());
    for node in 0..3 {
        assert!(!send(node, &["CONFIG", "SET", "maxmemory", "50kb"]).is_error());
    }
    wait_until_reported(&cluster, 0, "degraded", "has reached maxmemory, so shard 1 refuses writes");
    wait_until_reported(
        &cluster,
        0,
        "degraded",
        "has reached maxmemory, so it refuses writes from its clients",
    );
    let report = cluster.doctor(1).expect("a report");
    assert_eq!(report["is_sound"], false);
    assert!(report.to_string().contains("delete values, which take"), "{report}");
    assert_eq!(readiness(&cluster, 0), "ready\n");

    assert_eq!(send(0, &["DEL", "s"]), Reply::Integer(1));
    cluster.wait_until_healthy();
    assert!(!send(0, &["XADD", "s", "*", "f", "v"]).is_error());
}

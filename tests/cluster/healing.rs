//! The cluster restores its own redundancy, changes its number of replicas, and sends clients away from an isolated node.

mod growth;
mod recover;

use std::collections::BTreeSet;
use std::process::Output;
use std::time::Duration;

use rivermark_tests::Cluster;
use rivermark_tests::cluster::{expect_success, http_get};
use rivermark_tests::keys::{is_error, run};
use rivermark_tests::load::{Load, verify};
use serde_json::Value;

use crate::cluster::history::stream::ok;

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn holders(shard: &Value) -> BTreeSet<u64> {
    items(&shard["replicas"]).filter_map(|replica| replica["node"].as_u64()).collect()
}

/// Whether there is no goal, and every shard has this many voters that work.
fn has_copies(cluster: &Cluster, count: usize) -> bool {
    let status = cluster.status(0);
    let votes = |replica: &Value| replica["role"] == "leader" || replica["role"] == "follower";
    let is_whole = |shard: &Value| holders(shard).len() == count && items(&shard["replicas"]).all(votes);
    status["goal"].is_null() && items(&status["shards"]).all(is_whole)
}

fn kinds(list: &Value) -> Vec<&str> {
    items(list).filter_map(|finding| finding["kind"].as_str()).collect()
}

fn refusal(output: &Output) -> String {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn finish_without_errors(load: Load, cluster: &Cluster) {
    load.wait_for_acks(20);
    for (key, written) in load.finish() {
        assert_eq!((&written.errors, &written.unknown), (&Vec::new(), &Vec::new()), "{key}");
        verify(&mut cluster.connect(0), &key, &written);
    }
}

#[test]
fn three_of_six_nodes_die_one_after_another_and_no_shard_stops() {
    let mut cluster = Cluster::start(6, 6);
    ok(&mut cluster.connect(0), "CONFIG SET rebuild-after-seconds 1");
    let load = Load::start(12, &[cluster.port(0), cluster.port(1)]);
    for dead in 3..6 {
        cluster.kill(dead);
        cluster.wait_until("its replicas are rebuilt", |it| {
            it.status(0)["nodes"][usize::from(dead)]["is_dead"] == true && has_copies(it, 3)
        });
    }
    // On a busy machine, a new replica may not follow its leader yet.
    cluster.wait_until("only the dead nodes are reported", |it| {
        kinds(&it.status(0)["findings"]) == ["node-unreachable"; 3]
    });
    assert!(http_get(cluster.http_port(0), "/servingz").is_ok());

    cluster.restart(4);
    cluster.wait_until("it has replicas again", |it| {
        items(&it.status(0)["shards"]).any(|shard| holders(shard).contains(&5)) && has_copies(it, 3)
    });
    for gone in ["4", "6"] {
        assert!(cluster.status(0).to_string().contains(&format!("`rivermark cluster remove-node {gone}`")));
        expect_success(&cluster.operate(&["remove-node", gone]));
    }
    finish_without_errors(load, &cluster);
    cluster.wait_until_healthy();
}

#[test]
fn an_isolated_node_answers_its_clients_and_then_closes_their_connections() {
    let cluster = Cluster::start_with(3, 1, "retry-ms-max = 1000");
    let mut writer = cluster.connect(0);
    let mut reader = cluster.connect(0);
    ok(&mut writer, "XADD orders * f v");
    std::thread::scope(|scope| {
        let blocked = scope.spawn(|| reader.command(&["XREAD", "BLOCK", "0", "STREAMS", "orders", "$"]));
        std::thread::sleep(Duration::from_millis(200));
        for node in 1..3 {
            cluster.kill(node);
        }
        let reply = run(&mut writer, "XADD orders * f v");
        assert!(is_error(&reply, "CLUSTERDOWN") || is_error(&reply, "TIMEOUT"), "{reply:?}");
        cluster.wait_until("the connection is closed", |_| writer.command(&["PING"]).is_err());
        assert!(blocked.join().expect("it does not panic").map_or(true, |reply| reply.is_error()));
    });
    assert!(http_get(cluster.http_port(0), "/servingz").is_err());
}

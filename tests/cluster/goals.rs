//! Goals that the cluster carries out by itself, zones, and the probe for load balancers.

use std::collections::BTreeSet;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rivermark_tests::cluster::{ExtraNode, binary, http_get};
use rivermark_tests::{Cluster, Connection};
use serde_json::Value;

use crate::cluster::cross_shard::StopOnDrop;
use crate::cluster::history::stream::{ok, save};
use crate::cluster::membership::nodes_with_replicas;
use rivermark_tests::cluster::expect_success;
use rivermark_tests::load::{Load, verify};

fn zone(id: u16) -> String {
    format!("zone-{}", id % 3)
}

fn start_node(cluster: &mut Cluster, id: u16, change: impl FnOnce(&mut toml::Table)) -> ExtraNode {
    cluster.start_node_with(id, |config| {
        config.insert("zone".to_owned(), zone(id).into());
        change(config);
    })
}

/// Three nodes, each with a setting that may depend on its id.
fn start_with(shards: u16, setting: impl Fn(u16) -> (&'static str, toml::Value)) -> Cluster {
    let mut cluster = Cluster::start(3, shards);
    cluster.kill_all();
    for node in 0..3 {
        let (key, value) = setting(node + 1);
        cluster.configure(node, |config| _ = config.insert(key.to_owned(), value));
    }
    cluster.restart_all();
    cluster
}

fn start_in_zones(shards: u16) -> Cluster {
    start_with(shards, |id| ("zone", zone(id).into()))
}

fn is_serving(http_port: u16) -> bool {
    http_get(http_port, "/servingz").is_ok()
}

fn stderr(output: &Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn ids(status: &Value) -> Vec<u64> {
    status["nodes"].as_array().expect("nodes").iter().filter_map(|node| node["id"].as_u64()).collect()
}

fn finish(load: Load, connection: &mut Connection) {
    load.wait_for_acks(20);
    for (key, written) in load.finish() {
        assert_eq!((&written.errors, &written.unknown), (&Vec::new(), &Vec::new()), "{key}");
        verify(connection, &key, &written);
    }
}

#[test]
fn a_cluster_grows_and_shrinks_under_load_and_survives_the_loss_of_a_zone() {
    let mut cluster = start_in_zones(7);
    let extra: Vec<ExtraNode> = (4..=6).map(|id| start_node(&mut cluster, id, |_| {})).collect();
    assert!(!is_serving(extra[0].http_port), "it has not joined");
    let preview = expect_success(&cluster.operate(&["scale", "--nodes", "6", "--dry-run"]));
    assert_eq!(
        (preview.matches("moves from").count(), ids(&cluster.status(0))),
        (12, vec![1, 2, 3]),
        "{preview}"
    );

    let load = Load::start(8, &[cluster.port(0), cluster.port(1)]);
    let printed = expect_success(&cluster.operate(&["scale", "--nodes", "6"]));
    assert_eq!(printed.matches("moving shard").count(), 12, "{printed}");
    let ports: Vec<u16> =
        (0..3).map(|node| cluster.http_port(node)).chain(extra.iter().map(|node| node.http_port)).collect();
    cluster.wait_until("all nodes serve", |_| ports.iter().copied().all(is_serving));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                for port in ports.iter() {
                    http_get(*port, "/servingz").expect("it serves throughout");
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        let printed = expect_success(&cluster.operate(&["scale", "--nodes", "3", "--wait-for", "removal"]));
        assert_eq!(printed.matches("was removed").count(), 3, "{printed}");
        assert_eq!(ids(&cluster.status(0)), [1, 2, 3]);
        expect_success(&cluster.operate(&["scale", "--nodes", "6"]));
    });
    assert_eq!(nodes_with_replicas(&cluster), (1..=6).collect());
    cluster.wait_until_healthy();

    cluster.kill(2);
    cluster.end(extra[2]);
    finish(load, &mut cluster.connect(0));
    cluster.wait_until("every shard has a leader", |cluster| cluster.status(0)["health"] == "degraded");
}

#[test]
fn scale_splits_an_only_shard_only_if_it_is_given_a_number() {
    let mut cluster = Cluster::start(3, 1);
    cluster.start_node(4);
    let shards = |it: &Cluster| it.status(0)["shards"].as_array().expect("shards").len() - 1;
    let has_hint = |it: &Cluster| it.status(0)["hints"].to_string().contains("`rivermark cluster reshard 4`");
    let printed = expect_success(&cluster.operate(&["scale", "--nodes", "4"]));
    assert!(printed.contains("1 of the 4 nodes will store no streams"), "{printed}");
    cluster.wait_until("a hint names the command", has_hint);
    assert_eq!(shards(&cluster), 1);

    for (flags, expected) in [(&["--shards=2"][..], 2), (&["--keep-shards"], 2), (&[], 4)] {
        let printed = expect_success(&cluster.operate(&[&["scale", "--nodes=4"], flags].concat()));
        assert_eq!(
            (shards(&cluster), printed.contains("store no")),
            (expected, false),
            "{flags:?}: {printed}"
        );
    }
    assert!(!has_hint(&cluster));
}

#[test]
fn a_goal_outlives_its_command_and_all_nodes_and_moves_at_the_set_rate() {
    let mut cluster = start_with(1, |_| ("snapshot-log-mib", 1.into()));
    let mut connection = cluster.connect(0);
    for _ in 0..60 {
        let value: String = (0..200_000).map(|_| char::from(rand::random_range(b'0'..=b'z'))).collect();
        assert!(!connection.command(&["XADD", "large", "*", "f", &value]).expect("an answer").is_error());
    }
    // Without their logs, the leaders have to send snapshots.
    for _ in 0..2 {
        for node in 0..3 {
            save(&cluster, node);
        }
        ok(&mut connection, "XADD large * f v");
    }
    let new =
        cluster.start_node_with(4, |config| _ = config.insert("move-mib-per-second".to_owned(), 1.into()));
    expect_success(&cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]));
    let timed_out = stderr(&cluster.operate(&["replace-node", "3", "4", "--wait-seconds", "3"]));
    assert!(timed_out.contains("The cluster continues by itself"), "{timed_out}");
    cluster.wait_until("a move in progress is healthy", |cluster| {
        let status = cluster.status(0);
        assert_eq!(status["goal"]["description"], "replace node 3 with node 4", "{status:#}");
        status["health"] == "healthy" && status["goal"]["bytes_left"].as_u64() > Some(0)
    });
    assert!(cluster.metric(0, "rivermark_goal_steps_left") >= 2.0);
    assert!(http_get(cluster.http_port(0), "/readyz").is_ok(), "the outgoing replica may lead");

    for node in 0..3 {
        cluster.kill(node);
    }
    ok(&mut Connection::open(new.port).expect("it listens"), "CONFIG SET move-mib-per-second 0");
    for node in 0..3 {
        cluster.start_again(node);
    }
    cluster.wait_until("the goal is reached", |cluster| ids(&cluster.status(0)) == [1, 2, 4]);
    cluster.assert_replicas_agree();
}

#[test]
fn a_blocked_goal_says_why_and_can_be_cancelled() {
    let cluster = Cluster::start(3, 1);
    assert!(stderr(&cluster.operate(&["scale", "--nodes", "2"])).contains("needs at least 3 nodes"));
    let mut scale = Command::new(binary());
    scale.args([
        "cluster",
        "scale",
        "--nodes",
        "4",
        "--wait-seconds",
        "18446744073709551615",
        "--address",
        &format!("127.0.0.1:{}", cluster.http_port(0)),
    ]);
    let scale = scale.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    cluster.wait_until("the status has the goal", |cluster| {
        cluster.status(1)["goal"]["blockers"][0]
            .as_str()
            .is_some_and(|text| text.starts_with("node 4 has not joined"))
    });
    assert!(expect_success(&cluster.operate(&["cancel"])).contains("scale to 4 nodes"));
    assert!(stderr(&scale.wait_with_output().expect("it ends")).contains("cancelled or replaced"));
    assert!(expect_success(&cluster.operate(&["cancel"])).contains("has no goal"));
}

#[test]
fn replicas_spread_by_themselves_once_a_third_zone_has_a_node() {
    let mut cluster = start_in_zones(3);
    cluster.kill(2);
    cluster.configure(2, |config| _ = config.insert("zone".to_owned(), zone(1).into()));
    cluster.restart(2);
    cluster.wait_until("a zone has a majority", |cluster| {
        cluster.status(0)["findings"].to_string().contains("zone-has-majority")
    });
    let new = start_node(&mut cluster, 6, |_| {});
    expect_success(&cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]));
    cluster.wait_until("the finding is resolved", |cluster| {
        let status = cluster.status(0);
        let has_all_zones = |shard: &Value| {
            let nodes =
                shard["replicas"].as_array().expect("replicas").iter().filter_map(|it| it["node"].as_u64());
            nodes.collect::<BTreeSet<_>>().is_superset(&[2, 6].into())
        };
        let is_spread = status["shards"].as_array().expect("shards").iter().all(has_all_zones);
        is_spread && status["health"] == "healthy" && status["goal"].is_null()
    });
}

#[test]
fn a_shard_without_a_majority_takes_no_other_node_out_of_service() {
    let mut cluster = Cluster::start(5, 4);
    cluster.wait_until("all nodes serve", |cluster| (0..5).all(|node| is_serving(cluster.http_port(node))));
    // Shard 0 is on the other three.
    for node in 3..5 {
        cluster.kill(node);
    }
    cluster.wait_until("the node is not ready", |cluster| http_get(cluster.http_port(0), "/readyz").is_err());
    assert!((0..3).all(|node| is_serving(cluster.http_port(node))));
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait_until("a restarted node serves", |cluster| is_serving(cluster.http_port(2)));
}

#[test]
fn a_node_without_a_replica_is_not_ready_while_the_last_leader_is_up_but_has_no_majority() {
    // Shard 0 is on the first three nodes, and shard 1 on the last three. The second node leads it.
    let mut cluster = Cluster::start(4, 1);
    cluster.wait_until_balanced();
    assert_eq!(cluster.status(0)["shards"][1]["leader"], 2);
    let probe = |cluster: &Cluster| http_get(cluster.http_port(0), "/readyz");
    let logged = cluster.log(0).len();
    for node in 1..4 {
        cluster.kill(node);
    }
    // The first node still takes it for the leader, because no other is elected.
    cluster.start_again(1);
    cluster.wait_until("the first node has connected to it again", |cluster| {
        cluster.log(0).rfind("connected to peer peer=2") > Some(logged)
    });
    cluster.wait_until("the probe names the shard", |cluster| {
        probe(cluster).is_err_and(|error| error.to_string().contains("shard 1 has no leader"))
    });
    for follower in 2..4 {
        cluster.restart(follower);
    }
    cluster.wait_until("the node is ready", |cluster| probe(cluster).is_ok());
}

#[test]
fn leaders_are_spread_at_once_and_users_are_sent_only_when_they_change() {
    let cluster = Cluster::start(3, 30);
    cluster.wait_until("leaders are even", |cluster| {
        let led = |node: &Value| {
            node["leads"].as_array().map(|leads| leads.iter().filter(|shard| **shard != 0).count())
        };
        cluster.status(0)["nodes"].as_array().expect("nodes").iter().all(|node| led(node) == Some(10))
    });
    // One after another, the transfers of a node would be two seconds apart.
    let has_transferred_at_once = |node| {
        let log = cluster.log(node);
        let transfers = log.lines().filter(|line| line.contains("transferring leadership to balance"));
        let seconds: Vec<_> = transfers.map(|line| line.split('.').next()).collect();
        seconds.windows(2).any(|pair| pair[0] == pair[1])
    };
    assert!((0..3).any(has_transferred_at_once));

    let mut connection = cluster.connect(0);
    for user in 0..10 {
        ok(&mut connection, &format!("ACL SETUSER u{user} ~{}", "k".repeat(15_000)));
    }
    let received =
        || (0..3).map(|node| cluster.metric(node, "rivermark_topology_received_bytes_total")).sum::<f64>();
    cluster.assert_replicas_agree();
    let before = received();
    for count in 1..=20 {
        ok(&mut connection, &format!("CONFIG SET stream-node-max-entries {count}"));
    }
    assert!(received() - before < 150_000.0, "{} bytes for twenty epochs", received() - before);
}

#[test]
fn no_cluster_is_bootstrapped_while_the_discovery_name_may_lead_to_another() {
    let mut cluster = Cluster::start(1, 1);
    let member = format!("127.0.0.1:{}", cluster.port(0) + 10_000);
    let mut start_alone = |name: Option<&str>| {
        cluster.start_node_with(1, |config| {
            config.remove("initial-nodes");
            let name = name.map_or_else(|| config["rpc-address"].clone(), Into::into);
            config.extend([("discovery-name".to_owned(), name), ("bootstrap-delay-ms".to_owned(), 0.into())]);
        })
    };
    let waiting = start_alone(Some(&member));
    let alone = start_alone(None);
    let reason = || http_get(waiting.http_port, "/readyz").expect_err("it has no cluster").to_string();
    cluster.wait_until("the other one has bootstrapped", |_| is_serving(alone.http_port));
    cluster.wait_until("it has found the member", |_| reason().contains("belongs to cluster"));
    cluster.kill(0);
    cluster.wait_until("it waits for the member", |_| reason().contains("has not answered yet"));
}

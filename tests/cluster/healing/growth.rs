//! Growing and shrinking make nothing worse.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rivermark_tests::Cluster;
use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{exec, key_in};
use rivermark_tests::load::Load;
use serde_json::Value;

use super::{finish_without_errors, has_copies, holders, items, kinds, refusal};
use crate::cluster::history::stream::ok;

fn members(cluster: &Cluster) -> Vec<u64> {
    items(&cluster.status(0)["nodes"]).filter_map(|node| node["id"].as_u64()).collect()
}

#[test]
fn one_node_grows_to_three_copies_and_shrinks_again_under_load() {
    let mut cluster = Cluster::start(1, 3);
    let load = Load::start(6, &[cluster.port(0)]);
    for id in 2..=3 {
        cluster.start_node(id);
    }
    let printed = expect_success(&cluster.operate(&["scale", "--nodes", "3"]));
    assert!(printed.contains("run `rivermark cluster set-replication 3`"), "{printed}");
    assert_eq!(kinds(&cluster.status(0)["hints"]), ["few-replicas"]);
    assert!(refusal(&cluster.operate(&["set-replication", "5"])).contains("add nodes first"));

    expect_success(&cluster.operate(&["set-replication", "3"]));
    assert!(refusal(&cluster.operate(&["set-replication", "1"])).contains("--force"));
    assert!(has_copies(&cluster, 3) && kinds(&cluster.status(0)["hints"]).is_empty());
    cluster.assert_replicas_agree();
    let refusal = cluster.operate(&["scale", "--nodes", "1", "--replication", "1"]).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("--force"));
    expect_success(&cluster.operate(&["scale", "--nodes", "1", "--replication", "1", "--force"]));
    assert!(has_copies(&cluster, 1) && members(&cluster) == [1]);
    finish_without_errors(load, &cluster);
}

#[test]
fn one_node_with_a_disk_that_is_three_quarters_full_grows_to_three_and_six_and_refuses_no_write() {
    let mut cluster =
        Cluster::start_with(1, 3, "history-memory = '16mb'\nsnapshot-log-mib = 8\nlog-spare-mib = 0");
    let mut connection = cluster.connect(0);
    let mut random = StdRng::seed_from_u64(1);
    let tags = [1, 2, 3].map(|shard| key_in(&mut connection, shard, 3));
    for number in 0..1800 {
        let key = format!("{}{}", tags[number % 3], number % 30);
        let mut value = vec![0; 64 << 10];
        random.fill_bytes(&mut value);
        let added = connection.command(&[b"XADD", key.as_bytes(), b"*", b"f", &value]).expect("a reply");
        assert!(!added.is_error(), "{added:?}");
    }
    ok(&mut connection, "SAVE");
    let used = |cluster: &Cluster| cluster.status(0)["nodes"][0]["storage"]["disk_used_bytes"].as_i64();
    let mut samples = Vec::new();
    cluster.wait_until("the disk usage has settled", |it| {
        std::thread::sleep(Duration::from_secs(1));
        samples.push(used(it).map(|bytes| bytes >> 20));
        matches!(samples[..], [.., Some(earlier), _, _, Some(now)] if earlier == now && now > 110)
    });
    // A third of so small a disk is the reserve, and the node has used three quarters of the rest.
    let limit = used(&cluster).expect("it is known") * 2;
    ok(&mut connection, &format!("CONFIG SET maxdisk {limit}"));

    let load = Load::start(3, &[cluster.port(0)]);
    for (new, nodes) in [(2..=3, "3"), (4..=6, "6")] {
        for id in new {
            _ = cluster.start_node_with(id, |config| _ = config.insert("maxdisk".to_owned(), limit.into()));
        }
        let goal = format!("scale --nodes {nodes} --replication 3 --wait-seconds 100");
        expect_success(&cluster.operate(&goal.split(' ').collect::<Vec<_>>()));
        assert!(has_copies(&cluster, 3));
    }
    let holding: BTreeSet<u64> = items(&cluster.status(0)["shards"]).skip(1).flat_map(holders).collect();
    assert_eq!((holding.len(), items(&cluster.status(0)["shards"]).count()), (6, 1 + 6));
    finish_without_errors(load, &cluster);
}

#[test]
fn a_sign_a_lost_zone_and_keys_that_were_watched_before_a_restart_are_refused() {
    let mut cluster = Cluster::start(4, 1);
    let mut connection = cluster.connect(0);
    let [one, other] = [1, 2].map(|shard| key_in(&mut connection, shard, 2));
    ok(&mut connection, &format!("WATCH {one}"));
    assert!(!exec(&mut connection, &[format!("XADD {other} * f v")]).is_error());
    for node in 0..4 {
        cluster.configure(node, |config| {
            _ = config.insert("zone".to_owned(), ["a", "a", "b", "c"][usize::from(node)].into())
        });
        cluster.signal(node, rustix::process::Signal::TERM);
        cluster.restart(node);
    }
    cluster.wait_until_healthy();
    assert!(refusal(&cluster.operate(&["reshard", "2"])).contains("a command on node 1 worked only because"));
    assert!(refusal(&cluster.operate(&["reshard", "+1"])).contains("without a sign"));
    let refused = refusal(&cluster.operate(&["scale", "--nodes", "3"]));
    assert!(refused.contains("all nodes of zone c. Remove nodes 2 with"), "{refused}");
    expect_success(&cluster.operate(&["remove-node", "2"]));
}

#[test]
fn a_dead_node_is_replaced_while_the_cluster_scales_and_is_not_awaited_later() {
    let mut cluster = Cluster::start(3, 3);
    cluster.kill(1);
    for id in 4..=6 {
        cluster.start_node(id);
    }
    // The goal waits for the new nodes first, and they may have to wait for an election.
    cluster.wait_until("the goal names the dead node", |cluster| {
        refusal(&cluster.operate(&["scale", "--nodes", "5", "--wait-seconds", "4"]))
            .contains("replace or remove it")
    });
    cluster.wait_until("node 4 has joined", |cluster| {
        items(&cluster.status(0)["nodes"]).any(|node| node["id"] == 4)
    });
    expect_success(&cluster.operate(&["replace-node", "2", "4"]));
    cluster.wait_until("the goal is reached", |it| has_copies(it, 3));
    let printed = expect_success(&cluster.operate(&["scale", "--nodes", "5"]));
    assert!(printed.contains("the members are nodes 1, 3, 4, 5, 6"), "{printed}");
}

#[test]
fn the_cluster_follows_its_goal_file_but_removes_no_node() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("goal.toml");
    let state = |text: &str| fs::write(&path, text).expect("a file of ours");
    state("nodes = 1");
    let mut cluster = Cluster::start_with(1, 1, &format!("goal-file = {path:?}"));
    for id in 2..=3 {
        cluster.start_node(id);
    }
    state("nodes = 3\nshards = 2\nreplication = 3");
    let owners = |status: &Value| items(&status["shards"]).filter(|shard| shard["slots"] != "").count();
    cluster.wait_until("it has the goal", |it| has_copies(it, 3) && owners(&it.status(0)) == 2);
    for (text, advice) in [("nodes = 2", "it removes no nodes"), ("nodes = three", "it is not TOML")] {
        state(text);
        cluster.wait_until(advice, |it| it.status(0)["hints"].to_string().contains(advice));
    }
    assert_eq!(members(&cluster), [1, 2, 3]);
}

#[test]
fn a_late_edit_of_the_goal_file_adds_no_removed_node_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [late, current] = ["late.toml", "current.toml"].map(|name| directory.path().join(name));
    fs::write(&late, "nodes = 1").expect("a file of ours");
    fs::write(&current, "nodes = 2").expect("a file of ours");
    let mut cluster = Cluster::start_with(1, 1, &format!("goal-file = {late:?}"));
    let path = current.display().to_string();
    cluster.start_node_with(2, |config| drop(config.insert("goal-file".into(), path.into())));
    expect_success(&cluster.operate(&["scale", "--nodes", "2", "--shards", "1"]));
    cluster
        .wait_until("it is reported", |it| it.status(0)["hints"].to_string().contains("goal-files-differ"));
    let editor = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_secs(2));
        fs::copy(current, late).expect("files of ours");
    });
    expect_success(&cluster.operate(&["scale", "--nodes", "1", "--wait-for", "removal"]));
    editor.join().expect("the file is edited");
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(members(&cluster), [1]);
}

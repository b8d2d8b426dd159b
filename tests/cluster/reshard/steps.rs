//! A fault follows each step of a migration as soon as the coordinator has logged it. The command is killed too.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::{Duration, Instant};

use rivermark_tests::Cluster;

use super::clients::with_clients;
use super::{start_reshard, wait_for_goal, with_history};
use crate::cluster::history::stream::ok;
use rivermark_tests::cluster::expect_success;
use rivermark_tests::load::{Load, verify};

/// The clients use the other two nodes.
const COORDINATOR: u16 = 2;
/// What the coordinator logs after each step. The first happens only in a split.
const STEPS: [&str; 7] = [
    "AddShard",
    "BeginMigration",
    "committed a migration",
    "detached slots",
    "attached slots",
    "migrated slots",
    "EndMigration",
];

fn start() -> Cluster {
    let cluster =
        Cluster::start_with(3, 1, r#"log-level = "info,rivermark_server::node::coordinator=debug""#);
    expect_success(&cluster.operate(&["transfer-leader", "0", "3"]));
    cluster
}

/// Splits and merges in turn, with one fault in each. Rotating the steps by one swaps which of them hit a split.
fn at_each_step(cluster: &mut Cluster, rotation: usize, mut fault: impl FnMut(&mut Cluster)) {
    let steps = STEPS.iter().cycle().skip(rotation).take(STEPS.len());
    for (step, shards) in steps.zip([2, 1].into_iter().cycle()) {
        cluster.wait_until_healthy();
        // After repeated restarts it is passed over for 45 s, which is longer than one wait.
        let is_coordinator = |cluster: &Cluster| cluster.status(0)["shards"][0]["leader"] == 3;
        assert!((0..3).any(|_| cluster.poll_until(is_coordinator)), "node 3 is not the coordinator");
        let mut log = File::open(cluster.data().join("node-3.log")).expect("the node has a log");
        log.seek(SeekFrom::End(0)).expect("the log is a file");
        let mut command = start_reshard(cluster, shards);
        wait_for_text(&mut log, step);
        command.kill().expect("the process is ours");
        fault(cluster);
        command.wait().expect("it ends");
        wait_for_goal(cluster, shards);
    }
}

/// A step takes a few milliseconds, so this polls much more often than the harness does.
fn wait_for_text(log: &mut File, wanted: &str) {
    let mut text = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !String::from_utf8_lossy(&text).contains(wanted) {
        assert!(Instant::now() < deadline, "no {wanted:?} in: {}", String::from_utf8_lossy(&text));
        std::thread::sleep(Duration::from_micros(200));
        log.read_to_end(&mut text).expect("the log is readable");
    }
}

#[test]
fn the_coordinator_is_killed() {
    let kill = |cluster: &mut Cluster| {
        cluster.kill(COORDINATOR);
        cluster.restart(COORDINATOR);
    };
    with_history(&mut start(), |cluster| with_clients(cluster, |cluster| at_each_step(cluster, 0, kill)));
}

#[test]
fn the_coordinator_loses_its_disk() {
    let lose_disk = |cluster: &mut Cluster| {
        cluster.kill(COORDINATOR);
        cluster.wait_for_exit(COORDINATOR);
        std::fs::remove_dir_all(cluster.data().join("node-3")).expect("the directory is ours");
        cluster.restart(COORDINATOR);
    };
    with_history(&mut start(), |cluster| {
        with_clients(cluster, |cluster| at_each_step(cluster, 1, lose_disk))
    });
}

#[test]
fn all_nodes_are_killed() {
    with_history(&mut start(), |cluster| {
        let start_load = |cluster: &Cluster| Load::start(4, &[cluster.port(0), cluster.port(1)]);
        let mut load = Some(start_load(cluster));
        at_each_step(cluster, 0, |cluster| {
            cluster.kill_all();
            let written = load.take().expect("it runs").finish();
            cluster.restart_all();
            for (key, written) in written {
                verify(&mut cluster.connect(0), &key, &written);
                ok(&mut cluster.connect(0), &format!("DEL {key}"));
            }
            load = Some(start_load(cluster));
        });
        load.expect("it runs").finish();
    });
}

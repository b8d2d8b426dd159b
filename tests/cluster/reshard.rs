//! The number of shards changes while clients work, and while nodes fail.

mod clients;
mod steps;

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rivermark_tests::cluster::binary;
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, environment_number};

use self::clients::with_clients;
use crate::cluster::history::stream::{Stream, VALUE_BYTES, ok, save};
use crate::cluster::membership::nodes_with_replicas;
use rivermark_tests::cluster::expect_success;
use rivermark_tests::load::Load;

/// The stream shards that own slots.
fn shard_count(cluster: &Cluster) -> usize {
    let status = cluster.status(0);
    let shards = status["shards"].as_array().expect("shards");
    shards.iter().skip(1).filter(|shard| shard["state"] == "active").count()
}

/// Runs a command, which must leave this many shards.
fn operate(cluster: &Cluster, line: &str, shards: usize) {
    let started = Instant::now();
    let arguments: Vec<&str> = line.split(' ').chain(["--wait-seconds", "90"]).collect();
    expect_success(&cluster.operate(&arguments));
    println!("{line}: {:.1?}", started.elapsed());
    cluster.wait_until("the status has the shards", |cluster| shard_count(cluster) == shards);
}

/// Starts the command, and does not wait for it.
fn start_reshard(cluster: &Cluster, shards: usize) -> Child {
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    let mut command = Command::new(binary());
    command.args(["cluster", "reshard", &shards.to_string(), "--force", "--address", &address]);
    command.stdout(Stdio::null()).spawn().expect("the binary runs")
}

fn wait_for_goal(cluster: &Cluster, shards: usize) {
    cluster.wait_until("the goal is reached", |cluster| {
        cluster.status(0)["goal"].is_null() && shard_count(cluster) == shards
    });
}

/// Runs `change` with streams whose entries are in history files, and checks them afterwards.
fn with_history(cluster: &mut Cluster, change: impl FnOnce(&mut Cluster)) {
    let mut streams = ["a", "b", "c", "d"].map(Stream::new);
    for stream in streams.iter_mut() {
        stream.add(cluster, 600);
    }
    for node in 0..3 {
        save(cluster, node);
    }
    change(cluster);
    for stream in streams.iter() {
        stream.verify(cluster, 2);
    }
    cluster.assert_replicas_agree();
}

#[test]
fn shards_split_and_merge_without_an_error() {
    with_history(&mut Cluster::start(3, 3), |cluster| {
        expect_success(&cluster.operate(&["reshard", "8", "--dry-run"]));
        assert_eq!((shard_count(cluster), cluster.status(0)["goal"].is_null()), (3, true));
        with_clients(cluster, |cluster| {
            operate(cluster, "reshard 8", 8);
            operate(cluster, "reshard 2", 2);
        });
    });
}

#[test]
fn a_key_is_isolated_and_returns() {
    with_clients(&mut Cluster::start(3, 2), |cluster| {
        operate(cluster, "isolate mail", 3);
        operate(cluster, "isolate mail --undo", 2);
    });
}

#[test]
fn shards_are_added_with_nodes_and_merge_across_them() {
    with_history(&mut Cluster::start(3, 3), |cluster| {
        for id in 4..=6 {
            cluster.start_node(id);
        }
        with_clients(cluster, |cluster| {
            operate(cluster, "scale --nodes 6", 6);
            assert_eq!(nodes_with_replicas(cluster), (1..=6).collect());
            operate(cluster, "reshard 2", 2);
        });
    });
}

#[test]
#[ignore = "a measurement: RESHARD_MIB sets the size of the shard"]
fn a_large_shard_is_split() {
    let cluster = Cluster::start(3, 1);
    let mut connection = cluster.connect(0);
    let mut value = vec![0; VALUE_BYTES as usize];
    let mut random = SmallRng::seed_from_u64(0);
    let entries = ((environment_number("RESHARD_MIB", 100) << 20) / VALUE_BYTES).max(100_000);
    for first in (0..entries).step_by(500) {
        let add = |at: u64| {
            // Half of it compresses.
            random.fill_bytes(&mut value[..VALUE_BYTES as usize / 2]);
            encode(&[b"XADD", format!("key:{}", at % 100_000).as_bytes(), b"*", b"f", &value])
        };
        connection.send(&(first..first + 500).map(add).collect::<Vec<_>>().concat()).expect("sent");
        let replies: Vec<_> = (0..500).map(|_| connection.reply().expect("an answer")).collect();
        assert!(!replies.iter().any(|reply| reply.is_error()));
    }
    for node in 0..3 {
        save(&cluster, node);
    }
    let keys = ok(&mut connection, "DBSIZE");
    let resident_kib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(0))).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a resident size");
        line.trim_end_matches("kB").trim().parse::<u64>().expect("a number")
    };
    let load = Load::start(8, &[cluster.port(0)]);
    let before = resident_kib();
    let mut peak = before;
    let mut command = start_reshard(&cluster, 2);
    while command.try_wait().expect("the process is ours").is_none() {
        peak = peak.max(resident_kib());
        std::thread::sleep(Duration::from_millis(10));
    }
    let pause: Option<Duration> = load.finish().iter().map(|(_, written)| written.longest_pause).max();
    println!("longest pause: {pause:.1?}; resident memory: {before} KiB before, {peak} KiB at most");
    for number in 0..8 {
        ok(&mut connection, &format!("DEL load:{number}"));
    }
    assert_eq!((shard_count(&cluster), ok(&mut connection, "DBSIZE")), (2, keys));
}

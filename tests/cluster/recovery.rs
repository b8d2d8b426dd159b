//! How soon a node with a lot of data serves again, and how fast a replica is rebuilt.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;

const STREAMS: u64 = 8;
const PIPELINE: u64 = 500;
const VALUE_BYTES: usize = 100;

/// `RIVERMARK_ENTRIES=10000000 RIVERMARK_BIN=… cargo test --release --test extended recovery -- --ignored --nocapture`
/// measures it at scale: docs/contributing/benchmarks.md.
#[test]
#[ignore = "writes gigabytes: run by hand, with a release build"]
fn a_large_replica_restarts_and_is_copied_quickly() {
    let entries =
        std::env::var("RIVERMARK_ENTRIES").ok().and_then(|text| text.parse().ok()).unwrap_or(100_000);
    let mut cluster = Cluster::start(3, 1);
    let began = Instant::now();
    std::thread::scope(|scope| {
        for stream in 0..STREAMS {
            let port = cluster.port(0);
            scope.spawn(move || fill(port, stream, entries / STREAMS));
        }
    });
    println!("{entries} entries written in {:.1} s", began.elapsed().as_secs_f64());

    cluster.signal(1, Signal::KILL);
    cluster.wait_for_exit(1);
    let began = Instant::now();
    cluster.restart(1);
    let length = cluster.connect(1).command(&["XLEN", &key(0)]).expect("an answer");
    println!("a killed node serves after {:.1} s", began.elapsed().as_secs_f64());
    assert_eq!(length, Reply::Integer((entries / STREAMS).cast_signed()));
    wait_until_healthy(&cluster);
    println!("its replica has caught up after {:.1} s", began.elapsed().as_secs_f64());

    let new = cluster.start_node(4);
    let added = cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]);
    assert!(added.status.success(), "{added:?}");
    let began = Instant::now();
    let replaced = cluster.operate(&["replace-node", "3", "4"]);
    assert!(replaced.status.success(), "{replaced:?}");
    let took = began.elapsed().as_secs_f64();
    // The new replica got a snapshot that was made before, and the log after it.
    let saved = Connection::open(new.port).and_then(|mut connection| connection.command(&["SAVE"]));
    assert!(saved.is_ok_and(|reply| !reply.is_error()));
    let bytes = largest_snapshot(&cluster.data());
    println!(
        "a new replica of {} MB is built in {took:.1} s: {:.0} MB/s",
        bytes / 1_000_000,
        bytes as f64 / took / 1e6
    );
}

fn key(stream: u64) -> String {
    format!("large:{stream}")
}

fn fill(port: u16, stream: u64, entries: u64) {
    let mut connection = Connection::open(port).expect("the node listens");
    let entry = encode(&["XADD", &key(stream), "*", "f", &"x".repeat(VALUE_BYTES)]);
    let mut left = entries;
    while left > 0 {
        let count = left.min(PIPELINE);
        connection.send(&entry.repeat(count as usize)).expect("the node takes it");
        for _ in 0..count {
            let reply = connection.reply().expect("an answer");
            assert!(!reply.is_error(), "{reply:?}");
        }
        left -= count;
    }
}

fn wait_until_healthy(cluster: &Cluster) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !cluster.doctor(0).is_some_and(|report| report["is_sound"] == true) {
        assert!(Instant::now() < deadline, "the replicas are not healthy");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The size of the largest snapshot of any node. Replicas are copied as snapshots.
fn largest_snapshot(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|file| file.path());
    let size = |path: &Path| fs::metadata(path).map_or(0, |found| found.len());
    files
        .map(|path| match path.extension() {
            _ if path.is_dir() => largest_snapshot(&path),
            Some(extension) if extension == "snapshot" => size(&path),
            _ => 0,
        })
        .max()
        .unwrap_or(0)
}

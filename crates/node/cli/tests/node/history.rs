//! The settings for entries on the disk, and what operators see of them.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::process::Server;
use crate::shell::run;
use crate::tools::configured_with;

const DISK_SHORT: &str = "-OOM A node's disk is nearly full: trim or delete streams, or give it more. 'rivermark cluster status' \
    names the node";

fn json(server: &Server, path: &str) -> Value {
    let (status, body) = server.get(path);
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

#[test]
fn history_memory_is_live_and_has_a_minimum() {
    let server = Server::start_with(&["--shards=1", "--history-memory=32mb"]);
    server.wait_for_metric("rivermark_history_memory_max_bytes 33554432");
    let mut client = server.connect();
    client.send("CONFIG SET history-memory 64");
    let refusal = client.line();
    assert!(refusal.starts_with("-ERR") && refusal.contains("use at least 16mb"), "{refusal}");
    client.check("CONFIG SET history-memory 16mb", "+OK");
    client.check("CONFIG GET history-memory", "*2 $14 history-memory $8 16777216");
    server.wait_for_metric("rivermark_history_memory_max_bytes 16777216");
    assert_eq!(json(&server, "/v1/status")["hints"], serde_json::json!([]));
}

#[test]
fn at_maxdisk_producers_are_refused_and_consumers_go_on() {
    let server = Server::start_with(&["--shards=1"]);
    server.perform("XADD s 1 f v\nXADD s 2 f v\nXGROUP CREATE s g 0\nCONFIG SET maxdisk 1k");
    let mut client = server.connect();
    client.check_line("XADD s 3 f v", DISK_SHORT);
    server.perform("XREADGROUP GROUP g a STREAMS s >\nXACK s g 1 2\nXDEL s 1\nXTRIM s MAXLEN 0");
    server.wait_for_metric("rivermark_disk_short 1");
    let status = run(&format!("rivermark cluster status {}", server.address_flag())).printed();
    assert!(status.contains("node 1 has a nearly full disk, so shard 1 refuses writes"), "{status}");
    assert!(status.contains(" of 1.0 kB"), "{status}");
    assert_eq!(server.get("/readyz").0, 200);

    client.check("CONFIG SET maxdisk 0", "+OK");
    // The shard's hold outlasts the node's by a moment.
    let began = Instant::now();
    loop {
        client.send("XADD s 3 f v");
        match client.line() {
            refusal if refusal == DISK_SHORT => assert!(began.elapsed() < Duration::from_secs(60)),
            reply => break assert_eq!(reply, "$3"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn inspection_reads_entries_that_are_not_in_memory() {
    const FIRST: u64 = 4_000_000_000_000;
    let (mut server, _file) =
        configured_with("enable-debug-command = 'yes'\nhistory-memory = 1", &["--shards=1"]);
    server.perform("CONFIG SET stream-node-max-entries 2");
    let adds: String = (0..20).map(|n| format!("XADD s {} n value-{n}\n", FIRST + n * 1000)).collect();
    server.perform(&format!("{adds}XGROUP CREATE s g {}\nSAVE", FIRST + 6000));
    server.kill();
    server.restart();
    server.wait_for_metric("rivermark_history_fresh_bytes 0");
    // An estimate from the group's cursor would be a second earlier.
    server.wait_for_metric(r#"rivermark_oldest_undelivered_timestamp_seconds{shard="1"} 4000000007"#);
    let entries = json(&server, "/v1/entries?stream=s&limit=100").to_string();
    assert_eq!(entries.matches("value-").count(), 20, "{entries}");
    server.wait_for_metric("rivermark_history_unforeseen_reads_total 0");
}

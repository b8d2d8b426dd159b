//! The data directories, backups, archives and DUMP payloads of earlier releases give the replies that were recorded
//! with them.

use std::ffi::OsStr;
use std::fs::File;
use std::process::Command;

use rivermark_tests::cluster::binary;
use rivermark_tests::releases::{RELEASES, Release, fixtures, for_releases, run};
use rivermark_tests::{Cluster, Reply, keys};
use rivermark_types::versions::PROTOCOL_VERSION;
use serde_json::Value;
use tempfile::TempDir;

use rivermark_tests::cluster::expect_success;

/// MEMORY USAGE of two streams in the releases, which replicas of different releases must agree on. It counts
/// idempotent ids however old they are.
const MEMORY_USAGE: [(&str, i64); 2] = [("once", 2860), ("long", 452_479)];
/// The data of a standby with one node and three shards, which has a complete copy of the recorded cluster.
const STANDBY: &str = "standby.tar.zst";
/// The directory `archive`, whose last point is the recorded cluster.
const ARCHIVE: &str = "archive.tar.zst";

fn decompressed(release: &Release, name: &str) -> impl std::io::Read {
    File::open(release.fixture(name)).and_then(zstd::Decoder::new).expect(name)
}

fn json(release: &Release, name: &str) -> Value {
    let json = std::io::read_to_string(decompressed(release, name)).expect("text");
    serde_json::from_str(&json).expect("JSON")
}

fn recording(release: &Release) -> Value {
    json(release, "expected.json.zst")
}

/// Returns the recording without EVALSHA, because no backup, archive or standby has the cache of scripts.
fn recording_of_copy(release: &Release) -> Value {
    let mut recording = recording(release);
    recording["replies"].as_array_mut().expect("a list").retain(|pair| pair[0][0] != "EVALSHA");
    recording
}

/// Returns the recording with the replies in which the standby differs. It has settings of its own. One that was copied key by key
/// also has its own counters, and got deadlines as times to live.
fn recording_of_standby(release: &Release) -> Value {
    let mut recording = recording_of_copy(release);
    let replies = recording["replies"].as_array_mut().expect("a list");
    for differing in json(release, "standby.json.zst")["replies"].as_array().expect("a list") {
        let pair = replies.iter_mut().find(|pair| pair[0] == differing[0]).expect("a recorded command");
        *pair = differing.clone();
    }
    recording
}

/// Whether a reply is the recorded one, in which each byte is the character with its number.
fn is_same(reply: &Reply, expected: &Value) -> bool {
    match (reply, expected) {
        (Reply::Integer(number), Value::Number(_)) => expected.as_i64() == Some(*number),
        (Reply::NilBulk | Reply::NilArray, Value::Null) => true,
        (Reply::Bulk(bytes), Value::Object(text)) => {
            let text = text.get("bytes").and_then(Value::as_str).unwrap_or_default();
            text.chars().map(u32::from).eq(bytes.iter().copied().map(u32::from))
        }
        (Reply::Array(items), Value::Array(expected)) => {
            items.len() == expected.len()
                && items.iter().zip(expected).all(|(item, value)| is_same(item, value))
        }
        _ => false,
    }
}

/// Returns a recorded reply as it reads more than a day later, when XINFO counts none of its idempotent ids.
fn aged(recorded: &Value) -> Value {
    let mut aged = recorded.clone();
    for [name, value] in aged.as_array_mut().into_iter().flat_map(|items| items.as_chunks_mut().0) {
        if name["bytes"] == "pids-tracked" || name["bytes"] == "iids-tracked" {
            *value = 0.into();
        }
    }
    aged
}

fn assert_recorded_replies(cluster: &Cluster, node: u16, recording: &Value) {
    assert_eq!(first_difference(cluster, node, recording), None, "node {node}");
}

fn first_difference(cluster: &Cluster, node: u16, recording: &Value) -> Option<String> {
    let mut connection = cluster.connect(node);
    recording["replies"].as_array().expect("a list").iter().find_map(|pair| {
        let words = pair[0].as_array().expect("a command").iter();
        let words: Vec<&str> = words.map(|word| word.as_str().expect("a word")).collect();
        let reply = connection.command(&words).expect("a reply");
        (!is_same(&reply, &aged(&pair[1]))).then(|| format!("{words:?}: {reply:?} is not {}", pair[1]))
    })
}

/// Restores each recorded DUMP payload under a new key, and compares it with the stream it was taken from.
fn assert_dumps_restore(cluster: &Cluster, recording: &Value) {
    let mut connection = cluster.connect(0);
    for (key, hex) in recording["dumps"].as_object().expect("payloads by key") {
        let hex = hex.as_str().expect("a string");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
        let payload: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let copy = format!("restored:{key}");
        let reply = connection.command(&[b"RESTORE", copy.as_bytes(), b"0", &payload]).expect("a reply");
        assert_eq!(reply, Reply::Simple("OK".to_owned()), "{key}");
        let mut contents = |key: &str| {
            [&["XRANGE", key, "-", "+"][..], &["XINFO", "GROUPS", key]]
                .map(|words| connection.command(words).expect("a reply"))
        };
        // Under a policy, a timer deletes the consumers that have been idle since the recording.
        cluster
            .wait_until(&format!("{key} equals its restored payload"), |_| contents(&copy) == contents(key));
    }
}

#[test]
fn stored_data_gives_the_recorded_replies_before_and_after_resharding() {
    for_releases(|_| true, open_data);
}

fn open_data(release: &Release) {
    let recording = recording(release);
    let number = |key: &str| recording[key].as_u64().and_then(|n| u16::try_from(n).ok()).expect(key);
    let nodes = number("nodes");
    let mut cluster = Cluster::resume(nodes, number("shards"), |directory| {
        tar::Archive::new(decompressed(release, "data.tar.zst")).unpack(directory).expect("an archive");
    });
    assert_eq!(cluster.status(0)["cluster_version"], PROTOCOL_VERSION, "`dev` finishes the upgrade");
    for node in 0..nodes {
        assert_recorded_replies(&cluster, node, &recording);
        for (key, bytes) in MEMORY_USAGE {
            let usage = cluster.connect(node).command(&["MEMORY", "USAGE", key]).expect("a reply");
            assert_eq!(usage, Reply::Integer(bytes), "{key}");
        }
    }
    // Replies come from leaders, so they say nothing about the data of the other replicas.
    cluster.assert_replicas_agree();
    for shards in ["5", "1"] {
        expect_success(&cluster.operate(&["reshard", shards, "--wait-seconds", "60"]));
        assert_recorded_replies(&cluster, 0, &recording);
    }
    cluster.kill_all();
    cluster.restart_all();
    assert_recorded_replies(&cluster, nodes - 1, &recording);
    cluster.assert_replicas_agree();
    assert_dumps_restore(&cluster, &recording);
}

#[test]
fn backups_restore_and_give_the_recorded_replies() {
    for_releases(|release| release.has_backup, restore_backup);
}

fn restore_backup(release: &Release) {
    assert_restores(release, &[release.fixture("all.backup").as_os_str()]);
}

#[test]
fn archives_verify_restore_and_give_the_recorded_replies() {
    for_releases(|release| release.fixture(ARCHIVE).exists(), restore_archive);
}

fn restore_archive(release: &Release) {
    let scratch = TempDir::new().expect("a temporary directory");
    tar::Archive::new(decompressed(release, ARCHIVE)).unpack(scratch.path()).expect("a tar file");
    let archive = scratch.path().join("archive");
    run(Command::new(binary()).args(["backup", "--verify"]).arg(&archive));
    assert_restores(release, &["--archive".as_ref(), archive.as_os_str()]);
}

/// Runs `restore` with these arguments on a new cluster, and checks its replies.
fn assert_restores(release: &Release, arguments: &[&OsStr]) {
    // Not the recorded number of shards: a copy must fit a cluster of any size.
    let cluster = Cluster::start(3, 2);
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    run(Command::new(binary()).args(["restore", "--address", &address]).args(arguments));
    let recording = recording_of_copy(release);
    // The leaders of the shards take over the restored settings within a second.
    cluster.wait_until("the shards have the settings", |cluster| {
        first_difference(cluster, 0, &recording).is_none()
    });
    for node in 0..3 {
        assert_recorded_replies(&cluster, node, &recording);
    }
}

#[test]
fn a_stored_standby_is_promoted_and_gives_the_recorded_replies() {
    for_releases(|release| release.fixture(STANDBY).exists(), promote_standby);
}

fn promote_standby(release: &Release) {
    let mut cluster = Cluster::resume(1, 3, |directory| {
        tar::Archive::new(decompressed(release, STANDBY)).unpack(directory).expect("an archive");
    });
    let write = |cluster: &Cluster| keys::run(&mut cluster.connect(0), "XADD after-promotion * f v");
    assert!(keys::is_error(&write(&cluster), "READONLY"));
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    // Without `--force`, which only an incomplete copy needs.
    run(Command::new(binary()).args(["promote", "--address", &address]));
    cluster.kill_all();
    cluster.restart_all();
    assert_recorded_replies(&cluster, 0, &recording_of_standby(release));
    assert!(!write(&cluster).is_error());
}

/// Compares the table with the directories, because `cargo xtask releases` builds one release for each of those.
#[test]
fn the_table_matches_the_recorded_releases() {
    let entries = std::fs::read_dir(fixtures()).expect("tests/released exists");
    let mut recorded: Vec<(String, bool)> = entries
        .map(|entry| entry.expect("a readable directory"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| (entry.file_name().display().to_string(), entry.path().join("all.backup").exists()))
        .collect();
    let mut listed: Vec<_> = RELEASES.iter().map(|row| (row.commit.to_owned(), row.has_backup)).collect();
    recorded.sort();
    listed.sort();
    assert_eq!(listed, recorded);
}

//! Everything that a released build stored can be read, and its nodes can be upgraded one by one under load,
//! and downgraded again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::across::StopOnDrop;
use crate::keys::{self, exec, is_error};
use crate::load::{Load, verify};

/// Data in the first format version, which every later build must be able to read.
const FIRST: &str = "released/0fd0a9a";
/// Entries that each writer must add around the replacement of each node.
const ENTRIES: u64 = 20;

fn kept(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(FIRST).join(file)
}

fn run(command: &mut Command) {
    let status = command.status().expect("cargo xtask test installs it");
    assert!(status.success(), "{command:?}");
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

/// A recorded reply as it reads more than a day later, when XINFO counts none of its idempotent ids.
fn aged(recorded: &Value) -> Value {
    let mut aged = recorded.clone();
    for pair in aged.as_array_mut().into_iter().flat_map(|items| items.chunks_exact_mut(2)) {
        if pair[0]["bytes"] == "pids-tracked" || pair[0]["bytes"] == "iids-tracked" {
            pair[1] = 0.into();
        }
    }
    aged
}

#[test]
fn what_a_released_build_stored_opens_whole() {
    let folder = TempDir::new().expect("a temporary folder");
    run(Command::new("tar").arg("--zstd").arg("-xf").arg(kept("data.tar.zst")).arg("-C").arg(folder.path()));
    let told = folder.path().join("expected.json");
    run(Command::new("zstd").args(["-dq"]).arg(kept("expected.json.zst")).arg("-o").arg(&told));
    let expected = std::fs::read(told).expect("written");
    let expected: Value = serde_json::from_slice(&expected).expect("JSON");
    let number = |key: &str| expected[key].as_u64().and_then(|n| u16::try_from(n).ok()).expect(key);
    let (port, nodes) = (number("port"), number("nodes"));
    let cluster = Cluster::resume(folder, port, nodes, number("shards"));
    for node in 0..nodes {
        let mut connection = cluster.connect(node);
        for pair in expected["replies"].as_array().expect("a list") {
            let words = pair[0].as_array().expect("a command").iter();
            let words: Vec<String> = words.map(|word| word.as_str().expect("a word").to_owned()).collect();
            let reply = connection.command(&words).expect("an answer");
            assert!(is_same(&reply, &aged(&pair[1])), "node {node}: {words:?}: {reply:?} is not {}", pair[1]);
        }
        // The released build's numbers, which replicas must agree on. They count idempotent ids however old those are.
        for (key, bytes) in [("once", 2860), ("long", 452_479)] {
            let usage = connection.command(&["MEMORY", "USAGE", key]).expect("an answer");
            assert_eq!(usage, Reply::Integer(bytes), "{key}");
        }
    }
}

// The recorded program is for this kind of processor.
#[cfg(target_arch = "x86_64")]
fn unpack_program(folder: &TempDir) -> PathBuf {
    unpack(&kept("rivermark.zst"), folder)
}

/// The release of version 2, from the directory that `RIVERMARK_RELEASES` names.
fn unpack_second_release(folder: &TempDir) -> PathBuf {
    let releases =
        std::env::var_os("RIVERMARK_RELEASES").expect("see docs/testing.md for RIVERMARK_RELEASES");
    unpack(&Path::new(&releases).join("2ae99c2/rivermark.zst"), folder)
}

fn unpack(packed: &Path, folder: &TempDir) -> PathBuf {
    let program = folder.path().join("rivermark");
    run(Command::new("zstd").args(["-dq"]).arg(packed).arg("-o").arg(&program));
    run(Command::new("chmod").arg("+x").arg(&program));
    program
}

#[test]
#[cfg(target_arch = "x86_64")]
fn a_new_command_is_refused_until_the_last_node_is_upgraded() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut cluster = Cluster::start_build(&unpack_program(&folder), 3, 3);
    cluster.use_build(&binary());
    let upgrade = |cluster: &mut Cluster, node| {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    };
    let transact =
        |cluster: &Cluster| crate::across::transact(&mut cluster.connect(0), 0, 0).expect("an answer");
    upgrade(&mut cluster, 0);
    upgrade(&mut cluster, 1);
    cluster.wait_until("the refusal names the old node", |cluster| match transact(cluster) {
        Reply::Error(text) => text.starts_with("CROSSSLOT") && text.contains("node 3"),
        reply => panic!("not refused: {reply:?}"),
    });
    assert_eq!(cluster.connect(2).command(&["DBSIZE"]).expect("an answer"), Reply::Integer(0));
    upgrade(&mut cluster, 2);
    cluster.wait_until("the transaction is taken", |cluster| !transact(cluster).is_error());
    wait_for_version_3(&cluster);
    crate::moves::assert_commands_wait_for_a_stream(&cluster);
    cluster.kill(2);
    assert!(!transact(&cluster).is_error(), "a node that is down holds nothing up");
}

#[test]
#[cfg(target_arch = "x86_64")]
fn nodes_are_upgraded_one_by_one_under_load_and_go_back() {
    let folder = TempDir::new().expect("a temporary folder");
    let old = unpack_program(&folder);
    let mut cluster = Cluster::start_build(&old, 3, 3);
    for (build, name) in [(binary(), "upgraded"), (old, "back")] {
        cluster.use_build(&build);
        for node in 0..3 {
            let others: Vec<u16> = (0..3).filter(|other| *other != node).map(|n| cluster.port(n)).collect();
            let load = Load::start(4, &others);
            load.go_on(ENTRIES);
            cluster.signal(node, Signal::TERM);
            cluster.restart(node);
            load.go_on(ENTRIES);
            let mut connection = cluster.connect(node);
            for (key, written) in load.finish() {
                assert_eq!(written.errors, Vec::<String>::new(), "{name}: node {node}: {key}");
                verify(&mut connection, &key, &written);
            }
            connection.command(&["FLUSHALL"]).expect("an answer");
        }
    }
}

/// WATCH completes the upgrade, and its behaviour shows that.
fn wait_for_version_3(cluster: &Cluster) {
    cluster.wait_until("WATCH ignores groups", |cluster| {
        let mut producer = cluster.connect(1);
        for line in ["XGROUP CREATE watched g 0 MKSTREAM", "WATCH watched", "XGROUP DESTROY watched g"] {
            keys::run(&mut producer, line);
        }
        exec(&mut producer, &["XLEN watched".to_owned()]) != Reply::NilArray
    });
}

/// Sends transactions over shards and renames a stream back and forth, until it is told to stop. Returns how many rounds it made.
fn work_across_shards(port: u16, is_over: &AtomicBool) -> i64 {
    let mut connection = Connection::open(port).expect("the node listens");
    let mut rounds = 0;
    while !is_over.load(Ordering::Relaxed) {
        let reply = exec(&mut connection, &["XADD {a}t * n 1".to_owned(), "XADD {b}t * n 1".to_owned()]);
        assert_eq!(reply.items().len(), 2, "{reply:?}");
        for line in
            ["RENAME {a}m {b}m", "XREADGROUP GROUP g c STREAMS {b}m 0", "RENAME {b}m {a}m", "DEL {a}x {b}x"]
        {
            let reply = keys::run(&mut connection, line);
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
        rounds += 1;
    }
    rounds
}

#[test]
fn second_release_is_upgraded_under_work_across_shards_and_its_router_serves_on() {
    let folder = TempDir::new().expect("a temporary folder");
    let old = unpack_second_release(&folder);
    let mut cluster = Cluster::start_build(&old, 3, 3);
    let router = cluster.start_router();
    cluster.wait_until("the router is known", |cluster| {
        (0..3).all(|node| cluster.status(node)["routers"][0].is_object())
    });
    keys::run(&mut cluster.connect(0), "XGROUP CREATE {a}m g 0 MKSTREAM");
    let mut rounds = 0;
    // While the old router is there, the upgrade is not completed, so a node can go back.
    for (node, build) in [(0, binary()), (1, binary()), (2, binary()), (0, old), (0, binary())] {
        cluster.use_build(&build);
        let (is_over, port) = (&AtomicBool::new(false), cluster.port((node + 2) % 3));
        rounds += std::thread::scope(|scope| {
            let stop = StopOnDrop(is_over);
            let worker = scope.spawn(move || work_across_shards(port, is_over));
            let load = Load::start(2, &[router]);
            load.go_on(ENTRIES);
            cluster.signal(node, Signal::TERM);
            cluster.restart(node);
            load.go_on(10 * ENTRIES);
            for (key, written) in load.finish() {
                assert_eq!(written.errors, Vec::<String>::new(), "node {node}: {key}");
                verify(&mut cluster.connect(node), &key, &written);
                keys::run(&mut cluster.connect(node), &format!("DEL {key}"));
            }
            drop(stop);
            worker.join().expect("no panic")
        });
    }
    cluster.wait_until_sound();
    for key in ["{a}t", "{b}t"] {
        assert_eq!(keys::run(&mut cluster.connect(0), &format!("XLEN {key}")), Reply::Integer(rounds));
    }
}

#[test]
fn second_release_gets_the_new_promises_with_its_last_node() {
    let folder = TempDir::new().expect("a temporary folder");
    let mut cluster = Cluster::start_build(&unpack_second_release(&folder), 3, 3);
    keys::run(&mut cluster.connect(0), "XGROUP CREATE {a}m g 0 MKSTREAM");
    cluster.use_build(&binary());
    for node in 0..2 {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    }
    let refusal = keys::run(&mut cluster.connect(0), "CONFIG SET pipeline-order strict");
    assert!(is_error(&refusal, "ERR") && format!("{refusal:?}").contains("node 3"), "{refusal:?}");
    let (is_over, port) = (&AtomicBool::new(false), cluster.port(0));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(is_over);
        scope.spawn(move || work_across_shards(port, is_over));
        cluster.signal(2, Signal::TERM);
        cluster.restart(2);
        wait_for_version_3(&cluster);
    });
    crate::moves::assert_commands_wait_for_a_stream(&cluster);
}

//! Nodes of the previous release are upgraded one by one under load, and downgraded again.
//!
//! Only these tests need the builds of the releases, so they are a step of their own.

mod archive;
mod defaults;
mod explicit;
mod merges;
mod older;
mod standby;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Connection, Reply};
use rivermark_types::versions::{PREVIOUS, PREVIOUS_RELEASE, PROTOCOL_VERSION};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::cross_shard::StopOnDrop;
use crate::cluster::history::stream::{Stream, history_files, ok, save};
use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{self, exec, is_error};
use rivermark_tests::load::{Load, verify};
use rivermark_tests::releases::{Release, for_releases};

/// Entries that each writer must add around the replacement of each node.
const ENTRIES: u64 = 20;

/// Returns the directory that `RIVERMARK_RELEASES` names, or else the one that `cargo xtask releases` fills.
fn builds_directory() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let target = variable("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let directory = variable("RIVERMARK_RELEASES").unwrap_or_else(|| target.join("releases"));
    // A relative path starts at the repository's root, but tests run in their package's directory.
    rivermark_tests::root().join(directory)
}

/// Returns the executable of a release. A compressed one is unpacked into `scratch`.
fn executable(release: &Release, scratch: &Path) -> PathBuf {
    let plain = builds_directory().join(release.commit).join("rivermark");
    if plain.is_file() {
        return plain;
    }
    let compressed = plain.with_extension("zst");
    let unpacked = scratch.join("rivermark");
    assert!(
        compressed.is_file(),
        "the build of release {} is missing: neither {} nor rivermark.zst beside it exists. Run `cargo xtask \
         releases` and unset RIVERMARK_RELEASES, or set it to a directory that has the builds",
        release.commit,
        plain.display()
    );
    let program = fs::File::open(compressed).and_then(zstd::decode_all).expect("a zstd file");
    fs::write(&unpacked, program).expect("the directory is ours");
    fs::set_permissions(&unpacked, Permissions::from_mode(0o755)).expect("the file is ours");
    unpacked
}

fn is_previous(release: &Release) -> bool {
    release.protocol_version == PREVIOUS
}

/// Runs a test with the executable of each release that it applies to.
pub(crate) fn for_builds(applies: impl Fn(&Release) -> bool, test: impl Fn(&Path)) {
    for_releases(applies, |release| {
        let scratch = TempDir::new().expect("a temporary directory");
        test(&executable(release, scratch.path()));
    });
}

#[test]
fn command_lines_list_the_groups_of_earlier_and_later_releases() {
    for_builds(is_previous, list_groups_across_releases);
}

fn list_groups_across_releases(old: &Path) {
    let mut cluster = Cluster::start_build(old, 1, 1);
    let mut connection = cluster.connect(0);
    for line in ["XADD s 1 f v", "XGROUP CREATE s billing $", "XCLAIM s billing c 0 1 FORCE RETRYCOUNT 9"] {
        assert!(!keys::run(&mut connection, line).is_error(), "{line}");
    }
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    let lists = |build: &Path, text: &str| {
        let output = std::process::Command::new(build).args(["groups", "--address", &address]).output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(text))
    };
    cluster.wait_until("this command line lists the group", |_| lists(&binary(), "billing"));
    cluster.use_build(&binary());
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    cluster.wait_until("the group is failing", |_| lists(&binary(), "failing"));
    assert!(lists(old, "failing"));
}

#[test]
fn history_queues_and_migrated_slots_outlast_an_upgrade_and_a_downgrade_under_load() {
    for_builds(is_previous, upgrade_with_all_features);
}

fn upgrade_with_all_features(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 2);
    let mut kept = Stream::new("kept");
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs g 0 MKSTREAM");
    ok(&mut cluster.connect(0), "XGROUP SETPOLICY jobs g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead");
    let mut failed_jobs = 0;
    for (build, name, shards) in [(binary(), "upgraded", "3"), (old.to_owned(), "back", "2")] {
        kept.add(&cluster, 500);
        for node in 0..3 {
            save(&cluster, node);
        }
        assert!((0..3).all(|node| !history_files(&cluster, node).is_empty()), "{name}: no history");
        cluster.use_build(&build);
        for node in 0..3 {
            ok(&mut cluster.connect(node), "XADD jobs * n 1");
            ok(&mut cluster.connect(node), "XREADGROUP GROUP g c STREAMS jobs >");
            failed_jobs += 1;
            replace_under_load(&mut cluster, node, name);
            // With nodes of both releases.
            if node == 0 {
                expect_success(&cluster.operate(&["reshard", shards, "--wait-seconds", "120"]));
            }
            cluster.wait_until("each failed job is one dead letter", |cluster| {
                ok(&mut cluster.connect(node), "XLEN dead") == Reply::Integer(failed_jobs)
            });
            kept.verify(&cluster, node);
            cluster.assert_replicas_agree();
        }
    }
}

fn replace_under_load(cluster: &mut Cluster, node: u16, name: &str) {
    let others: Vec<u16> = (0..3).filter(|other| *other != node).map(|n| cluster.port(n)).collect();
    let load = Load::start(4, &others);
    load.wait_for_acks(ENTRIES);
    cluster.signal(node, Signal::TERM);
    cluster.restart(node);
    load.wait_for_acks(ENTRIES);
    let mut connection = cluster.connect(node);
    for (key, written) in load.finish() {
        assert_eq!(written.errors, Vec::<String>::new(), "{name}: node {node}: {key}");
        verify(&mut connection, &key, &written);
        keys::run(&mut connection, &format!("DEL {key}"));
    }
}

#[test]
fn an_old_router_stops_even_if_it_cannot_decode_the_users() {
    for_builds(|release| release.protocol_version == 2, start_old_router_beside_database_rules);
}

fn start_old_router_beside_database_rules(old: &Path) {
    let mut cluster = Cluster::start_build(old, 1, 1);
    cluster.use_build(&binary());
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    assert!(!keys::run(&mut cluster.connect(0), "ACL SETUSER ann db=1").is_error());
    // The router must not stop before it is seen to listen.
    cluster.signal(0, Signal::STOP);
    cluster.use_build(old);
    let router = cluster.start_router_with(|_| {});
    cluster.signal(0, Signal::CONT);
    cluster.wait_until("the router has stopped", |_| Connection::open(router).is_err());
}

/// Sends transactions over shards and scripts, and renames a stream back and forth, until it is told to stop. Returns its number of rounds.
fn work_across_shards(port: u16, is_over: &AtomicBool) -> i64 {
    let mut connection = Connection::open(port).expect("the node listens");
    let mut rounds = 0;
    while !is_over.load(Ordering::Relaxed) {
        let reply = exec(&mut connection, &["XADD {a}t * n 1".to_owned(), "XADD {b}t * n 1".to_owned()]);
        assert_eq!(reply.items().len(), 2, "{reply:?}");
        for line in [
            "RENAME {a}m {b}m",
            "XREADGROUP GROUP g c STREAMS {b}m 0",
            "RENAME {b}m {a}m",
            "DEL {a}x {b}x",
            "EVAL return(redis.call('XADD',KEYS[1],'*','n',1)) 1 {c}t",
        ] {
            let reply = keys::run(&mut connection, line);
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
        rounds += 1;
    }
    rounds
}

#[test]
fn an_old_router_and_work_across_shards_continue_during_an_upgrade() {
    for_builds(is_previous, upgrade_with_an_old_router);
}

fn upgrade_with_an_old_router(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    let router = cluster.start_router();
    cluster.wait_until("the router is known", |cluster| {
        (0..3).all(|node| cluster.status(node)["routers"][0].is_object())
    });
    keys::run(&mut cluster.connect(0), "XGROUP CREATE {a}m g 0 MKSTREAM");
    let mut rounds = 0;
    // The upgrade is not finished, so a node can go back.
    for (node, build) in [(0, binary()), (1, binary()), (2, binary()), (0, old.to_owned()), (0, binary())] {
        cluster.use_build(&build);
        let is_over = &AtomicBool::new(false);
        let port = cluster.port((node + 2) % 3);
        rounds += std::thread::scope(|scope| {
            let stop = StopOnDrop(is_over);
            let worker = scope.spawn(move || work_across_shards(port, is_over));
            let load = Load::start(2, &[router]);
            load.wait_for_acks(ENTRIES);
            cluster.signal(node, Signal::TERM);
            cluster.restart(node);
            load.wait_for_acks(10 * ENTRIES);
            for (key, written) in load.finish() {
                assert_eq!(written.errors, Vec::<String>::new(), "node {node}: {key}");
                verify(&mut cluster.connect(node), &key, &written);
                keys::run(&mut cluster.connect(node), &format!("DEL {key}"));
            }
            drop(stop);
            worker.join().expect("no panic")
        });
    }
    cluster.wait_until_healthy();
    for key in ["{a}t", "{b}t", "{c}t"] {
        assert_eq!(keys::run(&mut cluster.connect(0), &format!("XLEN {key}")), Reply::Integer(rounds));
    }
}

/// Starts a cluster of a release, and replaces its nodes by another build.
fn upgraded(old: &Path, new: &Path) -> Cluster {
    let mut cluster = Cluster::start_build(old, 3, 1);
    replace_all(&mut cluster, new);
    cluster
}

fn replace_all(cluster: &mut Cluster, build: &Path) {
    cluster.use_build(build);
    for node in 0..3 {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    }
}

fn wait_for_version(cluster: &Cluster, version: u32) {
    cluster.wait_until(&format!("every node reports version {version}"), |cluster| {
        (0..3).all(|node| {
            let info = ok(&mut cluster.connect(node), "INFO server").text().expect("a text");
            info.contains(&format!("rivermark_cluster_version:{version}\r\n"))
                && cluster.status(node)["cluster_version"] == version
                && cluster.metric(node, "rivermark_cluster_version") == f64::from(version)
        })
    });
}

#[test]
fn finish_upgrade_names_what_runs_an_earlier_release() {
    for_builds(is_previous, finish_upgrade);
}

fn finish_upgrade(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 1);
    let is_refused = |cluster: &Cluster, reason: &str| {
        let output = cluster.operate(&["finish-upgrade"]);
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains(reason)
    };
    assert!(is_refused(&cluster, "node 1 runs an earlier release"));
    cluster.use_build(&binary());
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    cluster
        .wait_until("an old node is named", |cluster| is_refused(cluster, "node 2 runs an earlier release"));
    cluster.use_build(old);
    let router = cluster.start_router();
    replace_all(&mut cluster, &binary());
    cluster.wait_until("the router is known", |cluster| cluster.status(0)["routers"][0].is_object());
    assert!(is_refused(&cluster, "router 100 runs an earlier release"));
    wait_for_version(&cluster, PREVIOUS);
    let _ = Connection::open(router).and_then(|mut connection| connection.command(&["SHUTDOWN"]));
    cluster.wait_until("the upgrade is complete", |cluster| {
        cluster.operate(&["finish-upgrade"]).status.success()
    });
    wait_for_version(&cluster, PROTOCOL_VERSION);
    assert!(expect_success(&cluster.operate(&["finish-upgrade"])).contains("already complete"));
}

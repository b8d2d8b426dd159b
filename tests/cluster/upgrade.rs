//! Nodes of earlier releases are upgraded one by one under load, and downgraded again.
//!
//! Only these tests need the builds of the releases, so they are a step of their own.

mod explicit;
mod values;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_tests::cluster::{binary, http_get};
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::cross_shard::StopOnDrop;
use crate::cluster::history::stream::{Stream, history_files, ok, save};
use crate::cluster::membership::nodes_with_replicas;
use rivermark_tests::cluster::expect_success;
use rivermark_tests::keys::{self, exec, is_error};
use rivermark_tests::load::{Load, verify};
use rivermark_tests::releases::{Release, for_releases, run};

/// Entries that each writer must add around the replacement of each node.
const ENTRIES: u64 = 20;

/// The directory that `RIVERMARK_RELEASES` names, or else the one that `cargo xtask releases` fills.
fn builds_directory() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let target = variable("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let directory = variable("RIVERMARK_RELEASES").unwrap_or_else(|| target.join("releases"));
    // A relative path starts at the repository's root, but tests run in their package's directory.
    rivermark_tests::root().join(directory)
}

/// The executable of a release. A compressed one is unpacked into `scratch`.
fn executable(release: &Release, scratch: &Path) -> PathBuf {
    let plain = builds_directory().join(release.commit).join("rivermark");
    if plain.is_file() {
        return plain;
    }
    let (compressed, unpacked) = (plain.with_extension("zst"), scratch.join("rivermark"));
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

/// Runs a test with the executable of each release that it applies to.
pub(crate) fn for_builds(applies: impl Fn(&Release) -> bool, test: impl Fn(&Path)) {
    for_releases(applies, |release| {
        let scratch = TempDir::new().expect("a temporary directory");
        test(&executable(release, scratch.path()));
    });
}

#[test]
fn a_new_command_is_refused_until_the_last_node_is_upgraded() {
    for_builds(|release| release.protocol_version == 1, upgrade_from_version_1);
}

fn upgrade_from_version_1(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    cluster.use_build(&binary());
    let upgrade = |cluster: &mut Cluster, node| {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    };
    let transact = |cluster: &Cluster| {
        crate::cluster::cross_shard::transact(&mut cluster.connect(0), 0, 0).expect("an answer")
    };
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
    crate::cluster::moves::assert_commands_wait_for_a_stream(&cluster);
    cluster.kill(2);
    assert!(!transact(&cluster).is_error(), "a node that is down holds nothing up");
}

#[test]
fn a_dead_node_is_replaced_before_the_cluster_can_store_goals() {
    for_builds(|release| release.protocol_version <= 2, replace_and_scale);
}

fn replace_and_scale(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    cluster.use_build(&binary());
    for node in 0..2 {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    }
    let refusal = |cluster: &Cluster| {
        String::from_utf8_lossy(&cluster.operate(&["scale", "--nodes", "4"]).stderr).into_owned()
    };
    assert!(refusal(&cluster).contains("node 3 runs an earlier release"), "{}", refusal(&cluster));
    cluster.kill(2);
    let new = cluster.start_node(4);
    expect_success(&cluster.operate(&["add-node", &format!("127.0.0.1:{}", new.http_port)]));
    let load = Load::start(4, &[cluster.port(0)]);
    let timed_out = cluster.operate(&["replace-node", "3", "4", "--wait-seconds", "0"]);
    assert!(String::from_utf8_lossy(&timed_out.stderr).contains("run the command again"));
    expect_success(&cluster.operate(&["replace-node", "3", "4"]));
    assert_eq!(nodes_with_replicas(&cluster), [1, 2, 4].into());
    cluster.start_again(2);
    expect_success(&cluster.operate(&["scale", "--nodes", "4", "--wait-seconds", "60"]));
    assert_eq!(nodes_with_replicas(&cluster), [1, 2, 3, 4].into());
    for (key, written) in load.finish() {
        assert_eq!(written.errors, Vec::<String>::new(), "{key}");
        verify(&mut cluster.connect(2), &key, &written);
    }
    cluster.assert_replicas_agree();
}

#[test]
fn a_leader_of_an_earlier_release_does_not_ignore_a_search_filter() {
    for_builds(|release| release.protocol_version == 2, search_beside_old_leaders);
}

fn search_beside_old_leaders(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    let mut connection = cluster.connect(1);
    for (stream, value) in (0..20).flat_map(|stream| [(stream, "wanted"), (stream, "other")]) {
        assert!(!keys::run(&mut connection, &format!("XADD s{stream} * f {value}")).is_error());
    }
    cluster.use_build(&binary());
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    let get = |route: &str| {
        serde_json::from_str::<serde_json::Value>(&http_get(cluster.http_port(0), route).ok()?).ok()
    };
    cluster.wait_until("an upgraded follower answers for an old leader", |_| {
        let mut results =
            (0..20).filter_map(|stream| get(&format!("/v1/search?stream=s{stream}&where=f=wanted")));
        results.any(|found| {
            let entries = found["entries"].as_array().expect("entries");
            assert!(entries.iter().all(|entry| entry["fields"][0][1] == "wanted"), "{found}");
            entries.len() == 1 && found["gaps"].to_string().contains("runs a different release")
        })
    });
    cluster.wait_until("the old nodes are named as missing", |_| {
        get("/v1/clients")
            .is_some_and(|clients| clients["gaps"].to_string().matches("different release").count() == 2)
    });
}

#[test]
fn command_lines_list_the_groups_of_earlier_and_later_releases() {
    for_builds(|release| release.protocol_version == 2, list_groups_across_releases);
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
    assert!(lists(old, "billing"));
}

#[test]
fn nodes_are_upgraded_one_by_one_under_load_and_go_back_until_history_begins() {
    // In the first release, `maxmemory` limits the memory of the process.
    for_builds(|release| release.protocol_version == 1, |old| upgrade_and_downgrade(old, false));
    for_builds(|release| release.protocol_version == 2, |old| upgrade_and_downgrade(old, true));
}

#[test]
fn history_queues_and_migrated_slots_outlast_an_upgrade_and_a_downgrade_under_load() {
    for_builds(|release| release.protocol_version >= 8, upgrade_with_all_features);
}

fn upgrade_with_all_features(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 2);
    let mut kept = Stream::new("kept");
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs g 0 MKSTREAM");
    ok(&mut cluster.connect(0), "XGROUP SETPOLICY jobs g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead");
    let mut failed_jobs = 0;
    for (build, name, shards) in [(binary(), "upgraded", "3"), (old.to_owned(), "back", "2")] {
        kept.add(&cluster, 500);
        (0..3).for_each(|node| save(&cluster, node));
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

fn upgrade_and_downgrade(old: &Path, compares_maxmemory: bool) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    let mut kept = Stream::new("kept");
    kept.add(&cluster, 500);
    for (build, name) in [(binary(), "upgraded"), (old.to_owned(), "back")] {
        cluster.use_build(&build);
        (0..3).for_each(|node| replace_under_load(&mut cluster, node, name));
        kept.add(&cluster, 500);
        // The release has to read the snapshots of the upgraded nodes.
        (0..3).for_each(|node| save(&cluster, node));
        kept.verify(&cluster, 0);
        assert!((0..3).all(|node| history_files(&cluster, node).is_empty()), "{name}: history has begun");
    }
    let accepted = compares_maxmemory.then(|| entries_within_maxmemory(&cluster));
    cluster.kill_all();
    cluster.use_build(&binary());
    cluster.restart_all();
    begin_history_and_kill(&mut cluster, &kept);
    if let Some(accepted) = accepted {
        assert_eq!(entries_within_maxmemory(&cluster), accepted);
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

/// Kills all nodes under load, right after the setting that begins history.
fn begin_history_and_kill(cluster: &mut Cluster, kept: &Stream) {
    let set = |cluster: &Cluster| ok(&mut cluster.connect(0), "CONFIG SET history-memory 16mb");
    let load = Load::start(4, &[cluster.port(0), cluster.port(1)]);
    load.wait_for_acks(ENTRIES);
    set(cluster);
    cluster.kill_all();
    cluster.restart_all();
    // CONFIG SET does not outlast a restart.
    set(cluster);
    for node in 0..3 {
        cluster.wait_until("the entries from before the upgrade are in files", |cluster| {
            save(cluster, node);
            kept.find(cluster, node, 1).is_some() && kept.find(cluster, node, 1000).is_some()
        });
    }
    cluster.kill_all();
    cluster.restart_all();
    kept.verify(cluster, 2);
    for (key, written) in load.finish() {
        verify(&mut cluster.connect(2), &key, &written);
    }
    assert!((0..3).any(|node| cluster.metric(node, "rivermark_history_cache_misses_total") > 0.0));
    cluster.assert_replicas_agree();
    (0..4).for_each(|number| drop(ok(&mut cluster.connect(0), &format!("DEL load:{number}"))));
}

/// How many entries a new stream takes before `maxmemory` refuses one.
fn entries_within_maxmemory(cluster: &Cluster) -> usize {
    let set = |limit: &str| {
        (0..3)
            .for_each(|node| drop(ok(&mut cluster.connect(node), &format!("CONFIG SET maxmemory {limit}"))));
    };
    // A leader counts the other replicas of its node, which may not have applied the last deletions yet.
    cluster.assert_replicas_agree();
    set("2mb");
    let (mut connection, value) = (cluster.connect(0), "x".repeat(3000));
    // In the shard of the only other stream, so that it does not matter when the shards learn of each other.
    let mut add =
        |number: usize| keys::run(&mut connection, &format!("XADD {{kept}}full {number}-1 f {value}"));
    let refused = (0..1000).map(|number| (number, add(number))).find(|(_, reply)| reply.is_error());
    let (accepted, refusal) = refused.expect("maxmemory refuses an entry");
    assert!(accepted > 0 && is_error(&refusal, "OOM"), "entry {accepted}: {refusal:?}");
    set("0");
    ok(&mut connection, "DEL {kept}full");
    accepted
}

#[test]
fn a_marked_secret_and_jobs_with_printed_times_outlive_the_upgrade() {
    for_builds(|release| release.protocol_version == 2, upgrade_with_marked_secret_and_jobs);
}

fn upgrade_with_marked_secret_and_jobs(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 1);
    cluster.kill_all();
    let secret = cluster.data().join("cluster-secret");
    fs::write(&secret, "\u{feff}saved-by-an-editor-on-windows\r\n").expect("written");
    cluster.run_dev(1);
    // Raises the cluster's version above the first, as any backup does.
    run(Command::new(old).args(["backup", "-", "--address", &format!("127.0.0.1:{}", cluster.http_port(0))]));
    let added = cluster.connect(0).command(&["XADD", "jobs", "*", "run_at", "2026-02-09 10:00:00 UTC"]);
    assert!(!added.expect("an answer").is_error());
    let due = |cluster: &Cluster| {
        let reply = exec(&mut cluster.connect(0), &["XRANGEBYSCORE jobs - +".to_owned()]);
        reply.items()[0].items().len()
    };
    cluster.use_build(&binary());
    for node in 0..3 {
        assert_eq!(due(&cluster), 0, "replicas of both releases apply the transaction");
        cluster.assert_replicas_agree();
        assert!(is_error(&keys::run(&mut cluster.connect(0), "ACL SETUSER ann db=1"), "ERR"));
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
        assert!(cluster.operate(&["rebalance"]).status.success());
    }
    cluster.wait_until("the job is due", |cluster| due(cluster) == 1);
    fs::write(&secret, "saved-by-an-editor-on-windows").expect("written");
    cluster.signal(0, Signal::TERM);
    cluster.restart(0);
    assert_eq!(due(&cluster), 1);
    cluster.assert_replicas_agree();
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
fn an_old_router_and_work_across_shards_continue_during_an_upgrade() {
    for_builds(|release| release.protocol_version >= 2, upgrade_with_an_old_router);
}

fn upgrade_with_an_old_router(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    let router = cluster.start_router();
    cluster.wait_until("the router is known", |cluster| {
        (0..3).all(|node| cluster.status(node)["routers"][0].is_object())
    });
    keys::run(&mut cluster.connect(0), "XGROUP CREATE {a}m g 0 MKSTREAM");
    let mut rounds = 0;
    // While the old router is there, the upgrade is not completed, so a node can go back.
    for (node, build) in [(0, binary()), (1, binary()), (2, binary()), (0, old.to_owned()), (0, binary())] {
        cluster.use_build(&build);
        let (is_over, port) = (&AtomicBool::new(false), cluster.port((node + 2) % 3));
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
    for key in ["{a}t", "{b}t"] {
        assert_eq!(keys::run(&mut cluster.connect(0), &format!("XLEN {key}")), Reply::Integer(rounds));
    }
}

#[test]
fn the_guarantees_of_version_3_begin_with_the_last_upgraded_node() {
    for_builds(|release| release.protocol_version == 2, upgrade_from_version_2);
}

fn upgrade_from_version_2(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    keys::run(&mut cluster.connect(0), "XGROUP CREATE {a}m g 0 MKSTREAM");
    cluster.use_build(&binary());
    for node in 0..2 {
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    }
    for asked in [0, 2] {
        cluster.wait_until("a half-upgraded cluster is degraded", |cluster| {
            let status = cluster.status(asked);
            let findings = &status["findings"];
            status["health"] == "degraded" && findings[0]["kind"] == "versions" && findings[1].is_null()
        });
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
    crate::cluster::moves::assert_commands_wait_for_a_stream(&cluster);
}

#[test]
fn policies_and_counts_begin_with_the_last_upgraded_node() {
    for_builds(|release| release.protocol_version == 2, upgrade_with_pending_entries);
}

fn upgrade_with_pending_entries(old: &Path) {
    const SET_POLICY: &str = "XGROUP SETPOLICY jobs g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead";
    let mut cluster = Cluster::start_build(old, 3, 3);
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs g 0 MKSTREAM");
    (1..=5).for_each(|ms| drop(ok(&mut cluster.connect(0), &format!("XADD jobs {ms} n {ms}"))));
    cluster.use_build(&binary());
    for node in 0..3 {
        if node == 2 {
            let mut upgraded = cluster.connect(0);
            ok(&mut upgraded, "XREADGROUP GROUP g c COUNT 2 STREAMS jobs >");
            let in_transaction = exec(&mut upgraded, &["XINFO POLICY jobs g".to_owned()]);
            for refusal in [keys::run(&mut upgraded, SET_POLICY), in_transaction] {
                assert!(
                    is_error(&refusal, "ERR") && format!("{refusal:?}").contains("node 3"),
                    "{refusal:?}"
                );
            }
        }
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
    }
    let mut connection = cluster.connect(0);
    cluster.wait_until("the policy is set", |_| !is_error(&keys::run(&mut connection, SET_POLICY), "ERR"));
    cluster.wait_until("both entries are letters", |_| ok(&mut connection, "XLEN dead") == Reply::Integer(2));
    ok(&mut connection, "XTRIM jobs MAXLEN 1");
    let Reply::Array(info) = ok(&mut connection, "XINFO POLICY jobs g") else { panic!("no map") };
    assert_eq!(info.last(), Some(&Reply::Integer(2)), "missed");
    cluster.assert_replicas_agree();
}

/// A cluster of a release with version 2, whose nodes have since been replaced by another build.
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

fn set_pipeline_order(cluster: &Cluster) {
    cluster.wait_until("the setting is accepted", |cluster| {
        !keys::run(&mut cluster.connect(0), "CONFIG SET pipeline-order strict").is_error()
    });
}

#[test]
fn a_feature_of_an_intermediate_version_completes_the_whole_upgrade() {
    for_builds(
        |release| release.protocol_version == 2,
        |old| {
            let cluster = upgraded(old, &binary());
            wait_for_version(&cluster, 2);
            set_pipeline_order(&cluster);
            wait_for_version(&cluster, 9);
        },
    );
}

#[test]
fn a_cluster_that_was_left_at_an_intermediate_version_rises_by_itself() {
    let left_by = |old: &Path, next: &Path| {
        let mut cluster = upgraded(old, next);
        set_pipeline_order(&cluster);
        let info = ok(&mut cluster.connect(0), "INFO everything").text().expect("a text");
        assert!(info.contains("history_enabled:0"), "{info}");
        replace_all(&mut cluster, &binary());
        wait_for_version(&cluster, 8);
    };
    for_builds(
        |release| release.protocol_version == 2,
        |old| for_builds(|release| release.commit == "f92eeea", |next| left_by(old, next)),
    );
}

#[test]
fn a_refused_policy_does_not_complete_the_upgrade() {
    for_builds(|release| release.protocol_version == 2, refuse_policies);
}

fn refuse_policies(old: &Path) {
    let cluster = upgraded(old, &binary());
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs g 0 MKSTREAM");
    let lines = [
        "XGROUP SETPOLICY missing g ACKWAIT 100",
        "XGROUP SETPOLICY jobs missing ACKWAIT 100",
        "XGROUP SETPOLICY jobs g PREFETCH 1",
        "XGROUP SETPOLICY jobs g ACKWAIT 100 MAXDELIVER 1",
        "XGROUP SETPOLICY jobs g ACKWAIT 100 DEADLETTER jobs",
        "XCFGSET missing RETAIN-AGE 10",
    ];
    let replies = || lines.map(|line| keys::run(&mut cluster.connect(0), line));
    let before = replies();
    assert!(before.iter().all(Reply::is_error), "{before:?}");
    assert_eq!(cluster.status(0)["cluster_version"], 2);
    set_pipeline_order(&cluster);
    assert_eq!(replies(), before, "the shard refuses them in the same words");
}

#[test]
fn an_order_field_for_an_existing_policy_completes_the_upgrade() {
    for_builds(|release| release.protocol_version == 8, add_order_field);
}

fn add_order_field(old: &Path) {
    let cluster = upgraded(old, &binary());
    let policy = |options: &str| ok(&mut cluster.connect(0), &format!("XGROUP SETPOLICY s g {options}"));
    ok(&mut cluster.connect(0), "XGROUP CREATE s g 0 MKSTREAM");
    policy("ACKWAIT 100");
    wait_for_version(&cluster, 8);
    policy("ORDERFIELD k");
    wait_for_version(&cluster, 9);
}

#[test]
fn a_cluster_stays_at_version_8_until_its_upgrade_is_finished() {
    for_builds(|release| release.protocol_version == 8, stay_at_version_8);
}

fn stay_at_version_8(old: &Path) {
    let cluster = upgraded(old, &binary());
    let has_hint = || cluster.status(0)["hints"].to_string().contains("upgrade-unfinished");
    set_pipeline_order(&cluster);
    for line in ["XGROUP CREATE s g 0 MKSTREAM", "XGROUP SETPOLICY s g ACKWAIT 100", "WATCH s", "COPY s t"] {
        ok(&mut cluster.connect(0), line);
    }
    for refused in
        ["XCFGSET missing FULL-ERROR 1", "XNACK s missing FAIL IDS 1 1 DELAY 1", "XINFO POLICY s g ACCOUNT"]
    {
        let words: Vec<_> = refused.split(' ').collect();
        assert!(cluster.connect(0).command(&words).expect("a reply").is_error(), "{refused}");
    }
    wait_for_version(&cluster, 8);
    assert!(has_hint());
    let mut client = cluster.connect(0);
    let mut run = |line: &str| rivermark_tests::keys::run(&mut client, line);
    run("XADD owned 1 n 1");
    run("XGROUP CREATE owned g 0");
    run("XGROUP SETPOLICY owned g ACKWAIT 3600000 DEADLETTER {owned}dead");
    run("XREADGROUP GROUP g ann STREAMS owned >");
    expect_success(&cluster.operate(&["finish-upgrade"]));
    run("XTRIM owned MAXLEN 0");
    run("XNACK owned g FAIL IDS 1 1");
    assert_eq!(
        run("XLEN {owned}dead"),
        Reply::Integer(1),
        "a group owns its jobs as soon as the command returns"
    );
    wait_for_version(&cluster, 10);
    assert!(!has_hint());
    cluster.assert_replicas_agree();
}

#[test]
fn finish_upgrade_sees_a_router_of_every_release() {
    for_builds(|release| release.protocol_version != 2, finish_upgrade_beside_a_router);
}

fn finish_upgrade_beside_a_router(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 1);
    cluster.start_router();
    replace_all(&mut cluster, &binary());
    let output = cluster.operate(&["finish-upgrade"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("router 100 runs an earlier"), "{output:?}");
}

#[test]
fn finish_upgrade_names_what_runs_an_earlier_release() {
    for_builds(|release| release.protocol_version == 2, finish_upgrade);
}

fn finish_upgrade(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 1);
    let is_refused = |cluster: &Cluster, reason: &str| {
        let output = cluster.operate(&["finish-upgrade"]);
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains(reason)
    };
    assert!(is_refused(&cluster, "the node at this address runs an earlier release"));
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
    wait_for_version(&cluster, 2);
    let _ = Connection::open(router).and_then(|mut connection| connection.command(&["SHUTDOWN"]));
    cluster.wait_until("the upgrade is complete", |cluster| {
        cluster.operate(&["finish-upgrade"]).status.success()
    });
    wait_for_version(&cluster, 10);
    assert!(expect_success(&cluster.operate(&["finish-upgrade"])).contains("already complete"));
}

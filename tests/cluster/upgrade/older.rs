//! Clusters from before the previous release: no rolling upgrade, but their data directories open.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use super::*;

#[test]
fn a_majority_on_this_release_raises_an_older_cluster() {
    for_builds(|release| !is_previous(release), raise_without_one_node);
}

fn raise_without_one_node(old: &Path) {
    let mut cluster = Cluster::start_build(old, 3, 3);
    let mut kept = Stream::new("kept");
    kept.add(&cluster, 500);
    ok(&mut cluster.connect(0), "XGROUP CREATE jobs g 0 MKSTREAM");
    for ms in 1..=5 {
        ok(&mut cluster.connect(0), &format!("XADD jobs {ms} run_at 2026-02-09T10:00:00Z"));
    }
    ok(&mut cluster.connect(0), "XREADGROUP GROUP g c COUNT 2 STREAMS jobs >");
    assert_is_refused(&mut cluster, old);

    cluster.kill_all();
    cluster.use_build(&binary());
    cluster.start_again(0);
    cluster.start_again(1);
    cluster.wait_until("two nodes serve", |cluster| {
        let reply = Connection::open(cluster.port(0))
            .and_then(|mut connection| connection.command(&["SET", "k", "v"]));
        reply.is_ok_and(|reply| !reply.is_error())
    });
    assert_eq!(cluster.status(0)["cluster_version"], PREVIOUS);
    let mut connection = cluster.connect(0);
    assert_shards_have_version_11(&mut connection);
    ok(&mut connection, "XGROUP SETPOLICY jobs g ACKWAIT 100 MAXDELIVER 1 DEADLETTER dead");
    cluster.wait_until("both pending entries are dead letters", |_| {
        ok(&mut connection, "XLEN dead") == Reply::Integer(2)
    });

    assert_old_node_serves_nobody(&mut cluster, old);

    cluster.restart(2);
    wait_for_version(&cluster, PREVIOUS);
    for node in 0..3 {
        cluster.wait_until("the entries from before the upgrade are in files", |cluster| {
            save(cluster, node);
            kept.find(cluster, node, 1).is_some()
        });
    }
    cluster.kill_all();
    cluster.restart_all();
    kept.verify(&cluster, 2);
    cluster.assert_replicas_agree();
    crate::cluster::moves::assert_commands_wait_for_a_stream(&cluster);
}

/// Checks that a small set counts 92 bytes, as it does from that version on. The tags are those of three shards.
fn assert_shards_have_version_11(connection: &mut Connection) {
    for tag in ["a", "b", "c"] {
        ok(connection, &format!("SADD {{{tag}}}set x y z"));
        assert_eq!(ok(connection, &format!("MEMORY USAGE {{{tag}}}set")), Reply::Integer(92), "{tag}");
        ok(connection, &format!("DEL {{{tag}}}set"));
    }
}

#[test]
fn scripts_in_the_log_of_0_5_0_are_replayed_and_new_ones_publish() {
    const SCRIPT: &str = "EVAL return({redis.call('TIME'),redis.call('INCR',KEYS[1]),redis.call('PUBLISH','news','hello')}) 1 runs";
    let replay = |old: &Path| {
        let mut cluster = Cluster::start_build(old, 3, 1);
        for node in 0..3 {
            ok(&mut cluster.connect(node), SCRIPT);
        }
        cluster.kill_all();
        cluster.use_build(&binary());
        cluster.restart_all();
        let mut subscriber = cluster.connect(1);
        ok(&mut subscriber, "SUBSCRIBE news");
        assert_eq!(ok(&mut cluster.connect(0), SCRIPT).items()[1], Reply::Integer(4));
        assert_eq!(subscriber.reply().expect("a message").items()[2].text().as_deref(), Some("hello"));
        cluster.assert_replicas_agree();
    };
    for_builds(|release| release.protocol_version == 10, replay);
}

#[test]
fn the_upgrade_to_the_previous_release_must_be_finished() {
    let go_through = |older: &Path, previous: &Path| {
        let mut cluster = upgraded(older, previous);
        assert_is_refused(&mut cluster, previous);
        let address = format!("127.0.0.1:{}", cluster.http_port(0));
        cluster.wait_until("the previous release finishes its upgrade", |_| {
            let output =
                Command::new(previous).args(["cluster", "finish-upgrade", "--address", &address]).output();
            output.is_ok_and(|output| output.status.success())
        });
        replace_all(&mut cluster, &binary());
        wait_for_version(&cluster, PREVIOUS);
    };
    for_builds(
        |release| release.protocol_version == PREVIOUS - 1,
        |older| for_builds(is_previous, |previous| go_through(older, previous)),
    );
}

/// Starts the third node on its old release for a while. It may exit, or run without reaching any shard.
fn assert_old_node_serves_nobody(cluster: &mut Cluster, old: &Path) {
    let mut node = Command::new("timeout")
        .args(["--signal=KILL", "--foreground", "4"])
        .arg(old)
        .args(["server", "--config"])
        .arg(cluster.data().join("node-3.toml"))
        .stderr(Stdio::null())
        .spawn()
        .expect("it runs");
    while node.try_wait().expect("it is a child").is_none() {
        let reply = Connection::open(cluster.port(2))
            .and_then(|mut connection| connection.command(&["XADD", "late", "*", "f", "v"]));
        assert!(reply.as_ref().map_or(true, Reply::is_error), "{reply:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Tries to start the third node on this release, and then starts it on its own release again.
fn assert_is_refused(cluster: &mut Cluster, own: &Path) {
    cluster.signal(2, Signal::TERM);
    cluster.wait_for_exit(2);
    let directory = cluster.data().join("node-3");
    let before = files_in(&directory);
    let output = Command::new("timeout")
        .arg("30")
        .arg(binary())
        .args(["server", "--config"])
        .arg(directory.with_extension("toml"))
        .output()
        .expect("it runs");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1)
            && printed.contains(&format!("upgrade all nodes to {PREVIOUS_RELEASE} first")),
        "{output:?}"
    );
    assert_eq!(files_in(&directory), before);
    cluster.use_build(own);
    cluster.restart(2);
}

/// Returns the checksum of each file, except for the lock and the cache, which hold no data.
fn files_in(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("readable").path();
        if path.ends_with("cache") || path.ends_with("lock") {
            continue;
        }
        if path.is_dir() {
            files.extend(files_in(&path));
        } else {
            files.insert(path.clone(), crc32c::crc32c(&fs::read(&path).expect("readable")));
        }
    }
    files
}

#[test]
fn maxmemory_holds_as_many_entries_as_before_history() {
    let compare = |old: &Path| {
        let mut cluster = Cluster::start_build(old, 3, 3);
        Stream::new("kept").add(&cluster, 500);
        let accepted = entries_within_maxmemory(&cluster);
        cluster.kill_all();
        cluster.use_build(&binary());
        cluster.restart_all();
        assert_eq!(entries_within_maxmemory(&cluster), accepted);
    };
    for_builds(|release| release.protocol_version == 2, compare);
}

/// Returns how many entries a new stream takes before `maxmemory` refuses one.
fn entries_within_maxmemory(cluster: &Cluster) -> usize {
    let set = |limit: &str| {
        for node in 0..3 {
            drop(ok(&mut cluster.connect(node), &format!("CONFIG SET maxmemory {limit}")));
        }
    };
    // A leader counts the other replicas of its node, which may not have applied the last deletions yet.
    cluster.assert_replicas_agree();
    set("2mb");
    let mut connection = cluster.connect(0);
    let value = "x".repeat(3000);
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

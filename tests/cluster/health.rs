//! How the status reports lost writes, and what "healthy" guarantees.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;
use serde_json::Value;

use rivermark_tests::keys::run;

fn finding(cluster: &Cluster, kind: &str) -> Option<Value> {
    cluster.status(0)["findings"].as_array()?.iter().find(|finding| finding["kind"] == kind).cloned()
}

fn copy(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .args(["-a", "--sparse=always"])
            .args([from, to])
            .status()
            .expect("cp runs")
            .success()
    );
}

/// Runs `write` while only nodes 0 and 1 are up, and then starts nodes 1 and 2 without it: node 1 is restored from an
/// earlier copy. Node 0, which alone has the write, stays down.
fn lose_a_write(cluster: &mut Cluster, write: impl FnOnce(&Cluster)) {
    cluster.wait_until_healthy();
    let restored = cluster.data().join("node-2");
    let kept = cluster.data().join("copy");
    cluster.kill(2);
    cluster.signal(1, Signal::STOP);
    copy(&restored, &kept);
    cluster.signal(1, Signal::CONT);
    write(cluster);
    // Long enough for node 0 to save the topology and the commit.
    std::thread::sleep(Duration::from_secs(2));
    cluster.kill_all();
    fs::remove_dir_all(&restored).and_then(|()| fs::rename(&kept, &restored)).expect("restored");
    cluster.start_again(1);
    cluster.restart(2);
}

#[test]
fn the_majoritys_users_prevail_over_lost_ones() {
    for lost_changes in [1, 3] {
        let mut cluster = Cluster::start(3, 1);
        run(&mut cluster.connect(0), "ACL SETUSER fired on >pw +@all");
        lose_a_write(&mut cluster, |cluster| {
            for number in 0..lost_changes {
                assert!(!run(&mut cluster.connect(0), &format!("ACL SETUSER lost-{number} on")).is_error());
            }
        });
        cluster.wait_until("the user is deleted", |cluster| {
            !run(&mut cluster.connect(2), "ACL DELUSER fired").is_error()
        });

        cluster.restart(0);
        cluster.wait_until("the loss is reported", |cluster| finding(cluster, "writes-lost").is_some());
        cluster.wait_until("only the default user is left on every node", |cluster| {
            (0..3).all(|node| run(&mut cluster.connect(node), "ACL USERS").items().len() == 1)
        });
        assert!((0..3).all(|node| run(&mut cluster.connect(node), "AUTH fired pw").is_error()));
    }
}

#[test]
fn lost_writes_are_reported_until_their_file_is_removed_and_can_be_sent_again() {
    let mut cluster = Cluster::start(3, 1);
    run(&mut cluster.connect(0), "XADD s * n first");
    lose_a_write(&mut cluster, |cluster| {
        let added = run(&mut cluster.connect(0), "XADD s * n precious");
        assert!(!added.is_error(), "{added:?}");
    });
    cluster.wait_until("the others go on", |cluster| {
        !run(&mut cluster.connect(2), "XADD t * n later").is_error()
    });
    assert_eq!(run(&mut cluster.connect(2), "XLEN s"), Reply::Integer(1));

    std::thread::sleep(Duration::from_secs(1));
    cluster.kill_all();
    let mut backup = Command::new(binary());
    backup.arg("backup").arg(cluster.data().join("both.backup"));
    let backup = backup
        .arg("--folder")
        .arg(cluster.data().join("node-1"))
        .arg("--folder")
        .arg(cluster.data().join("node-2"))
        .output();
    assert!(
        String::from_utf8_lossy(&backup.expect("the binary runs").stderr).contains("Back it up separately")
    );
    cluster.start_again(1);
    cluster.restart(2);
    // The restored node has restarted, and learns from the idle leader's commits that it is part of a majority.
    std::thread::sleep(Duration::from_secs(4));

    cluster.restart(0);
    let is_the_only_finding = |cluster: &Cluster| {
        let findings = cluster.doctor(2).map(|report| report["findings"].clone()).unwrap_or_default();
        findings[0]["kind"] == "writes-lost" && findings[1].is_null()
    };
    cluster.wait_until("the replica is rebuilt, and the loss is reported", is_the_only_finding);
    cluster.kill(0);
    cluster.restart(0);
    cluster.wait_until("the loss is reported after a restart", is_the_only_finding);
    let status = cluster.status(0);
    let found = finding(&cluster, "writes-lost").expect("reported");
    let file = status["nodes"][0]["lost_files"][0]["path"].as_str().expect("a path");
    assert_eq!((&found["shard"], &found["node"]), (&1.into(), &1.into()));
    assert!(found["advice"].as_str().expect("text").contains(&format!("rivermark lost-writes {file}")));
    assert!(fs::read_to_string(cluster.data().join("node-1.log")).expect("a log").contains(file));
    assert_eq!(cluster.operate(&["status", "--exit-code"]).status.code(), Some(1));

    let printed = Command::new(binary()).args(["lost-writes", file]).output().expect("the binary runs");
    let line = String::from_utf8(printed.stdout).expect("text");
    assert_eq!(line, "XADD \"s\" * \"n\" \"precious\"\n");
    run(&mut cluster.connect(0), line.trim_end().replace('"', "").as_str());
    assert_eq!(run(&mut cluster.connect(2), "XLEN s"), Reply::Integer(2));
    fs::remove_file(file).expect("removed");
    cluster.wait_until_healthy();
}

#[test]
fn any_node_may_die_as_soon_as_the_status_is_healthy_after_a_lost_disk() {
    let mut cluster = Cluster::start(3, 6);
    for round in 0..4 {
        cluster.kill(0);
        cluster.wait_for_exit(0);
        fs::remove_dir_all(cluster.data().join("node-1")).expect("removed");
        cluster.start_again(0);
        // The window is short, so there is no pause between two requests.
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut statuses =
            std::iter::repeat_with(|| cluster.status(2)).take_while(|_| Instant::now() < deadline);
        let healthy = statuses.find(|status| status["healthy"] == true).expect("the cluster recovers");
        cluster.kill(1);
        for shard in healthy["shards"].as_array().expect("a list") {
            for replica in shard["replicas"].as_array().expect("a list") {
                let membership = &replica["membership"];
                let voters = membership["voters"].as_array().map(Vec::len);
                assert!(membership["is_committed"] == true && voters == Some(3), "round {round}: {shard}");
            }
        }
        // This needs a leader of every shard.
        assert_eq!(run(&mut cluster.connect(2), "DBSIZE"), Reply::Integer(0), "round {round}");
        cluster.restart(1);
        cluster.wait_until_healthy();
    }
}

#[test]
fn the_exit_code_of_the_status_is_2_if_no_node_answers() {
    let mut cluster = Cluster::start(1, 1);
    cluster.wait_until_healthy();
    assert_eq!(cluster.operate(&["status", "--exit-code"]).status.code(), Some(0), "one replica is healthy");
    cluster.kill_all();
    let output = cluster.operate(&["status", "--exit-code"]);
    assert_eq!((output.status.code(), output.stderr.is_empty()), (Some(2), false));
    assert_eq!(cluster.operate(&["status"]).status.code(), Some(1));
}

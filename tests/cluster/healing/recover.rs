//! `rivermark cluster recover`, and a backup while a shard is down.

use std::fs;
use std::process::{Command, Output};

use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::keys::{exec, key_in, run};
use rivermark_tests::{Cluster, Connection, Reply};

use super::{has_copies, holders, items, kinds, refusal};
use crate::cluster::history::stream::ok;

fn backup(cluster: &Cluster, arguments: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(["backup", "--address", &format!("127.0.0.1:{}", cluster.http_port(0))]);
    command
        .arg("--into-directory")
        .arg(cluster.data().join("backups"))
        .args(arguments)
        .output()
        .expect("it runs")
}

fn recover(cluster: &Cluster, shard: &str) -> String {
    expect_success(&cluster.operate(&["recover", shard, "--accept-data-loss", "--wait-seconds", "30"]))
}

fn add_to_both(connection: &mut Connection, [one, other]: [&String; 2]) {
    let reply = exec(connection, &[format!("XADD {one} * f v"), format!("XADD {other} * f v")]);
    assert!(reply.items().len() == 2 && !reply.items().iter().any(Reply::is_error), "{reply:?}");
}

fn length(cluster: &Cluster, key: &str) -> Reply {
    run(&mut cluster.connect(0), &format!("XLEN {key}"))
}

#[test]
fn shards_that_have_lost_two_disks_are_saved_around_and_then_recovered_with_all_that_is_left() {
    let mut cluster = Cluster::start(6, 6);
    let mut connection = cluster.connect(0);
    let keys: Vec<String> = (1..=6).map(|shard| key_in(&mut connection, shard, 6)).collect();
    for at in 0..6 {
        add_to_both(&mut connection, [&keys[at], &keys[(at + 1) % 6]]);
    }
    assert!(refusal(&cluster.operate(&["recover", "3", "--accept-data-loss"])).contains("needs no recovery"));
    let old = cluster.data().join("backups/rivermark-20200101T000000Z.backup");
    fs::create_dir(cluster.data().join("backups")).and_then(|()| fs::write(&old, "")).expect("files of ours");
    let full = cluster.data().join("backups/rivermark-20200102T000000Z.backup");
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    let full = full.to_str().expect("UTF-8");
    let back_up = |arguments: &[&str]| {
        Command::new(binary())
            .args(["backup", "--address", &address])
            .args(arguments)
            .output()
            .expect("it runs")
    };
    expect_success(&back_up(&[full]));
    let last_backup = cluster.status(0)["last_backup_ms"].clone();
    cluster.assert_replicas_agree();
    // Node 5 loses its disk, and node 6 its machine.
    for node in 4..6 {
        cluster.kill(node);
    }
    cluster.wait_for_exit(4);
    fs::remove_dir_all(cluster.data().join("node-5")).expect("a data directory");
    cluster.start_again(4);
    cluster.wait_until("the status names the fix", |it| {
        it.status(0).to_string().contains("`rivermark cluster recover 4`")
    });

    assert!(
        refusal(&backup(&cluster, &["--keep-days", "1", "--wait-seconds", "1"])).contains("add --partial")
    );
    let saved = backup(&cluster, &["--keep-days", "1", "--partial"]);
    assert!(saved.status.success() && old.exists(), "{saved:?}");
    assert_eq!(
        String::from_utf8_lossy(&saved.stderr).matches("it lacks the streams of shard").count(),
        2,
        "{saved:?}"
    );
    assert_eq!(cluster.status(0)["last_backup_ms"], last_backup);
    let incremental = back_up(&["--partial", "--since", full, &format!("{full}.next")]);
    assert!(refusal(&incremental).contains("leave out --since"), "{incremental:?}");

    let warning = refusal(&cluster.operate(&["recover", "3"]));
    assert!(warning.contains("is on node 4") && warning.contains("explicit ids can recur"), "{warning}");
    for shard in ["3", "4"].into_iter() {
        drop(recover(&cluster, shard));
    }
    for at in 0..6 {
        add_to_both(&mut connection, [&keys[at], &keys[(at + 1) % 6]]);
    }
    for key in keys.iter() {
        assert_eq!(length(&cluster, key), Reply::Integer(4), "{key}");
    }
    expect_success(&cluster.operate(&["remove-node", "6"]));
    cluster.wait_until("all shards have three copies", |it| has_copies(it, 3));
    cluster.wait_until_healthy();
    assert_eq!(items(&cluster.status(0)["recoveries"]).map(|it| &it["shard"]).collect::<Vec<_>>(), [3, 4]);
    expect_success(&backup(&cluster, &[]));
}

#[test]
fn old_voters_that_return_save_what_the_survivor_lacked_and_are_rebuilt() {
    let mut cluster = Cluster::start(3, 2);
    let mut connection = cluster.connect(1);
    let keys = [1, 2].map(|shard| key_in(&mut connection, shard, 2));
    add_to_both(&mut connection, [&keys[0], &keys[1]]);
    cluster.assert_replicas_agree();
    cluster.kill(0);
    add_to_both(&mut connection, [&keys[0], &keys[1]]);
    let lost = ok(&mut connection, &format!("XADD {} * f lost", keys[0]));
    // A follower learns of a commit a moment later, and stores that with its next write. Otherwise its file is only "unconfirmed".
    cluster.wait_until("both replicas have applied the write", |it| {
        let status = it.status(1);
        let shard = items(&status["shards"]).find(|shard| shard["id"] == 1).expect("shard 1");
        let applied: Vec<_> =
            items(&shard["replicas"]).filter(|it| it["node"] != 1).map(|it| &it["applied"]).collect();
        applied.len() == 2 && applied[0].is_u64() && applied[0] == applied[1]
    });
    ok(&mut connection, "CONFIG SET stream-idmp-maxsize 7");
    for node in 1..3 {
        cluster.kill(node);
    }
    cluster.start_again(0);

    assert!(refusal(&cluster.operate(&["recover", "1", "--accept-data-loss"])).contains("recover 0` first"));
    for shard in ["0", "1", "2"].into_iter() {
        drop(recover(&cluster, shard));
    }
    cluster.wait_for_service(0);
    let mut connection = cluster.connect(0);
    assert!(ok(&mut connection, &format!("XADD {} * f new", keys[0])).text() > lost.text());
    add_to_both(&mut connection, [&keys[1], &keys[0]]);
    assert!(kinds(&cluster.status(0)["findings"]).contains(&"replicas-missing"));

    for node in 1..3 {
        cluster.start_again(node);
    }
    cluster.wait_until("they have replicas again", |it| has_copies(it, 3));
    cluster.assert_replicas_agree();
    assert_eq!(keys.each_ref().map(|key| length(&cluster, key)), [3, 2].map(Reply::Integer));
    let status = cluster.status(1);
    assert!(items(&status["shards"]).all(|shard| holders(shard) == [1, 2, 3].into()));
    // A status lacks the files of a node that answers too late.
    let mut files = Vec::new();
    cluster.wait_until("each old voter has saved the lost writes", |cluster| {
        let status = cluster.status(1);
        let all = items(&status["nodes"]).flat_map(|node| items(&node["lost_files"]));
        files = all.filter(|file| file["shard"] == 1).cloned().collect();
        files.len() == 2
    });
    let path = files[0]["path"].as_str().expect("a path");
    let printed =
        expect_success(&Command::new(binary()).args(["lost-writes", path]).output().expect("it runs"));
    assert!(printed.contains("lost"), "{printed}");
}

#[test]
fn a_shard_that_the_recovered_metadata_has_forgotten_is_saved_and_its_id_is_not_reused() {
    let mut cluster = Cluster::start(3, 1);
    let directory = cluster.data().join("node-1");
    let copy = cluster.data().join("copy");
    cluster.assert_replicas_agree();
    cluster.kill(0);
    cluster.wait_for_exit(0);
    expect_success(&Command::new("cp").arg("-a").args([&directory, &copy]).output().expect("it runs"));
    cluster.start_again(0);
    expect_success(&cluster.operate(&["reshard", "2"]));
    let key = key_in(&mut cluster.connect(1), 2, 2);
    ok(&mut cluster.connect(1), &format!("XADD {key} * f lost"));
    for node in 0..3 {
        cluster.kill(node);
    }
    cluster.wait_for_exit(0);
    fs::remove_dir_all(&directory).and_then(|()| fs::rename(&copy, &directory)).expect("files of ours");
    cluster.start_again(0);
    for shard in ["0", "1"].into_iter() {
        drop(recover(&cluster, shard));
    }

    for node in 1..3 {
        cluster.start_again(node);
    }
    cluster.wait_until("its writes are saved", |it| {
        let status = it.status(0);
        items(&status["nodes"]).flat_map(|node| items(&node["lost_files"])).any(|file| file["shard"] == 2)
    });
    expect_success(&cluster.operate(&["reshard", "2"]));
    assert_eq!(length(&cluster, &key), Reply::Integer(0));
    assert!(items(&cluster.status(0)["shards"]).all(|shard| shard["id"] != 2));
}

#[test]
fn a_retired_shard_that_has_lost_its_majority_is_a_finding_until_it_is_recovered() {
    let mut cluster = Cluster::start(3, 2);
    expect_success(&cluster.operate(&["reshard", "1"]));
    let status = cluster.status(0);
    let retired = items(&status["shards"]).find(|shard| shard["state"] == "retired").expect("it lingers");
    let (retired, active) = if retired["id"] == 1 { ("1", "2") } else { ("2", "1") };
    for node in 1..3 {
        cluster.kill(node);
        cluster.wait_for_exit(node);
        fs::remove_dir_all(cluster.data().join(format!("node-{}", node + 1))).expect("a data directory");
    }
    for node in 1..3 {
        cluster.start_again(node);
    }
    for shard in ["0", active].into_iter() {
        drop(recover(&cluster, shard));
    }
    cluster.wait_until("the status names the fix", |it| {
        kinds(&it.status(0)["findings"]) == ["retired-shard-down"]
    });
    recover(&cluster, retired);
    cluster.wait_until_healthy();
    expect_success(&backup(&cluster, &[]));
}

#[test]
fn of_two_recoveries_that_know_nothing_of_each_other_the_later_prevails() {
    let mut cluster = Cluster::start(3, 1);
    cluster.assert_replicas_agree();
    for node in 0..3 {
        cluster.kill(node);
    }
    // The earlier one has more epochs.
    for (node, changes) in [(1, 20), (0, 1)] {
        cluster.start_again(node);
        let address = format!("127.0.0.1:{}", cluster.http_port(node));
        for shard in ["0", "1"] {
            let arguments = ["cluster", "recover", shard, "--accept-data-loss", "--address", &address];
            let recovers =
                || Command::new(binary()).args(arguments).output().is_ok_and(|it| it.status.success());
            cluster.wait_until("the shard is recovered", |_| recovers());
        }
        cluster.wait_for_service(node);
        let mut connection = cluster.connect(node);
        for size in 1..=changes {
            drop(ok(&mut connection, &format!("CONFIG SET stream-idmp-maxsize {size}")));
        }
        ok(&mut connection, &format!("XADD through-{node} * f v"));
        if node == 1 {
            cluster.kill(node);
        }
    }
    for node in 1..3 {
        cluster.start_again(node);
    }
    cluster.wait_until("all have replicas again", |it| has_copies(it, 3));
    assert_eq!(["through-0", "through-1"].map(|key| length(&cluster, key)), [1, 0].map(Reply::Integer));
    let status = cluster.status(0);
    assert!(items(&status["nodes"][1]["lost_files"]).any(|file| file["shard"] == 1), "{status}");
}

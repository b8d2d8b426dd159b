//! `rivermark erase-deleted`.

use std::process::{Command, Output};

use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::keys::key_in;
use rivermark_tests::{Cluster, Reply};

use super::moves::large_stream;
use super::stream::{Stream, ok, save};
use super::{MIB, NODES, start};

fn erase(cluster: &Cluster) -> Output {
    let address = format!("127.0.0.1:{}", cluster.http_port(0));
    Command::new(binary()).args(["erase-deleted", "--address", &address]).output().expect("the binary runs")
}

/// The ones of these entries whose labels are in any file of any node.
fn on_disk(cluster: &Cluster, key: &str, numbers: &[u64]) -> Vec<u64> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-rhoaF"]).args(numbers.iter().map(|number| format!("-e<{key} {number}>")));
    let found = grep.arg(cluster.data()).output().expect("grep runs").stdout;
    let found = String::from_utf8_lossy(&found);
    numbers.iter().copied().filter(|number| found.contains(&format!(" {number}>"))).collect()
}

#[test]
fn removed_values_leave_all_files_and_copies_are_named() {
    let mut cluster = start(MIB);
    let mut stream = Stream::new("people");
    let mut jobs = Stream::new("jobs");
    stream.add(&cluster, 2000);
    jobs.add(&cluster, 3);
    for node in 0..NODES {
        save(&cluster, node);
    }
    stream.add(&cluster, 10);
    for command in [
        "XGROUP CREATE jobs workers 0",
        "XGROUP SETPOLICY jobs workers ACKWAIT 1d DEADLETTER failed",
        "XREADGROUP GROUP workers c STREAMS jobs >",
        "XNACK jobs workers FATAL IDS 1 3",
        "XTRIM jobs MAXLEN 0",
        "XDEL people 1000 2005",
    ] {
        ok(&mut cluster.connect(0), command);
    }
    cluster.wait_until("the dead letter has arrived", |it| {
        ok(&mut it.connect(0), "XLEN failed") == Reply::Integer(1)
    });
    ok(&mut cluster.connect(0), "RENAME failed archive");
    stream.live.retain(|number| ![1000, 2005].contains(number));
    stream.trim_before(&cluster, 3);
    assert_eq!(on_disk(&cluster, "people", &[2, 1000, 2005]).len(), 3);

    cluster.kill(2);
    let refused = erase(&cluster);
    let cause = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && cause.contains("node 3 does not answer"), "{cause}");
    cluster.restart(2);
    let report = expect_success(&erase(&cluster));
    for text in
        ["nodes 1, 2, 3.", r#""jobs" in database 0, group "workers": 2"#, r#""archive" in database 0: 1"#]
    {
        assert!(report.contains(text), "{report}");
    }
    assert_eq!(on_disk(&cluster, "people", &[2, 1000, 2005]), [0; 0]);
    cluster.kill_all();
    cluster.restart_all();
    stream.verify(&cluster, 1);
    cluster.assert_replicas_agree();
}

#[test]
fn an_erasure_does_not_unshare_files_on_a_short_disk() {
    // With this much memory, both streams are written out to one file.
    let cluster = Cluster::start_with(NODES, 2, "history-memory = '256mb'");
    let mut connection = cluster.connect(0);
    let tag = key_in(&mut connection, 1, 2);
    ok(&mut connection, &format!("XADD {tag}neighbour * f v"));
    let (stream, renamed) = large_stream(&cluster);
    ok(&mut connection, "CONFIG SET maxdisk 100mb");
    ok(&mut connection, &format!("RENAME {} {renamed}", stream.key));
    let refused = erase(&cluster);
    let cause = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && cause.contains("node 1: its disk has no room for shard 1"),
        "{cause}"
    );
    ok(&mut connection, "CONFIG SET maxdisk 0");
    expect_success(&erase(&cluster));
}

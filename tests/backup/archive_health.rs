//! What the status says about an archive that is damaged or missing, and an archiver whose credentials change.

use std::fs;

use rivermark_tests::Cluster;
use rivermark_tests::cluster::expect_success;

use crate::backup::archiver::Archiver;
use crate::backup::operator::{Operator, finding_kinds, send};

const FOLLOW: &str = "backup --follow archive --every 200ms";

fn has_hint(cluster: &Cluster, kind: &str) -> bool {
    cluster.status(0)["hints"].as_array().into_iter().flatten().any(|hint| hint["kind"] == kind)
}

fn wait_for_findings(cluster: &Cluster, kinds: &[&str]) {
    assert!(
        (0..2).any(|_| cluster.poll_until(|cluster| finding_kinds(cluster) == kinds)),
        "{:#}",
        cluster.status(0)
    );
}

#[test]
fn a_truncated_file_is_a_finding_until_it_is_acknowledged() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    for value in 1..=2 {
        archiver.catch_up(&cluster);
        send(&cluster, &format!("SET key {value}"));
    }
    archiver.catch_up(&cluster);
    assert!(expect_success(&cluster.operate(&["status"])).contains(", restorable from 20"));
    fs::write(operator.path("archive/00000001-00000001.delta"), "RVMK").expect("writable");
    wait_for_findings(&cluster, &["archive-shrunk"]);
    operator.succeeds(&cluster, "restore --archive archive --into old:", "restored 1 value");
    archiver.stop();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    assert_eq!(finding_kinds(&cluster), ["archive-shrunk"]);
    operator.succeeds(&cluster, "backup --acknowledge-archive-loss", "no longer reports");
    archiver.catch_up(&cluster);
    wait_for_findings(&cluster, &[]);
}

#[test]
fn an_empty_directory_where_points_were_recorded_is_a_finding() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    Archiver::start(operator.command(&cluster, FOLLOW)).catch_up(&cluster);
    fs::rename(operator.path("archive"), operator.path("unmounted")).expect("it exists");
    let _archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    wait_for_findings(&cluster, &["archive-shrunk"]);
    assert!(cluster.status(0)["findings"][0]["advice"].to_string().contains("not mounted"));
}

#[test]
fn a_restored_cluster_gets_a_hint_and_a_finding_once_its_archiver_is_refused() {
    let lost = Cluster::start(1, 1);
    let operator = Operator::new();
    Archiver::start(operator.command(&lost, FOLLOW)).catch_up(&lost);
    let cluster = Cluster::start(1, 1);
    operator.succeeds(&cluster, "restore --archive archive", "the point of");
    cluster.wait_until_healthy();
    assert!(has_hint(&cluster, "archive-expected"));
    operator.fails(&cluster, FOLLOW, "another cluster");
    wait_for_findings(&cluster, &["archive-behind"]);
    assert!(cluster.status(0)["findings"][0]["advice"].to_string().contains("another cluster"));
    let archiver = Archiver::start(operator.command(&cluster, "backup --follow new --every 200ms"));
    archiver.catch_up(&cluster);
    operator.fails(&cluster, FOLLOW, "another cluster");
    wait_for_findings(&cluster, &[]);
    assert!(!has_hint(&cluster, "archive-expected"));
}

#[test]
fn the_archiver_outlasts_a_change_of_the_cluster_secret() {
    let mut cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    fs::write(cluster.data().join("cluster-secret"), "b".repeat(64)).expect("writable");
    cluster.kill(0);
    cluster.restart(0);
    archiver.catch_up(&cluster);
}

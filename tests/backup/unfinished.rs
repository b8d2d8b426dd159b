//! How the status, `doctor` and backups report an interrupted restore.

use rivermark_tests::{Cluster, Reply};

use crate::backup::contents::add_noise;
use crate::backup::operator::{Operator, finding_kinds, send, set_maxmemory};

const INCOMPLETE: &str = "a restore into its cluster was unfinished";

/// A cluster with a part of the stream `large`, and without a memory limit.
fn half_restored() -> (Cluster, Operator) {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    add_noise(&cluster, "large", 12, 1 << 20);
    operator.succeeds(&cluster, "backup whole", "");
    send(&cluster, "FLUSHALL");
    set_maxmemory(&cluster, "3mb");
    operator.fails(&cluster, "restore whole", "maxmemory");
    assert_eq!(finding_kinds(&cluster), ["restore-unfinished", "writes-refused"]);
    set_maxmemory(&cluster, "0");
    (cluster, operator)
}

#[test]
fn a_cluster_is_degraded_and_its_backups_do_not_count_until_its_restore_finishes() {
    let (cluster, operator) = half_restored();
    operator.fails(&cluster, "cluster status --exit-code", "a restore is unfinished");
    operator.fails(&cluster, "doctor", "rivermark restore --abandon");
    let last_backup = cluster.status(0)["last_backup_ms"].clone();
    for line in ["backup part --replace", "backup --verify part"] {
        operator.fails(&cluster, line, INCOMPLETE);
        operator.succeeds(&cluster, &format!("{line} --partial"), INCOMPLETE);
    }
    assert_eq!(cluster.status(0)["last_backup_ms"], last_backup);

    operator.succeeds(&cluster, "restore whole", "continuing an interrupted restore");
    cluster.wait_until_healthy();
    assert!(!operator.succeeds(&cluster, "backup next", "").contains(INCOMPLETE));
    assert_ne!(cluster.status(0)["last_backup_ms"], last_backup);
    operator.fails(&cluster, "restore part --into part:", INCOMPLETE);
}

#[test]
fn an_abandoned_restore_leaves_its_streams_and_no_finding() {
    let (cluster, operator) = half_restored();
    operator.succeeds(&cluster, "restore --abandon", "abandoned");
    cluster.wait_until_healthy();
    assert!(matches!(send(&cluster, "XLEN large"), Reply::Integer(1..=11)));
    operator.succeeds(&cluster, "restore --abandon", "there are no unfinished restores");
    operator.fails(&cluster, "restore whole", "the cluster holds 1 key");
}

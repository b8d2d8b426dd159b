//! Backups and restores that are refused, and change nothing.

use std::fs;

use rivermark_tests::{Cluster, Reply};

use crate::backup::contents::{EVERYTHING, add_noise};
use crate::backup::operator::{Operator, send};

#[test]
fn a_restore_into_a_cluster_with_data_accepts_only_new_streams() {
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    send(&cluster, EVERYTHING);
    operator.succeeds(&cluster, "backup file", "");
    send(&cluster, "ACL DELUSER billing \n DEL once");
    operator.fails(&cluster, "restore file", "the cluster holds 4 keys");
    operator.fails(
        &cluster,
        "restore file --into old: --match nothing*",
        "no key in the backup matches 'nothing*'",
    );
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(3));
    operator.succeeds(&cluster, "restore file --into= --match once", "restored 1 stream with 2 entries");
    operator.fails(&cluster, "restore file --into= --match once --match empty", "already exists: empty");
    operator.succeeds(&cluster, "restore file --into old: --match ord*", "restored 2 streams");
    operator.fails(&cluster, "restore file --into old:", "the key old:orders");
    operator.fails(&cluster, "restore file --into old:", "--skip-existing");
    assert_eq!(send(&cluster, "DUMP old:orders"), send(&cluster, "DUMP orders"));
    assert_eq!((send(&cluster, "DBSIZE"), send(&cluster, "ACL USERS").items().len()), (Reply::Integer(5), 1));
}

#[test]
fn a_bad_file_changes_nothing() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    add_noise(&cluster, "large", 6, 1 << 20);
    operator.succeeds(&cluster, "backup file", "");
    send(&cluster, "FLUSHALL");
    let file = fs::read(operator.path("file")).expect("written");
    let epoch = cluster.status(0)["epoch"].clone();
    let mut damaged = file.clone();
    damaged[6_000_000] ^= 1;
    for (bytes, expected) in [
        (&damaged[..], "bad is damaged at byte 524"),
        (&file[..6_000_000], "bad is truncated after 6000000 bytes"),
        (b"text", "bad is not a Rivermark backup"),
    ] {
        fs::write(operator.path("bad"), bytes).expect("writable");
        operator.fails(&cluster, "restore bad", expected);
        operator.fails(&cluster, "backup --verify bad", expected);
    }
    assert_eq!((send(&cluster, "DBSIZE"), &cluster.status(0)["epoch"]), (Reply::Integer(0), &epoch));
}

#[test]
fn both_commands_need_the_cluster_credentials() {
    for cluster in [Cluster::start, Cluster::start_tls].into_iter().map(|start| start(1, 1)) {
        let operator = Operator::new();
        operator.succeeds(&cluster, "backup file", "0 streams");
        fs::write(operator.path("bare.toml"), "").expect("writable");
        operator.fails(
            &cluster,
            "backup --config bare.toml other",
            "needs the `cluster-secret` or the certificate",
        );
        operator.fails(
            &cluster,
            "restore --config bare.toml file",
            "needs the `cluster-secret` or the certificate",
        );
        assert!(!operator.path("other").exists());
    }
}

//! Migration from one cluster to another.

use std::fs;

use rivermark_tests::{Cluster, Reply};

use crate::backup::compare::compare;
use crate::backup::contents::{EVERYTHING, add_noise};
use crate::backup::operator::{Operator, assert_equal, ends, send};

/// The largest value that XADD accepts with the key and the field that are used here.
const VALUE_BYTES_MAX: usize = (16 << 20) - 1065;

#[test]
fn a_chain_moves_everything_to_more_nodes_and_shards() {
    let source = Cluster::start(1, 3);
    let operator = Operator::new();
    send(&source, EVERYTHING);
    assert!(source.status(0)["last_backup_ms"].is_null());
    operator.succeeds(&source, "backup full", "5 streams with 8 entries, 2 groups, 3 consumers and 3 pending entries; 1 user and 2 changed settings");
    source.wait_until("the status shows the backup", |source| source.status(0)["last_backup_ms"].is_u64());
    send(
        &source,
        "XADD orders * item rice \n XACK orders packers 2-1 \n DEL empty \n RENAME expiring renamed \n ACL SETUSER audit",
    );
    operator.succeeds(&source, "backup --since full later", "4 streams");
    operator.succeeds(&source, "backup --verify later", "A restore also needs the full backup");
    operator.succeeds(&source, "backup --verify full later", "orders (database 5)");

    let target = Cluster::start(5, 7);
    operator.fails(&target, "restore later", "specify that file too");
    operator.fails(&target, "backup --since full other", "full is a backup of another cluster");
    operator.succeeds(&target, "restore later full", "restored 4 streams with 9 entries");
    assert_equal(&source, &target, 4);
    assert_eq!(send(&target, "XADD once IDMP till receipt-1 * f v \n XLEN once"), Reply::Integer(2));
    assert!(
        compare([source.port(0), target.port(0)]).is_err(),
        "the repeated id was counted in one cluster only"
    );
    assert_eq!(send(&target, "AUTH billing secret \n XLEN orders"), Reply::Integer(5));
    target.assert_replicas_agree();
}

#[test]
fn a_pipe_carries_an_entry_of_the_maximum_size() {
    let source = Cluster::start(1, 1);
    let target = Cluster::start(1, 2);
    let operator = Operator::new();
    add_noise(&source, "large", 1, VALUE_BYTES_MAX);
    add_noise(&source, "large", 3, 300_000);
    let mut backup = operator.command(&source, "backup -").spawn().expect("the binary runs");
    ends(
        operator.command(&target, "restore -").stdin(backup.stdout.take().expect("piped")),
        0,
        "1 stream with 4 entries",
    );
    assert!(backup.wait().expect("it ends").success());
    assert_equal(&source, &target, 1);
}

/// The file is never written again: it stands for the backups that users keep.
#[test]
fn a_backup_of_the_first_format_restores() {
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    fs::copy(rivermark_tests::root().join("tests/backup/format-1.backup"), operator.path("kept"))
        .expect("it is kept");
    operator.succeeds(
        &cluster,
        "restore kept",
        "5 streams with 8 entries, 2 groups, 3 consumers and 3 pending entries",
    );
    for (commands, expected) in [
        ("AUTH billing secret \n XRANGE orders 3 4", r#"[["4-1", ["item", "milk"]]]"#),
        ("XREADGROUP GROUP packers ann STREAMS orders 0", r#"[["orders", [["3-1", *-1]]]]"#),
        ("XADD once IDMP till receipt-1 * f v", r#""99999999999999-1""#),
        ("XADD empty 77-* f v", r#""77-8""#),
        ("PEXPIRETIME expiring", ":99999999999999"),
        ("CONFIG GET stream-idmp-maxsize", r#"["stream-idmp-maxsize", "7"]"#),
    ] {
        assert_eq!(format!("{:?}", send(&cluster, commands)), expected);
    }
}

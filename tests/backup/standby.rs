//! A backup of a standby is its source at one instant. The keys `a` and `b` are in different shards.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use rivermark_tests::Cluster;
use rustix::process::Signal;

use crate::backup::consistency::{StopOnDrop, TRANSACTION, restore};
use crate::backup::faults::{begin_restore, kill, with_large_stream};
use crate::backup::operator::{Operator, finding_kinds, send};
use crate::import::client::Client;
use crate::import::program::import;

/// The time in a line such as "as of 2027-01-02 09:40:50 UTC".
fn stated_time(printed: &str) -> &str {
    let (_, rest) = printed.split_once("as of ").expect("a time");
    rest.split_once(" UTC").expect("a time").0
}

#[test]
fn backups_of_a_standby_have_whole_transactions_and_the_time_of_its_last_point() {
    let source = Cluster::start(1, 3);
    let mut standby = Cluster::start(1, 4);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    let is_done = AtomicBool::new(false);
    send(&source, TRANSACTION);
    let mut follower = import(&Client::open(source.port(0)), &Client::open(standby.port(0)), "--standby");
    follower.prints("The copy is complete");
    let files = Vec::from_iter((0..12).map(|number| format!("f{number}")));
    scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        for _ in 0..4 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    send(&source, TRANSACTION);
                }
            });
        }
        for file in &files {
            operator.succeeds(&standby, &format!("backup {file}"), "the backup is its source as of");
            sleep(Duration::from_millis(100));
        }
        follower.signal(Signal::KILL);
    });
    for file in &files {
        let [a, b] = restore(&operator, &target, file);
        assert_eq!(a, b, "{file} has a part of a transaction");
    }

    sleep(Duration::from_secs(1));
    let first = operator.succeeds(&standby, "backup stopped", "");
    sleep(Duration::from_millis(1100));
    let second = operator.succeeds(&standby, "backup --since stopped later", "");
    assert_eq!(stated_time(&first), stated_time(&second));
    let restored = operator.succeeds(&target, "restore stopped later --into chain:", "");
    assert_eq!(stated_time(&restored), stated_time(&first));
    standby.kill(0);
    standby.wait_for_exit(0);
    let directory = standby.data().join("node-1");
    let rescued = operator.succeeds(&source, &format!("backup --folder {} rescued", directory.display()), "");
    assert_eq!(stated_time(&rescued), stated_time(&first));

    standby.restart(0);
    standby.wait_for_service(0);
    operator.succeeds(&standby, "promote", "");
    operator.succeeds(&standby, "backup promoted", "");
    let lengths = ["stopped", "rescued", "promoted"].map(|file| restore(&operator, &target, file));
    assert_eq!(lengths, [[lengths[2][0]; 2]; 3]);
}

#[test]
fn a_standby_without_a_point_is_saved_only_as_a_partial_backup() {
    let standby = Cluster::start(1, 1);
    let operator = Operator::new();
    send(&standby, "XSTANDBY FOLLOW 7 0 east:6379 id * v1");
    operator.fails(&standby, "backup file", "cannot show its source at one instant");
    let printed = operator.succeeds(&standby, "backup --partial file", "is not one instant of its source");
    assert!(printed.contains("does not count as the cluster's last backup"), "{printed}");
}

#[test]
fn half_a_restore_into_the_source_is_a_gap_at_the_standby() -> anyhow::Result<()> {
    let source = with_large_stream(1);
    let standby = Cluster::start(1, 1);
    let operator = Operator::new();
    operator.succeeds(&source, "backup file", "");
    send(&source, "DEL large");
    let mut follower = import(&Client::open(source.port(0)), &Client::open(standby.port(0)), "--standby");
    follower.prints("The copy is complete");
    // The second point after a change has been taken entirely after it.
    let wait_for_two_points = || {
        for _ in 0..2 {
            send(&source, "XADD marks * n 1");
            standby.wait_until("the standby has a new point", |standby| {
                send(standby, "XLEN marks") == send(&source, "XLEN marks")
            });
        }
    };
    let old = operator.path("nightly/rivermark-2020-01-01T000000Z.backup");
    std::fs::create_dir(operator.path("nightly"))?;
    operator.succeeds(&standby, &format!("backup {}", old.display()), "");

    kill(begin_restore(&operator, &source, "restore file", "large"));
    wait_for_two_points();
    let gap = "a restore into the standby's source was unfinished";
    operator.fails(&standby, "backup --into-directory nightly --keep-days 1", gap);
    assert!(old.exists());
    let is_reported = |standby: &Cluster| finding_kinds(standby).contains(&"restore-unfinished".to_owned());
    standby.wait_until("the status reports the restore", is_reported);
    operator.succeeds(&standby, "backup --partial half", gap);
    operator.fails(&standby, "backup --verify half", gap);

    operator.succeeds(&source, "restore file", "");
    wait_for_two_points();
    operator.succeeds(&standby, "backup whole", "");
    standby.wait_until("the finding is gone", |standby| !is_reported(standby));

    kill(begin_restore(&operator, &source, "restore file --into copy:", "copy:large"));
    wait_for_two_points();
    operator.fails(&standby, "promote", "A restore into the source was unfinished");
    operator.succeeds(&standby, "promote --accept incomplete-copy", "");
    operator.succeeds(&standby, "backup promoted", "");
    Ok(())
}

#[test]
fn a_promotion_that_cannot_examine_the_copy_is_no_success() {
    let standby = Cluster::start(1, 1);
    let operator = Operator::new();
    send(&standby, "XSTANDBY FOLLOW 7 0 east:6379 id * v1 \n XSTANDBY REPORT 7 1234 0 none");
    send(&standby, "ACL SETUSER default -xstandby|info");
    operator.fails(&standby, "promote", "cannot find out whether the copy");
    send(&standby, "ACL SETUSER default +xstandby|info");
    operator.succeeds(&standby, "promote", "The cluster is promoted");
}

//! An archiver through the upgrade from release 0.5, which has no points.

use super::*;
use crate::backup::archiver::Archiver;
use crate::backup::operator::Operator;

#[test]
fn an_archive_begins_once_the_upgrade_is_finished_and_has_the_old_data() {
    for_builds(is_previous, |old| {
        let mut cluster = Cluster::start_build(old, 1, 2);
        let operator = Operator::new();
        ok(&mut cluster.connect(0), "XADD orders * item tea");
        operator.fails(&cluster, "backup --follow archive", "runs an earlier release");
        operator.succeeds(&cluster, "backup --forget-archive", "no archive");
        cluster.use_build(&binary());
        cluster.signal(0, Signal::TERM);
        cluster.restart(0);
        operator.fails(&cluster, "backup --follow archive", "finish-upgrade");
        cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());
        Archiver::start(operator.command(&cluster, "backup --follow archive --every 1s")).catch_up(&cluster);
        operator.succeeds(&cluster, "restore --archive archive --into old:", "1 stream with 1 entry");
    });
}

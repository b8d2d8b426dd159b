//! Archives and backups between this release and earlier ones.

use super::*;
use crate::backup::archiver::Archiver;
use crate::backup::consistency::{TRANSACTION, restore};
use crate::backup::operator::{Operator, ends, send};

const FOLLOW: &str = "backup --follow archive --every 1s";

/// Returns the command that `Operator::command` builds, but for another build.
pub(super) fn command_of(build: &Path, operator: &Operator, cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(build);
    command.current_dir(operator.path("")).args(operator.command(cluster, line).get_args());
    command
}

fn add_and_archive(cluster: &Cluster, archiver: &Archiver) {
    ok(&mut cluster.connect(0), "XADD orders * item tea");
    archiver.catch_up(cluster);
}

#[test]
fn an_archive_continues_through_the_upgrade_and_the_previous_release_reads_it_until_finish_upgrade() {
    for_builds(is_previous, |old| {
        let mut cluster = Cluster::start_build(old, 1, 2);
        let operator = Operator::new();
        let archiver = Archiver::start(command_of(old, &operator, &cluster, FOLLOW));
        add_and_archive(&cluster, &archiver);
        archiver.stop();
        let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
        add_and_archive(&cluster, &archiver);
        operator.succeeds(
            &cluster,
            "restore --archive archive --into a: --match orders",
            "1 stream with 2 entries",
        );

        cluster.use_build(&binary());
        cluster.signal(0, Signal::TERM);
        cluster.restart(0);
        add_and_archive(&cluster, &archiver);
        let restore = "restore --archive archive --into b: --match orders";
        ends(&mut command_of(old, &operator, &cluster, restore), 0, "1 stream with 3 entries");

        cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());
        add_and_archive(&cluster, &archiver);
        let restore = "restore --archive archive --into c: --match orders";
        ends(&mut command_of(old, &operator, &cluster, restore), 1, "written by a later release");
        operator.succeeds(&cluster, restore, "1 stream with 4 entries");
    });
}

#[test]
fn the_previous_release_restores_a_backup_from_before_finish_upgrade() {
    for_builds(is_previous, |old| {
        let source = upgraded(old, &binary());
        let target = Cluster::start_build(old, 1, 1);
        let operator = Operator::new();
        ok(&mut source.connect(0), "XADD orders * item tea");
        ok(&mut source.connect(0), "RPUSH list a b");
        operator.succeeds(&source, "backup file", "");
        ends(&mut command_of(old, &operator, &target, "restore file"), 0, "1 stream with 1 entry");
        assert_eq!(ok(&mut target.connect(0), "LLEN list"), Reply::Integer(2));
    });
}

#[test]
fn the_commands_of_both_releases_back_up_a_cluster_at_every_step_of_its_upgrade() {
    for_builds(is_previous, |old| {
        let mut cluster = Cluster::start_build(old, 3, 3);
        let target = Cluster::start(1, 1);
        let operator = Operator::new();
        let mut count = 0;
        let mut back_up = |cluster: &Cluster| {
            for build in [old, &binary()] {
                send(cluster, TRANSACTION);
                count += 1;
                let line = format!("backup f{count} --wait-seconds 30");
                ends(&mut command_of(build, &operator, cluster, &line), 0, "backed up");
                assert_eq!(restore(&operator, &target, &format!("f{count}")), [count; 2]);
            }
        };
        back_up(&cluster);
        cluster.use_build(&binary());
        for node in 0..3 {
            cluster.signal(node, Signal::TERM);
            cluster.restart(node);
            cluster.wait_for_service(node);
            back_up(&cluster);
        }
        cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());
        back_up(&cluster);
    });
}

#[test]
fn a_cluster_of_0_5_0_gets_no_command_of_the_archive() {
    let refuse = |old: &Path| {
        let cluster = Cluster::start_build(old, 1, 1);
        let operator = Operator::new();
        operator.fails(&cluster, FOLLOW, "runs an earlier release");
        operator.fails(
            &cluster,
            "backup --forget-archive",
            &format!("upgrade all nodes to {PREVIOUS_RELEASE}"),
        );
        ok(&mut cluster.connect(0), "XADD orders * item tea");
    };
    for_builds(|release| release.protocol_version == 10, refuse);
}

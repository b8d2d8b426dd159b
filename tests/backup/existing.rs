//! Restores into clusters that already have some of the streams.

use rivermark_tests::{Cluster, Reply};

use crate::backup::contents::add_noise;
use crate::backup::operator::{Operator, assert_equal, ends, send, set_maxmemory};

#[test]
fn the_streams_of_a_lost_shard_are_filled_in_from_an_earlier_backup() -> anyhow::Result<()> {
    let mut source = Cluster::start(1, 3);
    let operator = Operator::new();
    std::os::unix::fs::symlink(source.data(), operator.path("data"))?;
    let add_to_all = |id| (0..30).map(|n| format!("XADD orders:{n} {id} f v\n")).collect::<String>();
    send(&source, &add_to_all(1));
    operator.succeeds(&source, "backup regular", "30 streams");
    send(&source, &(add_to_all(2) + "SAVE"));
    source.kill_all();
    for snapshot in operator.path("data/node-1/snapshots/2").read_dir()? {
        std::fs::write(snapshot?.path(), "damaged")?;
    }
    operator.succeeds(
        &source,
        "backup --folder data/node-1 --partial rescued",
        "lacks the streams of shard 2",
    );

    let target = Cluster::start(1, 2);
    for (flags, code) in [("--skip-existing", 0), ("--match orders:* --into=", 1)] {
        send(&target, "FLUSHALL");
        operator.fails(&target, "restore rescued", "lacks the streams of shard 2");
        let Reply::Integer(rescued @ 2..=28) = send(&target, "DBSIZE") else { panic!("one shard is lost") };
        send(&target, "ACL SETUSER default resetchannels");
        let users = send(&target, "ACL LIST");
        operator.fails(&target, "restore regular", "--skip-existing");
        let mut restore = operator.command(&target, &format!("restore regular {flags}"));
        let printed = ends(&mut restore, code, &format!("restored {} streams", 30 - rescued));
        assert!(printed.contains(&format!("skipped {rescued} keys")), "{printed}");
        let count = |length| {
            (0..30).filter(|n| send(&target, &format!("XLEN orders:{n}")) == Reply::Integer(length)).count()
                as i64
        };
        assert_eq!((count(2), count(1)), (rescued, 30 - rescued), "{flags}");
        assert_eq!(send(&target, "ACL LIST"), users);
        target.wait_until_healthy();
    }
    Ok(())
}

#[test]
fn an_interrupted_restore_completes_its_own_streams_and_changes_no_other() {
    let source = Cluster::start(1, 1);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    add_noise(&source, "large", 12, 1 << 20);
    send(
        &source,
        "XADD jobs 1 f v \n XADD jobs 2 f v \n XGROUP CREATE jobs workers 0
         XREADGROUP GROUP workers ann STREAMS jobs >",
    );
    operator.succeeds(&source, "backup file", "2 pending entries");
    operator.succeeds(&target, "restore file --match jobs", "restored 1 stream");
    // From here on, `jobs` looks like a half-loaded copy that lacks its last record.
    for cluster in [&source, &target] {
        send(cluster, "XACK jobs workers 2");
    }
    set_maxmemory(&target, "3mb");
    operator.fails(&target, "restore file --skip-existing", "maxmemory");
    assert!(matches!(send(&target, "XLEN large"), Reply::Integer(1..=11)));
    set_maxmemory(&target, "0");
    operator.fails(&target, "restore file", "started with --skip-existing");
    let printed =
        operator.succeeds(&target, "restore file --skip-existing", "continuing an interrupted restore");
    assert!(
        printed.contains("restored 1 stream with 12 entries") && printed.contains("skipped 1 key"),
        "{printed}"
    );
    assert_equal(&source, &target, 2);
    target.wait_until_healthy();
}

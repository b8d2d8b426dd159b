//! What backups carry of work queues, and what policies do after a restore.

use rivermark_tests::cluster::binary;
use rivermark_tests::{Cluster, Reply};

use crate::backup::contents::add_noise;
use crate::backup::operator::{Operator, send, set_maxmemory};
use crate::cluster::upgrade::for_builds;

fn wait_for_timers(cluster: &Cluster, key: &str) {
    cluster.wait_until("the suspension ends", |cluster| {
        let info = send(cluster, &format!("XINFO POLICY {key}"));
        info.items()
            .chunks(2)
            .any(|pair| pair[0].text().as_deref() == Some("suspended") && pair[1] == Reply::Integer(0))
    });
}

#[test]
fn a_restore_warns_of_retention_or_switches_it_off() {
    let source = Cluster::start(1, 1);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    // The suspension lets entries be too old in the backup, however slow the machine is.
    send(&source, "XIMPORT BEGIN aged \n XADD aged 1600000000000 f v \n XCFGSET aged RETAIN-AGE 1d");
    add_noise(&source, "large", 6, 1 << 20);
    send(&source, "XCFGSET large RETAIN-BYTES 1gb");
    operator.succeeds(&source, "backup file", "");

    set_maxmemory(&target, "3mb");
    operator.fails(&target, "restore file --no-retention", "maxmemory");
    set_maxmemory(&target, "0");
    operator.fails(&target, "restore file", "started with --no-retention");
    let printed =
        operator.succeeds(&target, "restore file --no-retention", "retention is off in 2 restored streams");
    assert!(printed.contains("aged: RETAIN-AGE 86400") && printed.contains("XIMPORT END"), "{printed}");
    operator.succeeds(&target, "restore file --match aged --into old:", "restore with --no-retention");
    send(&target, "XIMPORT END aged \n XIMPORT END old:aged");
    wait_for_timers(&target, "aged");
    target.wait_until("retention applies", |target| send(target, "XLEN old:aged") == Reply::Integer(0));
    assert_eq!([send(&target, "XLEN aged"), send(&target, "XLEN large")], [1, 6].map(Reply::Integer));
}

#[test]
fn accounts_kept_jobs_and_origins_are_restored() {
    let source = Cluster::start(1, 1);
    let target = Cluster::start(1, 2);
    let operator = Operator::new();
    send(&source, &(1..=6).map(|id| format!("XADD first {id} n {id}\n")).collect::<String>());
    send(
        &source,
        "XGROUP CREATE first g 0 \n XGROUP SETPOLICY first g ACKWAIT 1h DEADLETTER dead \n XREADGROUP GROUP g ann COUNT 5 STREAMS first >
         XNACK first g FATAL IDS 2 1 2 \n RENAME first jobs \n XCFGSET jobs DELAY-FIELD at \n XADD jobs * at 2100-01-01",
    );
    operator.succeeds(&source, "backup before", "");
    send(
        &source,
        "XACK jobs g 3 \n XGROUP REDRIVE jobs g COUNT 1 \n XTRIM jobs MAXLEN 0 \n XGROUP SETPOLICY jobs g DEADLETTER other",
    );
    operator.succeeds(&source, "backup --since before since", "");
    operator.succeeds(&source, "backup full", "");
    operator.succeeds(&source, "backup --verify before since", "plus 1 delayed entry");
    operator.succeeds(&target, "restore before since", "plus 1 delayed entry");
    operator.succeeds(&target, "restore full --into old:", "");
    for key in ["old:jobs", "jobs"] {
        for line in ["XINFO POLICY jobs g ACCOUNT", "XINFO EXPORT jobs JOBS g -"] {
            assert_eq!(send(&source, line), send(&target, &line.replace("jobs", key)), "{key}: {line}");
        }
        wait_for_timers(&target, key);
        assert_eq!(send(&target, &format!("XGROUP REDRIVE {key} g")), Reply::Integer(1), "{key}");
    }
}

#[test]
fn a_restore_into_a_cluster_of_0_3_0_needs_the_upgrade() {
    for_builds(
        |release| release.protocol_version == 8,
        |program| {
            let source = Cluster::start(1, 1);
            let mut target = Cluster::start_build(program, 1, 1);
            let operator = Operator::new();
            send(&source, "XDEFAULT SET * FULL-ERROR 1");
            operator.succeeds(&source, "backup file", "");
            operator.fails(&target, "restore file", "finish-upgrade");
            target.use_build(&binary());
            target.kill(0);
            target.restart(0);
            target.wait_until("the upgrade", |target| target.operate(&["finish-upgrade"]).status.success());
            operator.succeeds(&target, "restore file", "");
            assert_eq!(send(&source, "XDEFAULT LIST"), send(&target, "XDEFAULT LIST"));
        },
    );
}

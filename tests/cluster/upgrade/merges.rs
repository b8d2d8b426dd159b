//! Merges and loads while the cluster has not finished its upgrade, and with the tools of the previous release after it has.

use super::archive::command_of;
use super::*;
use crate::backup::operator::{Operator, ends, send};

/// Leaves a stream whose group has finished the new job 9, and lacks the saved jobs 1 and 2.
fn lose_jobs(cluster: &Cluster) {
    send(cluster, "FLUSHALL \n XADD s 9 n 9 \n XGROUP CREATE s g $");
}

#[test]
fn merges_and_loads_report_their_gaps_before_and_after_finish_upgrade() {
    for_builds(is_previous, |old| {
        let mut cluster = Cluster::start_build(old, 1, 1);
        let operator = Operator::new();
        send(&cluster, "XADD s 1 n 1 \n XADD s 2 n 2 \n XGROUP CREATE s g 0");
        operator.succeeds(&cluster, "backup file", "");
        for is_replaced in [false, true] {
            if is_replaced {
                cluster.use_build(&binary());
                cluster.signal(0, Signal::TERM);
                cluster.restart(0);
            }
            lose_jobs(&cluster);
            operator.fails(&cluster, "restore file --merge", "finish the upgrade, and run");
            operator.fails(&cluster, "restore file --merge --groups deliver", "needs cluster version");
            assert_eq!(send(&cluster, "XLEN s"), Reply::Integer(1));
            operator.succeeds(&cluster, "restore file --merge --groups skip", "merged 2 entries");
            for _ in 0..2 {
                operator.succeeds(&cluster, "add t n=1 --idempotent-id x", "a later run adds them again");
            }
            assert_eq!(send(&cluster, "XLEN t"), Reply::Integer(1));
        }
        cluster.wait_until("the upgrade is finished", |it| it.operate(&["finish-upgrade"]).status.success());

        lose_jobs(&cluster);
        ends(&mut command_of(old, &operator, &cluster, "add t n=1 --idempotent-id x"), 0, "-0");
        operator.succeeds(&cluster, "restore file --merge --groups deliver", "gets 2 saved entries");
        let pending = send(&cluster, "XREADGROUP GROUP g c STREAMS s > \n XPENDING s g");
        assert_eq!(pending.items()[0], Reply::Integer(2));
    });
}

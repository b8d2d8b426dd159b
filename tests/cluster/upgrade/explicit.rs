//! Only an operator raises a cluster beyond the version of the previous release.

use std::path::Path;

use super::*;

#[test]
fn a_cluster_of_the_previous_release_keeps_its_version_and_its_features_until_finish_upgrade() {
    for_builds(is_previous, stay_at_the_previous_version);
}

fn stay_at_the_previous_version(old: &Path) {
    let mut cluster = upgraded(old, &binary());
    for line in [
        "SET lock token NX PX 3600000",
        "PUBLISH news hello",
        "XGROUP CREATE s g 0 MKSTREAM",
        "XGROUP SETPOLICY s g ACKWAIT 100 ORDERFIELD customer",
        "XCFGSET s FULL-ERROR 1",
        "WATCH s",
        "XGROUP SETPOLICY s g FILTERPATH body.type=refund",
        "RPUSH jobs a b",
        "EVAL return(redis.call('LPOP','jobs')) 1 jobs",
        "CONFIG SET script-cache-size 2mb",
        "EVAL return({redis.call('TIME'),redis.call('PUBLISH','news','hello')}) 1 jobs",
    ] {
        ok(&mut cluster.connect(0), line);
    }
    expect_success(&cluster.operate(&["reshard", "2", "--wait-seconds", "120"]));
    expect_success(&cluster.operate(&["reset-time"]));
    wait_for_version(&cluster, PREVIOUS);

    for node in 0..3 {
        save(&cluster, node);
    }
    replace_all(&mut cluster, old);
    cluster.assert_replicas_agree();
    replace_all(&mut cluster, &binary());
    expect_success(&cluster.operate(&["finish-upgrade"]));
    wait_for_version(&cluster, PROTOCOL_VERSION);
    assert_eq!(ok(&mut cluster.connect(0), "LLEN jobs"), Reply::Integer(1));
    assert_eq!(ok(&mut cluster.connect(1), "EXISTS lock s"), Reply::Integer(2));
}

#[test]
fn a_time_that_0_4_0_has_left_ahead_is_reset() {
    for_builds(
        |release| release.protocol_version == 9,
        |old| {
            let mut cluster = Cluster::start_build(old, 3, 1);
            for node in 0..3 {
                cluster.configure(node, |config| {
                    drop(config.insert("enable-debug-command".into(), "yes".into()))
                });
            }
            replace_all(&mut cluster, old);
            crate::cluster::clocks::leave_time_ahead(&cluster);
            cluster.kill_all();
            cluster.use_build(&binary());
            cluster.restart_all();
            crate::cluster::clocks::assert_time_is_reset(&cluster);
        },
    );
}

#[test]
fn no_job_is_acknowledged_behind_a_refused_transaction_before_finish_upgrade() {
    for_builds(is_previous, |previous| {
        let cluster = upgraded(previous, &binary());
        let mut connection = cluster.connect(0);
        for line in [
            "XADD jobs 1 f v",
            "XGROUP CREATE jobs g 0",
            "XREADGROUP GROUP g c STREAMS jobs >",
            "XADD full * f v",
            "XCFGSET full FULL-ERROR 1",
        ] {
            ok(&mut connection, line);
        }
        // TIME keeps the transaction out of the pipeline's commit.
        for other in ["PING", "TIME"] {
            let lines = ["MULTI", "XADD full MAXLEN 1 * f v", other, "EXEC", "XACK jobs g 1"];
            let replies = keys::pipeline(&mut connection, &lines.map(String::from));
            assert!(is_error(&replies[3], "FULL") && is_error(&replies[4], "TRYAGAIN"), "{replies:?}");
        }
    });
}

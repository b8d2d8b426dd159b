//! Only an operator raises a cluster beyond the version of 0.4.0.

use std::path::Path;

use super::*;

#[test]
fn a_cluster_of_0_4_0_keeps_its_version_and_its_features_until_finish_upgrade() {
    for_builds(|release| release.protocol_version == 9, stay_at_version_9);
}

fn stay_at_version_9(old: &Path) {
    let mut cluster = upgraded(old, &binary());
    for line in [
        "SET lock token NX PX 3600000",
        "PUBLISH news hello",
        "XGROUP CREATE s g 0 MKSTREAM",
        "XGROUP SETPOLICY s g ACKWAIT 100 ORDERFIELD customer",
        "XCFGSET s FULL-ERROR 1",
        "WATCH s",
    ] {
        ok(&mut cluster.connect(0), line);
    }
    expect_success(&cluster.operate(&["reshard", "2", "--wait-seconds", "120"]));
    let refusal = cluster.operate(&["reset-time"]).stderr;
    assert!(String::from_utf8_lossy(&refusal).contains("finish-upgrade"));
    let with_path = ["XGROUP", "SETPOLICY", "s", "g", "FILTERPATH", "body.type=refund"];
    assert!(cluster.connect(0).command(&with_path).expect("a reply").is_error());
    wait_for_version(&cluster, 9);

    (0..3).for_each(|node| save(&cluster, node));
    replace_all(&mut cluster, old);
    cluster.assert_replicas_agree();
    replace_all(&mut cluster, &binary());
    expect_success(&cluster.operate(&["finish-upgrade"]));
    wait_for_version(&cluster, 10);
    ok(&mut cluster.connect(0), &with_path.join(" "));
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
            replace_all(&mut cluster, &binary());
            expect_success(&cluster.operate(&["finish-upgrade"]));
            crate::cluster::clocks::assert_time_is_reset(&cluster);
        },
    );
}

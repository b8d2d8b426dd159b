//! Real nodes whose clocks are or were ahead.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use rivermark_tests::cluster::{binary, expect_success, http_get};
use rivermark_tests::{Cluster, Reply, keys};

const HOUR_MS: i64 = 3_600_000;

fn run(cluster: &Cluster, line: &str) -> Reply {
    keys::run(&mut cluster.connect(0), line)
}

/// How far the id in a new stream is ahead of this machine's clock.
fn lead_ms(cluster: &Cluster) -> i64 {
    run(cluster, "DEL probe");
    let id = run(cluster, "XADD probe * n 1").text().expect("an id");
    let ms: i64 = id.split('-').next().and_then(|ms| ms.parse().ok()).expect("an id");
    ms - SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64
}

pub(super) fn leave_time_ahead(cluster: &Cluster) {
    for skew_ms in [HOUR_MS, 0] {
        for node in 0..3 {
            assert!(
                !keys::run(&mut cluster.connect(node), &format!("DEBUG SET-CLOCK-SKEW {skew_ms}")).is_error()
            );
        }
        cluster.wait_until("the time is ahead", |cluster| lead_ms(cluster) > HOUR_MS / 2);
    }
}

pub(super) fn assert_time_is_reset(cluster: &Cluster) {
    run(cluster, "SET brief token PX 200");
    run(cluster, "SET long token PX 600000");
    cluster.wait_until("a lock expires", |cluster| run(cluster, "EXISTS brief") == Reply::Integer(0));
    cluster.wait_until("the status reports the time", |cluster| {
        let status = cluster.status(0);
        status["findings"].to_string().contains("reset-time")
            && status["shards"][1]["time_ahead_ms"].as_i64() > Some(HOUR_MS / 2)
    });
    assert!(expect_success(&cluster.operate(&["reset-time"])).contains("went back"));
    assert!(lead_ms(cluster) < 1_000);
    assert!(matches!(run(cluster, "PTTL long"), Reply::Integer(400_000..=600_000)));
    assert_eq!(run(cluster, "EXISTS brief"), Reply::Integer(0));
    cluster.wait_until_healthy();
}

#[test]
fn a_time_that_is_ahead_keeps_running_holds_up_resharding_and_is_reset_for_good() {
    let mut cluster = Cluster::start_with(3, 1, "enable-debug-command = \"yes\"");
    leave_time_ahead(&cluster);
    cluster.wait_until("resharding would wait", |cluster| {
        expect_success(&cluster.operate(&["reshard", "2", "--dry-run"]))
            .contains("blocked: the time of shard 1")
    });
    assert_time_is_reset(&cluster);
    expect_success(&cluster.operate(&["reshard", "2", "--wait-seconds", "60"]));
    cluster.kill_all();
    cluster.restart_all();
    assert!(lead_ms(&cluster) < 1_000);
    assert_eq!(run(&cluster, "EXISTS long"), Reply::Integer(1));
}

#[test]
fn a_standby_is_not_archived_nor_promoted_while_its_time_is_ahead() {
    let cluster = Cluster::start_with(1, 1, "enable-debug-command = \"yes\"");
    let operator = crate::backup::operator::Operator::new();
    for line in ["XSTANDBY FOLLOW 7 0 east:6379 id all v1", &format!("DEBUG SET-CLOCK-SKEW {HOUR_MS}")] {
        assert!(!run(&cluster, line).is_error(), "{line}");
    }
    operator.fails(&cluster, "backup --follow archive", "the cluster is a standby");
    // A change of the role is an entry in the shard's log, which takes the wrong time.
    let epoch = run(&cluster, "XSTANDBY INFO").items()[3].clone();
    let Reply::Integer(epoch) = epoch else { panic!("{epoch:?}") };
    let applied = |cluster: &Cluster| {
        let metrics = http_get(cluster.http_port(0), "/metrics").expect("the node serves its metrics");
        let is_of_shard = |line: &&str| line.starts_with("rivermark_replica_applied_index{shard=\"1\"}");
        metrics.lines().find(is_of_shard).expect("the node has the shard").to_owned()
    };
    let before = applied(&cluster);
    assert!(!run(&cluster, &format!("XSTANDBY FOLLOW 8 {epoch} east:6379 id all v1")).is_error());
    cluster.wait_until("the shard has its new role", |cluster| applied(cluster) != before);
    assert!(!run(&cluster, "DEBUG SET-CLOCK-SKEW 0").is_error());
    let refusal = |cluster: &Cluster| {
        let output = operator.command(cluster, "promote").output().expect("the binary runs");
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    cluster.wait_until("the time is the reason", |cluster| refusal(cluster).contains("reset-time"));
    expect_success(&cluster.operate(&["reset-time"]));
    assert!(refusal(&cluster).contains("incomplete"));
}

#[test]
fn no_key_is_moved_restored_or_imported_into_a_shard_where_it_would_expire() {
    let cluster = Cluster::start_with(1, 2, "enable-debug-command = \"yes\"");
    let tool = |line: &str| {
        let address = format!("--address=127.0.0.1:{}", cluster.http_port(0));
        let output =
            Command::new(binary()).args(line.split(' ')).arg(address).current_dir(cluster.data()).output();
        String::from_utf8_lossy(&output.expect("the binary runs").stderr).into_owned()
    };
    run(&cluster, "SET a token PX 600000");
    tool("backup before.backup");
    run(&cluster, &format!("DEBUG SET-CLOCK-SKEW {HOUR_MS}"));
    cluster.wait_until("the key expires", |cluster| run(cluster, "SET a other NX PX 1").text().is_some());
    run(&cluster, "DEBUG SET-CLOCK-SKEW 0");
    cluster.wait_until("the status reports the time", |it| {
        it.status(0)["findings"].to_string().contains("time-ahead")
    });
    assert!(tool("restore --merge before.backup").contains("reset-time"));
    run(&cluster, "SET b token PX 600000");
    let source = Cluster::start(1, 1);
    let [from, to] = [&source, &cluster].map(|it| format!("redis://127.0.0.1:{}", it.port(0)));
    let imported =
        Command::new(binary()).args(["import", "--values", &from, "--to", &to]).output().expect("it runs");
    assert!(
        imported.status.code() == Some(2) && String::from_utf8_lossy(&imported.stderr).contains("reset-time"),
        "{imported:?}"
    );
    // The other shard is ahead too if it has happened to commit something meanwhile.
    let holder = if run(&cluster, "RENAME b {a}b").is_error() { "b" } else { "{a}b" };
    assert_eq!(run(&cluster, &format!("EXISTS {holder}")), Reply::Integer(1));
    expect_success(&cluster.operate(&["reset-time"]));
    assert_eq!(tool("restore --merge before.backup"), "");
    assert!(!run(&cluster, "RENAME a {b}a").is_error());
    assert_eq!(run(&cluster, "GET {b}a").text().as_deref(), Some("token"));
}

#[test]
fn no_shard_is_left_to_a_wrong_clock_unless_the_operator_accepts_it() {
    let cluster = Cluster::start_with(3, 1, "enable-debug-command = \"yes\"");
    let refusal = |arguments: &[&str]| {
        let output = cluster.operate(arguments);
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    // Too little for the comparison with this machine, so only the node's memory of its peers shows it.
    run(&cluster, "DEBUG SET-CLOCK-SKEW 30500");
    cluster.wait_until("the status reports the clock", |it| {
        it.status(0)["findings"].to_string().contains("the clock of node 1")
    });
    assert!(refusal(&["set-replication", "1", "--force"]).contains("the clock of node 1 is 30 s ahead"));
    cluster.kill(1);
    cluster.kill(2);
    cluster
        .wait_until("no peer is left to compare with", |it| it.status(0)["nodes"][0]["clock_ahead_ms"] == 0);
    assert!(refusal(&["recover", "0", "--accept-data-loss"]).contains("the clock of node 1 is 30 s ahead"));
    expect_success(&cluster.operate(&["recover", "0", "--accept-data-loss", "--accept-wrong-clock"]));
    assert!(refusal(&["recover", "1", "--accept-data-loss"]).contains("--accept-wrong-clock"));
    run(&cluster, "DEBUG SET-CLOCK-SKEW 0");
    expect_success(&cluster.operate(&["recover", "1", "--accept-data-loss"]));
}

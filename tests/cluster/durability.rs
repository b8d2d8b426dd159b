//! An acknowledged write is on the disks of a quorum.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Reply};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::slow_leader::is_traced;

/// Attaches strace to every node, and compares its timestamps with the client's: between sending an XADD and
/// getting its reply, fdatasync must return on at least two of the three nodes.
#[test]
fn a_quorum_syncs_before_the_reply() {
    let cluster = Cluster::start(3, 3);
    let directory = TempDir::new().expect("a temporary directory");
    let mut tracers: Vec<Child> = (0..3)
        .map(|node| {
            Command::new("strace")
                .args(["-f", "-ttt", "-T", "-e", "trace=fdatasync,fsync", "-o"])
                .arg(directory.path().join(node.to_string()))
                .args(["-p", &cluster.pid(node).to_string()])
                .stderr(Stdio::null())
                .spawn()
                .expect("strace is installed")
        })
        .collect();
    cluster.wait_until("strace has attached", |cluster| (0..3).all(|node| is_traced(cluster.pid(node))));
    let mut connection = cluster.connect(0);
    let mut writes = Vec::new();
    for number in 0..20 {
        let sent = now();
        let reply =
            connection.command(&["XADD", "synced", "*", "n", &number.to_string()]).expect("an answer");
        writes.push((sent, now()));
        assert!(!reply.is_error(), "{reply:?}");
        sleep(Duration::from_millis(30));
    }
    for tracer in &mut tracers {
        let _ = kill_process(Pid::from_child(tracer), Signal::INT);
        let _ = tracer.wait();
    }
    let synced: Vec<Vec<f64>> = (0..3).map(|node| sync_ends(&directory, node)).collect();
    for (sent, replied) in writes {
        let nodes = synced.iter().filter(|ends| ends.iter().any(|end| sent < *end && *end < replied)).count();
        assert!(
            nodes >= 2,
            "a reply came {:.4} s after its XADD with only {nodes} nodes synced",
            replied - sent
        );
    }
}

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs_f64()
}

/// When each successful sync of a node returned, in seconds since 1970.
fn sync_ends(directory: &TempDir, node: u16) -> Vec<f64> {
    let trace = fs::read_to_string(directory.path().join(node.to_string())).expect("strace wrote its trace");
    let mut ends = Vec::new();
    for line in trace.lines().filter(|line| line.contains(" = 0 <")) {
        let start: f64 = line.split_whitespace().nth(1).and_then(|t| t.parse().ok()).expect("a timestamp");
        let took: f64 =
            line.rsplit('<').next().and_then(|t| t.trim_end_matches('>').parse().ok()).expect("a time");
        // The timestamp of a resumed line is the time at which the call returned.
        ends.push(if line.contains("resumed>") { start } else { start + took });
    }
    ends
}

#[test]
fn wait_counts_the_followers_that_have_the_write_and_waits_for_no_other() {
    let cluster = Cluster::start(3, 1);
    cluster.wait_until_healthy();
    let leader = cluster.status(0)["shards"][1]["leader"].as_u64().expect("a leader") as u16 - 1;
    let mut connection = cluster.connect((leader + 1) % 3);
    let mut write_and = |wait| {
        run(&mut connection, "XADD s * n 1");
        run(&mut connection, wait)
    };
    cluster.wait_until("both are counted", |_| write_and("WAIT 2 0") == Reply::Integer(2));
    cluster.wait_until("WAITAOF counts them", |_| {
        write_and("WAITAOF 1 9 0").items() == [1, 2].map(Reply::Integer)
    });
    cluster.signal((leader + 2) % 3, Signal::STOP);
    let began = Instant::now();
    for _ in 0..20 {
        assert_eq!(write_and("WAIT 2 0"), Reply::Integer(1));
    }
    assert!(began.elapsed() < Duration::from_secs(10));
    cluster.signal((leader + 2) % 3, Signal::CONT);
}

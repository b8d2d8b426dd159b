//! A node with a slow disk or CPU transfers leadership of its shards, and reports why.

use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use rivermark_tests::Cluster;
use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(40);

/// Returns a cluster in which every node leads a shard.
fn cluster() -> Cluster {
    let cluster = Cluster::start(3, 3);
    cluster.wait_until("node 2 leads", |cluster| cluster.status(0)["nodes"][1]["leads"][0].is_number());
    cluster
}

/// Repeats `stress` until node 2 has transferred leadership because of `resource`, with a finding of this kind.
fn assert_transfers_leadership(
    cluster: &Cluster,
    resource: &str,
    kind: &str,
    mut stress: impl FnMut() + Send,
) {
    let is_over = AtomicBool::new(false);
    let began = Instant::now();
    scope(|threads| {
        threads.spawn(|| {
            while !is_over.load(Ordering::Relaxed) && began.elapsed() < TIMEOUT {
                stress();
            }
        });
        cluster.wait_until("node 2 leads nothing, and says why", |cluster| {
            let status = cluster.status(0);
            let log = std::fs::read_to_string(cluster.data().join("node-2.log"));
            let says_why = |line: &str| {
                line.contains("transferring leadership to other nodes") && line.contains(resource)
            };
            status["findings"].to_string().contains(kind)
                && status["nodes"][1]["leads"][0].is_null()
                && log.is_ok_and(|log| log.lines().any(says_why))
        });
        is_over.store(true, Ordering::Relaxed);
    });
    println!("leadership transferred after {:.1?}", began.elapsed());
}

#[test]
fn a_throttled_cpu_transfers_leadership() {
    let cluster = cluster();
    let pid = Pid::from_raw(cluster.pid(1).cast_signed()).expect("a process");
    assert_transfers_leadership(&cluster, "CPU", "processor-slow", || {
        for (signal, ms) in [(Signal::STOP, 220), (Signal::CONT, 60)] {
            kill_process(pid, signal).expect("the node runs");
            sleep(Duration::from_millis(ms));
        }
    });
}

/// Delays each sync of a node until the tracer is stopped. If the test fails, it ends with the node.
fn delay_syncs(pid: u32, delay: Duration) -> Child {
    Command::new("strace")
        .args(["-fq", "-o", "/dev/null", "-e", "trace=fdatasync", "-p", &pid.to_string(), "-e"])
        .arg(format!("inject=fdatasync:delay_enter={}ms", delay.as_millis()))
        .spawn()
        .expect("strace is installed")
}

fn stop(mut strace: Child) {
    kill_process(Pid::from_child(&strace), Signal::TERM).expect("strace runs");
    strace.wait().expect("it was a child");
}

pub fn is_traced(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs").flatten();
    threads.all(|thread| {
        std::fs::read_to_string(thread.path().join("status"))
            .is_ok_and(|status| !status.contains("TracerPid:\t0"))
    })
}

#[test]
fn two_followers_are_a_quorum_without_the_leaders_disk() {
    let cluster = Cluster::start(3, 1);
    let shard = |cluster: &Cluster| cluster.status(0)["shards"][1].take();
    cluster
        .wait_until("the preferred node leads", |it| shard(it)["leader"] == shard(it)["replicas"][0]["node"]);
    let before = shard(&cluster);
    let leader = u16::try_from(before["leader"].as_u64().expect("a leader") - 1).expect("a node");
    let strace = delay_syncs(cluster.pid(leader), 2 * TIMEOUT);
    cluster.wait_until("its disk hangs", |cluster| is_traced(cluster.pid(leader)));
    let mut client = cluster.connect(leader);
    let began = Instant::now();
    for _ in 0..5 {
        let reply = client.command(&["XADD", "s", "*", "n", "1"]).expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
    }
    println!("5 writes in {:.1?}, and no sync of the leader has returned", began.elapsed());
    assert!(began.elapsed() < TIMEOUT);
    assert_eq!(shard(&cluster)["term"], before["term"], "the same leader has answered");
    stop(strace);
}

#[test]
fn a_slow_disk_transfers_leadership() {
    let cluster = cluster();
    let strace = delay_syncs(cluster.pid(1), Duration::from_millis(500));
    let mut client = cluster.connect(0);
    assert_transfers_leadership(&cluster, "disk", "disk-slow", || {
        for stream in ["a", "b", "c"] {
            let reply = client.command(&["XADD", stream, "*", "n", "1"]).expect("an answer");
            assert!(!reply.is_error(), "{reply:?}");
            sleep(Duration::from_millis(30));
        }
    });
    stop(strace);
}

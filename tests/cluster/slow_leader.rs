//! A node whose machine falls behind hands its shards over, and says why.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use rivermark_tests::Cluster;
use rustix::process::{Pid, Signal, kill_process};

const PATIENCE: Duration = Duration::from_secs(40);

/// Returns a cluster in which every node leads a shard.
fn cluster() -> Cluster {
    let cluster = Cluster::start(3, 3);
    cluster.wait_until("node 2 leads", |cluster| cluster.status(0)["nodes"][1]["leads"][0].is_number());
    cluster
}

/// Repeats `burden` until node 2 has handed over because of `part`.
fn hands_over(cluster: &Cluster, part: &str, mut burden: impl FnMut() + Send) {
    let (is_over, began) = (AtomicBool::new(false), Instant::now());
    scope(|threads| {
        threads.spawn(|| {
            while !is_over.load(Ordering::Relaxed) && began.elapsed() < PATIENCE {
                burden();
            }
        });
        cluster.wait_until("node 2 leads nothing, and says why", |cluster| {
            let (status, log) =
                (cluster.status(0), std::fs::read_to_string(cluster.data().join("node-2.log")));
            let says_why = |line: &str| line.contains("leaves leading to other nodes") && line.contains(part);
            status["findings"].to_string().contains(&format!("{part}-slow"))
                && status["nodes"][1]["leads"][0].is_null()
                && log.is_ok_and(|log| log.lines().any(says_why))
        });
        is_over.store(true, Ordering::Relaxed);
    });
    println!("handed over after {:.1?}", began.elapsed());
}

#[test]
fn a_throttled_processor() {
    let cluster = cluster();
    let pid = Pid::from_raw(cluster.pid(1).cast_signed()).expect("a process");
    hands_over(&cluster, "processor", || {
        for (signal, ms) in [(Signal::STOP, 220), (Signal::CONT, 60)] {
            kill_process(pid, signal).expect("the node runs");
            sleep(Duration::from_millis(ms));
        }
    });
}

#[test]
fn a_slow_disk() {
    let cluster = cluster();
    // If the test fails, strace ends with the node.
    let mut strace = Command::new("strace")
        .args(["-fq", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=500ms"])
        .args(["-p", &cluster.pid(1).to_string()])
        .spawn()
        .expect("strace is installed");
    let mut client = cluster.connect(0);
    hands_over(&cluster, "disk", || {
        for stream in ["a", "b", "c"] {
            let reply = client.command(&["XADD", stream, "*", "n", "1"]).expect("an answer");
            assert!(!reply.is_error(), "{reply:?}");
            sleep(Duration::from_millis(30));
        }
    });
    kill_process(Pid::from_child(&strace), Signal::TERM).expect("strace runs");
    strace.wait().expect("it was a child");
}

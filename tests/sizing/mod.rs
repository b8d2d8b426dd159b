//! Nodes with hard limits on memory and disk, sized by docs/operating/capacity.md.

mod limits;

use std::fs;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::keys::run;
use rivermark_tests::{Cluster, Connection, Reply};
use rustix::process::{Pid, Signal, kill_process};

use self::limits::{LimitedCluster, MIB, MemoryLimit};

/// The smallest example of "Memory" and "Disk" in docs/operating/capacity.md.
const MEMORY_MIB: u64 = 512;
const VALUES_MIB: u64 = 175;
const DISK_MIB: u64 = 1200;

/// With its key, a value counts for 2 KiB.
const VALUE_BYTES: usize = 1956;
const KEYS: u64 = VALUES_MIB * 512;
const BATCH: u64 = 100;

/// Writes a batch of keys, from the nth on in an order that is scattered over the keyspace. Returns the first error.
fn write(connection: &mut Connection, first: u64, keys: u64) -> Option<Reply> {
    let set = |n: u64| {
        [b"SET".to_vec(), format!("{{{}}}:{:07}", n % keys % 10, n % keys).into(), vec![n as u8; VALUE_BYTES]]
            .to_vec()
    };
    let replies = connection.pipeline(&(first..first + BATCH).map(set).collect::<Vec<_>>());
    replies.expect("the node answers").into_iter().find(Reply::is_error)
}

fn fill(cluster: &Cluster) {
    let mut connection = cluster.connect(0);
    for first in (0..KEYS).step_by(BATCH as usize) {
        assert_eq!(write(&mut connection, first, KEYS), None);
    }
}

/// Overwrites values at up to 20 MB/s, and fails at the first error.
struct Overwrites {
    written: Arc<AtomicU64>,
    stops: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Overwrites {
    fn start(port: u16) -> Self {
        let (written, stops) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (counter, is_stopped) = (Arc::clone(&written), Arc::clone(&stops));
        let thread = std::thread::spawn(move || {
            let mut connection = Connection::open(port).expect("it listens");
            while !is_stopped.load(Ordering::Relaxed) {
                assert_eq!(write(&mut connection, counter.fetch_add(BATCH, Ordering::Relaxed), KEYS), None);
                sleep(Duration::from_millis(10));
            }
        });
        Self { written, stops, thread }
    }

    fn wait_for_mib(&self, mib: u64) {
        let wanted = self.written.load(Ordering::Relaxed) + mib * 512;
        while self.written.load(Ordering::Relaxed) < wanted {
            assert!(!self.thread.is_finished(), "a write was refused");
            sleep(Duration::from_millis(50));
        }
    }

    fn finish(self) {
        self.stops.store(true, Ordering::Relaxed);
        self.thread.join().expect("no write is refused");
    }
}

fn tool(program: &std::path::Path, cluster: &Cluster, line: &str) -> Output {
    let address = format!("--address=127.0.0.1:{}", cluster.http_port(0));
    Command::new(program)
        .args(line.split(' '))
        .arg(address)
        .current_dir(cluster.data())
        .output()
        .expect("it runs")
}

fn snapshots_received(cluster: &Cluster, node: u16) -> usize {
    cluster.log(node).matches("receiving snapshot").count()
}

#[test]
fn full_nodes_go_through_all_operations_under_overwrites_without_a_kill_or_a_refusal() {
    let mut nodes = LimitedCluster::start(3, MEMORY_MIB, DISK_MIB);
    fill(&nodes.cluster);
    let overwrites = Overwrites::start(nodes.cluster.start_router());
    for node in 0..3 {
        nodes.peak_mib(node);
        nodes.stop(node);
        nodes.start_again(node);
        nodes.cluster.wait_until_healthy();
    }

    let usual = (0..3).map(|node| nodes.peak_mib(node)).max().expect("three nodes");
    let received = snapshots_received(&nodes.cluster, 2);
    nodes.stop(2);
    overwrites.wait_for_mib(48);
    for node in 0..2 {
        assert!(!run(&mut nodes.cluster.connect(node), "SAVE").is_error());
    }
    // The log is purged within a second.
    overwrites.wait_for_mib(24);
    nodes.start_again(2);
    nodes.cluster.wait_until("it receives a snapshot", |it| snapshots_received(it, 2) > received);
    nodes.cluster.kill(2);
    nodes.start_again(2);
    nodes.cluster.wait_until_healthy();
    assert!(
        nodes.peak_mib(2) * 10 <= usual * 12,
        "{} MiB while it caught up, and usually {usual}",
        nodes.peak_mib(2)
    );

    nodes.peak_mib(1);
    nodes.stop(1);
    nodes.disks[1].erase();
    nodes.start_again(1);
    nodes.cluster.wait_until_healthy();

    expect_success(&tool(&binary(), &nodes.cluster, "backup full.backup"));
    expect_success(&nodes.cluster.operate(&["reshard", "2", "--wait-seconds", "120"]));
    overwrites.wait_for_mib(VALUES_MIB);
    overwrites.finish();
    for node in 0..3 {
        nodes.peak_mib(node);
    }
    assert_eq!(run(&mut nodes.cluster.connect(0), "DBSIZE"), Reply::Integer(KEYS as i64));
    nodes.cluster.assert_replicas_agree();
}

#[test]
fn a_backup_that_stalls_gives_up_its_image_before_any_write_is_refused() {
    let nodes = LimitedCluster::start(1, MEMORY_MIB, DISK_MIB);
    fill(&nodes.cluster);
    let overwrites = Overwrites::start(nodes.cluster.port(0));
    let address = format!("--address=127.0.0.1:{}", nodes.cluster.http_port(0));
    let mut command = Command::new(binary());
    command
        .args(["backup", "full.backup", "--mib-per-second=40", &address])
        .current_dir(nodes.cluster.data());
    let mut backup = command.spawn().expect("it runs");
    let log = nodes.cluster.data().join("node-1.log");
    nodes.cluster.wait_until("the backup reads the shard", |_| {
        fs::read_to_string(&log).expect("a log").contains(r#"action="backup read" subject="shard 1""#)
    });
    let pid = Pid::from_child(&backup);
    kill_process(pid, Signal::STOP).expect("it runs");
    let is_counted =
        nodes.cluster.poll_until(|it| it.metric(0, "rivermark_retained_memory_bytes") > (16 * MIB) as f64);
    let overwriting = std::thread::spawn(move || {
        overwrites.wait_for_mib(VALUES_MIB);
        overwrites.finish();
    });
    let has_written = overwriting.join().is_ok();
    // Without overwrites, it can finish.
    kill_process(pid, Signal::CONT).expect("it runs");
    let has_finished = backup.wait().expect("it ends").success();
    assert_eq!([is_counted, has_written, has_finished], [true; 3]);
    nodes.peak_mib(0);
}

#[test]
fn a_full_disk_says_how_much_it_lacks_and_a_deletion_makes_room() {
    let nodes = LimitedCluster::start(1, 1024, 640);
    let mut connection = nodes.cluster.connect(0);
    let mut written = 0;
    let mut refused_in_a_row = 0;
    let status = loop {
        match write(&mut connection, written, u64::MAX) {
            None => (written, refused_in_a_row) = (written + BATCH, 0),
            Some(_) => refused_in_a_row += 1,
        }
        sleep(Duration::from_millis(if refused_in_a_row > 0 { 100 } else { 2 }));
        // A snapshot may still free the log.
        if refused_in_a_row >= 30 {
            let status = nodes.cluster.status(0);
            if status["nodes"][0]["storage"]["is_disk_short"] == true {
                break status;
            }
        }
    };
    let storage = &status["nodes"][0]["storage"];
    let [snapshot, missing] =
        ["next_snapshot_bytes", "disk_missing_bytes"].map(|name| storage[name].as_u64().expect("a number"));
    assert!(snapshot.abs_diff(written * VALUE_BYTES as u64) < snapshot / 20, "{written} values: {storage}");
    assert!(
        status["findings"].to_string().contains(&format!("by {} MiB", missing.div_ceil(MIB))),
        "{status}"
    );
    for first in (0..written / 3).step_by(BATCH as usize) {
        let keys = (first..first + BATCH).map(|n| format!(" {{{}}}:{n:07}", n % 10)).collect::<String>();
        assert_eq!(run(&mut connection, &format!("DEL{keys}")), Reply::Integer(BATCH as i64));
    }
    nodes.cluster.wait_until("writes resume", |_| !run(&mut connection, "SET a b").is_error());
}

#[test]
fn a_follower_without_room_for_the_snapshot_says_so_and_catches_up_after_a_deletion() {
    let mut nodes = LimitedCluster::start(3, 1024, 1100);
    nodes.stop(2);
    let ballast = nodes.cluster.data().join("node-3/ballast");
    let free = rustix::fs::statvfs(ballast.parent().expect("a directory")).expect("it is mounted");
    let bytes = (free.f_bavail * free.f_frsize - 170 * MIB).to_string();
    expect_success(&Command::new("fallocate").args(["-l", &bytes]).arg(&ballast).output().expect("it runs"));
    fill(&nodes.cluster);
    for node in [0, 1] {
        nodes
            .cluster
            .connect(node)
            .command(&["SHUTDOWN", "SAVE"])
            .expect_err("the node closes the connection");
        nodes.cluster.wait_for_exit(node);
        nodes.start_again(node);
    }
    nodes.start_again(2);
    let is_reported = |it: &Cluster| it.status(0)["findings"].to_string().contains("snapshot-too-large");
    nodes.cluster.wait_until("the status names the snapshot", is_reported);

    let mut connection = nodes.cluster.connect(0);
    nodes.cluster.wait_until("the others accept writes", |_| write(&mut connection, 0, KEYS).is_none());
    for first in (0..KEYS * 3 / 4).step_by(BATCH as usize) {
        let keys = (first..first + BATCH).map(|n| format!(" {{{}}}:{n:07}", n % 10)).collect::<String>();
        assert_eq!(run(&mut connection, &format!("DEL{keys}")), Reply::Integer(BATCH as i64));
    }
    nodes.cluster.wait_until("the follower has caught up", |it| !is_reported(it));
    nodes.cluster.assert_replicas_agree();
}

#[test]
fn the_commands_for_backups_need_little_memory_for_many_keys() {
    // Each would take 200 MiB if it kept a list of them.
    const SMALL_KEYS: u64 = 350_000;
    let (source, target) = (Cluster::start(1, 2), Cluster::start(1, 1));
    let mut connection = source.connect(0);
    for first in (0..SMALL_KEYS).step_by(5000) {
        let pairs = (first..first + 5000).map(|n| format!(" result:{n} done")).collect::<String>();
        assert!(!run(&mut connection, &format!("MSET{pairs}")).is_error());
    }
    let limit = MemoryLimit::new("tools", 100);
    let program = limit.program(source.data().join("run"));
    let [full, later] = ["full", "later"].map(|name| source.data().join(name).display().to_string());
    expect_success(&tool(&program, &source, &format!("backup {full}")));
    run(&mut connection, "SET result:0 again");
    expect_success(&tool(&program, &source, &format!("backup {later} --since {full}")));
    assert!(
        expect_success(&tool(&program, &source, &format!("backup --verify {full} {later}")))
            .contains("350,000 values")
    );
    expect_success(&tool(&program, &target, &format!("restore {full} {later}")));
    let mut connection = target.connect(0);
    assert_eq!(run(&mut connection, "DBSIZE"), Reply::Integer(SMALL_KEYS as i64));
    assert_eq!(run(&mut connection, "GET result:0").text().as_deref(), Some("again"));
}

//! Measures what docs/reference/performance.md reports. `BACKUP_ENTRIES` and `BACKUP_STREAMS` set the size.

use std::fs;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Connection, environment_number, resp};

use crate::backup::contents::EVERYTHING;
use crate::backup::operator::{Operator, assert_equal, send};

const GROUPS: u64 = 1000;
const PENDING_EACH: u64 = 100;
/// The size of [`event`].
const VALUE_BYTES: u64 = 64;
const FILL_PIPELINE: u64 = 2000;
const WRITERS: u16 = 12;
const WRITER_PIPELINE: usize = 8;
const ROUNDS: usize = 3;
const QUIET: Duration = Duration::from_secs(3);

#[test]
#[ignore = "a measurement, which needs an optimised binary and 6 GB of memory"]
fn measure_backup_and_restore() {
    let entries = environment_number("BACKUP_ENTRIES", 10_000_000);
    let streams = environment_number("BACKUP_STREAMS", 100);
    let source = Cluster::start(3, 3);
    let operator = Operator::new();
    fill(&source, 0..entries, streams);
    let group = |number| {
        let key = format!("events:{}", number % streams);
        format!(
            "XGROUP CREATE {key} g{number} 0 \n XREADGROUP GROUP g{number} c COUNT {PENDING_EACH} STREAMS {key} >\n"
        )
    };
    send(&source, &(0..GROUPS).map(group).collect::<String>());
    send(&source, &format!("{EVERYTHING} \n CONFIG SET stream-node-max-entries 100"));
    // Otherwise the snapshots that the preload has triggered would be measured too.
    for node in 0..3 {
        drop(source.connect(node).command(&["SAVE"]));
    }
    let timed = |cluster: &Cluster, line: &str| {
        let started = Instant::now();
        print!("{}", operator.succeeds(cluster, line, ""));
        started.elapsed().as_secs_f64()
    };
    let megabytes = (entries * VALUE_BYTES) as f64 / 1e6;
    for round in 1..=ROUNDS {
        let alone = under_load(&source, || std::thread::sleep(QUIET));
        let beside = under_load(&source, || _ = timed(&source, "backup loaded"));
        fs::remove_file(operator.path("loaded")).expect("written");
        println!(
            "* under load, round {round}: {:.0} MB/s of values; {:.0} of {:.0} writes/s = {:.2}; longest wait {:.0?} against {:.0?}; a node grew by {} MiB against {}",
            megabytes / beside.seconds,
            beside.rate,
            alone.rate,
            beside.rate / alone.rate,
            beside.longest,
            alone.longest,
            beside.growth_mib,
            alone.growth_mib
        );
    }
    let unlimited = timed(&source, "backup --mib-per-second 0 unlimited");
    println!(
        "* without load and without a limit: {unlimited:.2} s, {:.0} MB/s of values",
        megabytes / unlimited
    );
    let full = timed(&source, "backup full");
    fill(&source, entries..entries + entries / 100, streams);
    let later = timed(&source, "backup --since full later");
    let size = |name| operator.path(name).metadata().expect("written").len() as f64;
    println!("* without load: {full:.2} s, {:.0} MB/s of values", megabytes / full);
    println!(
        "* after 1 % more: {:.1} % of the size; {later:.3} s, {:.1} % of the time",
        100.0 * size("later") / size("full"),
        100.0 * later / full
    );
    let target = Cluster::start(5, 7);
    let restore = timed(&target, "restore full later");
    assert_equal(&source, &target, streams as usize + usize::from(WRITERS) + 5);
    println!("* restored into 5 nodes with 7 shards in {restore:.1} s: equal");
}

/// JSON with a random part, so that it compresses about as real events do.
fn event(number: u64) -> String {
    let random = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!(r#"{{"order":"{random:016x}","customer":{},"status":"shipped"}}"#, 10_000 + random % 90_000)
}

fn fill(cluster: &Cluster, numbers: Range<u64>, streams: u64) {
    let add = |number: u64| {
        let key = format!("events:{}", number % streams);
        format!(
            "*5\r\n$4\r\nXADD\r\n${}\r\n{key}\r\n$1\r\n*\r\n$1\r\ne\r\n${VALUE_BYTES}\r\n{}\r\n",
            key.len(),
            event(number)
        )
    };
    std::thread::scope(|scope| {
        for node in 0..3 {
            let mut connection = cluster.connect(node);
            let end = numbers.end;
            let starts = numbers.clone().step_by(FILL_PIPELINE as usize).skip(node.into()).step_by(3);
            scope.spawn(move || {
                for run in starts.map(|start| start..end.min(start + FILL_PIPELINE)) {
                    exchange(
                        &mut connection,
                        run.clone().map(add).collect::<String>().as_bytes(),
                        run.count(),
                    );
                }
            });
        }
    });
}

fn exchange(connection: &mut Connection, requests: &[u8], count: usize) {
    connection.send(requests).expect("connected");
    for _ in 0..count {
        let reply = connection.reply().expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
    }
}

struct Measurement {
    seconds: f64,
    rate: f64,
    longest: Duration,
    growth_mib: u64,
}

/// Writes as fast as the cluster answers until `work` ends.
fn under_load(cluster: &Cluster, work: impl FnOnce() + Send) -> Measurement {
    let is_done = AtomicBool::new(false);
    let started = Instant::now();
    let write = |writer: u16| {
        let requests =
            resp::encode(&["XADD", &format!("load:{writer}"), "MAXLEN", "~", "100", "*", "e", &event(1)])
                .repeat(WRITER_PIPELINE);
        let mut connection = cluster.connect(writer % 3);
        let mut waits = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            let sent = Instant::now();
            exchange(&mut connection, &requests, WRITER_PIPELINE);
            waits.push(sent.elapsed());
        }
        waits
    };
    let resident = || [0, 1, 2].map(|node| resident_mib(cluster.pid(node)));
    let before = resident();
    let mut growth_mib = 0;
    let waits: Vec<Duration> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS).map(|writer| scope.spawn(move || write(writer))).collect();
        let work = scope.spawn(work);
        while !work.is_finished() {
            growth_mib = resident()
                .into_iter()
                .zip(before)
                .map(|(now, before)| now.saturating_sub(before))
                .fold(growth_mib, u64::max);
            std::thread::sleep(Duration::from_millis(20));
        }
        is_done.store(true, Ordering::Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("no error reply")).collect()
    });
    let seconds = started.elapsed().as_secs_f64();
    Measurement {
        seconds,
        rate: (waits.len() * WRITER_PIPELINE) as f64 / seconds,
        longest: waits.into_iter().max().unwrap_or_default(),
        growth_mib,
    }
}

fn resident_mib(pid: u32) -> u64 {
    let pages = fs::read_to_string(format!("/proc/{pid}/statm"))
        .ok()
        .and_then(|text| text.split(' ').nth(1)?.parse::<u64>().ok());
    (pages.unwrap_or(0) * rustix::param::page_size() as u64) >> 20
}

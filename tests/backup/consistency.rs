//! A backup is a state that the cluster could have had. The keys `a`, `b` and `c` are in different shards.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::{Duration, Instant};

use rivermark_tests::{Cluster, Connection, Reply};

use crate::backup::operator::{Operator, ends, send};

const JOBS: i64 = 20_000;
pub const TRANSACTION: &str = "MULTI \n XADD b * f v \n XADD a * f v \n EXEC";

/// Stops the clients even if the test panics.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends commands, one on each line, without waiting in between.
pub fn pipeline(connection: &mut Connection, lines: &str) -> io::Result<Vec<Reply>> {
    let words = |line: &str| line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
    connection.pipeline(&lines.lines().map(words).collect::<Vec<_>>())
}

pub fn integer(cluster: &Cluster, line: &str) -> i64 {
    let reply = send(cluster, line);
    match reply.items().first().unwrap_or(&reply) {
        Reply::Integer(number) => *number,
        other => panic!("{line}: {other:?}"),
    }
}

/// Restores a file under its own name as a prefix, and returns the lengths of `a` and `b`.
pub fn restore(operator: &Operator, target: &Cluster, file: &str) -> [i64; 2] {
    operator.succeeds(target, &format!("restore {file} --into {file}: --accept shards"), "restored");
    ["a", "b"].map(|key| integer(target, &format!("XLEN {file}:{key}")))
}

fn add_pending_jobs(cluster: &Cluster, key: &str) {
    for first in (1..=JOBS).step_by(1000) {
        let adds: String = (first..first + 1000).map(|job| format!("XADD {key} {job} f v\n")).collect();
        pipeline(&mut cluster.connect(0), &adds).expect("replies");
    }
    send(cluster, &format!("XGROUP CREATE {key} g 0 \n XREADGROUP GROUP g c STREAMS {key} >"));
}

#[test]
fn a_backup_completes_more_writes_in_transit_than_an_archiver_could() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    let is_done = AtomicBool::new(false);
    let large = format!(
        "MULTI \n XADD b MAXLEN 1 * f {0} \n XADD a MAXLEN 1 * f {0} \n INCR {{a}}n \n INCR {{b}}n \n EXEC",
        "v".repeat(3 << 20)
    );
    send(&cluster, &large);
    scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        for _ in 0..6 {
            scope.spawn(|| {
                (0..40)
                    .take_while(|_| !is_done.load(Ordering::Relaxed))
                    .for_each(|_| drop(send(&cluster, &large)))
            });
        }
        for file in 0..4 {
            operator.succeeds(&cluster, &format!("backup {file} --wait-seconds 60"), "backed up");
        }
    });
    let target = Cluster::start(1, 1);
    for file in 0..4 {
        restore(&operator, &target, &file.to_string());
        let [a, b] = ["a", "b"].map(|tag| send(&target, &format!("GET {file}:{{{tag}}}n")));
        assert_eq!(a, b, "backup {file} has a part of a transaction");
    }
}

#[test]
fn live_backups_under_load_keep_atomicity_and_order() {
    let cluster = Cluster::start(3, 16);
    let operator = Operator::new();
    let is_done = AtomicBool::new(false);
    let workers = [("{a}results", "{b}jobs"), ("{b}results", "{a}jobs")];
    for (_, jobs) in workers.iter() {
        add_pending_jobs(&cluster, jobs);
    }
    for ring in 0..3 {
        drop(send(&cluster, &format!("XADD {{a}}ring{ring} * f v")));
    }
    send(&cluster, TRANSACTION);
    // Returns the longest wait for a reply.
    let repeat = |node, lines: &dyn Fn(i64) -> Vec<String>| {
        let mut connection = cluster.connect(node);
        let mut longest = Duration::ZERO;
        for lines in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)).flat_map(lines) {
            let began = Instant::now();
            let replies = pipeline(&mut connection, &lines).expect("replies");
            assert!(!replies.iter().any(Reply::is_error), "{lines}: {replies:?}");
            longest = longest.max(began.elapsed());
        }
        longest
    };
    let files = ["f0", "f1", "f2", "f3", "f4", "f5"];
    scope(|scope| {
        let stop = StopOnDrop(&is_done);
        let repeat = &repeat;
        for node in 0..3 {
            scope.spawn(move || repeat(node, &|_| vec![TRANSACTION.to_owned()]));
            let rename = move |(from, to)| format!("RENAME {{{from}}}ring{node} {{{to}}}ring{node}");
            scope.spawn(move || repeat(node, &|_| [('a', 'b'), ('b', 'c'), ('c', 'a')].map(rename).to_vec()));
        }
        let working = workers.map(|(results, jobs)| {
            let work = move |job| vec![format!("XADD {results} * f v"), format!("XACK {jobs} g {job}")];
            scope.spawn(move || repeat(0, &work))
        });
        let began = Instant::now();
        for file in files {
            operator.succeeds(&cluster, &format!("backup {file} --wait-seconds 30"), "backed up");
        }
        let took = began.elapsed();
        drop(stop);
        let longest = working.map(|worker| worker.join().expect("no error replies"));
        eprintln!("{} backups took {took:?}; the longest waits of a write were {longest:?}", files.len());
    });
    let target = Cluster::start(1, 1);
    for file in files {
        let [a, b] = restore(&operator, &target, file);
        assert_eq!(a, b, "{file} has a part of a transaction");
        for (results, jobs) in workers {
            let acknowledged = JOBS - integer(&target, &format!("XPENDING {file}:{jobs} g"));
            let results = integer(&target, &format!("XLEN {file}:{results}")).min(JOBS);
            assert!(
                (0..=1).contains(&(results - acknowledged)),
                "{file}: {results} for {acknowledged} {jobs}"
            );
        }
        for ring in 0..3 {
            assert_eq!(send(&target, &format!("KEYS {file}:*ring{ring}")).items().len(), 1, "{file}");
        }
    }
}

#[test]
fn offline_backups_of_a_killed_node_keep_atomicity() -> io::Result<()> {
    let mut source = Cluster::start(1, 3);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    std::os::unix::fs::symlink(source.data(), operator.path("data"))?;
    send(&source, "XADD {a}ring * f v \n XADD {b}ring * f v \n XADD {b}ring * f v");
    let copies = "COPY {a}ring {c}ring REPLACE \n COPY {b}ring {c}ring REPLACE";
    for file in ["f0", "f1", "f2"] {
        let before = integer(&source, "XLEN b");
        scope(|scope| {
            for lines in [TRANSACTION; 8].into_iter().chain([copies]) {
                let mut connection = source.connect(0);
                scope.spawn(move || while pipeline(&mut connection, lines).is_ok() {});
            }
            source.wait_until("transactions run", |source| integer(source, "XLEN b") > before + 50);
            source.kill(0);
        });
        source.wait_for_exit(0);
        let printed = operator.succeeds(&source, &format!("backup --folder data/node-1 {file}"), "backed up");
        assert!(!printed.contains("only part") && !printed.contains(".moving"), "{printed}");
        let [a, b] = restore(&operator, &target, file);
        assert_eq!(a, b, "{file} has a part of a transaction");
        source.restart(0);
    }
    Ok(())
}

pub fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").args([from, to]).status().expect("cp runs").success());
}

#[test]
fn replicas_of_different_ages_give_complete_transactions_or_a_warning() -> io::Result<()> {
    let mut source = Cluster::start(1, 2);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    let mut stop_and_copy = |commands: &str, name: &str| {
        send(&source, commands);
        // The sender removes a part from its outbox a moment after the reply.
        std::thread::sleep(Duration::from_millis(300));
        source.kill(0);
        source.wait_for_exit(0);
        copy(&source.data().join("node-1"), &operator.path(name));
        source.restart(0);
    };
    stop_and_copy(&format!("{TRANSACTION} \n XADD {{b}}old * f v \n SAVE"), "early");
    stop_and_copy(&format!("{TRANSACTION} \n RENAME {{b}}old {{a}}new \n {TRANSACTION}"), "logged");
    stop_and_copy("SAVE", "saved");
    // The later directory loses one shard, which therefore comes from the early one.
    let back_up = |later: &str, stale_shard: u32, expected: &str| -> io::Result<(String, String)> {
        let name = format!("{later}{stale_shard}");
        copy(&operator.path(later), &operator.path(&format!("{name}.d")));
        for snapshot in operator.path(&format!("{name}.d/snapshots/{stale_shard}")).read_dir()? {
            fs::write(snapshot?.path(), "damaged")?;
        }
        let line = format!("backup --folder early --folder {name}.d {name}");
        Ok((ends(&mut operator.command(&source, &line), 1, expected), name))
    };
    for (stale_shard, length, stream) in [(1, 1, "{b}old"), (2, 3, "{a}new")] {
        let (printed, file) = back_up("logged", stale_shard, "backed up 3 streams")?;
        assert!(!printed.contains("only part"), "{printed}");
        assert_eq!(restore(&operator, &target, &file), [length; 2], "{printed}");
        assert_eq!(integer(&target, &format!("XLEN {file}:{stream}")), 1);
        back_up("saved", stale_shard, "only part of a transaction or a move between shards 1 and 2")?;
    }
    operator.succeeds(&source, "backup --folder saved2.d --partial partial", "shards 1 and 2, because one");
    Ok(())
}

//! Backups, restores, listings and `maxmemory` while the number of shards changes.

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use rivermark_tests::cluster::http_get;
use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;

use crate::backup::consistency::{StopOnDrop, TRANSACTION, copy, integer, pipeline, restore};
use crate::backup::contents::add_noise;
use crate::backup::operator::{Operator, assert_equal, send, set_maxmemory};

/// Enough for every shard to have some.
const STREAMS: usize = 200;

fn add_streams(cluster: &Cluster) {
    let adds: String = (0..STREAMS).map(|number| format!("XADD s{number} * f v\n")).collect();
    let replies = pipeline(&mut cluster.connect(0), &adds).expect("replies");
    assert!(!replies.iter().any(Reply::is_error), "{replies:?}");
}

fn reshard(cluster: &Cluster, counts: &[u32]) {
    for count in counts {
        let output = cluster.operate(&["reshard", &count.to_string(), "--force"]);
        assert!(output.status.success(), "reshard {count}: {output:?}");
    }
}

/// Calls `repeat` with 0, 1 and so on until the cluster has had each of these numbers of shards. Returns how often it did.
fn while_resharding(cluster: &Cluster, counts: &[u32], mut repeat: impl FnMut(usize)) -> usize {
    scope(|scope| {
        let resharding = scope.spawn(|| reshard(cluster, counts));
        (0..).take_while(|_| !resharding.is_finished()).map(&mut repeat).count()
    })
}

/// Repeats each group of commands on a connection of its own.
fn under_load<T>(cluster: &Cluster, groups: &[&str], run: impl FnOnce() -> T) -> T {
    let is_done = &AtomicBool::new(false);
    scope(|scope| {
        let _stop = StopOnDrop(is_done);
        for group in groups {
            let mut connection = cluster.connect(0);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let replies = pipeline(&mut connection, group).expect("replies");
                    assert!(!replies.iter().any(Reply::is_error), "{group}: {replies:?}");
                    sleep(Duration::from_millis(5));
                }
            });
        }
        run()
    })
}

/// Checks a backup of the streams above, of `a` and `b` with equal lengths, and of one ring.
fn assert_whole(operator: &Operator, target: &Cluster, file: &str) {
    let [a, b] = restore(operator, target, file);
    assert_eq!(a, b, "{file} has a part of a transaction");
    let count = |pattern: &str| send(target, &format!("KEYS {file}:{pattern}")).items().len();
    assert_eq!([count("s*"), count("*ring*")], [STREAMS, 1], "{file}");
}

#[test]
fn live_backups_are_whole_while_shards_split_and_merge() {
    let cluster = Cluster::start(3, 3);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    add_streams(&cluster);
    add_noise(&cluster, "s0", 100, 10_000);
    send(&cluster, &format!("XADD {{a}}ring * f v \n {TRANSACTION}"));
    send(
        &cluster,
        "XGROUP CREATE {a}jobs g $ MKSTREAM \n XGROUP SETPOLICY {a}jobs g ACKWAIT 100 MAXDELIVER 1 DEADLETTER {b}dead",
    );
    operator.succeeds(&cluster, "backup full", "backed up");
    let renames = "RENAME {a}ring {b}ring \n RENAME {b}ring {c}ring \n RENAME {c}ring {a}ring";
    let failing_jobs = "MULTI \n XADD {a}jobs * f v \n XREADGROUP GROUP g c STREAMS {a}jobs > \n EXEC";
    let backups = under_load(&cluster, &[TRANSACTION, renames, failing_jobs], || {
        while_resharding(&cluster, &[6, 2], |number| {
            operator.succeeds(&cluster, &format!("backup f{number} --wait-seconds 60"), "backed up");
            let listing = http_get(cluster.http_port(1), "/v1/streams?match=s*").expect("a listing");
            let listing: serde_json::Value = serde_json::from_str(&listing).expect("JSON");
            assert_eq!(listing["matched"], STREAMS, "{}", listing["gaps"]);
            sleep(Duration::from_millis(100));
        })
    });
    assert!(backups > 1, "{backups}");
    for file in (0..backups).map(|number| format!("f{number}")) {
        assert_whole(&operator, &target, &file);
        let counts = send(
            &target,
            &format!(
                "MULTI \n XLEN {file}:{{a}}jobs \n XLEN {file}:{{b}}dead \n XPENDING {file}:{{a}}jobs g \n EXEC"
            ),
        );
        let [Reply::Integer(jobs), Reply::Integer(dead), pending] = counts.items() else {
            panic!("{counts:?}")
        };
        assert_eq!(
            pending.items()[0],
            Reply::Integer(jobs - dead),
            "{file} has lost or doubled a dead letter"
        );
    }
    cluster.wait_until("all jobs are dead letters", |cluster| {
        integer(cluster, "XLEN {a}jobs") == integer(cluster, "XLEN {b}dead")
    });

    // The chain spans the shards before the split, and those that are left.
    add_streams(&cluster);
    operator.succeeds(&cluster, "backup --since full next", "backed up");
    operator.fails(&target, "restore next --into next:", "is incremental");
    let restored = Cluster::start(1, 2);
    operator.succeeds(&restored, "restore full next", "restored");
    assert_equal(&cluster, &restored, STREAMS + 5);
}

#[test]
fn an_interrupted_backup_continues_on_nodes_that_have_joined_since_it_began() {
    // `scale` would leave an only shard on its nodes.
    let mut cluster = Cluster::start(3, 3);
    let operator = Operator::new();
    // More than the buffers between the leader and the pipe hold.
    add_noise(&cluster, "s0", 40, 1_000_000);
    let status = cluster.status(0);
    let shards = status["shards"].as_array().expect("shards");
    let busiest = shards[1..].iter().max_by_key(|shard| shard["replicas"][0]["applied"].as_u64());
    let reading = busiest.and_then(|shard| shard["leader"].as_u64()).expect("a leader") as u16 - 1;
    let mut backup =
        operator.command(&cluster, "backup - --wait-seconds 20").spawn().expect("the binary runs");
    let mut pipe = backup.stdout.take().expect("it is piped");
    let mut first = vec![0; 1 << 20];
    pipe.read_exact(&mut first).expect("the backup has begun");
    for id in 4..=6 {
        cluster.start_node(id);
    }
    assert!(cluster.operate(&["scale", "--nodes", "6", "--wait-seconds", "90"]).status.success());
    cluster.wait_until("a new node leads a shard", |cluster| {
        let status = cluster.status(0);
        status["shards"].as_array().expect("shards").iter().any(|shard| shard["leader"].as_u64() > Some(3))
    });
    cluster.kill(reading);
    cluster.restart(reading);
    let mut file = File::create(operator.path("file")).expect("a new file");
    file.write_all(&first).and_then(|()| io::copy(&mut pipe, &mut file)).expect("copied");
    let output = backup.wait_with_output().expect("it ends");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && printed.contains("the backup continues"), "{printed}");
    let target = Cluster::start(1, 1);
    operator.succeeds(&target, "restore file", "restored");
    assert_eq!(integer(&target, "XLEN s0"), 40);
}

#[test]
fn restores_are_whole_and_maxmemory_holds_while_shards_split_and_merge() {
    let source = Cluster::start(1, 1);
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    add_streams(&source);
    operator.succeeds(&source, "backup file", "backed up");
    // The stream takes most of the limit, so it must not count twice.
    add_noise(&cluster, "b", 300, 100_000);
    set_maxmemory(&cluster, "50mb");
    under_load(&cluster, &["XADD {a}more MAXLEN 1 * f v", "XADD {b}more MAXLEN 1 * f v"], || {
        while_resharding(&cluster, &[5, 1], |number| {
            operator.succeeds(&cluster, &format!("restore file --into {number}:"), "restored 200 streams");
            let keys: Vec<_> = (0..STREAMS).map(|stream| format!("{number}:s{stream}")).collect();
            assert_eq!(integer(&cluster, &format!("DEL {}", keys.join(" "))), STREAMS as i64);
        })
    });
    set_maxmemory(&cluster, "20mb");
    assert!(cluster.connect(0).command(&["XADD", "a", "*", "f", "v"]).expect("a reply").is_error());
}

#[test]
fn data_directories_are_whole_at_any_moment_of_a_migration() {
    let cluster = Cluster::start(1, 2);
    let target = Cluster::start(1, 1);
    let operator = Operator::new();
    add_streams(&cluster);
    add_noise(&cluster, "s0", 20, 10_000);
    send(&cluster, &format!("XADD ring * f v \n {TRANSACTION} \n SAVE"));
    let copies = under_load(&cluster, &[TRANSACTION], || {
        while_resharding(&cluster, &[5, 1], |number| {
            cluster.signal(0, Signal::STOP);
            // System calls that have begun still finish.
            sleep(Duration::from_millis(20));
            copy(&cluster.data().join("node-1"), &operator.path(&format!("d{number}")));
            cluster.signal(0, Signal::CONT);
            sleep(Duration::from_millis(100));
        })
    });
    for number in 0..copies {
        // An older directory adds shards that have been removed since, and slots that have migrated.
        let line = format!("backup --folder d{} --folder d{number} f{number}", number / 2);
        let printed = operator.succeeds(&cluster, &line, "backed up");
        assert!(!printed.contains("partial") && !printed.contains("only part"), "{printed}");
        assert_whole(&operator, &target, &format!("f{number}"));
    }
}

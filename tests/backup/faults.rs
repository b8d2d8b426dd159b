//! Backups and restores while nodes, disks and the commands themselves fail.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use rivermark_tests::{Cluster, Reply};
use rustix::process::Signal;

use crate::backup::consistency::copy;
use crate::backup::contents::{EVERYTHING, add_noise};
use crate::backup::operator::{Operator, assert_equal, send};

/// More mebibytes than fit into the buffers between a node and the file.
const ENTRIES: usize = 28;

pub(super) fn with_large_stream(nodes: u16) -> Cluster {
    let cluster = Cluster::start(nodes, 1);
    add_noise(&cluster, "large", ENTRIES, 1 << 20);
    cluster
}

pub(super) fn kill(mut child: Child) {
    child.kill().and_then(|()| child.wait()).expect("it ends");
}

/// Starts a restore, and returns when the cluster has a part of the stream.
pub(super) fn begin_restore(operator: &Operator, cluster: &Cluster, line: &str, key: &str) -> Child {
    let mut restore = operator.command(cluster, line).spawn().expect("the binary runs");
    if send(cluster, &format!("XREAD COUNT 1 BLOCK 60000 STREAMS {key} 0")).items().is_empty() {
        panic!("nothing arrived: {:?}", restore.kill().and_then(|()| restore.wait_with_output()));
    }
    restore
}

#[test]
fn backup_and_restore_survive_node_failures() -> anyhow::Result<()> {
    let mut cluster = with_large_stream(3);
    let operator = Operator::new();
    // The backup blocks as long as nobody reads the pipe.
    let mut backup = operator.command(&cluster, "backup -").spawn()?;
    let mut pipe = backup.stdout.take().expect("piped");
    let mut file = File::create(operator.path("file"))?;
    io::copy(&mut (&mut pipe).take(2 << 20), &mut file)?;
    // Kill every node, and with it the leader.
    for node in 0..3 {
        cluster.kill(node);
    }
    for node in 0..3 {
        cluster.start_again(node);
    }
    io::copy(&mut pipe, &mut file)?;
    let output = backup.wait_with_output()?;
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains("the backup continues"),
        "{output:?}"
    );
    assert_eq!(file.metadata()?.len() >> 20, ENTRIES as u64, "nothing is written twice");

    for node in 0..3 {
        cluster.wait_for_service(node);
    }
    let restore = begin_restore(&operator, &cluster, "restore file --into copy:", "copy:large");
    cluster.kill(0);
    let output = restore.wait_with_output()?;
    assert!(output.status.success(), "{output:?}");
    let [original, copy] = ["large", "copy:large"]
        .map(|key| cluster.connect(1).command(&["XRANGE", key, "-", "+"]).expect("an answer"));
    assert!(copy.items().len() == ENTRIES && copy == original);
    Ok(())
}

#[test]
fn a_killed_backup_leaves_nothing_and_an_interrupted_restore_continues() -> anyhow::Result<()> {
    let source = with_large_stream(1);
    let operator = Operator::new();
    // The backup opens its file first, and then waits for the node.
    source.signal(0, rustix::process::Signal::STOP);
    let backup = operator.command(&source, "backup file").spawn()?;
    source.wait_until("the backup has a file open", |_| {
        let open = fs::read_dir(format!("/proc/{}/fd", backup.id())).expect("it runs").flatten();
        open.filter_map(|file| file.path().read_link().ok()).any(|file| file.starts_with(operator.path("")))
    });
    kill(backup);
    source.signal(0, rustix::process::Signal::CONT);
    assert!(files(&operator.path("")).keys().all(|file| file.to_string_lossy().contains("/.unfinished-")));
    operator.fails(&source, "backup /dev/full", "cannot write /dev/full");
    assert!(source.status(0)["last_backup_ms"].is_null());

    operator.succeeds(&source, "backup file", "");
    let target = Cluster::start(1, 1);
    // With too little memory, a restore cannot finish before the test has interfered.
    send(&target, "CONFIG SET maxmemory 6mb");
    let restore =
        |target: &Cluster| operator.command(target, "restore file").output().expect("the binary runs");
    target.wait_until("the shard knows the limit", |target| {
        send(target, "FLUSHALL");
        !restore(target).status.success()
    });
    send(&target, "XTRIM large MAXLEN 1");
    operator.fails(&target, "restore file", "changed by a client during the restore: large");
    send(&target, "DEL large");
    kill(begin_restore(&operator, &target, "restore file", "large"));
    assert!(matches!(send(&target, "XLEN large"), Reply::Integer(1..=7)));
    operator.fails(&target, "restore file", "maxmemory");
    send(&target, "CONFIG SET maxmemory 1gb");
    target.wait_until("the restore has room to finish", |target| {
        restore(target).stdout.starts_with(b"continuing an interrupted restore\nrestored 1 stream")
    });
    assert_equal(&source, &target, 1);
    operator.fails(&target, "restore file", "the cluster holds 1 key");
    Ok(())
}

#[test]
fn a_stream_that_moves_between_shards_is_in_every_backup_once() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    let is_done = AtomicBool::new(false);
    send(&cluster, "XADD a * f v");
    let printed: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                send(&cluster, "RENAME a b \n RENAME b c \n RENAME c a");
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        });
        let printed = (0..8).map(|_| operator.command(&cluster, "backup --replace file").output()).collect();
        is_done.store(true, Ordering::Relaxed);
        printed
    });
    for output in printed {
        assert!(
            output.as_ref().is_ok_and(|output| output.stdout.starts_with(b"backed up 1 stream with 1 entry")),
            "{output:?}"
        );
    }
}

#[test]
fn offline_backups_use_the_most_recent_intact_replica() -> anyhow::Result<()> {
    let mut source = Cluster::start(3, 1);
    let operator = Operator::new();
    std::os::unix::fs::symlink(source.data(), operator.path("data"))?;
    send(&source, EVERYTHING);
    operator.fails(&source, "backup --folder data/node-1 file", "its node is running");
    operator.fails(&source, "backup --folder data file", "not a node's data directory");
    source.wait_until("the third node has everything so far", |source| {
        let status = source.status(0);
        (0..3).all(|replica| status["shards"][1]["replicas"][replica]["lag"] == 0)
    });
    source.kill(2);
    let expected = send(&source, "SAVE \n XADD orders * item last \n DUMP orders");
    source.kill_all();
    let before = files(&source.data());
    operator.succeeds(
        &source,
        "backup --folder data/node-3 --folder data/node-1 file",
        "shard 1: read from data/node-1",
    );
    assert_eq!(files(&source.data()), before);
    let target = Cluster::start(1, 2);
    operator.succeeds(&target, "restore file", "5 streams with 9 entries");
    assert_eq!(send(&target, "AUTH billing secret \n DUMP orders"), expected);

    for snapshot in files(&operator.path("data/node-1/snapshots/1")).keys() {
        fs::write(snapshot, "damaged")?;
    }
    operator.fails(
        &source,
        "backup --folder data/node-1 second",
        "no data directory has an intact replica of shard 1",
    );
    // The intact replica lacks the last entry.
    operator.fails(
        &source,
        "backup --folder data/node-1 --folder data/node-3 second",
        "5 streams with 8 entries",
    );
    operator.succeeds(&source, "backup --folder data/node-1 --partial third", "0 streams");
    operator.fails(&source, "backup --verify third", "it lacks the streams of shard 1");
    Ok(())
}

/// A node records a commit only some time after the reply, so a log that ends without one may still have acknowledged writes.
#[test]
fn a_damaged_replica_that_may_have_the_last_writes_is_a_gap() -> anyhow::Result<()> {
    let mut source = Cluster::start(3, 1);
    let operator = Operator::new();
    std::os::unix::fs::symlink(source.data(), operator.path("data"))?;
    send(&source, "XADD orders * item first");
    // An election would add an entry, whose commit the next write would record.
    let (behind, current) = if source.status(0)["shards"][1]["leader"] == 3 { (2, 3) } else { (3, 2) };
    source.wait_until_caught_up(behind - 1);
    source.kill(behind - 1);
    send(&source, "SAVE \n XADD orders * item second");
    source.kill_all();
    operator.fails(
        &source,
        &format!("backup file --folder data/node-{behind}"),
        "node 1 has no directory here",
    );
    let assert_third_directory_is_needed = |warning: &str| {
        let backup = format!("backup --replace file --folder data/node-1 --folder data/node-{behind}");
        operator.fails(&source, &backup, warning);
        operator.succeeds(&source, &format!("{backup} --partial"), "with 1 entry");
        operator.succeeds(&source, &format!("{backup} --folder data/node-{current}"), "with 2 entries");
    };

    let snapshot = files(&operator.path("data/node-1/snapshots/1")).into_keys().last().expect("a snapshot");
    let intact = fs::read(&snapshot)?;
    fs::write(&snapshot, "damaged")?;
    assert_third_directory_is_needed("warning: shard 1:");
    fs::write(&snapshot, intact)?;

    // Damage to the last entry would look like a write that the crash has cut short.
    for segment in files(&operator.path("data/node-1/log")).keys() {
        let mut bytes = fs::read(segment)?;
        if let Some(at) = bytes.windows(5).position(|window| window == b"first") {
            bytes[at] ^= 1;
            fs::write(segment, bytes)?;
        }
    }
    assert_third_directory_is_needed("shard 1: the log in data/node-1 is damaged");

    fs::remove_dir_all(operator.path("data/node-1/log"))?;
    assert_third_directory_is_needed("shard 1: the log in data/node-1 is missing");
    Ok(())
}

#[test]
fn a_log_that_has_lost_its_end_is_a_gap() -> anyhow::Result<()> {
    let mut source = Cluster::start(1, 1);
    let operator = Operator::new();
    std::os::unix::fs::symlink(source.data(), operator.path("data"))?;
    let log = operator.path("data/node-1/log");
    source.signal(0, Signal::STOP);
    copy(&log, &operator.path("earlier"));
    source.signal(0, Signal::CONT);
    // The first save of the watermarks may have begun before the first write.
    let watermarks = || fs::read(operator.path("data/node-1/acknowledged")).ok();
    for _ in 0..2 {
        send(&source, "XADD orders * item one");
        let before = watermarks();
        source.wait_until("the node saves what it has acknowledged", |source| {
            send(source, "XADD orders * item more");
            watermarks() != before
        });
    }
    source.kill_all();
    operator.succeeds(&source, "backup --folder data/node-1 whole", "");
    fs::remove_dir_all(&log)?;
    fs::rename(operator.path("earlier"), &log)?;
    operator.fails(
        &source,
        "backup --folder data/node-1 file",
        "lacks entries that its node has acknowledged",
    );
    Ok(())
}

#[test]
fn pruning_keeps_the_base_of_a_backup_that_stays() -> anyhow::Result<()> {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    fs::create_dir(operator.path("nightly"))?;
    let [unused, base, incremental] =
        [2019, 2020, 2999].map(|year| format!("nightly/rivermark-{year}-01-01T000000Z.backup"));
    operator.succeeds(&cluster, &format!("backup {unused}"), "");
    operator.succeeds(&cluster, &format!("backup {base}"), "");
    operator.succeeds(&cluster, &format!("backup --since {base} {incremental}"), "");
    let printed = operator.succeeds(&cluster, "backup --into-directory nightly --keep-days 1", "");
    assert!(!operator.path(&unused).exists(), "{printed}");
    operator.succeeds(&cluster, &format!("backup --verify {base} {incremental}"), "OK");
    Ok(())
}

/// The files below a directory, and when each was last changed.
fn files(directory: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let below = |path: PathBuf| match path.metadata().expect("readable") {
        found if found.is_dir() => files(&path),
        found => BTreeMap::from([(path, found.modified().expect("a time"))]),
    };
    directory.read_dir().expect("a directory").flatten().map(|entry| entry.path()).flat_map(below).collect()
}

//! A node takes back what a backup, an archiver or a follower pins, as soon as it needs it.

use std::fs::File;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rivermark_tests::Cluster;
use rivermark_tests::keys::run;
use rustix::process::Signal;

use crate::backup::archiver::Archiver;
use crate::backup::operator::{Operator, send};
use crate::import::client::Client;
use crate::import::program::{Import, import};

const ENTRY_BYTES: usize = 50_000;
const ENTRIES: usize = 800;
const HOURLY: &str = "backup --follow archive --every 1h";

/// A node with 40 MB of entries in history files.
fn filled() -> Cluster {
    let cluster = Cluster::start_with(1, 1, "log-spare-mib = 0\nsnapshot-log-mib = 4");
    let mut connection = cluster.connect(0);
    let mut random = SmallRng::seed_from_u64(1);
    for _ in 0..ENTRIES {
        let mut value = vec![0; ENTRY_BYTES];
        random.fill(&mut value[..]);
        assert!(!connection.command(&[b"XADD", &b"s"[..], b"*", b"f", &value]).expect("a reply").is_error());
    }
    send(&cluster, "SAVE");
    cluster
}

fn accepts_writes(cluster: &Cluster) -> bool {
    !run(&mut cluster.connect(0), "SET probe 1").is_error()
}

fn pinned_bytes(cluster: &Cluster) -> usize {
    cluster.metric(0, "rivermark_disk_pinned_bytes") as usize
}

/// Trims the stream, waits until the status names the holder, and lowers `maxdisk` until only the pinned files exceed it.
fn trim_beside(cluster: &Cluster, holder: &str) {
    send(cluster, "XTRIM s MAXLEN 0 \n SAVE");
    cluster.wait_until("the hint", |it| {
        let hints = it.status(0)["hints"].to_string();
        hints.contains("pinned-disk") && hints.contains(&format!("{holder} keeps"))
    });
    // The metric is from the last check of the disk, which may be older than the hint.
    let mut pinned = 0;
    cluster.wait_until("the metric has the trimmed entries", |it| {
        pinned = pinned_bytes(it);
        pinned.abs_diff(ENTRIES * ENTRY_BYTES) < pinned / 10
    });
    // A third of `maxdisk` is the reserve.
    let used = cluster.metric(0, "rivermark_disk_used_bytes") as usize;
    let began = Instant::now();
    send(cluster, &format!("CONFIG SET maxdisk {}", (used - pinned / 2) * 3 / 2));
    cluster.wait_until("the space is back", |it| pinned_bytes(it) == 0 && accepts_writes(it));
    assert!(began.elapsed() < Duration::from_secs(10), "it took {:?}", began.elapsed());
}

fn follow(source: &Cluster, standby: &Cluster) -> Import {
    let mut follower = import(&Client::open(source.port(0)), &Client::open(standby.port(0)), "--standby");
    follower.prints("The copy is complete");
    follower
}

#[test]
fn an_archiver_pins_trimmed_entries_only_while_the_disk_has_room() {
    let cluster = filled();
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, HOURLY));
    cluster.wait_until("the first point", |_| archiver.output().contains("complete up to"));
    trim_beside(&cluster, "the archiver");
}

#[test]
fn a_hung_follower_gives_way_to_a_full_disk_and_catches_up() {
    let cluster = filled();
    let standby = Cluster::start(1, 1);
    let follower = follow(&cluster, &standby);
    follower.signal(Signal::STOP);
    trim_beside(&cluster, "the follower of a standby");
    follower.signal(Signal::CONT);
    standby.wait_until("the trim is copied", |it| send(it, "XLEN s") == send(&cluster, "XLEN s"));
}

#[test]
fn a_backup_into_a_blocked_pipe_gives_way_to_a_full_disk_and_goes_on() {
    let cluster = filled();
    let operator = Operator::new();
    let mut backup = operator.command(&cluster, "backup -").spawn().expect("the binary runs");
    let mut pipe = backup.stdout.take().expect("it is piped");
    let mut first = [0];
    pipe.read_exact(&mut first).expect("the backup has begun");
    trim_beside(&cluster, "a backup");
    let mut file = File::create(operator.path("file")).expect("a new file");
    io::copy(&mut first.chain(pipe), &mut file).expect("the rest");
    let output = backup.wait_with_output().expect("it ends");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && printed.contains("too low on disk space"), "{printed}");
    operator.succeeds(&Cluster::start(1, 1), "restore file", "1 stream with 0 entries");
}

#[test]
fn a_node_that_stays_full_is_backed_up_and_archived() {
    let cluster = filled();
    send(&cluster, "CONFIG SET maxdisk 10mb");
    assert!(!accepts_writes(&cluster));
    let operator = Operator::new();
    // Both take longer than a node waits before it revokes a clone.
    let archiver = Archiver::start(operator.command(&cluster, &format!("{HOURLY} --mib-per-second 8")));
    operator.succeeds(&cluster, "backup file --mib-per-second 8", "1 stream with 800 entries");
    cluster.wait_until("the first point", |_| archiver.output().contains("complete up to"));
    let files = std::fs::read_dir(operator.path("archive")).expect("the archive");
    let bytes: u64 = files.map(|file| file.and_then(|it| it.metadata()).expect("a file").len()).sum();
    assert!(bytes < (ENTRIES * ENTRY_BYTES * 5 / 4) as u64, "{bytes} bytes");
}

#[test]
fn an_erasure_revokes_points_and_names_the_archive_and_a_stopped_standby() {
    let cluster = filled();
    let operator = Operator::new();
    let printed = operator.succeeds(&cluster, "erase-deleted", "are erased");
    assert!(!printed.contains("standby") && !printed.contains("archive"), "{printed}");
    let standby = Cluster::start(1, 1);
    drop(follow(&cluster, &standby));
    let archiver = Archiver::start(operator.command(&cluster, HOURLY));
    cluster.wait_until("the first point", |_| archiver.output().contains("complete up to"));
    send(&cluster, "XTRIM s MAXLEN 700");
    let printed = operator.succeeds(&cluster, "erase-deleted --wait-seconds 30", "remain in the archive");
    let id = standby.status(0)["cluster_id"].as_str().expect("an id")[..16].to_owned();
    assert!(
        printed.contains(&format!("begins with {id}; its follower connected from 127.0.0.1")),
        "{printed}"
    );
    operator.succeeds(&standby, "erase-deleted", &format!("its source, 127.0.0.1:{}", cluster.port(0)));
}

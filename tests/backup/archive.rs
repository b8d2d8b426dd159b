//! `rivermark backup --follow` and `rivermark restore --archive`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant, SystemTime};

use rivermark_tests::cluster::expect_success;
use rivermark_tests::{Cluster, Reply, root};

use crate::backup::archiver::Archiver;
use crate::backup::contents::{EVERYTHING, add_noise};
use crate::backup::operator::{Operator, assert_equal, ends, finding_kinds, send};

const FOLLOW: &str = "backup --follow archive --every 200ms";
/// With [`EVERYTHING`], this is what `archive-1` has in its first point.
const VALUES: &str = "
    SET string a
    RPUSH list a b c
    HSET hash a 1 b 2
    SADD set a b
    ZADD sorted 1 a 2 b
    XADD jobs 1-1 n 1
    XADD jobs 2-1 n 2
    XGROUP CREATE jobs g 0
    XGROUP SETPOLICY jobs g ACKWAIT 30d DEADLETTER dead
    XDEFAULT SET later:* ACKWAIT 1h";
/// Its later points have these too.
const CHANGES: &str = "
    XADD orders 6-1 item rice
    XACK orders packers 2-1
    XTRIM orders MAXLEN 3
    RENAME expiring renamed
    DEL empty
    LPOP list
    HDEL hash a
    ZADD sorted 3 a
    SREM set a
    APPEND string b
    XREADGROUP GROUP g ann COUNT 1 STREAMS jobs >
    XNACK jobs g FATAL IDS 1 1-1
    ACL SETUSER audit";

/// Only for `archive-1`, which should have every kind of edit.
const POLICIES: &str = "
    XADD ordered 1-1 k a
    XADD ordered 2-1 k a
    XGROUP CREATE ordered g 0
    XGROUP SETPOLICY ordered g ACKWAIT 30d ORDERFIELD k
    XREADGROUP GROUP g ann COUNT 2 STREAMS ordered >
    XCFGSET ordered DELAY-FIELD at
    XADD ordered * k b at 4102444800000
    XGROUP DELCONSUMER orders packers idle";

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis() as u64
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(
        fs::read_dir(directory).expect("readable").map(|entry| entry.expect("readable").path()),
    );
    files.sort();
    files
}

/// The time that a restore has printed, as an entry id.
fn time_of_point(cluster: &Cluster, printed: &str) -> u64 {
    let time =
        printed.split_once("the point of ").and_then(|(_, rest)| rest.split(' ').next()).expect(printed);
    let mut day_ms =
        time[11..19].split(':').fold(0, |sum, part| sum * 60 + part.parse::<u64>().expect(time)) * 1000;
    day_ms += time[20..23].parse::<u64>().expect(time);
    let now = send(cluster, "TIME").items()[0].text().and_then(|it| it.parse::<u64>().ok()).expect("a time")
        * 1000
        + 1000;
    now - (now - day_ms) % 86_400_000
}

#[test]
fn a_flushall_under_load_is_undone() {
    const STREAMS: usize = 4;
    let cluster = Cluster::start(3, 3);
    cluster.wait_until_balanced();
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    operator.fails(&cluster, "restore --archive archive --before-flush --merge", "shows no flush");
    let is_over = AtomicBool::new(false);
    let write = |stream: usize| {
        let mut connection = cluster.connect(stream as u16 % 3);
        // When each entry was sent, and when it was acknowledged.
        let mut written = Vec::new();
        while !is_over.load(Relaxed) {
            let sent_at = now_ms();
            let reply = connection.command(&[
                "XADD",
                &format!("orders:{stream}"),
                "*",
                "n",
                &written.len().to_string(),
            ]);
            written.push((sent_at, reply.is_ok_and(|reply| !reply.is_error()).then(now_ms)));
            sleep(Duration::from_millis(5));
        }
        written
    };
    let (written, flushed, printed) = scope(|scope| {
        let writers = Vec::from_iter((0..STREAMS).map(|stream| scope.spawn(move || write(stream))));
        let undo = scope.spawn(|| {
            archiver.catch_up(&cluster);
            let began = now_ms();
            send(&cluster, "FLUSHALL");
            let flushed = began..now_ms();
            (
                flushed,
                operator.succeeds(
                    &cluster,
                    "restore --archive archive --before-flush --merge",
                    "the point of",
                ),
            )
        });
        let undone = undo.join();
        is_over.store(true, Relaxed);
        let (flushed, printed) = undone.expect("the flush is undone");
        (
            Vec::from_iter(writers.into_iter().map(|writer| writer.join().expect("it writes"))),
            flushed,
            printed,
        )
    });
    let point = time_of_point(&cluster, &printed);
    assert!(point <= flushed.end, "{point} {flushed:?}");
    for (stream, written) in written.iter().enumerate() {
        let entries = send(&cluster, &format!("XRANGE orders:{stream} - +"));
        let number = |entry: &Reply| {
            entry.items()[1].items()[1].text().and_then(|it| it.parse().ok()).expect("a number")
        };
        let numbers: Vec<usize> = entries.items().iter().map(number).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
        let mut promised = [0, 0];
        for (number, (sent_at, acknowledged_at)) in written.iter().enumerate() {
            if acknowledged_at.is_some_and(|at| at < point || *sent_at > flushed.end) {
                assert!(numbers.contains(&number), "entry {number} of stream {stream} is lost\n{printed}");
                promised[usize::from(*sent_at > flushed.end)] += 1;
            }
        }
        assert!(promised[0] > 0 && promised[1] > 0, "{promised:?}");
    }
}

#[test]
fn the_latest_flush_is_undone_only_in_its_databases_even_if_no_point_has_it() {
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    send(&cluster, "RPUSH flushed-on-purpose job");
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    send(&cluster, "FLUSHALL");
    archiver.catch_up(&cluster);
    archiver.catch_up(&cluster);
    send(&cluster, "RPUSH finished job \n SELECT 2 \n SET precious 1");
    archiver.catch_up(&cluster);
    archiver.stop();
    send(&cluster, "LPOP finished \n SELECT 2 \n FLUSHDB");
    let printed = operator.succeeds(
        &cluster,
        "restore --archive archive --before-flush --merge",
        "flush or recovery of database 2",
    );
    assert!(printed.contains("there was an earlier one too"), "{printed}");
    assert_eq!(
        ["DBSIZE", "SELECT 2 \n EXISTS precious"].map(|lines| send(&cluster, lines)),
        [0, 1].map(Reply::Integer)
    );
    operator.succeeds(
        &cluster,
        "restore --archive archive --before-flush --merge --db 0",
        "restored 1 value",
    );
    assert_eq!(send(&cluster, "KEYS *"), Reply::Array(vec![Reply::Bulk("flushed-on-purpose".into())]));
}

#[test]
fn the_archive_of_an_idle_cluster_ages_once_its_directory_is_gone() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    fs::remove_dir_all(operator.path("archive")).expect("it exists");
    let is_reported =
        |cluster: &Cluster| cluster.status(0)["archive"]["problem"].to_string().contains("directory is gone");
    assert!((0..3).any(|_| cluster.poll_until(is_reported)), "{}", archiver.output());
    cluster
        .wait_until("the archive ages", |cluster| cluster.metric(0, "rivermark_archive_age_seconds") > 4.0);
}

#[test]
fn an_archive_outlasts_failovers_resharding_restarts_and_its_cluster() {
    let mut source = Cluster::start(3, 2);
    let operator = Operator::new();
    send(&source, EVERYTHING);
    send(&source, VALUES);
    add_noise(&source, "large", 9, 1 << 20);
    let archiver = Archiver::start(operator.command(&source, FOLLOW));
    let first = archiver.catch_up(&source);
    send(&source, CHANGES);
    for node in 0..3 {
        source.kill(node);
        source.restart(node);
        source.wait_until_healthy();
        send(&source, "MULTI \n INCR {a}count \n XADD {b}count * n 1 \n EXEC");
    }
    expect_success(&source.operate(&["reshard", "3"]));
    archiver.catch_up(&source);
    drop(archiver);
    send(&source, "SET while-killed 1 \n DEL set");
    let archiver = Archiver::start(operator.command(&source, FOLLOW));
    archiver.catch_up(&source);
    archiver.stop();
    send(&source, "XADD large * while stopped");
    let archiver = Archiver::start(operator.command(&source, FOLLOW));
    archiver.catch_up(&source);
    assert!(!archiver.output().contains("another archiver"), "{}", archiver.output());
    archiver.stop();
    let bytes: u64 =
        files(&operator.path("archive")).iter().map(|file| file.metadata().expect("it exists").len()).sum();
    assert!(bytes < 11 << 20, "the large stream was stored again: {bytes}");
    operator.succeeds(&source, "backup --verify archive", "OK: 6 values and 8 streams");

    let target = Cluster::start(1, 5);
    operator.fails(&target, FOLLOW, "is the archive of another cluster");
    operator.fails(&target, "restore archive", "write --archive before it");
    operator.fails(&target, "restore --archive archive --at 2020-01-01", "Its points are from 20");
    operator.fails(&target, "restore --archive archive --at 2200-01-01", "in the future");
    operator.succeeds(&target, "restore --archive archive", "2 users and 2 changed settings");
    let of_values = [
        "MGET string while-killed {a}count",
        "LRANGE list 0 -1",
        "HGETALL hash",
        "ZRANGE sorted 0 -1 WITHSCORES",
    ];
    for line in
        of_values.into_iter().chain(["XDEFAULT LIST", "DEL string while-killed {a}count list hash sorted"])
    {
        assert_eq!(send(&target, line), send(&source, line), "{line}");
    }
    assert_equal(&source, &target, 8);
    source.kill_all();
    operator.succeeds(
        &target,
        &format!("restore --archive archive --at {first} --match list --into old:"),
        "restored 1 value",
    );
    assert_eq!(send(&target, "LLEN old:list"), Reply::Integer(3));
}

/// Both take a minute.
#[test]
fn a_wrong_retention_is_undone_and_a_stopped_archiver_is_reported() {
    let cluster = Cluster::start(1, 2);
    let operator = Operator::new();
    send(&cluster, "XADD orders * n 1 \n XADD orders * n 2");
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    let before = archiver.catch_up(&cluster);
    operator.fails(&cluster, "backup --follow elsewhere", "another archiver is writing to");
    assert!(!operator.path("elsewhere").exists());
    send(&cluster, "XCFGSET orders RETAIN-AGE 1");
    cluster.wait_until("the entries are gone", |cluster| send(cluster, "XLEN orders") == Reply::Integer(0));
    send(&cluster, "XCFGSET orders RETAIN-AGE 0 \n XADD orders * n 3");
    archiver.catch_up(&cluster);
    operator.succeeds(
        &cluster,
        &format!("restore --archive archive --at {before} --match orders --merge"),
        "the point of",
    );
    let merged_at = Instant::now();
    assert!(finding_kinds(&cluster).is_empty());
    assert!(expect_success(&cluster.operate(&["status"])).contains("archive, complete up to 20"));
    archiver.stop();

    sleep(Duration::from_secs(61).saturating_sub(merged_at.elapsed()));
    assert_eq!(send(&cluster, "XLEN orders"), Reply::Integer(3));
    cluster.wait_until("the archive is behind", |cluster| finding_kinds(cluster) == ["archive-behind"]);
    assert!(cluster.metric(0, "rivermark_archive_age_seconds") > 60.0);
    operator.succeeds(&cluster, "backup --forget-archive", "reports no archive");
    cluster.wait_until_healthy();
    assert!(cluster.status(0)["archive"].is_null());
    let log = fs::read_to_string(cluster.data().join("node-1.log")).expect("a log");
    for action in ["archive begin", "archive end", "archive forget", "restore begin", "restore merge"] {
        assert!(log.contains(action), "{action} is not in the audit log");
    }
}

#[test]
fn an_archiver_that_is_stopped_while_it_starts_exits_with_0() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let killed = Archiver::start(operator.command(&cluster, FOLLOW));
    killed.catch_up(&cluster);
    drop(killed);
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    cluster.wait_until("it waits for the first", |_| archiver.output().contains("another archiver"));
    archiver.stop();
}

#[test]
fn a_point_costs_what_has_changed() {
    let cluster = Cluster::start(1, 3);
    let operator = Operator::new();
    for thousand in 0..100 {
        let adds = Vec::from_iter(
            (0..1000)
                .map(|n| ["XADD", &format!("idle:{thousand}:{n}"), "*", "n", "1"].map(Vec::from).to_vec()),
        );
        assert!(cluster.connect(0).pipeline(&adds).expect("replies").iter().all(|reply| !reply.is_error()));
    }
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    let before = files(&operator.path("archive"));
    archiver.catch_up(&cluster);
    assert_eq!(files(&operator.path("archive")), before, "an idle cluster");
    send(&cluster, "XADD idle:7:7 * n 2");
    archiver.catch_up(&cluster);
    let new =
        Vec::from_iter(files(&operator.path("archive")).into_iter().filter(|file| !before.contains(file)));
    let sizes = Vec::from_iter(new.iter().map(|file| file.metadata().expect("it exists").len()));
    println!("the point has {sizes:?} bytes");
    assert!(matches!(sizes[..], [..1024]), "{sizes:?}");
}

#[test]
fn a_restore_names_a_bad_file_and_the_point_before_it() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    for number in 1..=3 {
        archiver.catch_up(&cluster);
        add_noise(&cluster, "orders", 1, 20_000 * number);
    }
    archiver.catch_up(&cluster);
    archiver.stop();
    send(&cluster, "DEL orders");
    let deltas = files(&operator.path("archive"))
        .into_iter()
        .filter(|file| file.extension().is_some_and(|it| it == "delta"));
    let second = deltas
        .filter(|file| file.metadata().expect("it exists").len() > 20_000)
        .nth(1)
        .expect("three deltas");
    let name = second.file_name().expect("a name").display().to_string();
    let mut bytes = fs::read(&second).expect("readable");
    *bytes.last_mut().expect("not empty") ^= 1;
    fs::write(&second, bytes).expect("writable");
    operator.fails(&cluster, "backup --verify archive", &format!("{name} is damaged"));
    operator.fails(&cluster, "restore --archive archive", &format!("{name} is damaged"));
    fs::remove_file(&second).expect("it exists");
    operator.fails(&cluster, "backup --list archive", &format!("{name} is missing"));
    let printed =
        ends(&mut operator.command(&cluster, "restore --archive archive"), 1, &format!("{name} is missing"));
    assert_eq!(send(&cluster, "DBSIZE"), Reply::Integer(0));
    let time = printed.split_once("--at ").and_then(|(_, rest)| rest.split_once(". ")).expect(&printed).0;
    operator.succeeds(
        &cluster,
        &format!("restore --archive archive --at {time}"),
        "restored 1 stream with 1 entry",
    );
    let archiver = Archiver::start(operator.command(&cluster, FOLLOW));
    archiver.catch_up(&cluster);
    assert!(archiver.output().contains("is missing, so a new chain begins"), "{}", archiver.output());
    operator.succeeds(&cluster, "restore --archive archive --into new:", "restored 1 stream with 1 entry");
}

#[test]
fn mistyped_arguments_are_refused() {
    let cluster = Cluster::start(1, 1);
    let operator = Operator::new();
    fs::write(operator.path("file"), "").expect("writable");
    for (line, code, expected) in [
        ("backup --follow a --every 99ms", 2, "from 100ms to 1h"),
        ("backup --follow a --every 61m", 2, "from 100ms to 1h"),
        ("backup --follow a --keep-days 0", 2, "or `off`"),
        ("backup --follow s3:/bucket/a", 1, "is neither a directory nor s3://"),
        ("backup --follow gs://bucket/a", 1, "is neither a directory nor s3://"),
        ("backup --follow file", 1, "is a file"),
        ("backup --every 1s file", 2, "cannot be used with"),
        ("backup --list .", 1, "has no point of an archive"),
        ("restore --archive missing", 1, "cannot use missing"),
        ("restore --archive a --at yesterday", 2, "nor a duration"),
        ("restore --db 16 file", 2, "from 0 to 15"),
        ("restore --before-flush file", 2, "cannot be used with"),
    ] {
        ends(&mut operator.command(&cluster, line), code, expected);
    }
    assert_eq!(files(&operator.path("")), [operator.path("file")]);
    for every in ["100ms", "1h"] {
        let archiver = Archiver::start(
            operator.command(&cluster, &format!("backup --follow a --every {every} --keep-days off")),
        );
        cluster.wait_until("a point is stored", |_| archiver.output().contains("the archive is complete"));
        archiver.stop();
    }
}

/// If `archive-1` is missing, this test writes it. Never do that for a format that is released.
#[test]
fn an_archive_of_format_1_is_restored() {
    let saved = root().join("tests/backup/archive-1");
    let operator = Operator::new();
    if !saved.exists() {
        let mut source = Cluster::start(1, 2);
        send(&source, EVERYTHING);
        send(&source, VALUES);
        let archiver = Archiver::start(
            operator.command(&source, &format!("backup --follow {} --every 200ms", saved.display())),
        );
        archiver.catch_up(&source);
        send(&source, CHANGES);
        send(&source, POLICIES);
        archiver.catch_up(&source);
        source.kill(0);
        source.restart(0);
        archiver.catch_up(&source);
        send(&source, "FLUSHALL");
        archiver.catch_up(&source);
    }
    let target = Cluster::start(1, 3);
    operator.succeeds(&target, &format!("backup --verify {}", saved.display()), "flush or recovery");
    let restore = format!("restore --archive {} --before-flush", saved.display());
    operator.succeeds(&target, &restore, "restored 5 values and 7 streams with 12 entries");
    for (line, expected) in [
        ("LRANGE list 0 -1", "b c"),
        ("GET string", "ab"),
        ("HGETALL hash", "b 2"),
        ("SMEMBERS set", "b"),
        ("ZRANGE sorted 0 -1", "b a"),
        ("XRANGE orders 5 +", "5-1 item salt 6-1 item rice"),
        ("XPENDING orders packers 4-1 4-1 1", "4-1"),
        ("PEXPIRETIME renamed", "99999999999999"),
        ("XADD once IDMP till receipt-1 * f v \n XLEN once", "2"),
        ("XINFO POLICY jobs g", "dead"),
        ("XLEN dead", "1"),
        ("XINFO POLICY ordered g", "k"),
        ("XRANGE ordered - + DELAYED", "k b at 4102444800000"),
        ("ACL USERS", "audit billing default"),
        ("SELECT 5 \n XRANGE orders - +", "1-1 in another"),
    ] {
        let words = words_of(&send(&target, line));
        assert!(format!(" {words} ").contains(&format!(" {expected} ")), "{line}: {words}");
    }
}

fn words_of(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => Vec::from_iter(items.iter().map(words_of)).join(" "),
        Reply::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_default(),
    }
}

//! Damage that no replica can repair stops no other stream, whoever meets it first.

use std::time::{Duration, Instant};

use rivermark_tests::keys::{key_in, run};
use rivermark_tests::{Cluster, Connection, Reply};

use super::damage::{flip, stop};
use super::stream::{Stream, history_files, lost_in, ok, remove_replay_copies, save};
use super::{MIB, NODES, start};

const LOST: u64 = 500;
const STREAMS: usize = 20;
const READ: &str = "XREADGROUP GROUP g c COUNT 100 STREAMS old >";

fn with_group(cluster: &Cluster) -> Stream {
    let mut stream = Stream::new("old");
    stream.add(cluster, 2000);
    ok(&mut cluster.connect(0), "XGROUP CREATE old g 0");
    ok(&mut cluster.connect(0), "XGROUP SETPOLICY old g ACKWAIT 1d");
    stream
}

fn lost_by_group(connection: &mut Connection) -> Option<Reply> {
    lost_in(&ok(connection, "XINFO POLICY old g ACCOUNT"))
}

#[test]
fn a_group_that_meets_damage_first_is_refused_until_the_entries_are_given_up() {
    let mut cluster = start(MIB);
    let mut stream = with_group(&cluster);
    stop(&mut cluster);
    for node in 0..NODES {
        flip(&cluster, node, &stream, LOST);
    }
    cluster.restart_all();
    let mut connection = cluster.connect(1);
    let refusal = std::iter::repeat_with(|| run(&mut connection, READ)).take(9).find(Reply::is_error);
    assert!(format!("{refusal:?}").contains("delete them with XDELDAMAGED"), "{refusal:?}");
    ok(&mut connection, "XADD unrelated * f v");

    let loss = ok(&mut connection, "XDELDAMAGED old - +");
    let [first, last] = [0, 1].map(|at| {
        let id = loss.items()[3].items()[0].items()[at].text().expect("an id");
        id.trim_end_matches("-0").parse::<u64>().expect("a number")
    });
    assert!((first..=last).contains(&LOST) && last - first < 40, "{loss:?}");
    let lost = Reply::Integer((last - first + 1) as i64);
    assert_eq!((&loss.items()[1], lost_by_group(&mut connection)), (&lost, Some(lost.clone())));
    stream.live.retain(|number| !(first..=last).contains(number));
    stream.verify(&cluster, 2);
    ok(&mut connection, READ);
    cluster.wait_until_healthy();
    cluster.assert_replicas_agree();
}

#[test]
fn a_replay_that_needs_lost_entries_gives_up_only_those() {
    let mut cluster = Cluster::start_with(1, 1, "history-memory = '16mb'");
    let mut stream = with_group(&cluster);
    save(&cluster, 0);
    for _ in 0..6 {
        drop(ok(&mut cluster.connect(0), READ));
    }
    ok(&mut cluster.connect(0), "XADD unrelated 1 f v");
    cluster.kill_all();
    flip(&cluster, 0, &stream, LOST);
    remove_replay_copies(&cluster, 0);
    cluster.restart_all();
    cluster
        .wait_until("the shard serves", |it| run(&mut it.connect(0), "XLEN unrelated") == Reply::Integer(1));

    let mut connection = cluster.connect(0);
    let mut exists =
        |number: &u64| !ok(&mut connection, &format!("XRANGE old {number} {number}")).items().is_empty();
    let gone: Vec<u64> = (LOST - 40..LOST + 40).filter(|number| !exists(number)).collect();
    assert!(gone.contains(&LOST), "{gone:?}");
    stream.live.retain(|number| !gone.contains(number));
    cluster.kill_all();
    cluster.restart_all();
    stream.verify(&cluster, 0);
    let mut connection = cluster.connect(0);
    assert_eq!(lost_by_group(&mut connection), Some(Reply::Integer(gone.len() as i64)));
    // The worker had got 600 entries. Those that only the replay has delivered are pending, and return after ACKWAIT.
    assert_eq!(ok(&mut connection, "XPENDING old g 601 + 100").items().len(), gone.len());
    let next = stream.live.range(601..).skip(gone.len()).take(100);
    stream.assert_entries(&ok(&mut connection, READ).items()[0].items()[1], next);
    cluster.wait_until_healthy();
}

#[test]
fn nodes_that_all_meet_damage_in_their_replay_do_not_wait_for_each_other() {
    let mut cluster = Cluster::start_with(NODES, 1, "history-memory = '16mb'");
    let stream = with_group(&cluster);
    for node in 0..NODES {
        save(&cluster, node);
    }
    for _ in 0..6 {
        drop(ok(&mut cluster.connect(0), READ));
    }
    ok(&mut cluster.connect(0), "XADD unrelated 1 f v");
    cluster.assert_replicas_agree();
    cluster.kill_all();
    for node in 0..NODES {
        flip(&cluster, node, &stream, LOST);
    }
    for node in 0..NODES {
        remove_replay_copies(&cluster, node);
    }
    let began = Instant::now();
    cluster.restart_all();
    assert!(began.elapsed() < Duration::from_secs(19), "a request to a peer has timed out");
    cluster
        .wait_until("the shard serves", |it| run(&mut it.connect(0), "XLEN unrelated") == Reply::Integer(1));
    cluster.wait_until_healthy();
    cluster.assert_replicas_agree();
}

/// A node that was killed after entry [`LOST`] had become a dead letter in another shard, and a way to fail the next entry.
fn killed_after_a_dead_letter() -> (Cluster, Stream, impl Fn(&Cluster, u64)) {
    let mut cluster = Cluster::start_with(1, 2, "history-memory = '16mb'");
    let mut connection = cluster.connect(0);
    let [key, dead] = [1, 2].map(|shard| key_in(&mut connection, shard, 2));
    let mut stream = Stream::new(key.clone().leak());
    stream.add(&cluster, 2000);
    ok(&mut connection, &format!("XGROUP CREATE {key} g {}", LOST - 1));
    ok(&mut connection, &format!("XGROUP SETPOLICY {key} g ACKWAIT 1d DEADLETTER {dead}"));
    save(&cluster, 0);
    let fail = move |cluster: &Cluster, number: u64| {
        let mut connection = cluster.connect(0);
        ok(&mut connection, &format!("XREADGROUP GROUP g c COUNT 1 STREAMS {key} >"));
        ok(&mut connection, &format!("XNACK {key} g FATAL IDS 1 {number}"));
        let letters = Reply::Integer((number - LOST + 1) as i64);
        cluster.wait_until("the dead letter arrives", |_| {
            ok(&mut connection, &format!("XLEN {dead}")) == letters
        });
    };
    fail(&cluster, LOST);
    cluster.kill_all();
    (cluster, stream, fail)
}

#[test]
fn a_replay_reads_its_own_copy_of_damaged_entries() {
    let (mut cluster, stream, _) = killed_after_a_dead_letter();
    flip(&cluster, 0, &stream, LOST);
    cluster.restart_all();
    let mut connection = cluster.connect(0);
    let key = key_in(&mut connection, 1, 2);
    assert_eq!(ok(&mut connection, &format!("XLEN {key}")), Reply::Integer(2000));
    ok(&mut connection, &format!("XADD {key} * f v"));
    stream.assert_entries(&ok(&mut connection, &format!("XRANGE {key} {LOST} {LOST}")), [LOST].iter());
}

/// Writes that run beside a snapshot use blobs which are still in memory, and which their replay finds only in files.
#[test]
fn a_replay_needs_no_history_file() {
    let mut cluster = Cluster::start_with(1, 1, "history-memory = '16mb'\nenable-debug-command = 'yes'");
    let mut connection = cluster.connect(0);
    let mut write = |round: usize| {
        for key in (0..STREAMS).map(|number| format!("s{number}")) {
            if round == 0 {
                ok(&mut connection, &format!("XGROUP CREATE {key} g 0 MKSTREAM"));
            }
            ok(&mut connection, &format!("XADD {key} MAXLEN 3 * f {}", "v".repeat(3000)));
            ok(&mut connection, &format!("XREADGROUP GROUP g c NOACK STREAMS {key} >"));
        }
    };
    (0..4).for_each(&mut write);
    ok(&mut cluster.connect(0), "DEBUG SET-DISK-DELAY 300 WRITE 1.tmp");
    std::thread::scope(|scope| {
        scope.spawn(|| save(&cluster, 0));
        std::thread::sleep(Duration::from_millis(100));
        write(4);
    });
    cluster.kill_all();
    for path in history_files(&cluster, 0).iter() {
        std::fs::remove_file(path).expect("a file of the node");
    }
    cluster.restart_all();
    let mut connection = cluster.connect(0);
    for it in 0..STREAMS {
        assert_eq!(ok(&mut connection, &format!("XLEN s{it}")), Reply::Integer(3));
    }
}

/// The replay would post fewer dead letters than the other shard has received, which would then take later ones for repeats.
#[test]
fn a_replay_that_would_renumber_messages_waits_for_the_file_if_its_copy_is_lost_too() {
    let (mut cluster, stream, fail) = killed_after_a_dead_letter();
    remove_replay_copies(&cluster, 0);
    let (path, _) = stream.find(&cluster, 0, LOST).expect("a file with the entry");
    let intact = std::fs::read(&path).expect("a file of the node");
    flip(&cluster, 0, &stream, LOST);
    cluster.restart_all();
    cluster.wait_until("the status says why", |it| it.status(0).to_string().contains("cannot be given up"));
    std::fs::write(&path, intact).expect("a file of the node");
    cluster.wait_until_healthy();
    fail(&cluster, LOST + 1);
}

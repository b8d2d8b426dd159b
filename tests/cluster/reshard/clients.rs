//! Clients of every kind that a migration could disturb. Each repeats a round, and checks every reply. Entry ids are
//! explicit, so an XADD that is applied twice or out of order gets an error.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

use crate::cluster::cross_shard::StopOnDrop;
use crate::cluster::history::stream::ok;
use rivermark_tests::keys::words;
use rivermark_tests::load::{Load, verify};

const TRANSACTION_KEYS: usize = 6;
const SCANNED_KEYS: usize = 100;

/// A client, with a connection to each of the first two nodes.
type Round = fn(&mut [Connection; 2], i64);

/// Runs `change` while the clients work through the first two nodes. None of them may see an error.
pub fn with_clients(cluster: &mut Cluster, change: impl FnOnce(&mut Cluster)) {
    let mut connection = cluster.connect(0);
    for key in 0..SCANNED_KEYS {
        ok(&mut connection, &format!("XADD scanned:{key} * f v"));
    }
    for line in [
        "XADD renamed:0 * f v",
        "XGROUP CREATE jobs workers 0 MKSTREAM",
        "XGROUP CREATE mail senders 0 MKSTREAM",
        "XGROUP SETPOLICY mail senders ACKWAIT 600000 MAXDELIVER 3 DEADLETTER mail:dead",
    ] {
        ok(&mut connection, line);
    }
    let load = Load::start(8, &[cluster.port(0), cluster.port(1)]);
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(is_over);
        let rounds: [Round; 7] = [transact, work, read_blocking, watch, scan, rename, make_dead_letter];
        for round in rounds {
            let mut connections = [cluster.connect(0), cluster.connect(1)];
            scope.spawn(move || {
                for number in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    round(&mut connections, number);
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
        }
        change(cluster);
        load.wait_for_acks(20);
    });
    let mut longest = Duration::ZERO;
    for (key, written) in load.finish() {
        assert_eq!((&written.errors, &written.unknown), (&Vec::new(), &Vec::new()), "{key}");
        verify(&mut connection, &key, &written);
        longest = longest.max(written.longest_pause);
    }
    println!("the longest wait of a pipeline: {longest:.1?}");
}

fn assert_length(connection: &mut Connection, key: &str, length: i64) {
    assert_eq!(ok(connection, &format!("XLEN {key}")), Reply::Integer(length), "{key}");
}

/// Checks that the reply to XREAD or XREADGROUP is the entry of a round.
fn assert_entry(reply: &Reply, round: i64) {
    let entries = reply.items().first().map_or(&[][..], |stream| stream.items()[1].items());
    let ids: Vec<String> = entries.iter().filter_map(|entry| entry.items()[0].text()).collect();
    assert_eq!(ids, [format!("{round}-0")], "{reply:?}");
}

fn transact([one, other]: &mut [Connection; 2], round: i64) {
    let adds = (0..TRANSACTION_KEYS).map(|key| words(&format!("XADD part:{key} {round}-0 f v")));
    let commands: Vec<_> = [words("MULTI")].into_iter().chain(adds).chain([words("EXEC")]).collect();
    let reply = one.pipeline(&commands).expect("answers").pop();
    let id = Reply::Bulk(format!("{round}-0").into_bytes());
    assert_eq!(reply, Some(Reply::Array(vec![id; TRANSACTION_KEYS])));
    for key in 0..TRANSACTION_KEYS {
        assert_length(other, &format!("part:{key}"), round);
    }
}

fn work([producer, worker]: &mut [Connection; 2], round: i64) {
    ok(producer, &format!("XADD jobs {round}-0 f v"));
    assert_entry(&ok(worker, "XREADGROUP GROUP workers one STREAMS jobs >"), round);
    assert_eq!(ok(worker, &format!("XACK jobs workers {round}-0")), Reply::Integer(1));
}

fn read_blocking([reader, writer]: &mut [Connection; 2], round: i64) {
    let last = format!("{}-0", round - 1);
    reader.send(&encode(&["XREAD", "BLOCK", "0", "STREAMS", "awaited", &last])).expect("sent");
    std::thread::sleep(Duration::from_millis(200));
    ok(writer, &format!("XADD awaited {round}-0 f v"));
    assert_entry(&reader.reply().expect("an answer"), round);
}

/// EXEC is aborted if and only if the key was changed.
fn watch([watcher, writer]: &mut [Connection; 2], round: i64) {
    let is_changed = round % 2 == 0;
    ok(watcher, "WATCH watched");
    std::thread::sleep(Duration::from_millis(100));
    let add = format!("XADD watched {round}-0 f v");
    if is_changed {
        ok(writer, &add);
    }
    ok(watcher, "MULTI");
    ok(watcher, &add);
    assert_eq!(ok(watcher, "EXEC") == Reply::NilArray, is_changed, "round {round}");
    assert_length(writer, "watched", round);
}

fn scan([connection, _]: &mut [Connection; 2], _: i64) {
    let mut cursor = "0".to_owned();
    let mut keys = BTreeSet::new();
    loop {
        let page = ok(connection, &format!("SCAN {cursor} MATCH scanned:* COUNT 20"));
        keys.extend(page.items()[1].items().iter().filter_map(Reply::text));
        cursor = page.items()[0].text().expect("a cursor");
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(keys.len(), SCANNED_KEYS);
    assert_eq!(ok(connection, "KEYS scanned:*").items().len(), SCANNED_KEYS);
}

fn rename([one, other]: &mut [Connection; 2], round: i64) {
    let from = format!("renamed:{}", round - 1);
    let to = format!("renamed:{round}");
    ok(one, &format!("RENAME {from} {to}"));
    assert_length(other, &from, 0);
    assert_length(other, &to, 1);
}

/// An entry becomes exactly one dead letter.
fn make_dead_letter([worker, observer]: &mut [Connection; 2], round: i64) {
    ok(worker, &format!("XADD mail {round}-0 f v"));
    assert_entry(&ok(worker, "XREADGROUP GROUP senders one STREAMS mail >"), round);
    ok(worker, &format!("XNACK mail senders FATAL IDS 1 {round}-0"));
    let deadline = Instant::now() + Duration::from_secs(30);
    while ok(observer, "XLEN mail:dead") == Reply::Integer(round - 1) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_length(observer, "mail:dead", round);
}

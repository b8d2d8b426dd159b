//! When a node dies, clients of the others notice a pause and nothing else.

use std::time::{Duration, Instant};

use rivermark_tests::Cluster;
use rustix::process::Signal;

use rivermark_tests::load::{Load, verify};

/// Entries that each writer must add before something happens to a node, and again after it.
const ENTRIES: u64 = 20;

#[test]
fn a_blocked_reader_survives_the_death_of_the_leader() {
    let mut cluster = Cluster::start(3, 3);
    // Whichever node leads the stream's shard, one of the three kills hits it.
    for victim in [0, 1, 2] {
        let reader_node = (victim + 1) % 3;
        let key = format!("blocked:{victim}");
        let mut reader = cluster.connect(reader_node);
        let request = rivermark_tests::resp::encode(&["XREAD", "BLOCK", "60000", "STREAMS", &key, "$"]);
        reader.send(&request).expect("sent");
        cluster.wait_until("the reader is blocked", |cluster| {
            let info = cluster.connect(reader_node).command(&["INFO", "clients"]).expect("an answer");
            info.text().is_some_and(|text| text.contains("blocked_clients:1\r\n"))
        });
        cluster.kill(victim);
        let mut writer = cluster.connect((victim + 2) % 3);
        let id = writer.command(&["XADD", &key, "*", "a", "1"]).expect("an answer").text().expect("an id");
        let reply = reader.reply().expect("the reader is answered");
        let entry = &reply.items()[0].items()[1].items()[0];
        assert_eq!(entry.items()[0].text(), Some(id));
        cluster.restart(victim);
        cluster.wait_until_caught_up(victim);
    }
}

#[test]
fn failover_skips_the_election_timeout_when_the_leader_process_dies() {
    let mut cluster = Cluster::start(3, 3);
    // One node after another, so that leadership is transferred: with this setting, no election would begin for a
    // minute.
    for node in 0..3 {
        let path = cluster.data().join(format!("node-{}.toml", node + 1));
        let text = std::fs::read_to_string(&path).expect("dev wrote it");
        let mut config: toml::Table = text.parse().expect("dev wrote TOML");
        config.insert("election-min-ms".to_owned(), 60_000.into());
        config.insert("election-max-ms".to_owned(), 120_000.into());
        std::fs::write(&path, config.to_string()).expect("the directory is ours");
        cluster.signal(node, Signal::TERM);
        cluster.restart(node);
        cluster.wait_until_caught_up(node);
    }
    let mut connection = cluster.connect(0);
    let other_leader = |cluster: &Cluster| {
        let status = cluster.status(0);
        let leaders =
            status["shards"].as_array()?.iter().skip(1).filter_map(|shard| shard["leader"].as_u64());
        leaders.into_iter().find(|leader| *leader != 1)
    };
    let mut leader = None;
    cluster.wait_until("another node leads a shard", |cluster| {
        leader = other_leader(cluster);
        leader.is_some()
    });
    let victim = u16::try_from(leader.expect("there is one")).expect("a node") - 1;
    cluster.kill(victim);
    let start = Instant::now();
    for number in 0..32 {
        let reply = connection.command(&["XADD", &format!("key:{number}"), "*", "n", "1"]);
        assert!(reply.as_ref().is_ok_and(|reply| !reply.is_error()), "{reply:?}");
    }
    assert!(start.elapsed() < Duration::from_secs(60), "it took {:?}", start.elapsed());
}

#[test]
fn a_graceful_stop_transfers_leadership_without_errors() {
    let mut cluster = Cluster::start(3, 3);
    for node in [2, 1] {
        let load = Load::start(4, &[cluster.port(0)]);
        load.wait_for_acks(ENTRIES);
        cluster.signal(node, Signal::TERM);
        cluster.wait_for_exit(node);
        load.wait_for_acks(ENTRIES);
        for (key, written) in load.finish() {
            assert_eq!(written.errors, Vec::<String>::new(), "{key}");
            verify(&mut cluster.connect(0), &key, &written);
        }
        cluster.restart(node);
        cluster.wait_until_caught_up(node);
        cluster.connect(0).command(&["FLUSHALL"]).expect("an answer");
    }
}

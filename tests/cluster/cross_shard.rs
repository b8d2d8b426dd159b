//! Cross-shard transactions and renames while leaders are killed. `ACROSS_KILLS` sets the number of kills.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rivermark_tests::{Cluster, Connection, Reply, environment_number};

use rivermark_tests::keys::words;

const STREAMS: usize = 100;
const CLIENTS: u16 = 16;

/// Adds the token to every stream, beginning with `first`. Returns the reply to EXEC.
pub fn transact(connection: &mut Connection, first: usize, token: u64) -> io::Result<Reply> {
    let adds = (0..STREAMS).map(|at| words(&format!("XADD s{} * t {token}", (first + at) % STREAMS)));
    let commands: Vec<_> = [words("MULTI")].into_iter().chain(adds).chain([words("EXEC")]).collect();
    Ok(connection.pipeline(&commands)?.pop().expect("a reply to each command"))
}

/// Stops the clients, even if the test panics.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Clients {
    /// The clients write only around each kill, which keeps the streams short.
    is_paused: AtomicBool,
    is_done: AtomicBool,
    sent: AtomicU64,
    answered: AtomicU64,
}

impl Clients {
    /// Returns the tokens that were acknowledged.
    fn write(&self, port: u16, first: usize) -> Vec<u64> {
        let mut acknowledged = Vec::new();
        while !self.is_done.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
            let connection = (!self.is_paused.load(Ordering::Relaxed)).then(|| Connection::open(port));
            let Some(Ok(mut connection)) = connection else { continue };
            let token = self.sent.fetch_add(1, Ordering::Relaxed);
            if transact(&mut connection, first, token).is_ok_and(|reply| reply.items().len() == STREAMS) {
                acknowledged.push(token);
                self.answered.fetch_add(1, Ordering::Relaxed);
            }
        }
        acknowledged
    }

    fn kill_a_leader(&self, cluster: &mut Cluster, shard: usize) {
        let leader = |cluster: &Cluster| cluster.status(0)["shards"][shard]["leader"].as_u64();
        let mut found = None;
        cluster.wait_until("the shard has a leader", |cluster| {
            found = leader(cluster);
            found.is_some()
        });
        let node = u16::try_from(found.expect("awaited") - 1).expect("a node");
        let before = self.answered.load(Ordering::Relaxed);
        self.is_paused.store(false, Ordering::Relaxed);
        cluster
            .wait_until("transactions are answered", |_| self.answered.load(Ordering::Relaxed) > before + 8);
        cluster.kill(node);
        self.is_paused.store(true, Ordering::Relaxed);
        cluster.restart(node);
    }
}

/// The number of streams that contain each token.
fn count_tokens(connection: &mut Connection) -> BTreeMap<u64, usize> {
    let mut counts = BTreeMap::new();
    for stream in 0..STREAMS {
        let entries = connection.command(&words(&format!("XRANGE s{stream} - +"))).expect("an answer");
        let token = |entry: &Reply| entry.items()[1].items()[1].text()?.parse().ok();
        let tokens: BTreeSet<u64> = entries.items().iter().filter_map(token).collect();
        assert_eq!(tokens.len(), entries.items().len(), "s{stream} has an entry twice");
        for token in tokens.into_iter() {
            *counts.entry(token).or_default() += 1;
        }
    }
    counts
}

#[test]
fn transactions_are_all_or_nothing_whichever_leader_dies() {
    let kills = environment_number("ACROSS_KILLS", 3) as usize;
    let mut cluster = Cluster::start(3, 3);
    let clients = &Clients::default();
    let acknowledged: Vec<u64> = std::thread::scope(|scope| {
        let stop = StopOnDrop(&clients.is_done);
        let ports = (0..CLIENTS).map(|client| cluster.port(client % 3)).enumerate();
        let writers: Vec<_> =
            ports.map(|(first, port)| scope.spawn(move || clients.write(port, first))).collect();
        for kill in 0..kills {
            clients.kill_a_leader(&mut cluster, 1 + kill % 3);
        }
        drop(stop);
        writers.into_iter().flat_map(|writer| writer.join().expect("no panic")).collect()
    });
    let mut counts = BTreeMap::new();
    cluster.wait_until("no transaction is partial", |cluster| {
        counts = count_tokens(&mut cluster.connect(0));
        counts.values().all(|count| *count == STREAMS)
    });
    assert!(
        acknowledged.iter().all(|token| counts.contains_key(token)),
        "an acknowledged transaction is lost"
    );
    let unanswered = counts.len() - acknowledged.len();
    println!(
        "{kills} leaders killed: {} transactions, all whole, {unanswered} of them without a reply",
        counts.len()
    );
}

#[test]
fn a_stream_larger_than_a_log_entry_is_renamed_although_all_nodes_die() {
    let mut cluster = Cluster::start(3, 3);
    let mut connection = cluster.connect(0);
    for number in 0..20 {
        let value = format!("{number:02}").repeat(1 << 19);
        assert!(!connection.command(&["XADD", "a", "*", "f", &value]).expect("an answer").is_error());
    }
    let entries = connection.command(&words("XRANGE a - +")).expect("an answer");
    connection.send(b"RENAME a b\r\n").expect("sent");
    let exists = |cluster: &Cluster, key| cluster.connect(1).command(&["EXISTS", key]).ok();
    cluster.wait_until("the stream has left", |cluster| exists(cluster, "a") == Some(Reply::Integer(0)));
    cluster.kill_all();
    cluster.run_dev(3);
    cluster.wait_until("the stream has arrived", |cluster| exists(cluster, "b") == Some(Reply::Integer(1)));
    assert!(cluster.connect(2).command(&words("XRANGE b - +")).expect("an answer") == entries);
    assert_eq!(exists(&cluster, "a"), Some(Reply::Integer(0)));
}

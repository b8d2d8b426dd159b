//! Producers that retry commands to which they got no reply: an entry with an idempotent id is added once, whichever
//! node dies in between.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::resp::encode;
use rivermark_tests::{Cluster, Connection, Reply};

const NODES: u16 = 3;

fn ask(connection: &mut Connection, command: &str) -> Reply {
    let words: Vec<&str> = command.split(' ').collect();
    connection.command(&words).expect("an answer")
}

/// The command with which a producer adds entry `number`.
fn xadd(key: &str, producer: &str, number: usize) -> Vec<String> {
    let words = match producer {
        // The entry is identified by its own content.
        "auto" => format!("XADD {key} IDMPAUTO {producer} * n {number}"),
        _ => format!("XADD {key} IDMP {producer} i{number} * n {number}"),
    };
    words.split(' ').map(str::to_owned).collect()
}

/// Adds entries one after another through the first port that answers, and sends each entry again elsewhere
/// until its id is known. Every entry is sent at least twice.
fn produce(ports: Vec<u16>, key: String, producer: &'static str, stop: Arc<AtomicBool>) -> Producer {
    let added = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&added);
    let thread = spawn(move || {
        let mut ids = Vec::new();
        let mut attempt = 0;
        while !stop.load(Ordering::Relaxed) {
            let number = ids.len();
            let mut answers = Vec::new();
            let deadline = Instant::now() + Duration::from_secs(30);
            while answers.len() < 2 {
                assert!(Instant::now() < deadline, "no answer for {key} {number}");
                attempt += 1;
                let port = ports[attempt % ports.len()];
                let sent = Connection::open(port).and_then(|mut c| c.command(&xadd(&key, producer, number)));
                match sent {
                    Ok(reply) => match reply.text() {
                        Some(id) => answers.push(id),
                        // The entry may have been added; sending it again will show.
                        None => assert!(is_transient(&reply), "{reply:?}"),
                    },
                    Err(_) => sleep(Duration::from_millis(20)),
                }
            }
            assert_eq!(answers[0], answers[1], "the same entry of {key}");
            ids.extend(answers.pop());
            counter.store(ids.len(), Ordering::Relaxed);
        }
        ids
    });
    Producer { added, thread }
}

struct Producer {
    /// How many entries it has got ids for.
    added: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<String>>,
}

fn is_transient(reply: &Reply) -> bool {
    let transient = ["TIMEOUT", "TRYAGAIN", "CLUSTERDOWN", "LOADING"];
    matches!(reply, Reply::Error(text) if transient.iter().any(|code| text.starts_with(code)))
}

/// The ids in a stream, each with the number in its entry.
fn stored(connection: &mut Connection, key: &str) -> Vec<(String, String)> {
    let reply = ask(connection, &format!("XRANGE {key} - +"));
    let text = |reply: &Reply| reply.text().expect("a string");
    reply.items().iter().map(|e| (text(&e.items()[0]), text(&e.items()[1].items()[1]))).collect()
}

#[test]
fn entries_retried_across_failovers_are_added_once() {
    let mut cluster = Cluster::start(NODES, 3);
    assert_eq!(ask(&mut cluster.connect(0), "CONFIG SET stream-idmp-duration 3600"), ok());
    for victim in 0..NODES {
        let stop = Arc::new(AtomicBool::new(false));
        let ports: Vec<u16> = (0..NODES).map(|node| cluster.port(node)).collect();
        let producers: BTreeMap<String, _> = (0..6)
            .map(|number| {
                let key = format!("once:{victim}:{number}");
                let producer = if number % 2 == 0 { "auto" } else { "named" };
                (key.clone(), produce(ports.clone(), key, producer, Arc::clone(&stop)))
            })
            .collect();
        let all_have =
            |count| producers.values().all(|producer| producer.added.load(Ordering::Relaxed) >= count);
        cluster.wait_until("every producer is at work", |_| all_have(5));
        cluster.kill(victim);
        cluster.wait_until("every producer goes on", |_| all_have(25));
        stop.store(true, Ordering::Relaxed);
        let mut connection = cluster.connect((victim + 1) % NODES);
        for (key, producer) in producers {
            let ids = producer.thread.join().expect("the producer's checks hold");
            let expected: Vec<(String, String)> =
                ids.into_iter().enumerate().map(|(number, id)| (id, number.to_string())).collect();
            assert_eq!(stored(&mut connection, &key), expected, "{key}");
        }
        cluster.restart(victim);
    }
}

#[test]
fn a_retry_on_another_node_returns_the_same_id() {
    let mut cluster = Cluster::start(NODES, 3);
    // All entries sent before the node dies may have been added, and by default only a producer's last 100
    // are remembered.
    assert_eq!(ask(&mut cluster.connect(0), "CONFIG SET stream-idmp-maxsize 200"), ok());
    for victim in 0..NODES {
        let key = format!("unanswered:{victim}");
        let mut doomed = cluster.connect(victim);
        let requests: Vec<u8> = (0..200).flat_map(|number| encode(&xadd(&key, "named", number))).collect();
        doomed.send(&requests).expect("sent");
        cluster.kill(victim);
        let mut connection = cluster.connect((victim + 1) % NODES);
        for number in 0..200 {
            let first = connection.command(&xadd(&key, "named", number)).expect("an answer");
            assert!(first.text().is_some(), "{first:?}");
            let again = cluster.connect((victim + 2) % NODES).command(&xadd(&key, "named", number));
            assert_eq!(again.expect("an answer"), first);
        }
        let stored = stored(&mut connection, &key);
        let mut numbers: Vec<usize> = stored.iter().map(|(_, n)| n.parse().expect("a number")).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (0..200).collect::<Vec<_>>(), "{key}");
        cluster.restart(victim);
    }
}

#[test]
fn add_reports_a_repeated_entry_although_it_starts_without_a_leader() {
    let mut cluster = Cluster::start(NODES, 1);
    let address = format!("127.0.0.1:{}", cluster.start_router() + 2000);
    let mut add = Command::new(binary());
    add.args(["add", "sales", "item=desk", "--idempotent-id", "order-3", "--address", &address]);
    assert_eq!(ask(&mut cluster.connect(0), "CONFIG SET stream-idmp-duration 3600"), ok());
    // The only replica that runs when the command is repeated has missed the entry.
    cluster.kill(0);
    let id = expect_success(&add.output().expect("the binary runs"));
    cluster.kill(1);
    cluster.kill(2);
    cluster.start_again(0);
    let repeated = add.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    sleep(Duration::from_secs(2));
    cluster.restart(1);
    let output = repeated.wait_with_output().expect("it ends");
    assert_eq!(expect_success(&output), id);
    assert!(String::from_utf8_lossy(&output.stderr).contains("not added again"), "{output:?}");
}

/// The value of a field in the reply to XINFO STREAM.
fn stream_info_field(connection: &mut Connection, key: &str, name: &str) -> i64 {
    let info = ask(connection, &format!("XINFO STREAM {key}"));
    let at = info.items().iter().position(|item| item.text().as_deref() == Some(name)).expect("a field");
    let Reply::Integer(value) = info.items()[at + 1] else { panic!("{info:?}") };
    value
}

fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

/// Entries with idempotent ids in streams on every shard, and the entry ids that they got.
struct IdempotentEntries {
    keys: Vec<String>,
    ids: BTreeMap<(String, usize), Reply>,
}

impl IdempotentEntries {
    fn add(connection: &mut Connection) -> Self {
        let set = "CONFIG SET stream-idmp-duration 3000 stream-idmp-maxsize 3";
        assert_eq!(ask(connection, set), ok());
        let keys: Vec<String> = (0..6).map(|number| format!("kept:{number}")).collect();
        let mut ids = BTreeMap::new();
        for key in &keys {
            for number in 0..4 {
                let id = connection.command(&xadd(key, "named", number)).expect("an answer");
                ids.insert((key.clone(), number), id);
            }
            let own = format!("own:{key}");
            ask(connection, &format!("XADD {own} * a 1"));
            assert_eq!(ask(connection, &format!("XCFGSET {own} IDMP-DURATION 7700 IDMP-MAXSIZE 2")), ok());
            let id = connection.command(&xadd(&own, "named", 0)).expect("an answer");
            ids.insert((own, 0), id);
        }
        Self { keys, ids }
    }

    fn check(&self, connection: &mut Connection) {
        for key in &self.keys {
            let own = format!("own:{key}");
            assert_eq!(stream_info_field(connection, key, "idmp-duration"), 3000);
            assert_eq!(stream_info_field(connection, key, "idmp-maxsize"), 3);
            assert_eq!(stream_info_field(connection, &own, "idmp-duration"), 7700);
            assert_eq!(stream_info_field(connection, &own, "idmp-maxsize"), 2);
            // The oldest of the four was forgotten when the fourth was added.
            assert_eq!(stream_info_field(connection, key, "iids-tracked"), 3);
            for number in 1..4 {
                self.check_again(connection, key, number);
            }
            assert_eq!(ask(connection, &format!("XLEN {key}")), Reply::Integer(4));
            self.check_again(connection, &own, 0);
            assert_eq!(ask(connection, &format!("XLEN {own}")), Reply::Integer(2));
        }
    }

    fn check_again(&self, connection: &mut Connection, key: &str, number: usize) {
        let again = connection.command(&xadd(key, "named", number)).expect("an answer");
        assert_eq!(Some(&again), self.ids.get(&(key.to_owned(), number)), "{key} {number}");
    }
}

#[test]
fn limits_and_ids_are_replicated_and_survive_a_full_restart() {
    let mut cluster = Cluster::start(NODES, 3);
    let kept = IdempotentEntries::add(&mut cluster.connect(0));
    // Each node in turn is dead, so every shard gets other leaders than before.
    for victim in 0..NODES {
        cluster.kill(victim);
        kept.check(&mut cluster.connect((victim + 1) % NODES));
        cluster.restart(victim);
    }
    cluster.kill_all();
    cluster.run_dev(3);
    kept.check(&mut cluster.connect(1));
}

#[test]
fn limits_and_ids_are_in_snapshots() {
    let mut cluster = Cluster::start(NODES, 3);
    for node in 0..NODES {
        let path = cluster.data().join(format!("node-{}.toml", node + 1));
        let text = fs::read_to_string(&path).expect("dev wrote it");
        let mut config: toml::Table = text.parse().expect("dev wrote TOML");
        config.insert("snapshot-log-mib".to_owned(), 1.into());
        fs::write(&path, config.to_string()).expect("the directory is ours");
        cluster.kill(node);
        cluster.restart(node);
    }
    let mut connection = cluster.connect(0);
    let kept = IdempotentEntries::add(&mut connection);
    let before: BTreeMap<_, _> = positions(&cluster, "applied");
    let filler = "x".repeat(100_000);
    // Two MiB of log for every shard, since the keys are on all of them.
    for number in 0..180 {
        let key = format!("filler:{}", number % 9);
        let reply = connection.command(&["XADD", &key, "MAXLEN", "1", "*", "f", &filler]).expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
    }
    cluster.wait_until("every replica has a snapshot of it", |cluster| {
        let snapshots = positions(cluster, "snapshot");
        before.iter().all(|(replica, applied)| snapshots.get(replica) >= Some(applied))
    });
    cluster.kill_all();
    for node in 0..NODES {
        cluster.start_again(node);
    }
    for node in 0..NODES {
        cluster.wait_for_service(node);
    }
    kept.check(&mut cluster.connect(1));
}

/// One position of every replica, by shard and node, for the shards that hold streams.
fn positions(cluster: &Cluster, name: &str) -> BTreeMap<(u64, u64), u64> {
    let status = cluster.status(0);
    let shards = status["shards"].as_array().expect("a list of shards").iter();
    let shards = shards.filter(|shard| shard["id"].as_u64() != Some(0));
    let of_shard = |shard: &serde_json::Value| {
        let replicas = shard["replicas"].as_array().expect("a list of replicas").iter();
        let position = |replica: &serde_json::Value| {
            let replica_of = (shard["id"].as_u64()?, replica["node"].as_u64()?);
            Some((replica_of, replica[name].as_u64().unwrap_or(0)))
        };
        replicas.filter_map(position).collect::<Vec<_>>()
    };
    let found: BTreeMap<_, _> = shards.flat_map(of_shard).collect();
    assert_eq!(found.len(), 9, "{status}");
    found
}

//! Streams copied out of a real redis-server, as tools do: by DUMP and RESTORE, or by MIGRATE. Both servers must report
//! the same about them, and the same node boundaries after more entries are added.
//!
//! `COMPAT_COPIES` (how many, default 200) and `COMPAT_SEED` choose the streams.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rivermark_tests::{Cluster, Connection, RedisServer, Reply};

use crate::compat::environment_number;

type Words = Vec<Vec<u8>>;

/// Fields that each server computes itself: Redis' own radix tree, and `lag`, whose rules changed after 7.0.
const NOT_COPIED: &[&str] = &["radix-tree-nodes", "lag"];

fn words(line: &str) -> Words {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn open(port: u16) -> Connection {
    let mut connection = Connection::open(port).expect("the server listens");
    run(&mut connection, &[words("HELLO 3")]);
    connection
}

/// The replies, none of which may be an error.
fn run(connection: &mut Connection, commands: &[Words]) -> Vec<Reply> {
    let replies = connection.pipeline(commands).expect("the server answers");
    for (command, reply) in commands.iter().zip(&replies) {
        assert!(!reply.is_error(), "{}: {reply:?}", command.join(&b' ').escape_ascii());
    }
    replies
}

fn value(random: &mut StdRng) -> Vec<u8> {
    match random.random_range(0..6) {
        0 => random.random_range(-200i64..200).to_string().into_bytes(),
        1 => (random.random::<i64>() >> random.random_range(0..64)).to_string().into_bytes(),
        2 => vec![b'x'; random.random_range(0..300)],
        3 => (0..random.random_range(0..100)).map(|_| random.random()).collect(),
        4 if random.random_ratio(1, 20) => vec![b'y'; random.random_range(4000..40_000)],
        _ => format!("text {}", random.random_range(0..1000)).into_bytes(),
    }
}

/// Commands that add entries under a random node size limit and delete some of them, and the ids that are added.
fn entries(random: &mut StdRng, key: &str, lengths: &[usize]) -> (Vec<Words>, Vec<String>) {
    let count = *lengths.choose(random).expect("there are some");
    let node = [1, 2, 10, 100, 1000].choose(random).expect("there are some");
    let mut commands = vec![words(&format!("CONFIG SET stream-node-max-entries {node}"))];
    let mut ms = random.random_range(1..1u64 << 41);
    let mut ids = Vec::new();
    for _ in 0..count {
        ms += random.random_range(1..1000);
        let id = format!("{ms}-{}", random.random_range(0..3));
        let mut command = words(&format!("XADD {key} {id}"));
        let fields: &[&str] = if random.random_ratio(1, 5) { &["a", "7"] } else { &["a", "b", "c"] };
        for field in fields {
            command.extend([field.as_bytes().to_vec(), value(random)]);
        }
        commands.push(command);
        ids.push(id);
    }
    if random.random_ratio(1, 3) {
        commands.push(words(&format!("XTRIM {key} MAXLEN ~ {}", count / 2)));
    }
    for id in ids.iter().filter(|_| random.random_ratio(1, 10)) {
        commands.push(words(&format!("XDEL {key} {id}")));
    }
    (commands, ids)
}

/// Commands that create groups whose consumers read, acknowledge and claim, or stay idle.
fn groups(random: &mut StdRng, key: &str, ids: &[String], at_least: u32) -> Vec<Words> {
    let mut commands = Vec::new();
    for group in 0..random.random_range(at_least..4) {
        let start = ids.choose(random).filter(|_| random.random()).map_or("0", String::as_str);
        commands.push(words(&format!("XGROUP CREATE {key} {group} {start} MKSTREAM")));
        for consumer in 0..random.random_range(0..4) {
            let name = consumer * 1000;
            let count = random.random_range(1..200);
            let read = format!("XREADGROUP GROUP {group} {name} COUNT {count} STREAMS {key}");
            commands.push(words(&format!("{read} 0")));
            if random.random() {
                commands.push(words(&format!("{read} >")));
            }
            for id in ids.sample(random, 5) {
                let command = if random.random() { "XACK" } else { "XDEL" };
                let group = if command == "XACK" { format!(" {group}") } else { String::new() };
                commands.push(words(&format!("{command} {key}{group} {id}")));
            }
            for id in ids.sample(random, 5) {
                commands.push(words(&format!(
                    "XCLAIM {key} {group} {name} 0 {id} TIME 5 RETRYCOUNT 1000 JUSTID"
                )));
            }
        }
    }
    if ids.is_empty() {
        commands.push(words(&format!("XGROUP CREATE {key} g $ MKSTREAM")));
    }
    commands
}

/// Everything that a server reports about a stream.
fn describe(connection: &mut Connection, key: &str) -> Vec<Reply> {
    let queries = ["XRANGE {} - +", "XINFO STREAM {} FULL COUNT 0", "XINFO STREAM {}", "XINFO GROUPS {}"];
    let queries = queries.map(|query| words(&query.replace("{}", key)));
    let mut replies = run(connection, &queries);
    let Reply::Array(groups) = &replies[3] else { panic!("{:?}", replies[3]) };
    let name = |group: &Reply| match group {
        Reply::Map(pairs) => pairs[0].1.text().expect("the name comes first"),
        other => panic!("{other:?}"),
    };
    let pending: Vec<Words> =
        groups.iter().map(|group| words(&format!("XPENDING {key} {}", name(group)))).collect();
    replies.extend(run(connection, &pending));
    replies
}

/// Whether our reply contains everything in Redis' reply. Newer versions report more fields.
fn is_preserved(theirs: &Reply, ours: &Reply) -> bool {
    match (theirs, ours) {
        (Reply::Map(theirs), Reply::Map(ours)) => theirs.iter().all(|(name, value)| {
            name.text().is_some_and(|name| NOT_COPIED.contains(&&*name))
                || ours.iter().any(|(own, ours)| own == name && is_preserved(value, ours))
        }),
        (Reply::Array(theirs), Reply::Array(ours)) => {
            theirs.len() == ours.len()
                && std::iter::zip(theirs, ours).all(|(theirs, ours)| is_preserved(theirs, ours))
        }
        _ => theirs == ours,
    }
}

fn check(key: &str, theirs: &[Reply], ours: &[Reply]) {
    for (theirs, ours) in std::iter::zip(theirs, ours) {
        assert!(is_preserved(theirs, ours), "{key}\n  redis     {theirs:?}\n  rivermark {ours:?}");
    }
}

/// The RESTORE command for Redis' DUMP of a key.
fn restore(redis: &mut Connection, key: &str) -> Words {
    match run(redis, &[words(&format!("DUMP {key}"))]).remove(0) {
        Reply::Bulk(payload) => [words(&format!("RESTORE {key} 0")), vec![payload]].concat(),
        other => panic!("DUMP {key}: {other:?}"),
    }
}

#[test]
fn streams_are_copied_out_of_redis() {
    let server = RedisServer::start(&[]);
    let cluster = Cluster::start(1, 2);
    let mut redis = open(server.port());
    let mut rivermark = open(cluster.port(0));
    let mut random = StdRng::seed_from_u64(environment_number("COMPAT_SEED", 1));
    for number in 0..environment_number("COMPAT_COPIES", 200) {
        let key = format!("s{number}");
        let (commands, ids) = entries(&mut random, &key, &[0, 1, 5, 50, 300, 3000]);
        run(&mut redis, &commands);
        run(&mut redis, &groups(&mut random, &key, &ids, 0));
        if random.random() {
            run(&mut redis, &[words(&format!("MIGRATE 127.0.0.1 {} {key} 0 5000 COPY", cluster.port(0)))]);
        } else {
            run(&mut rivermark, &[restore(&mut redis, &key)]);
        }
        check(&key, &describe(&mut redis, &key), &describe(&mut rivermark, &key));
        run(&mut redis, &[words("CONFIG SET stream-node-max-entries 100")]);
        let more = |seq| words(&format!("XADD {key} {}-{seq} a 1 b {seq} c text", 1u64 << 50));
        let mut more: Vec<Words> = (0..150).map(more).collect();
        more.push(words(&format!("XINFO STREAM {key}")));
        check(&key, &run(&mut redis, &more), &run(&mut rivermark, &more));
    }
}

/// Everything is copied first, in pipelines, and then compared through another node.
#[test]
fn a_whole_server_is_restored_on_three_nodes() {
    let server = RedisServer::start(&[]);
    let mut redis = open(server.port());
    let mut random = StdRng::seed_from_u64(environment_number("COMPAT_SEED", 1));
    let keys: Vec<String> = (0..environment_number("COMPAT_COPIES", 200)).map(|n| format!("s{n}")).collect();
    for key in &keys {
        let (commands, ids) = entries(&mut random, key, &[0, 1, 5, 10, 20, 120]);
        run(&mut redis, &[commands, groups(&mut random, key, &ids, 1)].concat());
    }
    let cluster = Cluster::start(3, 3);
    let mut writer = open(cluster.port(0));
    let mut reader = open(cluster.port(1));
    for keys in keys.chunks(100) {
        run(&mut writer, &keys.iter().map(|key| restore(&mut redis, key)).collect::<Vec<_>>());
    }
    assert_eq!(run(&mut reader, &[words("DBSIZE")]), [Reply::Integer(keys.len() as i64)]);
    for key in &keys {
        check(key, &describe(&mut redis, key), &describe(&mut reader, key));
    }
    cluster.assert_replicas_agree();
}

//! COMMAND, which cluster clients use for routing. Each command that redis-server 7.0 knows too must have the
//! same description in both protocols: arity, flags, keys, categories, tips and key specifications.

use std::collections::BTreeMap;

use rivermark_tests::{Cluster, Connection, RedisServer, Reply};

/// The command, the part of its description that may differ, and the reason.
const DIFFERENCES: &[(&str, Part, &str)] = &[
    ("command|getkeys", Part::Arity, "8.x takes commands without arguments"),
    ("command|getkeysandflags", Part::Arity, "8.x takes commands without arguments"),
    ("blmove", Part::Flags, IN_SCRIPTS),
    ("blpop", Part::Flags, IN_SCRIPTS),
    ("brpop", Part::Flags, IN_SCRIPTS),
    ("brpoplpush", Part::Flags, IN_SCRIPTS),
    ("bzpopmax", Part::Flags, IN_SCRIPTS),
    ("bzpopmin", Part::Flags, IN_SCRIPTS),
    ("zrank", Part::Arity, "7.2 adds WITHSCORE"),
    ("zrevrank", Part::Arity, "7.2 adds WITHSCORE"),
    ("sinterstore", Part::KeySpecifications, "it overwrites its destination, as the other STORE commands do"),
    ("msetnx", Part::Tips, "split over shards, it would not be all or nothing"),
    ("config|resetstat", Part::Tips, "7.2 and later mark it as a command for all nodes"),
    ("config|rewrite", Part::Tips, "7.2 and later mark it as a command for all nodes"),
    ("dbsize", Part::Tips, ANY_NODE),
    ("flushall", Part::Tips, ANY_NODE),
    ("flushdb", Part::Tips, ANY_NODE),
    ("function|delete", Part::Tips, ANY_NODE),
    ("function|flush", Part::Tips, ANY_NODE),
    ("function|kill", Part::Tips, ANY_NODE),
    ("function|load", Part::Tips, ANY_NODE),
    ("function|restore", Part::Tips, ANY_NODE),
    ("function|stats", Part::Tips, ANY_NODE),
    ("script|kill", Part::Tips, ANY_NODE),
    ("keys", Part::Tips, ANY_NODE),
    ("randomkey", Part::Tips, ANY_NODE),
    ("scan", Part::Tips, ANY_NODE),
    ("wait", Part::Tips, ANY_NODE),
    ("eval", Part::KeySpecifications, NO_NOTES),
    ("eval_ro", Part::KeySpecifications, NO_NOTES),
    ("fcall", Part::KeySpecifications, NO_NOTES),
    ("fcall_ro", Part::KeySpecifications, NO_NOTES),
    ("pfcount", Part::KeySpecifications, NO_NOTES),
    ("getex", Part::KeySpecifications, NO_NOTES),
    ("bitfield", Part::KeySpecifications, NO_NOTES),
    ("set", Part::KeySpecifications, NO_NOTES),
    ("xadd", Part::KeySpecifications, NO_NOTES),
];

const IN_SCRIPTS: &str = "7.2 and later allow it in scripts";
const NO_NOTES: &str = "the notes of key specifications are left out";
const ANY_NODE: &str = "any node answers for the whole cluster, so clients must not ask several";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Arity,
    Flags,
    Keys,
    Categories,
    Tips,
    KeySpecifications,
}

type Row = BTreeMap<Part, Reply>;

#[test]
fn commands_are_described_as_redis_describes_them() {
    let redis = RedisServer::start(&[]);
    let cluster = Cluster::start(1, 1);
    for protocol in ["2", "3"] {
        let theirs = table(redis.port(), protocol);
        let ours = table(cluster.port(0), protocol);
        let mut differing = Vec::new();
        let mut used = Vec::new();
        for (name, row) in ours.iter().filter_map(|(name, row)| Some((name, (row, theirs.get(name)?)))) {
            for (part, (ours, theirs)) in
                row.0.iter().map(|(part, ours)| (*part, (ours, &row.1[part]))).filter(|(_, (a, b))| a != b)
            {
                match DIFFERENCES.iter().find(|(known, of, _)| known == name && *of == part) {
                    Some(known) => used.push(known),
                    None => differing
                        .push(format!("{name} {part:?}\n  redis     {theirs:?}\n  rivermark {ours:?}")),
                }
            }
        }
        assert!(differing.is_empty(), "RESP{protocol}:\n{}", differing.join("\n"));
        let stale: Vec<_> = DIFFERENCES.iter().filter(|known| !used.contains(known)).collect();
        assert!(stale.is_empty(), "these do not differ: {stale:?}");
        assert!(ours.len() > 150, "the table was read");
    }
}

/// Every command and subcommand, by its full name.
fn table(port: u16, protocol: &str) -> BTreeMap<String, Row> {
    let mut connection = Connection::open(port).expect("the server listens");
    assert!(!connection.command(&["HELLO", protocol]).expect("the server answers").is_error());
    let mut rows = BTreeMap::new();
    for described in connection.command(&["COMMAND"]).expect("the server answers").items() {
        add(described, &mut rows);
    }
    rows
}

fn add(described: &Reply, rows: &mut BTreeMap<String, Row>) {
    let [name, arity, flags, first, last, step, categories, tips, specifications, subcommands] =
        described.items()
    else {
        panic!("not ten parts: {described:?}")
    };
    let row = [
        (Part::Arity, arity.clone()),
        (Part::Flags, flags.clone()),
        (Part::Keys, Reply::Array(vec![first.clone(), last.clone(), step.clone()])),
        (Part::Categories, categories.clone()),
        (Part::Tips, tips.clone()),
        (Part::KeySpecifications, specifications.clone()),
    ];
    let row = row.into_iter().map(|(part, reply)| (part, in_order(part, reply))).collect();
    rows.insert(name.text().expect("a name"), row);
    for subcommand in subcommands.items().iter() {
        add(subcommand, rows);
    }
}

/// The order of sets and tips has no meaning.
fn in_order(part: Part, reply: Reply) -> Reply {
    let sorted = |mut items: Vec<Reply>| {
        items.sort_by_key(Reply::text);
        items
    };
    match reply {
        Reply::Set(items) => Reply::Set(sorted(items)),
        Reply::Array(items) if matches!(part, Part::Flags | Part::Categories | Part::Tips) => {
            Reply::Array(sorted(items))
        }
        Reply::Array(items) => Reply::Array(items.into_iter().map(|item| in_order(part, item)).collect()),
        Reply::Map(pairs) => {
            Reply::Map(pairs.into_iter().map(|(name, value)| (name, in_order(part, value))).collect())
        }
        other => other,
    }
}

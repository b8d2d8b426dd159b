//! COMMAND: compares the table that clients see with that of redis-server.

use std::collections::BTreeMap;

use crate::commands::{CommandGroup, table};
use crate::{Frame, Parsed};

use crate::tests::check::{SYNTAX, parsed, refuse, reply};

/// `COMMAND INFO` of redis-server 7.0: name, arity, first and last key and step, flags, categories, key
/// access. The rows of COMMAND GETKEYS, ZRANK, ZREVRANK, SINTERSTORE and the blocking pops are those of later versions.
const REDIS: &str = include_str!("redis_commands.txt");

fn reply_to(line: &str) -> Frame {
    match parsed(line) {
        Ok(Parsed::Reply(frame)) => frame,
        other => panic!("{line}: {other:?}"),
    }
}

fn items(frame: &Frame) -> &[Frame] {
    match frame {
        Frame::Array(items) | Frame::Set(items) => items,
        other => panic!("no list: {other:?}"),
    }
}

fn text(frame: &Frame) -> String {
    match frame {
        Frame::Simple(text) => text.to_string(),
        Frame::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Frame::Integer(value) => value.to_string(),
        other => panic!("no scalar: {other:?}"),
    }
}

fn sorted(frame: &Frame) -> String {
    let mut names: Vec<_> = items(frame).iter().map(|item| text(item).replace('@', "")).collect();
    names.sort();
    names.join(" ")
}

/// Formats a row of COMMAND INFO in the same way as [`REDIS`].
fn row(frame: &Frame) -> String {
    let row = items(frame);
    assert_eq!(row.len(), 10);
    let access = items(&row[8]).first().map_or_else(String::new, |specification| {
        let Frame::Map(fields) = specification else { panic!("no map: {specification:?}") };
        items(&fields[0].1).iter().map(text).collect::<Vec<_>>().join(" ")
    });
    let [name, arity, _, first, last, step, ..] = row else { panic!("short row") };
    format!(
        "{} {} {},{},{} [{}] [{}] [{access}]",
        text(name),
        text(arity),
        text(first),
        text(last),
        text(step),
        sorted(&row[2]),
        sorted(&row[6])
    )
}

#[test]
fn rows_match_redis() {
    for expected in REDIS.lines() {
        let name = expected.split(' ').next().expect("a name");
        let info = reply_to(&format!("COMMAND INFO {name}"));
        assert_eq!(row(&items(&info)[0]), expected);
    }
}

#[test]
fn only_newer_commands_are_missing_from_the_fixture() {
    let known: Vec<_> = REDIS.lines().filter_map(|line| line.split(' ').next()).collect();
    let all = table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let newer: Vec<_> = all
        .filter(|spec| spec.group != CommandGroup::Sentinel)
        .map(|spec| spec.name)
        .filter(|name| !known.contains(name))
        .collect();
    assert_eq!(
        newer,
        [
            "xackdel",
            "xcfgset",
            "xdefault",
            "xdefault|del",
            "xdefault|help",
            "xdefault|list",
            "xdefault|set",
            "xdeldamaged",
            "xdelex",
            "xgroup|redrive",
            "xgroup|setpolicy",
            "xidmprecord",
            "ximport",
            "ximport|begin",
            "ximport|end",
            "ximport|help",
            "ximport|identity",
            "ximport|set",
            "ximport|write",
            "xinfo|count",
            "xinfo|export",
            "xinfo|identity",
            "xinfo|policy",
            "xnack",
            "xrangebyscore",
            "xstandby",
            "xstandby|archived",
            "xstandby|changes",
            "xstandby|commit",
            "xstandby|follow",
            "xstandby|help",
            "xstandby|info",
            "xstandby|point",
            "xstandby|promote",
            "xstandby|read",
            "xstandby|rename",
            "xstandby|report",
            "xstandby|stage",
            "client|no-touch",
            "client|setinfo",
            "cluster|myshardid",
            "waitaof",
            "xlimit",
            "xlimit|help",
            "xlimit|list",
            "xlimit|set",
            "delex",
            "increx",
            "digest",
            "hexpire",
            "hpersist",
            "hgetdel",
            "hgetex",
            "hsetex",
            "httl",
            "msetex",
            "hpexpire",
            "hexpireat",
            "hpexpireat",
            "hpttl",
            "hexpiretime",
            "hpexpiretime",
            "sunioncard",
            "sdiffcard",
        ]
    );
}

/// The tips that make cluster clients ask several nodes, and the commands that have them.
const POLICIES: &[(&str, &[&str])] = &[
    // Commands that describe or affect only the node that runs them.
    ("request_policy:all_nodes", &["slowlog|get"]),
    ("request_policy:all_nodes response_policy:agg_sum", &["slowlog|len"]),
    (
        "request_policy:all_nodes response_policy:all_succeeded",
        &[
            "config|resetstat",
            "config|rewrite",
            "config|set",
            "latency|reset",
            "script|flush",
            "script|load",
            "slowlog|reset",
        ],
    ),
    (
        "request_policy:all_nodes response_policy:special",
        &["latency|doctor", "latency|graph", "latency|histogram", "latency|history", "latency|latest"],
    ),
    ("request_policy:all_shards response_policy:all_succeeded", &["memory|purge", "ping"]),
    (
        "request_policy:all_shards response_policy:special",
        &["info", "memory|doctor", "memory|malloc-stats", "memory|stats"],
    ),
    ("request_policy:all_shards response_policy:agg_logical_and", &["script|exists"]),
    ("request_policy:multi_shard", &["mget"]),
    ("request_policy:multi_shard response_policy:all_succeeded", &["mset"]),
    // Each key is counted by the node that the client asks for it.
    ("request_policy:multi_shard response_policy:agg_sum", &["del", "exists", "touch", "unlink"]),
];

/// Any node answers for all keys and users, so DBSIZE, KEYS, SCAN, FLUSHALL, ACL SETUSER and WAIT have no policy.
#[test]
fn request_policies_fan_out_only_per_node_commands() {
    let mut found: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for spec in table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
        let policies: Vec<&str> = spec.tips.iter().copied().filter(|tip| tip.contains("_policy:")).collect();
        if !policies.is_empty() {
            found.entry(policies.join(" ")).or_default().push(spec.name);
        }
    }
    for names in found.values_mut() {
        names.sort_unstable();
    }
    let expected = POLICIES.iter().map(|(tips, names)| ((*tips).to_owned(), names.to_vec()));
    assert_eq!(found, expected.collect::<BTreeMap<_, _>>());
}

#[test]
fn all_count_and_info_agree() {
    let all = reply_to("COMMAND");
    reply("COMMAND COUNT", Frame::Integer(items(&all).len() as i64));
    assert_eq!(reply_to("COMMAND INFO"), all);
    assert_eq!(
        reply_to("COMMAND INFO nope xadd"),
        Frame::Array(vec![Frame::Null, items(&reply_to("COMMAND INFO XADD"))[0].clone(),])
    );
}

#[test]
fn streams_are_found_by_their_keyword() {
    let info = reply_to("COMMAND INFO xreadgroup");
    let row = items(&items(&info)[0]);
    assert!(items(&row[2]).contains(&Frame::simple("movablekeys")));
    let Frame::Map(fields) = &items(&row[8])[0] else { panic!("no specification") };
    let keyword = Frame::fields([("keyword", Frame::literal("STREAMS")), ("startfrom", Frame::Integer(4))]);
    let range = Frame::fields([
        ("lastkey", Frame::Integer(-1)),
        ("keystep", Frame::Integer(1)),
        ("limit", Frame::Integer(2)),
    ]);
    assert_eq!(fields[1].1, Frame::fields([("type", Frame::literal("keyword")), ("spec", keyword)]));
    assert_eq!(fields[2].1, Frame::fields([("type", Frame::literal("range")), ("spec", range)]));
}

#[test]
fn docs() {
    let Frame::Map(docs) = reply_to("COMMAND DOCS xgroup nope") else { panic!("no map") };
    assert_eq!(docs.len(), 1);
    let Frame::Map(fields) = &docs[0].1 else { panic!("no map") };
    let names: Vec<_> = fields.iter().map(|(name, _)| text(name)).collect();
    assert_eq!(names, ["summary", "since", "group", "complexity", "subcommands"]);
    let Frame::Map(all) = reply_to("COMMAND DOCS") else { panic!("no map") };
    assert_eq!(all.len(), table::all().count());
}

#[test]
fn list() {
    let names = |tail: &str| -> Vec<String> {
        items(&reply_to(&format!("COMMAND LIST {tail}"))).iter().map(text).collect()
    };
    assert!(names("").contains(&"xgroup|create".to_owned()));
    assert_eq!(names("FILTERBY PATTERN xa*"), ["xack", "xackdel", "xadd", "xautoclaim"]);
    assert_eq!(names("filterby module x"), [""; 0]);
    assert_eq!(names("FILTERBY ACLCAT nope"), [""; 0]);
    assert_eq!(names("FILTERBY ACLCAT transaction"), ["discard", "exec", "multi", "unwatch", "watch"]);
    refuse("COMMAND LIST FOO", SYNTAX);
    refuse("COMMAND LIST FILTERBY FOO x", SYNTAX);
    refuse("COMMAND LIST FILTERBY PATTERN", SYNTAX);
}

#[test]
fn get_keys() {
    let check = |line: &str, keys: &[&'static str]| {
        let keys = keys.iter().map(|key| Frame::literal(key)).collect();
        reply(&format!("COMMAND GETKEYS {line}"), Frame::Array(keys));
    };
    check("XADD s * f v", &["s"]);
    check("XGROUP CREATE k g 1", &["k"]);
    check("DEL a b c", &["a", "b", "c"]);
    check("XREAD STREAMS a b 0 0", &["a", "b"]);
    check("XREAD COUNT 1 BLOCK streams STREAMS a 0", &["a"]);
    check("XREADGROUP GROUP streams streams NOACK STREAMS a b > >", &["a", "b"]);
    check("XREADGROUP COUNT 1 GROUP g streams STREAMS a >", &["a"]);
    check("WATCH a b", &["a", "b"]);
    check("XREADGROUP GROUP g c MAXCOUNT 1 MAXSIZE 2 CLAIM 3 STREAMS a >", &["a"]);
    check("RENAME a b", &["a", "b"]);
    check("COPY a b REPLACE", &["a", "b"]);
    check("XRANGEBYSCORE a -inf +inf BY b", &["a"]);
    check("XNACK a g FAIL IDS 1 1-1", &["a"]);
    check("MEMORY USAGE a", &["a"]);
    let flags = |names: &[&'static str]| Frame::Set(names.iter().map(|name| Frame::simple(name)).collect());
    let pair = |key, names: &[&'static str]| Frame::Array(vec![Frame::literal(key), flags(names)]);
    reply(
        "COMMAND GETKEYSANDFLAGS COPY a b",
        Frame::Array(vec![pair("a", &["RO", "access"]), pair("b", &["OW", "update"])]),
    );
    reply(
        "COMMAND GETKEYSANDFLAGS XREAD STREAMS a b 0 0",
        Frame::Array(vec![pair("a", &["RO", "access"]), pair("b", &["RO", "access"])]),
    );
    refuse("COMMAND GETKEYSANDFLAGS PING", "ERR The command has no key arguments");
    refuse("COMMAND GETKEYS FOO a", "ERR Invalid command specified");
    refuse("COMMAND GETKEYS XGROUP FOO k", "ERR Invalid command specified");
    refuse("COMMAND GETKEYS XADD k", "ERR Invalid number of arguments specified for command");
    refuse("COMMAND GETKEYS PING", "ERR The command has no key arguments");
    refuse("COMMAND GETKEYS XREAD COUNT 1 a b", "ERR Invalid arguments specified for command");
    refuse("COMMAND GETKEYS XREAD STREAMS a b 0", "ERR Invalid arguments specified for command");
    refuse("COMMAND GETKEYS XREAD FOO 1 STREAMS a 0", "ERR Invalid arguments specified for command");
}

#[test]
fn source_and_destination_have_separate_key_specs() {
    for (command, source, destination) in [
        ("copy", &["RO", "access"][..], &["OW", "update"][..]),
        ("rename", &["RW", "access", "delete"], &["OW", "update"]),
        ("renamenx", &["RW", "access", "delete"], &["OW", "insert"]),
    ] {
        let info = reply_to(&format!("COMMAND INFO {command}"));
        let specifications = items(&items(&items(&info)[0])[8]);
        let accesses: Vec<Vec<String>> = specifications
            .iter()
            .map(|specification| {
                let Frame::Map(fields) = specification else { panic!("no map: {specification:?}") };
                items(&fields[0].1).iter().map(text).collect()
            })
            .collect();
        assert_eq!(accesses, [source, destination], "{command}");
    }
}

#[test]
fn categories() {
    let names = |line: &str| -> Vec<String> { items(&reply_to(line)).iter().map(text).collect() };
    assert_eq!(
        names("ACL CAT").join(" "),
        "keyspace read write set sortedset list hash string array bitmap hyperloglog geo stream pubsub admin fast slow \
         blocking dangerous connection transaction scripting json search tdigest cms bloom cuckoo topk timeseries"
    );
    assert_eq!(names("acl cat TRANSACTION"), ["discard", "exec", "multi", "unwatch", "watch"]);
    assert_eq!(names("ACL CAT geo"), [""; 0]);
    assert_eq!(names("ACL CAT json"), [""; 0]);
    assert!(names("ACL CAT stream").contains(&"xgroup|create".to_owned()));
    refuse("ACL CAT nope", "ERR Unknown category 'nope'");
    refuse("ACL CAT a b", "ERR unknown subcommand or wrong number of arguments for 'CAT'. Try ACL HELP.");
}

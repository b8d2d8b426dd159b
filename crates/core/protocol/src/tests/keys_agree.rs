//! The command table and the grammar must find the same keys in a request. Access rules are checked for the
//! keys from the table, while the shards execute the request with those from the grammar. If the two
//! differed, a client could access a key without having permission. They must also agree on which commands need memory.

use crate::commands::parsed::ConnectionCommand;
use crate::commands::{CommandFlags, CommandSpec, resolve, table};
use crate::{Parsed, Request};
use proptest::prelude::*;
use rivermark_commands::Query;
use rivermark_types::{DatabaseIndex, StreamKey};

/// Returns the keys that a parsed request accesses.
fn touched(parsed: &Parsed) -> Vec<StreamKey> {
    match parsed {
        Parsed::Command(command) => command.keys().cloned().collect(),
        Parsed::Query(query) => query.keys().cloned().collect(),
        Parsed::Read(read) => Query::XRead(read.read.clone()).keys().cloned().collect(),
        Parsed::ReadGroup(read) => read.read.streams.iter().map(|(key, _)| key.clone()).collect(),
        Parsed::Pop(write, _) => write.keys().cloned().collect(),
        Parsed::Script(script) => script.keys.clone(),
        Parsed::Encoding(key) => vec![key.clone()],
        Parsed::Connection(ConnectionCommand::Watch(keys)) => keys.clone(),
        Parsed::KeyspaceScan(_) | Parsed::Connection(_) | Parsed::Node(_) | Parsed::Reply(_) => Vec::new(),
    }
}

fn check(words: &[&str]) -> Result<bool, TestCaseError> {
    let request = Request::from_arguments(words);
    let Ok(spec) = resolve(&request) else { return Ok(false) };
    let Ok(parsed) = spec.parse(&request, DatabaseIndex::default()) else { return Ok(false) };
    // The flags are those of Redis, which refuses to move an item when it is full.
    if let Parsed::Command(command) = &parsed
        && !["lmove", "rpoplpush"].contains(&spec.name)
    {
        prop_assert_eq!(command.needs_memory(), spec.flags.contains(CommandFlags::DENYOOM), "{:?}", words);
    }
    let mut expected: Vec<&[u8]> = Vec::new();
    let keys = touched(&parsed);
    if !keys.is_empty() {
        let indexes =
            spec.keys_of(&request).map_err(|error| TestCaseError::fail(format!("{words:?}: {error}")))?;
        expected.extend(indexes.filter_map(|index| request.get(index)));
    }
    for key in &keys {
        prop_assert!(
            expected.contains(&&key.name()[..]),
            "{:?}: {:?} is not a key according to the table",
            words,
            key
        );
    }
    prop_assert!(expected.is_empty() || expected.len() >= keys.len(), "{:?}", words);
    Ok(!keys.is_empty())
}

const WORDS: &[&str] = &[
    "k", "l", "m", "streams", "STREAMS", "GROUP", "group", "COUNT", "count", "BLOCK", "NOACK", "CLAIM",
    "MAXCOUNT", "MAXSIZE", "MAXLEN", "MINID", "MKSTREAM", "IDS", "REPLACE", "DB", "NX", "FORCE", "JUSTID",
    "0", "1", "10", "1-1", "*", "$", ">", "+", "-", "~", "=", "LIMIT", "g", "c", "FULL", "f", "v", "2",
    "LEFT", "MIN", "WEIGHTS",
];

fn every_command() -> Vec<&'static CommandSpec> {
    table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)).collect()
}

/// Reads with options in any order. Some of their operands look like keywords.
fn read() -> impl Strategy<Value = Vec<&'static str>> {
    let option = prop_oneof![
        prop::sample::select(
            &[["COUNT", "1"], ["BLOCK", "0"], ["MAXCOUNT", "9"], ["MAXSIZE", "9"], ["CLAIM", "5"]][..]
        )
        .prop_map(|pair| pair.to_vec()),
        prop::sample::select(&["g", "streams", "STREAMS", "count"][..])
            .prop_flat_map(|group| (Just(group), prop::sample::select(&["c", "streams", "block"][..])))
            .prop_map(|(group, consumer)| vec!["GROUP", group, consumer]),
        Just(vec!["NOACK"]),
    ];
    let keys = prop::collection::vec(prop::sample::select(&["k", "l", "streams", "STREAMS", "0"][..]), 1..4);
    let name = prop::sample::select(&["XREAD", "XREADGROUP"][..]);
    (name, prop::collection::vec(option, 0..4), keys, prop::sample::select(&["0", ">", "1-1"][..])).prop_map(
        |(name, options, keys, id)| {
            let ids = vec![id; keys.len()];
            [vec![name], options.concat(), vec!["STREAMS"], keys, ids].concat()
        },
    )
}

#[test]
fn table_and_grammar_agree_on_stream_reads() {
    let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
        cases: 4000,
        failure_persistence: None,
        ..ProptestConfig::default()
    });
    let accepted = std::cell::Cell::new(0);
    let result = runner.run(&read(), |words| {
        accepted.set(accepted.get() + u32::from(check(&words)?));
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    assert!(accepted.get() > 300, "only {} requests were accepted: nothing was tested", accepted.get());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20_000))]

    #[test]
    fn table_and_grammar_agree_on_arbitrary_requests(
        spec in prop::sample::select(every_command()),
        words in prop::collection::vec(prop::sample::select(WORDS), 0..9),
    ) {
        let mut request: Vec<&str> = spec.name.split('|').collect();
        request.extend(words);
        check(&request)?;
    }
}

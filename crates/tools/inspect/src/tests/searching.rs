//! Searches: what a filter matches, and how steps add up to the whole stream.

use std::cell::Cell;

use crate::peek::Peek;
use crate::search::{Filter, FilterError, SearchRequest, SearchResults};
use crate::{Failure, Parameters, Text, Visibility};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rivermark_commands::NoBlobs;
use rivermark_types::UnixMillis;
use serde_json::{Value, json};

use crate::tests::Replica;

/// The time is up after `budget` entries.
fn step(
    replica: &mut Replica,
    query: Parameters,
    budget: u64,
    visible: &[Visibility],
) -> Result<SearchResults, Failure> {
    replica.scan();
    let table = replica.table.as_ref().expect("scanned");
    let now = UnixMillis::new(replica.now);
    let request = SearchRequest::parse(&query.with("stream", "s"))?;
    let url = request.path();
    let encoded = url.strip_prefix("/v1/search?").expect("the route");
    assert_eq!(SearchRequest::parse(&Parameters::parse(encoded.as_bytes())).as_ref(), Ok(&request));
    let may = |visibility, _, _: &[u8]| visible.contains(&visibility);
    let examined = Cell::new(0);
    Peek { machine: &replica.machine, blobs: &NoBlobs, table, now, may: &may }
        .search(&request, &|| examined.replace(examined.get() + 1) + 1 >= budget)
}

fn search(replica: &mut Replica, query: &str) -> Result<SearchResults, Failure> {
    step(replica, Parameters::parse(query.as_bytes()), u64::MAX, &Visibility::ALL)
}

fn ids(results: &SearchResults) -> Vec<u64> {
    results.entries.iter().map(|found| found.entry.id.0.ms).collect()
}

/// Searches a stream whose only entry has these names and values.
fn search_entry(fields: &[&str], parameter: &str, filter: &str) -> SearchResults {
    let mut replica = Replica::with("");
    replica.apply([[&["XADD", "s", "1"], fields].concat()]);
    step(&mut replica, Parameters::default().with(parameter, filter), u64::MAX, &Visibility::ALL)
        .expect(filter)
}

fn holds(fields: &[&str], conditions: &str) -> bool {
    !search_entry(fields, "where", conditions).entries.is_empty()
}

fn validate(conditions: &str) -> Result<(), FilterError> {
    Filter { contains: None, conditions: Some(conditions.to_owned()) }.validate()
}

#[test]
fn conditions_on_fields() {
    let fields = [
        "status",
        "unpaid",
        "who",
        "Ann Lee",
        "http.status",
        "503",
        "zip",
        "01234",
        "tag",
        "a",
        "tag",
        "b",
        "$x",
        "",
    ];
    for matching in [
        "status=unpaid",
        "status == unpaid",
        "status != paid",
        "status ~ PAID",
        "who = 'Ann Lee'",
        r#"who="Ann\u0020Lee""#,
        "http.status >= 500",
        "'http.status' = 5.03e2",
        "zip = 01234",
        "tag = a and tag = b",
        "who",
        "* = 503",
        "$ ~ lee",
        "$x = ''",
        "status != 7",
        "who < B && zip AND tag",
        "status=unpaid&&zip&&who='Ann Lee'&&tag=b",
    ] {
        assert!(holds(&fields, matching), "{matching}");
    }
    for other in [
        "status = paid",
        "status = UNPAID",
        "stat",
        "statuses",
        "http",
        "http.status > 503",
        "http.status = '503.0'",
        "zip = 1234",
        "status > 7",
        "status < 7",
        "missing != 1",
        "tag = a and tag = c",
        "who.first",
        "status ~ Ann",
    ] {
        assert!(!holds(&fields, other), "{other}");
    }
}

#[test]
fn conditions_on_json() {
    let json = r#" {"id": 9007199254741000, "ref": "9007199254741003", "who": "J\u00fcrgen", "ok": true, "no": null,
        "items": [{"price": 1.10}, {"price": 250}], "a.b": {"c d": -0}, "twice": 1, "twice": 2} "#;
    let fields = ["broken", r#"{"cut": 1, "#, "more", r#"{"cut": 1} x"#, "list", "[[7]]", "p", json];
    for matching in [
        "p.id = 9007199254741000",
        "$.id > 9007199254740999",
        "p.id = 9.007199254741e15",
        "p.ref = 9007199254741003",
        "p.who = Jürgen",
        "p.who ~ üRG",
        "p.ok = true",
        "p.no = null",
        "p.no",
        "p.items[0].price = 1.1",
        "p.items[*].price > 100",
        "p.*[1].price",
        r#"p["a.b"].'c d' = 0"#,
        "p.twice = 1 and p.twice = 2",
        "list[0][0] = 7",
        "p.items ~ 250",
    ] {
        assert!(holds(&fields, matching), "{matching}");
    }
    for other in [
        "p.id = 9007199254741001",
        "p.id = 9007199254740999",
        "p.ref = 9007199254741004",
        "p.items[0].price > 100",
        "p.items[2]",
        "p.items.price",
        "p[0]",
        "p.id.more",
        "$.cut",
        "list.id",
        "p.a.b",
        "p.absent != 1",
    ] {
        assert!(!holds(&fields, other), "{other}");
    }
}

#[test]
fn an_invalid_condition_says_what_is_missing_and_where() {
    let long_path = ["a"; 17].join(".");
    let many = ["a"; 9].join(" and ");
    assert_eq!((validate(&long_path[2..]), validate(&many[6..])), (Ok(()), Ok(())));
    for (conditions, hint) in [
        ("= 1", "a field name at `= 1`"),
        ("a =", "a value at the end"),
        ("a => 1", "a value at `> 1`"),
        ("a 1", "an operator"),
        ("a = Ann Lee", "quotes around a value with spaces, at `Lee`"),
        ("a = 1 or b = 2", "`and`"),
        ("a = 1 and", "a field name at the end"),
        ("a..b", "a name or `*` at `.b`"),
        ("a[-1]", "an index from 0"),
        ("a[99999999999999999999]", "an index from 0"),
        ("a[1", "`]` at the end"),
        ("a = \"b", "a closing quote"),
        ("a=1||b=2", "`and` between conditions"),
        ("a=1,b=2", "`and` between conditions"),
        ("a=1; b=2", "`and` between conditions"),
        ("(a = 1 and b = 2)", "`and` between conditions"),
        ("a = “b”", "straight quotes"),
        ("a > 1,000", "a number such as"),
        ("a > 2026-02-30", "a time such as"),
        ("a > 01/02/2026", "a time such as"),
        (&long_path, "at most 16 steps"),
        (&many, "at most 8 conditions"),
        (&"a".repeat(1025), "at most 1024 bytes"),
    ] {
        let error = validate(conditions).expect_err(conditions).to_string();
        assert!(error.contains(hint), "{conditions}: {error}");
    }
}

#[test]
fn a_request_that_cannot_be_served_is_refused() {
    let mut replica = Replica::with("XADD s 1 f v; XGROUP CREATE s g 0");
    for (query, hint) in [
        ("contains=&where=", "needs `contains` or `where`"),
        ("contain=v", "unknown parameter"),
        ("contains=v&failed", "unknown parameter"),
        ("where=a&where=b", "given twice"),
        ("where=%ff", "not UTF-8"),
        ("contains=v&limit=0", "1 or more"),
        ("contains=v&order=up", "newest or oldest"),
        ("contains=v&group=g&order=newest", "only oldest"),
        ("contains=v&group=h", "no group"),
    ] {
        assert!(search(&mut replica, query).is_err_and(|error| error.message().contains(hint)), "{query}");
    }
    assert!(serde_json::from_value::<Filter>(json!({"contains": "v", "regex": "w"})).is_err());
}

#[test]
fn an_excerpt_shows_the_match_in_whole_characters() {
    let value = format!("{}x-NeEdLe-{}", "€".repeat(1000), "€".repeat(1000));
    assert!(search_entry(&["needle", "hay"], "contains", "needle").entries.is_empty());
    let results = search_entry(&["a", "b", "text", &value], "contains", "nEEdle");
    let excerpt = &results.entries[0].excerpts[0];
    assert_eq!((excerpt.field, excerpt.offset, excerpt.value_bytes), (1, 2874, 6009));
    let expected =
        ["€".repeat(42) + "x-", "NeEdLe".to_owned(), "-".to_owned() + &"€".repeat(42)].map(Text::of);
    assert_eq!([&excerpt.before, &excerpt.matched, &excerpt.after], expected.each_ref());
    let results = search_entry(&["p", r#"{"a": 42, "b": [41, 42]}"#], "where", "p.b[*] = 42");
    assert_eq!(results.entries[0].excerpts[0].before, Text::of(r#"{"a": 42, "b": [41, "#));
}

#[test]
fn a_response_stops_growing_at_four_mebibytes() {
    let mut replica = Replica::with(&format!("XADD s * f {};", "x".repeat(2 << 20)).repeat(3));
    let results = search(&mut replica, "where=f").expect("allowed");
    assert_eq!((results.entries.len(), results.remaining), (2, Some(1)));
}

#[test]
fn pending_entries_are_searched_only_by_those_who_may_read_them() {
    let mut replica = Replica::with("XADD s 1 f a; XADD s 2 f a; XADD s 3 f b; XADD s 4 f a; XADD s 5 f a");
    replica.run("XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 4 STREAMS s >; XDEL s 2");
    let results = search(&mut replica, "group=g&where=f=a").expect("allowed");
    assert_eq!((ids(&results), results.searched), (vec![1, 4], 4));
    assert!(results.entries[0].entry.delivery.is_some());
    let mut with = |visible| step(&mut replica, Parameters::parse(b"group=g&contains=a"), 9, visible);
    assert_eq!(with(&[Visibility::Pending]), Err(Failure::may_not_run("xrange")));
    assert_eq!(with(&[Visibility::Entries]), Err(Failure::may_not_run("xpending")));
    assert!(matches!(with(&[]), Err(Failure::Missing(_))));
}

/// The text of a path, and JSON that has the number 42 there and 43 in its neighbours.
fn path_and_document() -> impl Strategy<Value = (String, Value)> {
    let steps = prop::collection::vec(
        (0..5, "[a-z_é-]{1,4}", "\\PC{0,4}|[.\\[\\]\"'\\\\*$ =~\n]{1,4}", 0..4_usize),
        1..7,
    );
    steps.prop_map(|steps| {
        steps.into_iter().rev().fold((String::new(), json!(42)), |(path, inner), (kind, bare, any, index)| {
            let quoted = json!(any).to_string();
            let other = format!("{any} too");
            let array = |inner| Value::Array([vec![json!(43); index], vec![inner, json!(43)]].concat());
            let (step, document) = match kind {
                0 => (format!(".{bare}"), json!({bare: inner, "0": 43})),
                1 => (format!(".{quoted}"), json!({any: inner, other: 43})),
                2 => (format!("[{quoted}]"), json!({any: inner, other: 43})),
                3 => (format!("[{index}]"), array(inner)),
                _ => ("[*]".to_owned(), Value::Array([vec![json!(41); index], vec![inner]].concat())),
            };
            (step + &path, document)
        })
    })
}

/// A number in one of its many spellings. Its value is `thousandths / 1000`.
fn spell(thousandths: i128, zeros: usize, has_exponent: bool) -> String {
    let sign = if thousandths < 0 { "-" } else { "" };
    let size = thousandths.unsigned_abs();
    let padding = "0".repeat(zeros);
    if has_exponent && size > 0 {
        format!("{sign}{size}{padding}e-{}", 3 + zeros)
    } else {
        format!("{sign}{}.{:03}{padding}", size / 1000, size % 1000)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(42), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_path_finds_its_value_and_no_neighbour((path, document) in path_and_document(), is_pretty: bool) {
        let json = if is_pretty { format!("{document:#}") } else { document.to_string() };
        for (field, number, expected) in [("p", 42, true), ("$", 42, true), ("p", 43, false), ("q", 42, false)] {
            let condition = format!("{field}{path} = {number}");
            prop_assert_eq!(holds(&["p", &json], &condition), expected, "{} in {}", condition, json);
        }
    }

    #[test]
    fn any_text_is_searched_for_or_refused_at_a_place_in_it(text in r#"([ab$*.\[\]"'\\0-9e=!<>~ é-]| and ){1,14}"#) {
        match validate(&text) {
            Ok(()) => _ = holds(&["a", r#"{"a": [1, {"b": "é"}]}"#, "b", "-1e9"], &text),
            Err(FilterError::Syntax { rest, .. }) => prop_assert!(text.ends_with(&rest)),
            Err(error) => prop_assert!(false, "{}", error),
        }
    }

    #[test]
    fn numbers_compare_like_integers(
        left in prop_oneof![-2000..2000_i128, any::<i128>().prop_map(|number| number / 2)],
        distance in prop_oneof![-1..=1_i128, -5000..5000_i128],
        zeros in [0..3_usize, 0..3_usize],
        has_exponent: [bool; 2],
    ) {
        let right = left + distance;
        let [value, operand] = [(left, 0), (right, 1)].map(|(number, side)| spell(number, zeros[side], has_exponent[side]));
        let operators =
            [("=", left == right), ("!=", left != right), ("<", left < right), ("<=", left <= right), (">", left > right), (">=", left >= right)];
        for (operator, expected) in operators {
            let condition = format!("p[0] {operator} {operand}");
            prop_assert_eq!(holds(&["p", &format!("[{value}]")], &condition), expected, "{} for {}", condition, value);
        }
    }

    #[test]
    fn the_steps_of_a_search_examine_each_entry_once(
        kinds in prop::collection::vec(0..4, 1..260),
        (from, to) in (0..150_u64, 100..300_u64),
        (budget, limit, is_oldest_first) in (1..120_u64, 1..30, any::<bool>()),
    ) {
        let entries: Vec<(u64, i32)> = (1..).zip(kinds).collect();
        let mut replica = Replica::with(&entries.iter().map(|(id, kind)| format!("XADD s {id} kind {kind};")).collect::<String>());
        replica.run(&entries.iter().filter(|(_, kind)| *kind == 0).map(|(id, _)| format!("XDEL s {id};")).collect::<String>());
        let live: Vec<_> = entries.iter().filter(|(id, kind)| *kind != 0 && (from..=to).contains(id)).collect();
        let order = if is_oldest_first { "oldest" } else { "newest" };
        let (mut found, mut searched, mut cursor) = (Vec::new(), 0, String::new());
        loop {
            let query = format!("where=kind=1&from={from}&to={to}&limit={limit}&order={order}&cursor={cursor}");
            let results = step(&mut replica, Parameters::parse(query.as_bytes()), budget, &Visibility::ALL).expect("allowed");
            prop_assert!(results.searched <= budget && results.entries.len() <= limit as usize);
            searched += results.searched;
            prop_assert_eq!(results.remaining, Some(live.len() as u64 - searched));
            found.extend(ids(&results));
            let Some(next) = results.cursor else { break };
            cursor = next.to_string();
        }
        if !is_oldest_first {
            found.reverse();
        }
        prop_assert_eq!(searched, live.len() as u64);
        prop_assert_eq!(found, live.iter().filter(|(_, kind)| *kind == 1).map(|(id, _)| *id).collect::<Vec<_>>());
    }
}

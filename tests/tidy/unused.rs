//! Finds code that nothing uses. The compiler finds private code without a caller, but neither public code nor variants that
//! are matched and never made.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use crate::tidy::sources::{Source, rust_files};

/// Files that exist for tests of other crates, or for openraft.
const FOR_TESTS: &[&str] = &[
    "crates/storage/fs/src/simulated.rs",
    "crates/dev/fuzz/src/",
    "crates/tools/oracle/src/builder.rs",
    "crates/core/router/src/observation.rs",
];

/// Items that only tests use, with the reason. The list only shrinks.
const EXCUSED: &[(&str, &str)] = &[
    ("wanted_bytes", "the decoder's memory cannot be seen from outside otherwise"),
    ("with_page_bytes", "the keys of tests are too small to need several steps"),
];

/// Variants that only the logs of earlier releases hold.
const FROM_EARLIER_RELEASES: &[&str] = &["RemoveNode"];

/// Enums whose variants are stored or sent, and the files that only translate them.
const ENUMS: &[(&str, &str)] = &[
    ("crates/core/commands/src/command.rs", "Command"),
    ("crates/core/commands/src/query.rs", "Query"),
    ("crates/core/commands/src/outcome.rs", "Outcome"),
    ("crates/core/commands/src/outcome/rejection.rs", "Rejection"),
    ("crates/core/commands/src/effect.rs", "Effect"),
    ("crates/core/cluster/src/command.rs", "Command"),
    ("crates/core/cluster/src/outcome.rs", "Outcome"),
    ("crates/core/cluster/src/outcome.rs", "Rejection"),
];

/// The code of the product, without comments and tests.
fn product() -> Vec<(String, String)> {
    let is_product = |source: &Source| {
        let is_damage = source.path.ends_with("/damage.rs") || source.path.ends_with("/frozen.rs");
        !source.is_test() && !is_damage
    };
    let without_comments = |text: &str| {
        let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
        lines.collect::<Vec<_>>().join("\n")
    };
    let sources = rust_files("crates").into_iter().chain(rust_files("chaos")).filter(is_product);
    sources.map(|source| (source.path.clone(), without_comments(source.without_tests()))).collect()
}

#[test]
fn public_items_have_callers() {
    let word = Regex::new(r"[A-Za-z_]\w*").expect("a pattern");
    let item = Regex::new(
        r"(?m)^\s*pub(?:\([a-z]+\))? (?:const |async )*(?:fn|struct|enum|trait|const|static|type) (\w+)",
    )
    .expect("a pattern");
    let product = product();
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, code) in &product {
        for word in word.find_iter(code) {
            *uses.entry(word.as_str()).or_default() += 1;
        }
    }
    let mut found = BTreeSet::new();
    for (path, code) in &product {
        if FOR_TESTS.iter().any(|known| path.starts_with(known)) {
            continue;
        }
        let names = item.captures_iter(code).filter_map(|item| Some(item.get(1)?.as_str()));
        found.extend(names.filter(|name| uses[name] == 1));
    }
    let excused: BTreeSet<&str> = EXCUSED.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        found, excused,
        "only tests use what is on the left: delete it, or say on the right why it stays"
    );
}

#[test]
fn what_is_stored_or_sent_is_also_made() {
    let product = product();
    let variant = Regex::new(r"(?m)^    ([A-Z]\w*)").expect("a pattern");
    let mut found = Vec::new();
    for (path, name) in ENUMS {
        let (_, code) = product.iter().find(|(known, _)| known == path).expect("the file of an enum");
        let body =
            code.split(&format!("pub enum {name} {{")).nth(1).and_then(|rest| rest.split("\n}").next());
        let body = body.unwrap_or_else(|| panic!("{path} has no {name}"));
        let made = made(&product, name);
        let missing = variant.captures_iter(body).map(|variant| variant[1].to_owned());
        found.extend(
            missing
                .filter(|variant| {
                    !made.contains(variant) && !FROM_EARLIER_RELEASES.contains(&variant.as_str())
                })
                .map(|variant| format!("{path}: {name}::{variant}")),
        );
    }
    assert!(found.is_empty(), "nothing makes these:\n{}", found.join("\n"));
}

/// The variants of an enum that some code makes, rather than matches or translates.
fn made(product: &[(String, String)], name: &str) -> BTreeSet<String> {
    let named = Regex::new(&format!(r"\b(?:{name}|Cluster{name}|Self)::(\w+)")).expect("a pattern");
    let is_pattern = |before: &str, after: &str| {
        let binds = before.rsplit_once("let ").is_some_and(|(_, left)| !left.contains('='));
        after.contains("=>") || before.trim_start().starts_with('|') || before.contains("matches!(") || binds
    };
    let translates = |path: &str| path.contains("/codec/") || path.contains("/encoding/");
    let lines = product.iter().filter(|(path, _)| !translates(path)).flat_map(|(_, code)| code.lines());
    lines
        .flat_map(|line| named.captures_iter(line).map(move |found| (line, found)))
        .filter(|(line, found)| {
            let whole = found.get(0).expect("the whole match");
            !is_pattern(&line[..whole.start()], &line[whole.end()..])
        })
        .map(|(_, found)| found[1].to_owned())
        .collect()
}

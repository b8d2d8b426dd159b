//! One meaning per word: docs/contributing/vocabulary.md.

use regex::Regex;

use crate::tidy::sources::{all_rust_files, rust_files};

/// A word that must not name a thing, where it may stand all the same, and what to say instead.
struct Banned {
    word: &'static str,
    instead: &'static str,
    allowed_in: &'static [&'static str],
}

/// Code that writes or reads the words of Redis's protocol.
const SPEAKS_REDIS: &[&str] = &[
    "crates/core/protocol/",
    "crates/dev/xtask/src/measure/bench/targets.rs",
    "crates/node/",
    "crates/core/router/",
    "crates/tools/import/src/source/",
    "tests/",
];

const BANNED: &[Banned] = &[
    Banned {
        word: "partition",
        instead: "shard",
        allowed_in: &["chaos/", "crates/storage/fs/", "crates/tools/oracle/", "crates/node/chaos/"],
    },
    Banned { word: "slave", instead: "follower", allowed_in: SPEAKS_REDIS },
    Banned { word: "master", instead: "leader", allowed_in: SPEAKS_REDIS },
    Banned { word: "utils", instead: "the behaviour's name", allowed_in: &[] },
];

/// Patterns of metaphors and paraphrases, each with the field's term.
const NONSTANDARD: &[(&str, &str)] = &[
    ("(?i)parcel", "outbox message"),
    ("(?i)courier", "outbox relay"),
    (r"\bBeat\b", "ticker"),
    ("NodeNews|CommitNews", "node info, commit notification"),
    ("(?i)lookout", "health monitor"),
    (r"\bTurns\b", "local waiters"),
    ("Healer", "rebuilder"),
    ("(?i)succession", "failover"),
    ("anew|Anew", "rebuild, re-exec or start over"),
    ("SPOKEN", "protocol version"),
    (r"\bRig\b", "test cluster"),
    (r"\b(Told|Asked)\b|let (mut )?told\b", "a noun for what it holds"),
    ("Speaker|Audience|Roads|Passages|Addressee|Untouched", "a noun for its role"),
    ("(?i)patience", "timeout"),
    (r"\bAlarms?\b", "timer"),
    ("fn foresee|Screened|fn confines", "prefetch plan, dry run, safe to replay"),
    ("Pursuit", "goal runner"),
    (r"\b(Add|Take|Held)Letter|\bLetterIndex", "dead letter"),
    ("(?i)folder", "directory"),
];

/// Released names and replies, which do not change.
const RELEASED: &[&str] = &[
    "--folder",
    r#"long = "folder""#,
    "folder = %",
    "folder_put_back",
    "Turns tracking for client-side caching on or off.",
];

#[test]
fn the_code_uses_the_terms_of_the_field() {
    let sources = all_rust_files();
    let mut found = Vec::new();
    for (pattern, instead) in NONSTANDARD {
        let pattern = Regex::new(pattern).expect("a pattern");
        let others = sources.iter().filter(|source| source.path != "tests/tidy/vocabulary.rs");
        for source in others.filter(|source| pattern.is_match(&source.text)) {
            let text = RELEASED.iter().fold(source.text.clone(), |text, name| text.replace(name, ""));
            let words = pattern.find_iter(&text);
            found.extend(words.map(|word| format!("{}: say {instead} for {}", source.path, word.as_str())));
        }
    }
    assert!(found.is_empty(), "docs/contributing/vocabulary.md:\n{}", found.join("\n"));
}

#[test]
fn words_have_one_meaning() {
    let mut found = Vec::new();
    for source in rust_files("crates").into_iter().chain(rust_files("chaos")) {
        for banned in BANNED {
            if banned.allowed_in.iter().any(|prefix| source.path.starts_with(prefix)) {
                continue;
            }
            for (number, line) in source.text.lines().enumerate() {
                if names(line).any(|name| name == banned.word) {
                    found.push(format!(
                        "{}:{}: say {} for {}",
                        source.path,
                        number + 1,
                        banned.instead,
                        banned.word
                    ));
                }
            }
        }
    }
    assert!(found.is_empty(), "docs/contributing/vocabulary.md:\n{}", found.join("\n"));
}

/// The words of a line, identifiers split at underscores, in lower case. Standard library calls such as
/// `partition_point` are methods of slices, not names of ours.
fn names(line: &str) -> impl Iterator<Item = String> + '_ {
    line.split(|c: char| !(c.is_alphanumeric() || c == '_'))
        .filter(|word| !matches!(*word, "partition_point" | "partition"))
        .flat_map(|word| word.split('_'))
        .map(str::to_lowercase)
}

#[test]
fn file_names_say_what_is_inside() {
    for source in rust_files("crates") {
        let name = source.path.rsplit('/').next().unwrap_or_default();
        let catch_all = ["util.rs", "utils.rs", "common.rs", "helpers.rs", "misc.rs", "manager.rs"];
        assert!(!catch_all.contains(&name), "{}: name the behaviour", source.path);
    }
}

//! The second half of `docs/commands.md` is generated from the command table and `syntax.txt`: run
//! `UPDATE_DOCS=1 cargo test -p rivermark-protocol`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use rivermark_commands::value::ValueType;

use crate::commands::{CommandGroup, table};

use crate::tests::syntax::{self, Syntax, commands, typed_name};

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p rivermark-protocol";

const CHAPTERS: [(CommandGroup, &str); 14] = [
    (CommandGroup::Stream, "Streams"),
    (CommandGroup::Value(ValueType::String), "Strings"),
    (CommandGroup::Value(ValueType::Hash), "Hashes"),
    (CommandGroup::Value(ValueType::Set), "Sets"),
    (CommandGroup::Value(ValueType::SortedSet), "Sorted sets"),
    (CommandGroup::Value(ValueType::List), "Lists"),
    (CommandGroup::Scripting, "Scripts"),
    (CommandGroup::Generic, "Keys"),
    (CommandGroup::Transactions, "Transactions"),
    (CommandGroup::Connection, "Connections"),
    (CommandGroup::PubSub, "Pub/Sub"),
    (CommandGroup::Server, "Server"),
    (CommandGroup::Cluster, "Cluster"),
    (CommandGroup::Sentinel, "Sentinel"),
];

/// Longer lists of missing commands are those of whole data types, which their reason names.
const MISSING_NAMES_MAX: usize = 40;

const SYNTAX_HEAD: &str = "
## Syntax of the stream commands

Words in upper case are keywords, which you may type in any case. `[a]` is optional, `<a | b>` is a required choice, and
`...` repeats. An entry's id is `milliseconds-sequence`, and [a time](#times-as-ids) can take its place.
";

const DIFFERENCES_HEAD: &str = "
## All commands

Commands that are only named have the syntax, replies and errors of Redis. `COMMAND DOCS` returns the summary and the
complexity of each command, and the version that introduced it.
";

fn difference(name: &str) -> Option<&'static str> {
    table::differences().find(|(listed, _)| *listed == name).map(|(_, difference)| difference)
}

/// A section for each stream command about which there is something to say, in the order of `syntax.txt`.
fn stream_syntax() -> String {
    let mut text = SYNTAX_HEAD.to_owned();
    for Syntax { spec, forms, notes } in syntax::all() {
        if spec.group != CommandGroup::Stream {
            assert!(notes.is_empty(), "{}: only stream commands have room for notes", spec.name);
        } else if !notes.is_empty() || (difference(spec.name).is_some() && !spec.name.ends_with("|help")) {
            let (name, forms) = (typed_name(spec.name), forms.join("\n"));
            let notes = if notes.is_empty() { String::new() } else { format!("\n{}\n", notes.join("\n")) };
            let _ = write!(text, "\n### {name}\n\n```text\n{forms}\n```\n\n{}\n{notes}", spec.summary);
        }
    }
    text
}

/// Names every command. Those that differ from Redis in the same way share a row.
fn all_commands() -> String {
    let mut text = DIFFERENCES_HEAD.to_owned();
    for (group, title) in CHAPTERS {
        let _ = writeln!(text, "\n### {title}");
        let chapter = syntax::all().into_iter().filter(|syntax| syntax.spec.group == group);
        let chapter: BTreeSet<_> =
            chapter.map(|syntax| (typed_name(syntax.spec.name), difference(syntax.spec.name))).collect();
        let mut names: BTreeMap<Option<&str>, Vec<String>> = BTreeMap::new();
        for (name, difference) in chapter {
            names.entry(difference).or_default().push(name);
        }
        if let Some(same) = names.get(&None) {
            let _ = writeln!(text, "\nAs in Redis: {}.", same.join(", "));
        }
        let rows: BTreeSet<_> =
            names.iter().filter_map(|(difference, names)| Some((names.join(", "), (*difference)?))).collect();
        text.push_str("\n| Command | How it differs, and why |\n|---|---|\n");
        text.extend(rows.iter().map(|(names, difference)| format!("| {names} | {difference} |\n")));
    }
    text
}

fn missing_commands() -> String {
    let mut text =
        "\n## Missing commands\n\n| Commands of Redis | Why they are missing |\n|---|---|\n".to_owned();
    for (names, why) in table::absent() {
        // A container stands for its subcommands if none of them is supported.
        let is_implied =
            |name: &str| name.split_once('|').is_some_and(|(container, _)| names.contains(&container));
        let alone = names.iter().filter(|name| !is_implied(name));
        let names: Vec<String> = alone.map(|name| typed_name(name)).collect();
        let cell = if names.len() > MISSING_NAMES_MAX {
            format!("{} commands", names.len())
        } else {
            names.join(", ")
        };
        let _ = writeln!(text, "| {cell} | {why} |");
    }
    text
}

#[test]
fn the_page_of_commands_is_up_to_date() {
    let path = format!("{}/../../../docs/commands.md", env!("CARGO_MANIFEST_DIR"));
    let marker = format!("<!-- The rest is generated from the command table by `{UPDATE}`. -->\n");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (written, _) = page.split_once(&marker).expect("a marker before the generated part");
    let expected = [written, &marker, &stream_syntax(), &all_commands(), &missing_commands()].concat();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).expect("docs are writable");
    } else {
        assert!(page == expected, "docs/commands.md is stale: run `{UPDATE}`");
    }
}

fn names() -> BTreeSet<&'static str> {
    commands().map(|spec| spec.name).collect()
}

#[test]
fn only_existing_commands_have_differences() {
    let listed: Vec<&str> = table::differences().map(|(name, _)| name).collect();
    let distinct: BTreeSet<&str> = listed.iter().copied().collect();
    assert_eq!(listed.len(), distinct.len(), "each command is listed once");
    assert!(distinct.is_subset(&names()), "{:?}", distinct.difference(&names()).collect::<Vec<_>>());
}

#[test]
fn every_missing_redis_command_has_a_reason() {
    /// The commands and subcommands of redis-server 7.0 to 8.10.
    const REDIS: &str = include_str!("redis_names.txt");
    let absent: Vec<&str> = table::absent().flat_map(|(names, _)| names).copied().collect();
    let missing = REDIS.split_whitespace().filter(|name| table::find_full(name.as_bytes()).is_none());
    assert_eq!(missing.collect::<BTreeSet<_>>(), absent.iter().copied().collect(), "table/absent.rs");
    assert_eq!(absent.iter().collect::<BTreeSet<_>>().len(), absent.len(), "each command is listed once");
}

//! `docs/syntax.md` and `docs/commands.md` are generated from the command table and `syntax.txt`: run
//! `UPDATE_DOCS=1 cargo test -p rivermark-protocol`.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::commands::{CommandGroup, table};

use crate::tests::syntax::{self, Syntax, commands, typed_name};

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p rivermark-protocol";

const CHAPTERS: [(CommandGroup, &str); 8] = [
    (CommandGroup::Stream, "Streams"),
    (CommandGroup::Generic, "Keys"),
    (CommandGroup::Transactions, "Transactions"),
    (CommandGroup::Connection, "Connections"),
    (CommandGroup::PubSub, "Pub/Sub"),
    (CommandGroup::Server, "Server"),
    (CommandGroup::Cluster, "Cluster"),
    (CommandGroup::Sentinel, "Sentinel"),
];

const SYNTAX_HEAD: &str = "# Command syntax

Every command and subcommand, with the summary that `COMMAND DOCS` returns. *Since* is the version of Redis that
introduced it. [Differences from Redis](commands.md) lists those that behave differently, and those that are missing.

Words in upper case are keywords, which you may type in any case. `[a]` is optional, `<a | b>` is a required choice, and
`...` repeats. An entry's id is `milliseconds-sequence`, and [a time](time.md) can take its place.
";

const DIFFERENCES_HEAD: &str = "# Commands that differ from Redis

These commands differ from the Redis commands of the same name. [All others](syntax.md) have the syntax, replies and
errors of Redis. [Compatibility](compatibility.md) has the differences that affect several commands, and the last section
lists the [missing commands](#missing-commands).
";

/// Stream commands get a section each, in the order of `syntax.txt`. The others get a row each.
fn syntax_page() -> String {
    let mut text = SYNTAX_HEAD.to_owned();
    for (group, title) in CHAPTERS {
        let _ = writeln!(text, "\n## {title}");
        let mut chapter: Vec<Syntax> =
            syntax::all().into_iter().filter(|syntax| syntax.spec.group == group).collect();
        if group == CommandGroup::Stream {
            text.extend(chapter.iter().map(section));
        } else {
            chapter.sort_by_key(|syntax| typed_name(syntax.spec.name));
            text.push_str("\n| Syntax | Summary | Complexity | Since |\n|---|---|---|---|\n");
            text.extend(chapter.iter().map(row));
        }
    }
    text
}

fn section(Syntax { spec, forms, notes }: &Syntax) -> String {
    let (name, forms) = (typed_name(spec.name), forms.join("\n"));
    let notes = if notes.is_empty() { String::new() } else { format!("\n{}\n", notes.join("\n")) };
    format!(
        "\n### {name}\n\n```text\n{forms}\n```\n\n{}\n*Since {}. {}.*\n{notes}",
        spec.summary, spec.since, spec.complexity
    )
}

fn row(Syntax { spec, forms, notes }: &Syntax) -> String {
    assert!(notes.is_empty(), "{}: only stream commands have room for notes", spec.name);
    let cell = |form: &String| format!("`{}`", form.replace("\n ", "").replace('|', "\\|"));
    let forms: Vec<String> = forms.iter().map(cell).collect();
    format!("| {} | {} | {} | {} |\n", forms.join(" or "), spec.summary, spec.complexity, spec.since)
}

fn differences_page() -> String {
    let mut text = DIFFERENCES_HEAD.to_owned();
    for (group, title) in CHAPTERS {
        let _ = write!(text, "\n## {title}\n\n| Command | How it differs, and why |\n|---|---|\n");
        let differs = |name: &str| commands().any(|spec| spec.name == name && spec.group == group);
        let rows = table::differences().filter(|(name, _)| differs(name));
        let rows: BTreeSet<_> = rows.map(|(name, difference)| (typed_name(name), difference)).collect();
        text.extend(rows.iter().map(|(name, difference)| format!("| `{name}` | {difference} |\n")));
    }
    text.push_str("\n## Missing commands\n\n| Commands of Redis | Why they are missing |\n|---|---|\n");
    for (names, why) in table::absent() {
        // A container stands for its subcommands if none of them is supported.
        let is_implied =
            |name: &str| name.split_once('|').is_some_and(|(container, _)| names.contains(&container));
        let alone = names.iter().filter(|name| !is_implied(name));
        let names: Vec<String> = alone.map(|name| typed_name(name)).collect();
        let _ = writeln!(text, "| {} | {why} |", names.join(", "));
    }
    text
}

fn assert_up_to_date(file: &str, page: &str) {
    let path = format!("{}/../../../docs/{file}", env!("CARGO_MANIFEST_DIR"));
    let expected = format!("{page}\n<!-- Generated from the command table by `{UPDATE}`. -->\n");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).expect("docs are writable");
    }
    assert!(std::fs::read_to_string(path).ok() == Some(expected), "docs/{file} is stale: run `{UPDATE}`");
}

#[test]
fn the_syntax_page_is_up_to_date() {
    assert_up_to_date("syntax.md", &syntax_page());
}

#[test]
fn the_page_of_differences_is_up_to_date() {
    assert_up_to_date("commands.md", &differences_page());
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

//! `docs/commands.md` is generated from the command table: run `UPDATE_DOCS=1 cargo test -p
//! rivermark-protocol`.

use std::collections::BTreeSet;
use std::fmt::Write;

use rivermark_protocol::commands::{CommandGroup, CommandSpec, table};

const HEAD: &str = "# Commands

This page lists every command, with the descriptions that `COMMAND DOCS` returns. *Since* is the version of Redis that
introduced the command. A time can stand wherever a command reads the id of an entry: see [time](time.md), which also
describes XRANGEBYSCORE, a command of Rivermark's own.

A second table in each chapter says how some commands differ from the Redis commands of the same name, and why. The
others have the grammar, replies and errors of Redis. [Compatibility](compatibility.md) has what concerns several
commands. The last chapter lists the Redis commands that are missing.

This page is generated from the command table.
";

fn document() -> String {
    let chapters = [
        (CommandGroup::Stream, "Streams"),
        (CommandGroup::Generic, "Keys"),
        (CommandGroup::Transactions, "Transactions"),
        (CommandGroup::Connection, "Connections"),
        (CommandGroup::PubSub, "Channels"),
        (CommandGroup::Server, "The server"),
        (CommandGroup::Cluster, "The cluster"),
        (CommandGroup::Sentinel, "Sentinel"),
    ];
    let mut text = HEAD.to_owned();
    for (group, title) in chapters {
        let _ = write!(
            text,
            "\n## {title}\n\n| Command | What it does | Complexity | Since |\n|---|---|---|---|\n"
        );
        let (mut differing, mut same) = (Vec::new(), Vec::new());
        for spec in table::all().filter(|spec| spec.group == group) {
            // A container is not a command itself, unless it works without a subcommand, as COMMAND does.
            let alone = spec.subcommands.is_empty() || spec.accepts_arity(1);
            let rows = alone.then_some(spec).into_iter().chain(spec.subcommands);
            for row in rows {
                let name = row.name.to_ascii_uppercase().replace('|', " ");
                let _ = writeln!(text, "| `{name}` | {} | {} | {} |", row.summary, row.complexity, row.since);
                match table::differences().find(|(name, _)| *name == row.name) {
                    Some((_, text)) => differing.push(format!("| `{name}` | {text} |\n")),
                    None => same.push(format!("`{name}`")),
                }
            }
        }
        if !differing.is_empty() {
            text.push_str("\n| Command | How it differs from Redis, and why |\n|---|---|\n");
            text.extend(differing);
        }
        if !same.is_empty() {
            let _ = writeln!(text, "\nSame as in Redis: {}.", same.join(", "));
        }
    }
    text.push_str("\n## Missing commands\n\n| Commands of Redis | Why they are missing |\n|---|---|\n");
    for (names, why) in table::absent() {
        // A container stands for its subcommands if none of them is supported.
        let is_implied =
            |name: &str| name.split_once('|').is_some_and(|(container, _)| names.contains(&container));
        let alone = names.iter().filter(|name| !is_implied(name));
        let names: Vec<String> = alone.map(|name| name.to_ascii_uppercase().replace('|', " ")).collect();
        let _ = writeln!(text, "| {} | {why} |", names.join(", "));
    }
    text
}

#[test]
fn the_command_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/commands.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, document()).expect("docs are writable");
    }
    let found = std::fs::read_to_string(path).expect("docs/commands.md exists");
    assert!(found == document(), "docs/commands.md is stale: run with UPDATE_DOCS=1");
}

/// Every command that can be sent. Containers are included only if they work without a subcommand, as COMMAND does.
fn names() -> BTreeSet<&'static str> {
    let alone = |spec: &&CommandSpec| spec.subcommands.is_empty() || spec.accepts_arity(1);
    let own = table::all().filter(alone).map(|spec| spec.name);
    own.chain(table::all().flat_map(|spec| spec.subcommands).map(|spec| spec.name)).collect()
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

//! The second half of `docs/reference/commands.md` and the list of audited commands are generated from the command table and `syntax.txt`: run
//! `UPDATE_DOCS=1 cargo test -p rivermark-protocol`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use rivermark_commands::value::ValueType;

use crate::commands::{Audit, CommandFlags, CommandGroup, table};

use crate::tests::syntax::{self, Syntax, commands, typed_name};

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p rivermark-protocol";

const CHAPTERS: [(CommandGroup, &str); 16] = [
    (CommandGroup::Stream, "Streams"),
    (CommandGroup::Value(ValueType::String), "Strings"),
    (CommandGroup::Bitmap, "Bitmaps"),
    (CommandGroup::HyperLogLog, "HyperLogLogs"),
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

/// Commands that get no row: the first half of the page covers their difference, or it is a detail of a reply.
const MINOR: &str = "
    xack xcfgset xclaim xdel xgroup|create xnack hscan sscan lindex lset mget
    del exists keys object|encoding randomkey scan touch unlink
    asking client|info client|kill client|list client|no-touch client|pause client|unblock select
    acl|log bgrewriteaof command|docs command|list config|resetstat dbsize flushall flushdb lastsave
    latency|doctor latency|graph latency|histogram latency|history latency|latest latency|reset lolwut
    memory|doctor memory|malloc-stats memory|stats memory|usage save slowlog|get slowlog|len
    slowlog|reset time
    cluster|countkeysinslot cluster|getkeysinslot cluster|info cluster|links cluster|myshardid
    cluster|replicas cluster|slaves sentinel|ckquorum sentinel|master
";

const DIFFERENCES_HEAD: &str = "
## All commands

Minor differences follow from [the rules above](#differences-from-redis), or are details of a reply;
[the command table](../../crates/core/protocol/src/commands/table/differences.rs) describes each.
";

fn listed_difference(name: &str) -> Option<&'static str> {
    table::differences().find(|(listed, _)| *listed == name).map(|(_, difference)| difference)
}

/// A command that is only said to be like another one has the difference of that one.
fn difference(name: &str) -> Option<&'static str> {
    let text = listed_difference(name)?;
    let other = text.strip_prefix("Like ").and_then(|rest| rest.strip_suffix('.'));
    let other = other.map(|other| other.to_ascii_lowercase().replace(' ', "|"));
    Some(other.as_deref().and_then(listed_difference).unwrap_or(text))
}

/// The stream commands that Redis lacks or that have more options here, in the order of `syntax.txt`.
fn own_syntax() -> String {
    let mut text = "\n```text\n".to_owned();
    for Syntax { spec, forms, .. } in syntax::all() {
        let is_own = difference(spec.name).is_some_and(|difference| difference.contains("Rivermark's own"));
        if is_own && spec.group == CommandGroup::Stream && !spec.name.ends_with("|help") {
            let _ = writeln!(text, "{}", forms.join("\n"));
        }
    }
    text + "```\n"
}

/// Names every command. Those that differ from Redis in the same way share a row.
fn all_commands() -> String {
    let mut text = DIFFERENCES_HEAD.to_owned();
    for (group, title) in CHAPTERS {
        let _ = writeln!(text, "\n### {title}");
        let chapter = syntax::all().into_iter().filter(|syntax| syntax.spec.group == group);
        let chapter: BTreeSet<_> =
            chapter.map(|syntax| (typed_name(syntax.spec.name), syntax.spec.name)).collect();
        let mut same = Vec::new();
        let mut minor = Vec::new();
        let mut different: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (typed, name) in chapter {
            match difference(name) {
                None => same.push(typed),
                Some(_) if MINOR.split_whitespace().any(|listed| listed == name) => minor.push(typed),
                Some(difference) => different.entry(difference).or_default().push(typed),
            }
        }
        for (label, names) in [("As in Redis", same), ("With minor differences", minor)] {
            if !names.is_empty() {
                let _ = writeln!(text, "\n{label}: {}.", names.join(", "));
            }
        }
        let rows: BTreeSet<_> =
            different.into_iter().map(|(difference, names)| (names.join(", "), difference)).collect();
        if !rows.is_empty() {
            text.push_str("\n| Command | Difference |\n|---|---|\n");
            text.extend(rows.iter().map(|(names, difference)| format!("| {names} | {difference} |\n")));
        }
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
        let _ = writeln!(text, "| {} | {why} |", names.join(", "));
    }
    text
}

#[test]
fn the_page_of_commands_is_up_to_date() {
    let path = format!("{}/../../../docs/reference/commands.md", env!("CARGO_MANIFEST_DIR"));
    let marker = format!("<!-- The rest is generated from the command table by `{UPDATE}`. -->\n");
    let page = std::fs::read_to_string(&path).expect("the page");
    let (written, _) = page.split_once(&marker).expect("a marker before the generated part");
    let expected = [written, &marker, &own_syntax(), &all_commands(), &missing_commands()].concat();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).expect("docs are writable");
    } else {
        assert!(page == expected, "docs/reference/commands.md is stale: run `{UPDATE}`");
    }
}

/// The rows of the manual's table for the commands that are audited, and for the administrative ones that are not.
fn audited_commands() -> String {
    let mut logged = BTreeSet::new();
    let mut silent = BTreeSet::new();
    for spec in commands() {
        let name = typed_name(spec.name);
        match spec.audit {
            Audit::Always => _ = logged.insert(name),
            Audit::With(word) => _ = logged.insert(format!("{name} {word}")),
            Audit::Never if spec.flags.contains(CommandFlags::ADMIN) => _ = silent.insert(name),
            Audit::Never => {}
        }
    }
    let [logged, silent] = [logged, silent].map(|names| Vec::from_iter(names).join(", "));
    format!(
        "\n- **Logged:** {logged}.\n- **Not logged,** because they only report, concern their own connection, or carry a standby's data: \
         {silent}.\n\n"
    )
}

#[test]
fn the_list_of_audited_commands_is_up_to_date() {
    let path = format!("{}/../../../docs/operating/security.md", env!("CARGO_MANIFEST_DIR"));
    let begin = format!("<!-- This list is generated from the command table by `{UPDATE}`. -->\n");
    let end = "<!-- End of the generated list. -->\n";
    let page = std::fs::read_to_string(&path).expect("the page");
    let (before, rest) = page.split_once(&begin).expect("a marker before the list");
    let (_, after) = rest.split_once(end).expect("a marker after the list");
    let expected = [before, &begin, &audited_commands(), end, after].concat();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &expected).expect("docs are writable");
    } else {
        assert!(page == expected, "docs/operating/security.md is stale: run `{UPDATE}`");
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
    for name in MINOR.split_whitespace() {
        assert!(distinct.contains(name), "{name} is in MINOR, but has no difference");
    }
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

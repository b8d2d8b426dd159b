//! The simulation sends every command that changes state. A command that it never sends is never checked under faults.

use std::collections::BTreeSet;

use regex::Regex;

use crate::tidy::sources::rust_files;

/// Commands with the WRITE flag that no workload sends, with the reason.
const EXCUSED: &[(&str, &str)] = &[
    ("restore-asking", "it has the parser and the effect of RESTORE"),
    (
        "xidmprecord",
        "it is meant for replaying an append-only file; differential tests compare it with Redis",
    ),
];

/// The files that turn a workload's operations into commands.
const WORKLOADS: &[&str] = &[
    "crates/tools/workload/src/commands.rs",
    "crates/tools/workload/src/actor.rs",
    "chaos/simulation/workload/accounts/choices.rs",
    "crates/tools/workload/src/queues/wire.rs",
    "chaos/simulation/history/loss.rs",
    "chaos/simulation/queues/policies.rs",
    "chaos/simulation/scenario/functions.rs",
    "chaos/simulation/scenario/standby_commands.rs",
    "chaos/simulation/trials/wire.rs",
    "chaos/simulation/workload/values/scripts.rs",
];

/// The files that send the commands of values and pub/sub.
const VALUE_WORKLOADS: &[&str] = &[
    "chaos/simulation/workload/values/counters.rs",
    "chaos/simulation/workload/values/locks.rs",
    "chaos/simulation/workload/values/pops.rs",
    "chaos/simulation/workload/values/scripts.rs",
    "chaos/simulation/workload/values/pubsub.rs",
    "chaos/simulation/workload/values/templates.rs",
];

/// The text of a file, without comments and tests.
fn code(path: &str) -> String {
    let (directory, _) = path.rsplit_once('/').expect("a file in a directory");
    let source = rust_files(directory).into_iter().find(|source| source.path == path);
    let source = source.unwrap_or_else(|| panic!("{path} does not exist"));
    let lines = source.without_tests().lines().map(|line| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

/// The full names of the rows with the WRITE flag, such as `xadd` and `xgroup|create`.
fn writing_commands() -> BTreeSet<String> {
    let row = Regex::new(r#"\(\s*"([a-z_|-]+)",\s*-?\d+,[^,]*WRITE"#).expect("a pattern");
    let sources = rust_files("crates/core/protocol/src/commands");
    let rows = sources.iter().flat_map(|source| row.captures_iter(source.without_tests()));
    rows.map(|row| row[1].to_owned()).collect()
}

#[test]
fn every_writing_command_is_in_a_workload() {
    let workloads: String = WORKLOADS.iter().map(|path| code(path)).collect();
    let commands = writing_commands();
    for known in ["xadd", "xgroup|create", "flushall", "rename", "unlink"] {
        assert!(commands.contains(known), "the pattern for rows of the command table misses {known}");
    }
    let is_sent = |name: &str| {
        let words = name.to_uppercase().replace('|', r#"",\s*""#);
        Regex::new(&format!(r#"[\[(]\s*"{words}""#)).expect("a pattern").is_match(&workloads)
    };
    let unsent: BTreeSet<&str> = commands.iter().map(String::as_str).filter(|name| !is_sent(name)).collect();
    let excused: BTreeSet<&str> = EXCUSED.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        unsent, excused,
        "the simulation never sends the commands on the left: add them to a trial (docs/contributing/simulation.md), or say on the \
         right why not"
    );
}

/// These commands' tables have rows of another form. Subcommands do not count.
#[test]
fn every_command_of_values_and_pubsub_is_in_a_workload() {
    let workloads: String = VALUE_WORKLOADS.iter().map(|path| code(path)).collect();
    let tables = ["values", "scripts", "pubsub"]
        .map(|name| code(&format!("crates/core/protocol/src/commands/table/{name}.rs")))
        .concat();
    let operations = code("crates/core/commands/src/value/operations.rs");
    let row = Regex::new(r#"\b(?:row|evaluation)\(\s*(?:\w+,\s*)?"([a-z_]+)""#).expect("a pattern");
    let operation = Regex::new(r#""([a-z_]+)", \{ row"#).expect("a pattern");
    let rows = row.captures_iter(&tables).chain(operation.captures_iter(&operations));
    let commands: BTreeSet<String> = rows.map(|row| row[1].to_uppercase()).collect();
    for known in ["SET", "LTRIM", "ZUNION", "EVALSHA", "PUBLISH"] {
        assert!(commands.contains(known), "the pattern for rows of the command table misses {known}");
    }
    let unsent: Vec<_> =
        commands.iter().filter(|name| !workloads.contains(&format!("[\"{name}\""))).collect();
    assert!(unsent.is_empty(), "no client in chaos/simulation/workload/values sends {unsent:?}");
}

/// A command that can be encoded is not sent unless some plan chooses it.
#[test]
fn every_command_of_a_trial_is_in_a_plan() {
    let defined = code("chaos/checkers/src/keyspace/trial.rs");
    let planned = code("chaos/simulation/trials/plans.rs") + &code("chaos/simulation/trials.rs");
    let variant = Regex::new(r"(?m)^    ([A-Z]\w*)").expect("a pattern");
    let mut unplanned = Vec::new();
    for name in ["Action", "Command", "ExpireForm", "MoveKind"] {
        let body =
            defined.split(&format!("pub enum {name} {{")).nth(1).and_then(|rest| rest.split("\n}").next());
        for found in variant.captures_iter(body.unwrap_or_else(|| panic!("there is no enum {name}"))) {
            let used = Regex::new(&format!(r"\b{name}::(\{{[^}}]*)?\b{}\b", &found[1])).expect("a pattern");
            if !used.is_match(&planned) {
                unplanned.push(format!("{name}::{}", &found[1]));
            }
        }
    }
    assert!(unplanned.is_empty(), "no plan in chaos/simulation/trials/plans.rs sends {unplanned:?}");
}

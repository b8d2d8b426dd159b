//! Every public name of an earlier release still exists. `surface.txt` has one on each line, after its kind.
//! The same lines are collected here from the running program.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

use regex::Regex;
use rivermark_tests::cluster::{binary, http_get, text_of};
use rivermark_tests::{Cluster, Connection};
use serde_json::Value;

use rivermark_tests::keys;
use rivermark_tests::releases::{RELEASES, run};

const NODES: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(30);

/// These were recorded from an example in the help of f92eeea, which refuses them.
const NEVER_FLAGS: [&str; 3] = [
    "flag policy default --deadletter",
    "flag policy default list --deadletter",
    "flag policy default remove --deadletter",
];

type Names = BTreeSet<String>;

/// The first capture group of each match.
fn captures(pattern: &str, text: &str) -> Vec<String> {
    let pattern = Regex::new(pattern).expect("a valid pattern");
    pattern.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// Adds the options of a subcommand, and its own subcommands with theirs, as `--help` lists them.
fn add_flags(subcommand: &[&str], names: &mut Names) {
    let help = run(Command::new(binary()).args(subcommand).arg("--help"));
    let help = String::from_utf8(help).expect("UTF-8");
    let line = |name: &str| [&["flag"], subcommand, &[name]].concat().join(" ");
    // The exact indentation excludes options that a description or an example only mentions.
    names.extend(captures(r"(?m)^  (?:-\w, |    )(--[\w-]+)", &help).iter().map(|option| line(option)));
    let section = help.split("\n\n").find(|section| section.starts_with("Commands:")).unwrap_or_default();
    for name in captures(r"(?m)^  ([\w-]+)", section).iter().filter(|name| *name != "help") {
        names.insert(line(name));
        add_flags(&[subcommand, &[name]].concat(), names);
    }
}

fn add_resp_names(connection: &mut Connection, names: &mut Names) {
    let commands = keys::run(connection, "COMMAND LIST");
    names.extend(commands.items().iter().map(|name| format!("command {}", text_of(name))));
    let settings = keys::run(connection, "CONFIG GET *");
    names.extend(settings.items().iter().step_by(2).map(|name| format!("setting {}", text_of(name))));
    let info = text_of(&keys::run(connection, "INFO everything"));
    names.extend(captures(r"(?m)^(\w+):", &info).iter().map(|field| format!("info {field}")));
}

/// The body of a successful response.
fn get(port: u16, route: &str) -> String {
    http_get(port, route).expect("the node answers")
}

/// Adds the path of every field in a value, as in `PREFIX.nodes[].id`.
fn add_fields(prefix: &str, value: &Value, names: &mut Names) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{prefix}.{name}");
                add_fields(&path, field, names);
                names.insert(path);
            }
        }
        Value::Array(items) => {
            for item in items {
                add_fields(&format!("{prefix}[]"), item, names);
            }
        }
        _ => {}
    }
}

fn add_http_names(port: u16, routes: &BTreeSet<&str>, names: &mut Names) {
    let metrics = captures(r"(?m)^# TYPE (\w+)", &get(port, "/metrics"));
    names.extend(metrics.iter().map(|name| format!("metric {name}")));
    for route in routes {
        let body = serde_json::from_str(&get(port, route)).expect("JSON");
        add_fields(&format!("json {route}"), &body, names);
    }
}

/// The recorded names of all releases, each with the commit of a release that has it.
fn recorded_names() -> Vec<(&'static str, String)> {
    let mut recorded = Vec::new();
    for release in RELEASES {
        let surface = std::fs::read_to_string(release.fixture("surface.txt")).expect("surface.txt exists");
        assert!(!surface.is_empty(), "surface.txt of {} is empty", release.commit);
        let names = surface.lines().filter(|line| !NEVER_FLAGS.contains(line));
        recorded.extend(names.map(|line| (release.commit, line.to_owned())));
    }
    recorded
}

#[test]
fn every_released_name_still_exists() {
    let recorded = recorded_names();
    let routes: BTreeSet<&str> =
        recorded.iter().filter_map(|(_, line)| line.strip_prefix("json ")?.split('.').next()).collect();
    let mut names = Names::new();
    // This is slow on a busy machine, and the group below counts as `ok` only for a while.
    add_flags(&[], &mut names);
    let cluster = Cluster::start(NODES, 1);
    let mut connection = cluster.connect(0);
    // Some fields and metrics exist only for a group with pending and undelivered entries.
    for line in ["XGROUP CREATE s g 0 MKSTREAM", "XADD s * n 1", "XADD s * n 2"] {
        assert!(!keys::run(&mut connection, line).is_error(), "{line}");
    }
    assert_eq!(keys::run(&mut connection, "XREADGROUP GROUP g c COUNT 1 STREAMS s >").items().len(), 1);
    add_resp_names(&mut connection, &mut names);
    // Only a shard's leader reports its streams and followers, and it samples them periodically.
    let deadline = Instant::now() + TIMEOUT;
    loop {
        for node in 0..NODES {
            add_http_names(cluster.http_port(node), &routes, &mut names);
        }
        let missing = recorded.iter().filter(|(_, line)| !names.contains(line));
        let missing: Vec<String> = missing.map(|(commit, line)| format!("{commit}: {line}")).collect();
        if missing.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "released names that no longer exist:\n{}", missing.join("\n"));
        std::thread::sleep(Duration::from_millis(500));
    }
}

//! The dependency map, and what pure crates must not touch.

use std::collections::BTreeSet;
use std::fs;

use crate::tidy::crates::{crate_named, crates};
use crate::tidy::sources::rust_files;
use rivermark_tests::root;

/// The directories of `crates/`. A crate uses only crates of its own group and of the groups before it.
const GROUPS: [&str; 6] = ["core", "storage", "replication", "tools", "node", "dev"];

/// Which of our crates each crate may use.
const MAP: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("fs", &["types"]),
    ("input", &["types"]),
    ("audit", &[]),
    ("dial", &[]),
    ("rdb", &["types"]),
    ("commands", &["types"]),
    ("stream", &["types", "commands", "rdb"]),
    ("cluster", &["types", "commands"]),
    ("router", &["types", "commands", "cluster"]),
    ("protocol", &["types", "commands"]),
    ("acl", &["types", "commands", "cluster", "protocol"]),
    ("request", &["types", "commands", "protocol", "acl", "stream"]),
    ("lua", &["types", "commands", "protocol"]),
    ("script", &["types", "commands", "protocol", "acl", "request", "cluster", "lua", "stream"]),
    ("wire", &["types"]),
    ("mux", &["types"]),
    ("raft-log", &["types", "fs"]),
    ("store", &["types", "fs"]),
    ("history", &["types", "fs", "store"]),
    ("tasks", &["types", "fs"]),
    ("tiering", &["types", "commands", "wire", "raft-log", "store", "history", "tasks"]),
    (
        "raft",
        &[
            "audit", "types", "fs", "dial", "commands", "cluster", "wire", "mux", "raft-log", "store",
            "history", "tasks", "tiering",
        ],
    ),
    ("shards", &["types", "commands", "stream", "wire", "mux", "raft", "script"]),
    ("config", &["types", "input", "cluster", "protocol"]),
    ("allocator", &[]),
    (
        "control",
        &[
            "types", "fs", "audit", "dial", "commands", "stream", "cluster", "router", "acl", "protocol",
            "wire", "raft-log", "store", "raft", "shards", "config", "server", "backup", "inspect",
            "console", "output", "request",
        ],
    ),
    (
        "cli",
        &[
            "types",
            "fs",
            "dial",
            "input",
            "commands",
            "cluster",
            "store",
            "raft",
            "allocator",
            "config",
            "server",
            "control",
            "console",
            "chaos",
            "bench",
            "backup",
            "import",
            "inspect",
            "output",
        ],
    ),
    (
        "server",
        &[
            "types", "fs", "audit", "dial", "input", "commands", "stream", "cluster", "router", "acl",
            "protocol", "mux", "wire", "raft", "shards", "config", "inspect", "lua", "rdb", "request",
            "standby",
        ],
    ),
    ("output", &[]),
    ("bench", &["dial", "output", "resp"]),
    (
        "backup",
        &[
            "audit", "types", "input", "commands", "stream", "cluster", "fs", "wire", "raft", "shards",
            "output", "inspect", "standby",
        ],
    ),
    ("import", &["output", "commands", "dial", "input", "inspect", "protocol", "rdb", "standby", "types"]),
    ("standby", &["types", "commands", "tasks"]),
    ("inspect", &["types", "commands", "stream", "cluster", "wire", "input", "output"]),
    ("console", &["types", "wire", "inspect", "output"]),
    ("resp", &[]),
    ("oracle", &["types"]),
    ("workload", &["types", "resp", "oracle"]),
    (
        "chaos",
        &["types", "commands", "protocol", "dial", "input", "output", "resp", "oracle", "workload", "config"],
    ),
    ("fuzz", &[]),
    ("xtask", &["resp"]),
];

/// The crates whose code must give the same result on every replica, and all they may depend on. Of chrono they use the
/// calendar only: other crates have it built with a clock, which `BANNED_CALLS` keeps out.
const PURE: &[(&str, &[&str])] = &[
    ("types", &["bytes", "chrono", "crc", "memchr", "thiserror"]),
    ("rdb", &["crc", "itoa", "thiserror"]),
    ("commands", &["bytes", "serde", "serde_json", "thiserror"]),
    ("stream", &["bytes", "either", "inline-array", "murmur2", "rustc_apfloat", "thiserror", "xxhash-rust"]),
    ("cluster", &["bytes", "crc", "thiserror"]),
    ("router", &["thiserror"]),
    ("protocol", &["bytes", "itoa", "sha1", "thiserror"]),
    ("acl", &["bytes", "sha2", "subtle", "thiserror"]),
    ("lua", &["bytes", "memchr", "mlua", "mlua-sys", "rmp", "rmpv", "stacker"]),
    ("request", &["bytes"]),
    ("script", &["bytes"]),
];

/// What a pure crate's code must not contain, tests aside.
const BANNED_CALLS: &[&str] = &[
    "SystemTime",
    "Instant::now",
    "Utc::now",
    "Local",
    "std::fs",
    "std::env",
    "std::net",
    "std::thread",
    "std::process",
    "HashMap",
    "HashSet",
    "RandomState",
    "rand::",
    "tokio",
    "println!",
    "eprintln!",
    "f32::",
    "unsafe {",
];

fn dependencies(crate_name: &str, section: &str) -> BTreeSet<String> {
    let path = root().join(crate_named(crate_name).directory()).join("Cargo.toml");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let manifest: toml::Table = text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    manifest
        .get(section)
        .and_then(toml::Value::as_table)
        .map(|table| table.keys().cloned().collect())
        .unwrap_or_default()
}

#[test]
fn every_crate_is_in_the_map() {
    let listed: BTreeSet<String> = MAP.iter().map(|(name, _)| (*name).to_owned()).collect();
    let present: BTreeSet<String> = crates().into_iter().map(|found| found.name).collect();
    assert_eq!(listed, present);
}

#[test]
fn the_map_follows_the_order_of_the_groups() {
    let rank = |name: &str| {
        let group = crate_named(name).group;
        GROUPS
            .iter()
            .position(|known| *known == group)
            .unwrap_or_else(|| panic!("crates/{group} is no group"))
    };
    for (name, allowed) in MAP {
        let own = rank(name);
        let later: Vec<_> = allowed.iter().filter(|other| rank(other) > own).collect();
        assert!(later.is_empty(), "{name} must not use {later:?}, which are in later groups");
    }
}

#[test]
fn the_core_is_pure() {
    let core = crates().into_iter().filter(|found| found.group == "core").map(|found| found.name);
    let pure: BTreeSet<String> = PURE.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(core.collect::<BTreeSet<_>>(), pure);
}

#[test]
fn dependencies_follow_the_map() {
    for (name, allowed) in MAP {
        let ours: BTreeSet<String> = dependencies(name, "dependencies")
            .into_iter()
            .filter_map(|dependency| dependency.strip_prefix("rivermark-").map(str::to_owned))
            .collect();
        let excess: Vec<_> =
            ours.iter().filter(|dependency| !allowed.contains(&dependency.as_str())).collect();
        assert!(
            excess.is_empty(),
            "{name} must not use {excess:?}: see the map in docs/contributing/architecture.md"
        );
    }
}

#[test]
fn pure_crates_use_only_what_is_listed() {
    for (name, allowed) in PURE {
        let excess: Vec<_> = dependencies(name, "dependencies")
            .into_iter()
            .filter(|d| !d.starts_with("rivermark-") && !allowed.contains(&d.as_str()))
            .collect();
        assert!(excess.is_empty(), "{name} is pure and must not use {excess:?}");
    }
}

#[test]
fn pure_crates_touch_nothing_outside() {
    let mut found = Vec::new();
    for (name, _) in PURE {
        for source in rust_files(&format!("crates/core/{name}/src")).iter().filter(|source| !source.is_test())
        {
            for (number, line) in source.without_tests().lines().enumerate() {
                let code = line.split("//").next().unwrap_or_default();
                if let Some(call) = BANNED_CALLS.iter().find(|call| code.contains(**call)) {
                    found.push(format!("{}:{}: {call}", source.path, number + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "pure crates touch what they must not:\n{}", found.join("\n"));
}

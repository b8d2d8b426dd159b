//! Which way imports go inside a crate. Files that import each other in a cycle can only be understood together.

use regex::Regex;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use crate::tidy::crates::{Crate, crate_named, crates};
use crate::tidy::sources::{Source, rust_files};

/// How many files each cycle of a crate has, the largest first. Crates that are not here have none. The numbers may only shrink.
const CYCLES: &[(&str, &[usize])] = &[
    // The topology refuses a goal by what the planner would do for it.
    ("cluster", &[6]),
    // A shard's history creates the writers and markers that work on it.
    ("history", &[4]),
    // The hard state is stored as a record, and is updated by every record.
    ("raft-log", &[2]),
    // The directory creates a writer, which adds its snapshot to the directory.
    ("store", &[2]),
    // A group and its selector consult each other.
    ("stream", &[2]),
    // A replica's history holds the state of the tasks that work on it.
    ("tiering", &[6]),
    // A score may be written as a time, and a time stands for a range of scores.
    ("types", &[2]),
];

/// The layers of a crate, from the lowest. Files import from their own layer and from those below it. A module in no layer may be
/// used by all of them, and imports from none.
const LAYERS: &[(&str, &[&str])] = &[
    ("control", &["health", "inspect", "erasure", "node", "http", "startup"]),
    ("raft", &["transport", "replica", "node"]),
    (
        "server",
        &[
            "process",
            "security",
            "cluster",
            "clients",
            "telemetry",
            "peer_port",
            "node",
            "execute",
            "connection",
        ],
    ),
];

/// A file's place in its crate: `["net", "listener"]`.
type Module = Vec<String>;

/// What each module of a crate imports from others of it.
fn imports(crate_name: &str) -> BTreeMap<Module, BTreeSet<Module>> {
    let directory = format!("{}/src", crate_named(crate_name).directory());
    let sources = rust_files(&directory);
    let is_program = |source: &&Source| source.path.ends_with("/main.rs") && sources.len() > 1;
    let sources = sources.iter().filter(|source| !source.is_test() && !is_program(source));
    let of_module: BTreeMap<Module, &Source> =
        sources.map(|source| (module(&source.path[directory.len() + 1..]), source)).collect();
    let known = |path: &[String]| {
        (1..=path.len()).rev().map(|length| path[..length].to_vec()).find(|path| of_module.contains_key(path))
    };
    let of_source = |(own, source): (&Module, &&Source)| {
        let children =
            of_module.keys().filter(|other| other.len() == own.len() + 1 && other.starts_with(own));
        let children: Vec<&str> = children.map(|child| child[own.len()].as_str()).collect();
        let named = named_paths(own, &children, source.without_tests());
        let imported = named.iter().filter_map(|path| known(path)).filter(|other| other != own).collect();
        (own.clone(), imported)
    };
    of_module.iter().map(of_source).collect()
}

fn module(path: &str) -> Module {
    let mut names: Module = path.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
    names.pop_if(|last| ["mod", "lib"].contains(&last.as_str()));
    names
}

/// The paths that a module's code names, from the crate's root. A module does not use what it only re-exports.
fn named_paths(own: &Module, children: &[&str], code: &str) -> Vec<Module> {
    static RE_EXPORT: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"pub\S* use [^;]*;").expect("a pattern"));
    let code: String =
        code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n");
    let code = RE_EXPORT.replace_all(&code, "");
    let mut found = Vec::new();
    for child in children {
        for (at, _) in code.match_indices(&format!("{child}::")) {
            if !code[..at].ends_with(|before: char| before.is_alphanumeric() || "_:".contains(before)) {
                expand(own, &code[at..], &mut found);
            }
        }
    }
    for (start, root) in [("crate::", 0), ("self::", own.len()), ("super::", own.len().saturating_sub(1))] {
        for (at, _) in code.match_indices(start) {
            let is_whole = !code[..at].ends_with(|before: char| before.is_alphanumeric() || before == '_');
            if is_whole && !code[..at].ends_with("super::") {
                expand(&own[..root], &code[at + start.len()..], &mut found);
            }
        }
    }
    found
}

/// Notes every path of a tree such as `a::{b, c::d}`, and returns the text behind it.
fn expand<'t>(before: &[String], tree: &'t str, found: &mut Vec<Module>) -> &'t str {
    let tree = tree.trim_start();
    if let Some(mut branches) = tree.strip_prefix('{') {
        while !branches.is_empty() && !branches.starts_with('}') {
            let rest = expand(before, branches, found).trim_start();
            // `as` and what follows it name nothing more.
            branches = rest.find([',', '}']).map_or("", |at| rest[at..].trim_start_matches(',').trim_start());
        }
        return branches.get(1..).unwrap_or_default();
    }
    if let Some(above) = tree.strip_prefix("super::") {
        return expand(&before[..before.len().saturating_sub(1)], above, found);
    }
    let end = tree.find(|part: char| !part.is_alphanumeric() && part != '_').unwrap_or(tree.len());
    let mut path = before.to_vec();
    path.push(tree[..end].to_owned());
    match tree[end..].strip_prefix("::") {
        Some(rest) if end > 0 => expand(&path, rest, found),
        _ => {
            found.push(path);
            &tree[end..]
        }
    }
}

/// The sets of modules that import each other, directly or not, the largest first.
fn cycles(imports: &BTreeMap<Module, BTreeSet<Module>>) -> Vec<BTreeSet<&Module>> {
    let reached: BTreeMap<&Module, BTreeSet<&Module>> = imports
        .keys()
        .map(|start| {
            let mut reached = BTreeSet::new();
            let mut next = vec![start];
            while let Some(module) = next.pop() {
                for imported in &imports[module] {
                    if reached.insert(imported) {
                        next.push(imported);
                    }
                }
            }
            (start, reached)
        })
        .collect();
    let in_cycle = |start: &&Module| -> BTreeSet<&Module> {
        reached[*start].iter().copied().filter(|module| reached[module].contains(*start)).collect()
    };
    let found: BTreeSet<_> =
        imports.keys().map(|start| in_cycle(&start)).filter(|cycle| !is_one_module(cycle)).collect();
    let mut found: Vec<_> = found.into_iter().collect();
    found.sort_by_key(|cycle| std::cmp::Reverse(cycle.len()));
    found
}

/// A parent that calls its children, which use its types, is one module in several files.
fn is_one_module(cycle: &BTreeSet<&Module>) -> bool {
    cycle.first().is_none_or(|parent| cycle.iter().all(|module| module.starts_with(parent)))
}

#[test]
fn cycles_of_imports_only_shrink() {
    for Crate { name: crate_name, .. } in crates() {
        let imports = imports(&crate_name);
        let cycles = cycles(&imports);
        let sizes: Vec<usize> = cycles.iter().map(BTreeSet::len).collect();
        let listed = CYCLES.iter().find(|(name, _)| *name == crate_name).map_or(&[][..], |(_, sizes)| sizes);
        assert_eq!(sizes, listed, "files of {crate_name} import each other: {cycles:#?}");
    }
}

#[test]
fn imports_follow_the_order_of_layers() {
    for (crate_name, layers) in LAYERS {
        let layer = |module: &Module| {
            layers.iter().position(|layer| module.first().is_some_and(|first| first == layer))
        };
        for (module, imported) in imports(crate_name) {
            let is_above = |other: &&Module| !module.is_empty() && layer(other) > layer(&module);
            let above: Vec<_> = imported.iter().filter(is_above).collect();
            assert!(above.is_empty(), "{crate_name}: {module:?} must not import {above:?}");
        }
    }
}

#[test]
fn imports_are_found_however_they_are_written() {
    let own = ["net", "listener"].map(str::to_owned).to_vec();
    let code = "use crate::{a::{self, B as C}, d};\nuse super::socket::Socket; // crate::no\nsuper::super::e::f(); mycrate::g; tls::accept(); other::tls::no(); use self::tcp::H; pub use tls::No;";
    let found: BTreeSet<String> =
        named_paths(&own, &["tcp", "tls"], code).iter().map(|path| path.join("::")).collect();
    let expected = [
        "a::B",
        "a::self",
        "d",
        "e::f",
        "net::listener::tcp::H",
        "net::listener::tls::accept",
        "net::socket::Socket",
    ]
    .map(str::to_owned);
    assert_eq!(found, BTreeSet::from(expected));
}

//! The tree stays easy to search: the files that docs and comments name exist.

use std::fs;

use regex::Regex;

use crate::tidy::crates::{crate_named, crates};
use crate::tidy::sources::{all_rust_files, files, rust_files};
use rivermark_tests::root;

#[test]
fn named_source_files_exist() {
    let sources = all_rust_files();
    let named = Regex::new(r"`([\w/-]+\.rs)`").expect("a pattern");
    let exists =
        |name: &str| sources.iter().any(|source| format!("/{}", source.path).ends_with(&format!("/{name}")));
    let mut pages = files("docs", "md");
    pages.extend(files("chaos", "md"));
    let mut missing = Vec::new();
    for page in pages.iter().chain(&sources) {
        let names = named.captures_iter(&page.text).map(|found| found[1].to_owned());
        // The architecture page adds an imaginary command.
        let absent = names.filter(|name| !exists(name) && !name.ends_with("xfoo.rs"));
        missing.extend(absent.map(|name| format!("{}: {name}", page.path)));
    }
    assert!(missing.is_empty(), "no such files:\n{}", missing.join("\n"));
}

#[test]
fn the_architecture_page_lists_each_crate_in_its_group() {
    let page = fs::read_to_string(root().join("docs/contributing/architecture.md")).expect("the page");
    for found in crates() {
        let row = format!("\n| `{}/{}` |", found.group, found.name);
        assert!(
            page.contains(&row),
            "docs/contributing/architecture.md has no row for {}",
            found.directory()
        );
    }
}

/// A log line's target is its module's path unless it says otherwise. Operators select a node's lines with `rivermark_server`.
#[test]
fn the_log_lines_of_a_node_have_the_targets_that_operators_filter_by() {
    let line = Regex::new(r"tracing::(?:error|warn|info|debug|trace)!\(\s*(\w+)?").expect("a pattern");
    for name in ["shards", "config", "cli", "control", "tiering", "tasks"] {
        for source in rust_files(&format!("{}/src", crate_named(name).directory())) {
            let has_target =
                |found: regex::Captures<'_>| found.get(1).is_some_and(|word| word.as_str() == "target");
            let all_have = line.captures_iter(source.without_tests()).all(has_target);
            assert!(
                all_have,
                "{}: give each log line a `target:` below rivermark_server or rivermark_raft",
                source.path
            );
        }
    }
}

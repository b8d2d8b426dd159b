//! A `match` over a shard's commands or queries has no default arm, so that the compiler asks for each new one.

use regex::Regex;

use crate::tidy::sources::rust_files;

/// The lines of the default arms, found by the indentation that rustfmt gives the arms of a `match`.
fn default_arms(text: &str, patterns: &[Regex; 2]) -> Vec<usize> {
    let [default, variant] = patterns;
    let lines = text.lines().collect::<Vec<_>>();
    let is_found = |at: &usize| {
        default.captures(lines[*at]).is_some_and(|found| {
            let mut earlier = lines[..*at].iter().rev().map_while(|line| line.strip_prefix(&found[1]));
            earlier.any(|line| variant.is_match(line))
        })
    };
    (0..lines.len()).filter(is_found).map(|at| at + 1).collect()
}

#[test]
fn no_match_over_commands_has_a_default_arm() {
    let variant = r"^(\| |\(|Some\(|Step::\w+\()*((Outbox|Queue|Migration)?Command|Query|Slice)::";
    let patterns = [r"^( +)[a-z_]+ =>", variant].map(|pattern| Regex::new(pattern).expect("a pattern"));
    assert_eq!(default_arms("match it {\n  Command::FlushAll => 1,\n  _ => 0,\n}", &patterns), [3]);
    let mut found = Vec::new();
    for source in rust_files("crates").iter().filter(|source| !source.is_test()) {
        if source.text.contains("rivermark_commands") || source.path.starts_with("crates/core/commands") {
            let lines = default_arms(source.without_tests(), &patterns);
            found.extend(lines.iter().map(|line| format!("{}:{line}", source.path)));
        }
    }
    assert!(
        found.is_empty(),
        "add a column to a table of properties, or list the variants:\n{}",
        found.join("\n")
    );
}

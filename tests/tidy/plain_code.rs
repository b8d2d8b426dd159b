//! Conditions and loops are written as `if` and `for`, and a `let` binds one value.

use regex::Regex;

use crate::tidy::sources::all_rust_files;

/// A pattern, an example of it, and what to write instead.
const TRICKS: &[(&str, &str, &str)] = &[
    (r"let \([\w, ]+\) = \([\w.&*]+(\(\))?, .*\);", "let (a, b) = (x.a, 2);", "one `let` for each value"),
    (r"^\s*[\w.]+\.extend\([^|]*\.then_some\([^()]*\)\);", "all.extend(is_new.then_some(a));", "`if`"),
    (r"\.for_each\(\|[^|]*\| _ =", "ids.for_each(|id| _ = all.remove(id));", "`for`"),
    (r"\.inspect\(\|", "found.inspect(|it| it.kill());", "`if let`"),
];

#[test]
fn statements_are_not_squeezed_into_expressions() {
    let sources = all_rust_files();
    let mut found = Vec::new();
    for (pattern, example, instead) in TRICKS {
        let pattern = Regex::new(&format!("(?m){pattern}")).expect("a pattern");
        assert!(pattern.is_match(example), "{pattern} does not match its example");
        for source in sources.iter().filter(|source| !source.is_test()) {
            for trick in pattern.find_iter(source.without_tests()) {
                found.push(format!("{}: write {instead} for {}", source.path, trick.as_str().trim()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn module_maps_hold_no_code() {
    let function = Regex::new(r"(?m)^\s*(pub\S* |async |const )*fn ").expect("a pattern");
    let mut found = Vec::new();
    for source in all_rust_files() {
        if source.path.ends_with("/mod.rs") && function.is_match(&source.text) {
            found.push(source.path);
        }
    }
    assert!(found.is_empty(), "mod.rs is a map, not a place for code:\n{}", found.join("\n"));
}

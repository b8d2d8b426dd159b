//! `cargo test` continues the build of `cargo dev`, so both must compile every package in the same way.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use rivermark_tests::releases::run;
use rivermark_tests::root;

/// Each package with its features, once for each set of features with which it is compiled.
fn packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--prefix=none", "--format={p} {f}"]).args(arguments).current_dir(root());
    let lines = String::from_utf8(run(&mut tree)).expect("UTF-8");
    lines.lines().map(|line| line.trim_end_matches("(*)").trim().to_owned()).collect()
}

fn read_toml(path: &str) -> toml::Table {
    fs::read_to_string(root().join(path)).expect(path).parse().expect(path)
}

#[test]
fn cargo_dev_gives_each_package_the_features_of_cargo_test() {
    let alias = read_toml(".cargo/config.toml")["alias"]["dev"].clone();
    assert_eq!(alias.as_str(), Some("run --features as-tested -- dev"));
    let running = packages(&["--edges=no-dev", "--features=as-tested"]);
    let tested = packages(&[]);
    // The package that declares the feature is not part of the binary.
    let differing: Vec<_> =
        running.difference(&tested).filter(|line| !line.starts_with("rivermark-simulation ")).collect();
    assert!(
        differing.is_empty(),
        "tests give these packages other features; correct `as-tested` in chaos/simulation/Cargo.toml: {differing:#?}"
    );
}

#[test]
fn tests_have_no_profile_of_their_own() {
    assert_eq!(read_toml("Cargo.toml")["profile"].get("test"), None);
}

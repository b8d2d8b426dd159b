//! Compatibility with earlier releases: their data, their backups, their public names, and rolling upgrades
//! from their builds. Each test covers every row of [`RELEASES`] that it applies to.

mod data;
mod surface;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Command;

struct Release {
    /// Also the name of its directory in `tests/released`.
    commit: &'static str,
    /// The newest version of the protocol between nodes that it supports.
    protocol_version: u32,
    has_backup: bool,
}

const RELEASES: &[Release] = &[
    Release { commit: "0fd0a9a", protocol_version: 1, has_backup: false },
    Release { commit: "2ae99c2", protocol_version: 2, has_backup: true },
];

impl Release {
    /// A file that was recorded from this release.
    fn fixture(&self, name: &str) -> PathBuf {
        fixtures().join(self.commit).join(name)
    }
}

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

/// Runs a test for each release that it applies to. There must be one, or the test would check nothing.
fn for_releases(applies: impl Fn(&Release) -> bool, test: impl Fn(&Release)) {
    assert!(RELEASES.iter().any(&applies), "this test applies to no release");
    for release in RELEASES.iter().filter(|release| applies(release)) {
        // Shown if the test fails.
        println!("testing release {}", release.commit);
        test(release);
    }
}

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// `cargo xtask releases` builds one release for each directory, so the table must not differ from them.
#[test]
fn the_table_matches_the_recorded_releases() {
    let entries = std::fs::read_dir(fixtures()).expect("tests/released exists");
    let mut recorded: Vec<(String, bool)> = entries
        .map(|entry| entry.expect("a readable directory"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| (entry.file_name().display().to_string(), entry.path().join("all.backup").exists()))
        .collect();
    let mut listed: Vec<_> = RELEASES.iter().map(|row| (row.commit.to_owned(), row.has_backup)).collect();
    recorded.sort();
    listed.sort();
    assert_eq!(listed, recorded);
}

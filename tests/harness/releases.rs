//! The earlier releases, and what was recorded from them in `tests/released`. Each test of compatibility covers every row of
//! [`RELEASES`] that it applies to.

use std::path::PathBuf;
use std::process::Command;

use crate::root;

pub struct Release {
    /// The commit, which is also the name of its directory in `tests/released`.
    pub commit: &'static str,
    /// The newest version of the protocol between nodes that it supports.
    pub protocol_version: u32,
    pub has_backup: bool,
}

pub const RELEASES: &[Release] = &[
    Release { commit: "0fd0a9a", protocol_version: 1, has_backup: false },
    Release { commit: "2ae99c2", protocol_version: 2, has_backup: true },
    Release { commit: "f92eeea", protocol_version: 8, has_backup: true },
    Release { commit: "61a2cf4", protocol_version: 9, has_backup: true },
    Release { commit: "496160b", protocol_version: 10, has_backup: true },
    Release { commit: "1b19b6f", protocol_version: 11, has_backup: true },
    Release { commit: "6157036", protocol_version: 12, has_backup: true },
];

impl Release {
    /// Returns the path of a file that was recorded from this release.
    pub fn fixture(&self, name: &str) -> PathBuf {
        fixtures().join(self.commit).join(name)
    }
}

pub fn fixtures() -> PathBuf {
    root().join("tests/released")
}

/// Runs a test for each release that it applies to. There must be one, or the test would check nothing.
pub fn for_releases(applies: impl Fn(&Release) -> bool, test: impl Fn(&Release)) {
    assert!(RELEASES.iter().any(&applies), "this test applies to no release");
    for release in RELEASES.iter().filter(|release| applies(release)) {
        // Shown if the test fails.
        println!("testing release {}", release.commit);
        test(release);
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

//! The recorded instructions for a write, and the limits around them.

use std::fmt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::workspace::root;

const RECORD_COMMAND: &str = "cargo xtask instructions --record";
const RISE_PERCENT_MAX: u64 = 5;
/// After a larger fall, the limit would let a large regression through.
const FALL_PERCENT_MAX: u64 = 10;

/// What the figure depends on, besides the code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    architecture: String,
    rustc: String,
}

impl Build {
    pub fn current() -> Result<Self> {
        let output = Command::new("rustc").arg("--version").current_dir(root()).output()?;
        let version = String::from_utf8(output.stdout)?;
        Ok(Self {
            architecture: std::env::consts::ARCH.to_owned(),
            rustc: version.split(' ').nth(1).context("`rustc --version` printed no version")?.to_owned(),
        })
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the build on {} with Rust {}", self.architecture, self.rustc)
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    build: Build,
    instructions: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Records(Vec<Record>);

impl Records {
    fn path() -> PathBuf {
        root().join("crates/dev/xtask/instructions.json")
    }

    pub fn read() -> Result<Self> {
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(Self::path())?)?);
        read().with_context(|| format!("cannot read {}", Self::path().display()))
    }

    pub fn write(&self) -> Result<()> {
        Ok(std::fs::write(Self::path(), serde_json::to_string_pretty(self)? + "\n")?)
    }

    /// # Errors
    /// If this build has no figure.
    pub fn get(&self, build: &Build) -> Result<u64> {
        let found = self.0.iter().find(|record| record.build == *build).map(|record| record.instructions);
        found.with_context(|| format!("no figure is recorded for {build}; `{RECORD_COMMAND}` records one"))
    }

    /// Also drops the figures of other compilers, since the repository pins one.
    pub fn set(&mut self, build: Build, instructions: u64) {
        self.0.retain(|record| record.build != build && record.build.rustc == build.rustc);
        self.0.push(Record { build, instructions });
        self.0.sort_by_key(|record| record.build.to_string());
    }
}

/// Returns a line that compares the figures.
///
/// # Errors
/// If the measured one is outside the limits.
pub fn check(measured: u64, recorded: u64) -> Result<String> {
    let highest = recorded * (100 + RISE_PERCENT_MAX) / 100;
    let lowest = recorded * (100 - FALL_PERCENT_MAX) / 100;
    let change = 100.0 * (measured as f64 / recorded as f64 - 1.0);
    let summary =
        format!("a write takes {measured} instructions, {change:+.1} % from the recorded {recorded}");
    ensure!(
        measured <= highest,
        "{summary}, and the limit is {highest} (+{RISE_PERCENT_MAX} %). `cargo xtask instructions` shows where they \
         go. If the rise is intended, run `{RECORD_COMMAND}` and commit the new figure"
    );
    ensure!(
        measured >= lowest,
        "{summary}, which is below {lowest} (-{FALL_PERCENT_MAX} %). To keep the gain, run `{RECORD_COMMAND}` and commit \
         the new figure"
    );
    Ok(format!("{summary}; the limit is {highest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(architecture: &str, rustc: &str) -> Build {
        Build { architecture: architecture.to_owned(), rustc: rustc.to_owned() }
    }

    #[test]
    fn a_figure_may_rise_by_five_percent_and_fall_by_ten() {
        for (measured, passes) in [(899, false), (900, true), (1000, true), (1050, true), (1051, false)] {
            assert_eq!(check(measured, 1000).is_ok(), passes, "{measured}");
        }
        for (measured, limit) in [(1200, "1050"), (800, "900")] {
            let message = check(measured, 1000).expect_err("outside the limits").to_string();
            for part in [&measured.to_string(), "1000", limit, "`cargo xtask instructions --record`"] {
                assert!(message.contains(part), "{part} is not in: {message}");
            }
        }
    }

    #[test]
    fn each_build_has_its_own_figure() {
        let x86 = build("x86_64", "1.0.0");
        let arm = build("aarch64", "1.0.0");
        let mut records = Records(Vec::new());
        for (build, instructions) in [(&x86, 1), (&arm, 2), (&x86, 3)] {
            records.set(build.clone(), instructions);
        }
        assert_eq!((records.get(&x86).ok(), records.get(&arm).ok()), (Some(3), Some(2)));
        assert!(records.get(&build("riscv64", "1.0.0")).is_err());
        let newer = build("x86_64", "1.1.0");
        assert!(records.get(&newer).is_err());
        records.set(newer, 4);
        assert!(records.get(&x86).is_err());
    }
}

//! Builds programs for tests, each with one set of features, so that nothing is compiled twice.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::workspace::{cargo, root, static_target, target_directory};

/// A program or library that cargo built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Artifact {
    /// The directory of its package, in which its tests run.
    pub directory: PathBuf,
    /// The name of its target.
    pub name: String,
    pub kind: Kind,
    pub path: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Library,
    Binary,
    Test,
}

#[derive(Debug, Default)]
pub struct Artifacts(pub Vec<Artifact>);

impl Artifact {
    fn from_message(message: &Value) -> Option<Self> {
        let (kind, path) = match message["executable"].as_str() {
            Some(path) if message["profile"]["test"] == true => (Kind::Test, path),
            Some(path) => (Kind::Binary, path),
            None => (Kind::Library, message["filenames"][0].as_str()?),
        };
        let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        Some(Self {
            directory,
            name: message["target"]["name"].as_str()?.to_owned(),
            kind,
            path: path.into(),
        })
    }

    /// The command that runs its tests as cargo would.
    pub fn tests(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory).arg("--quiet");
        command
    }
}

impl Artifacts {
    /// Runs a cargo command that builds something. The compiler's messages go to standard error.
    ///
    /// # Errors
    /// If something does not compile.
    pub fn of(cargo: &mut Command) -> Result<Self> {
        cargo.args(["--message-format", "json-render-diagnostics"]);
        let mut child = cargo.stdout(Stdio::piped()).spawn().context("starting cargo")?;
        let mut artifacts = Vec::new();
        for line in BufReader::new(child.stdout.take().expect("stdout is piped")).lines() {
            let message: Value = serde_json::from_str(&line?).context("reading cargo's messages")?;
            artifacts.extend(Artifact::from_message(&message));
        }
        ensure!(child.wait()?.success(), "the workspace does not compile; the compiler's messages are above");
        Ok(Self(artifacts))
    }

    pub fn find(&self, kind: Kind, name: &str) -> Result<&Artifact> {
        let found = self.0.iter().find(|artifact| artifact.kind == kind && artifact.name == name);
        found.with_context(|| format!("cargo has not built {name}"))
    }
}

/// Builds targets of the workspace, given as cargo's arguments. One of them must be a test, because only then do dependencies get
/// the features that they have in `cargo test`.
pub fn build_for_tests(targets: &[&str]) -> Result<Artifacts> {
    Artifacts::of(cargo(&root()).args(["build", "--profile", "test", "--workspace"]).args(targets))
}

pub fn test_program(name: &str) -> Result<Artifact> {
    build_for_tests(&["--test", name])?.find(Kind::Test, name).cloned()
}

/// Builds the binary and the simulation in the profile `checked`. Either alone would give their dependencies other features.
pub fn build_checked() -> Result<Artifacts> {
    Artifacts::of(cargo(&root()).args([
        "build",
        "--profile",
        "checked",
        "--bin",
        "rivermark",
        "--test",
        "simulation",
    ]))
}

/// Where [`build_binary`] puts the binary.
pub fn binary() -> PathBuf {
    target_directory().join("static/rivermark")
}

/// Builds the binary for tests, with the C library linked into it as in packages and images. Cargo would compile everything again
/// for that, so the compiler alone links it from the libraries of [`build_checked`].
pub fn build_binary() -> Result<PathBuf> {
    let artifacts = build_checked()?;
    let library = artifacts.find(Kind::Library, "rivermark")?;
    let binary = binary();
    std::fs::create_dir_all(binary.with_file_name(""))?;
    let mut compiler = Command::new("rustc");
    compiler.args(["--edition", "2024", "--extern", &format!("rivermark={}", library.path.display())]);
    // Cargo gives each library a directory of its own.
    for dependency in artifacts.0.iter().filter(|artifact| artifact.kind == Kind::Library) {
        compiler.arg("-L").arg(dependency.path.with_file_name(""));
    }
    compiler.args(static_target().map(|_| "-Ctarget-feature=+crt-static"));
    compiler.arg("-o").arg(&binary).arg("src/main.rs").current_dir(&library.directory);
    ensure!(
        compiler.status()?.success(),
        "cannot link the binary statically, which needs the C library's libc.a"
    );
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_library_its_tests_and_its_binary_are_told_apart() {
        let message = |executable: Option<&str>, is_test: bool| {
            json!({
                "manifest_path": "/w/cli/Cargo.toml",
                "target": { "name": "rivermark" },
                "profile": { "test": is_test },
                "filenames": [executable.unwrap_or("/t/librivermark.rlib")],
                "executable": executable,
            })
        };
        let messages = [
            message(None, false),
            message(Some("/t/rivermark-1"), true),
            message(Some("/t/rivermark"), false),
            json!({ "reason": "build-finished" }),
        ];
        let built = Artifacts(messages.iter().filter_map(Artifact::from_message).collect());
        let paths = [Kind::Library, Kind::Test, Kind::Binary]
            .map(|kind| built.find(kind, "rivermark").expect("built").path.to_str());
        assert_eq!(paths, ["/t/librivermark.rlib", "/t/rivermark-1", "/t/rivermark"].map(Some));
        assert!(built.find(Kind::Test, "quick").is_err());
    }
}

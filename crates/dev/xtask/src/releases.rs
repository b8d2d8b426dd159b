//! `cargo xtask releases` builds earlier releases from their commits, for the upgrade tests.
//!
//! Each directory in `tests/released` is named after the commit of a release. Its executable appears as
//! `target/releases/COMMIT/rivermark` only when it is complete, so a build that exists is never repeated.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::workspace::{release_directory, remove_directory, root, static_cargo, target_directory};

/// Names a directory that the tests use instead of `target/releases`.
const VARIABLE: &str = "RIVERMARK_RELEASES";
const PROGRAM: &str = "rivermark";

struct Releases {
    repository: PathBuf,
    /// Has a subdirectory for each release that was built.
    builds: PathBuf,
}

/// Builds the releases that are not built yet.
///
/// # Errors
/// If the repository lacks the commit of a release, or a build fails.
pub fn run() -> Result<()> {
    Releases::of_workspace().build_missing()
}

/// # Errors
/// If the upgrade tests lack the build of a release.
pub fn require() -> Result<()> {
    Releases::of_workspace().require(std::env::var_os(VARIABLE).as_deref())
}

impl Releases {
    fn of_workspace() -> Self {
        Self { repository: root(), builds: target_directory().join("releases") }
    }

    fn executable(&self, commit: &str) -> PathBuf {
        self.builds.join(commit).join(PROGRAM)
    }

    /// The commits of the releases that are not built yet.
    fn missing(&self) -> Result<Vec<String>> {
        let recorded = self.repository.join("tests/released");
        let mut commits = Vec::new();
        for entry in fs::read_dir(&recorded).with_context(|| format!("reading {}", recorded.display()))? {
            let entry = entry?;
            let commit = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() && !self.executable(&commit).is_file() {
                commits.push(commit);
            }
        }
        commits.sort();
        Ok(commits)
    }

    /// If the variable is set, the tests themselves say which build is missing there.
    fn require(&self, variable: Option<&OsStr>) -> Result<()> {
        if variable.is_none_or(OsStr::is_empty) {
            let missing = self.missing()?;
            ensure!(missing.is_empty(), "no build of {}: run `cargo xtask releases`", missing.join(", "));
        }
        Ok(())
    }

    fn build_missing(&self) -> Result<()> {
        let missing = self.missing()?;
        // Before the first build, which takes a long time.
        for commit in &missing {
            self.require_commit(commit)?;
        }
        for commit in &missing {
            println!("=== building release {commit}");
            self.build(commit).with_context(|| format!("cannot build release {commit}"))?;
        }
        println!("all releases are built in {}", self.builds.display());
        Ok(())
    }

    fn require_commit(&self, commit: &str) -> Result<()> {
        let is_shallow = output(git(&self.repository).args(["rev-parse", "--is-shallow-repository"]))
            .context("releases are built from their commits, which needs a git clone")?;
        if output(git(&self.repository).args(["cat-file", "-e", &format!("{commit}^{{commit}}")])).is_ok() {
            return Ok(());
        }
        if is_shallow.trim() == "true" {
            bail!("commit {commit} is not in this shallow clone: run `git fetch --unshallow` and try again");
        }
        bail!("commit {commit} is not in this repository: fetch it from the upstream repository")
    }

    fn build(&self, commit: &str) -> Result<()> {
        // Releases cannot share cargo's output: exported files have their commit's time, so cargo would take
        // the crates of one release for up to date in the next. After a failure it stays, for the next attempt.
        let scratch = self.builds.join(commit).join("build");
        let source = scratch.join("source");
        let target = scratch.join("target");
        self.export(commit, &source)?;
        let mut command = static_cargo(&source, &[]);
        command.args(["build", "--release", "--locked", "--bin", PROGRAM, "--target-dir"]).arg(&target);
        ensure!(
            command.status().context("starting cargo")?.success(),
            "cargo failed in {}",
            source.display()
        );
        fs::rename(release_directory(target).join(PROGRAM), self.executable(commit))?;
        remove_directory(&scratch)
    }

    /// Writes the files of a commit into a directory. Unlike a worktree, this leaves no trace in `.git`.
    fn export(&self, commit: &str, directory: &Path) -> Result<()> {
        remove_directory(directory)?;
        fs::create_dir_all(directory)?;
        let archive = directory.with_extension("tar");
        output(git(&self.repository).args(["archive", "--output"]).arg(&archive).arg(commit))?;
        output(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(directory))?;
        Ok(())
    }
}

fn git(repository: &Path) -> Command {
    let mut command = Command::new("git");
    // Git sets these for hooks, and they would take precedence over the directory.
    command.current_dir(repository).env_remove("GIT_DIR").env_remove("GIT_WORK_TREE");
    command.env_remove("GIT_INDEX_FILE");
    command
}

/// The standard output of a command that must succeed.
fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {}", command.get_program().display()))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} failed: {}", command.get_program().display(), stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A temporary repository with a tiny program. As in the real one, builds go below its workspace.
    struct TestRepository(Releases);

    impl TestRepository {
        fn new(name: &str) -> Self {
            let repository = std::env::temp_dir().join(format!("rivermark-{name}-{}", std::process::id()));
            fs::create_dir_all(repository.join("tests/released")).expect("created");
            let this = Self(Releases { builds: repository.join("target/releases"), repository });
            this.git(&["init"]);
            this
        }

        fn git(&self, arguments: &[&str]) -> String {
            let mut command = git(&self.0.repository);
            command.env("GIT_CONFIG_GLOBAL", "/dev/null");
            command.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
            output(command.args(arguments)).expect("git succeeds").trim().to_owned()
        }

        /// Commits version 1.0.0 of a program that prints `text`, and records the commit as a release.
        fn release(&self, text: &str, locked_version: &str) -> String {
            let package = |version| format!("name = \"{PROGRAM}\"\nversion = \"{version}\"\n");
            let binary = format!("[[bin]]\nname = \"{PROGRAM}\"\npath = \"main.rs\"\n");
            let manifest =
                format!("[workspace]\n[package]\nedition = \"2024\"\n{}{binary}", package("1.0.0"));
            for (file, contents) in [
                ("Cargo.toml", manifest),
                ("Cargo.lock", format!("version = 4\n[[package]]\n{}", package(locked_version))),
                ("main.rs", format!("fn main() {{ print!({text:?}) }}")),
            ] {
                fs::write(self.0.repository.join(file), contents).expect("written");
                self.git(&["add", file]);
            }
            self.git(&["commit", "-m", text]);
            let commit = self.git(&["rev-parse", "--short", "HEAD"]);
            fs::create_dir(self.0.repository.join("tests/released").join(&commit)).expect("created");
            commit
        }
    }

    impl Drop for TestRepository {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0.repository);
        }
    }

    fn build_error(releases: &Releases) -> String {
        format!("{:#}", releases.build_missing().expect_err("the build fails"))
    }

    #[test]
    fn each_release_is_built_once_from_its_own_commit() {
        let repository = TestRepository::new("releases-built");
        let releases = &repository.0;
        let commits = ["first", "second"].map(|text| (repository.release(text, "1.0.0"), text));
        fs::write(releases.repository.join("main.rs"), "uncommitted").expect("written");
        releases.build_missing().expect("built");
        for (commit, text) in &commits {
            assert_eq!(output(&mut Command::new(releases.executable(commit))).expect("it runs"), *text);
            let files = fs::read_dir(releases.builds.join(commit)).expect("it exists").count();
            assert_eq!(files, 1, "only the executable stays");
        }
        releases.require(None).expect("all are built");
        let first = releases.executable(&commits[0].0);
        fs::write(&first, "kept").expect("written");
        releases.build_missing().expect("nothing to build");
        assert_eq!(fs::read(first).expect("it exists"), b"kept");
    }

    #[test]
    fn a_release_is_not_built_with_other_versions_than_it_locked() {
        let repository = TestRepository::new("releases-locked");
        let commit = repository.release("outdated lock file", "0.9.0");
        let error = build_error(&repository.0);
        assert!(error.starts_with(&format!("cannot build release {commit}: cargo failed")), "{error}");
        assert_eq!(repository.0.missing().expect("listed"), [commit]);
    }

    #[test]
    fn a_missing_commit_is_reported_with_its_remedy_before_any_build() {
        let repository = TestRepository::new("releases-shallow");
        let commits = ["first", "second"].map(|text| repository.release(text, "1.0.0"));
        let origin = &repository.0.repository;
        repository.git(&["clone", "--depth", "1", &format!("file://{}", origin.display()), "clone"]);
        let clone = Releases { repository: origin.join("clone"), builds: origin.join("clone/target") };
        for commit in &commits {
            fs::create_dir_all(clone.repository.join("tests/released").join(commit)).expect("created");
        }
        let error = build_error(&clone);
        assert!(error.contains(&commits[0]) && error.contains("git fetch --unshallow"), "{error}");

        fs::create_dir(origin.join("tests/released/fffffff")).expect("created");
        let error = build_error(&repository.0);
        assert!(error.starts_with("commit fffffff is not in this repository"), "{error}");
        assert!(!clone.builds.exists() && !repository.0.builds.exists());
    }

    #[test]
    fn missing_builds_are_reported_unless_the_variable_names_others() {
        let repository = TestRepository::new("releases-missing");
        let commit = repository.release("first", "1.0.0");
        let missing = Some(format!("no build of {commit}: run `cargo xtask releases`"));
        for (variable, expected) in [(None, &missing), (Some(""), &missing), (Some("/no/builds"), &None)] {
            let error = repository.0.require(variable.map(OsStr::new)).err();
            assert_eq!(&error.map(|error| error.to_string()), expected, "{variable:?}");
        }
    }
}

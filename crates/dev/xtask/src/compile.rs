//! One build for all steps of `cargo xtask test`: every crate is compiled once, and linted as it is compiled.
//!
//! `clippy-driver`, the compiler that lints, also generates code. `cargo clippy` only checks, and would check
//! every dependency again beside the build that the tests need.
//!
//! Test programs are not optimised, only the libraries that they link: optimising them would take longer than
//! running them. Cargo has no setting for this, because a library and its own tests share one profile. So
//! cargo is made to call this program in place of the compiler.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::workspace::cargo;

/// Set when cargo calls this program in place of the compiler; holds the path of the real one.
const COMPILER_VARIABLE: &str = "RIVERMARK_XTASK_COMPILER";

/// If cargo called this program in place of the compiler, becomes the compiler. Returns only if it was not
/// called that way, or if that fails.
pub fn wrap_compiler() -> Result<()> {
    let Some(compiler) = std::env::var_os(COMPILER_VARIABLE) else { return Ok(()) };
    let arguments = arguments_for(std::env::args_os().skip(1).collect());
    Err(Command::new(&compiler).args(arguments).exec())
        .with_context(|| format!("starting {}", compiler.display()))
}

fn arguments_for(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.iter().any(|argument| argument == "--test") {
        for argument in arguments.iter_mut().filter(|argument| *argument == "opt-level=1") {
            *argument = "opt-level=0".into();
        }
    }
    arguments
}

/// A test program that cargo built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestProgram {
    /// The directory of its package, in which its tests run.
    pub directory: PathBuf,
    /// The name of the package's directory, followed by the target's name if that differs: `stream`, `stream
    /// model`.
    pub name: String,
    pub executable: PathBuf,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct BuildOutput {
    /// Sorted by name.
    pub tests: Vec<TestProgram>,
    /// The number of compiler and lint warnings.
    pub warnings: usize,
    /// The warnings and errors, as the compiler printed them.
    pub diagnostics: String,
}

impl BuildOutput {
    pub fn extend(&mut self, other: Self) {
        self.tests.extend(other.tests);
        self.warnings += other.warnings;
        self.diagnostics += &other.diagnostics;
    }

    pub fn test(&self, name: &str) -> Option<&TestProgram> {
        self.tests.iter().find(|test| test.name == name)
    }

    /// Records a message from cargo, and returns its human-readable diagnostic, if any.
    fn record(&mut self, message: &Value) -> Option<String> {
        if message["reason"] == "compiler-message" {
            self.warnings += usize::from(message["message"]["level"] == "warning");
            let text = message["message"]["rendered"].as_str()?;
            self.diagnostics += text;
            return Some(text.to_owned());
        }
        let executable = message["executable"].as_str()?;
        if message["profile"]["test"] == true {
            let directory = Path::new(message["manifest_path"].as_str()?).parent()?;
            let package = directory.file_name()?.to_str()?;
            let target = message["target"]["name"].as_str()?;
            let is_own = message["target"]["kind"][0] == "lib" || target == package || target == "rivermark";
            let name = if is_own { package.to_owned() } else { format!("{package} {target}") };
            let executable = executable.into();
            self.tests.push(TestProgram { directory: directory.to_owned(), name, executable });
        }
        None
    }
}

/// Builds and lints targets of the package or workspace in a directory. `targets` are cargo's own arguments,
/// such as `--workspace --test tidy`.
///
/// # Errors
/// If something does not compile. The error has the messages of the compiler and of cargo.
pub fn build_and_lint(directory: &Path, targets: &[&str]) -> Result<BuildOutput> {
    let mut command = cargo(directory);
    command.args(["build", "--message-format", "json-diagnostic-rendered-ansi"]).args(targets);
    command.env("RUSTC_WORKSPACE_WRAPPER", std::env::current_exe()?);
    command.env(COMPILER_VARIABLE, clippy_driver(directory)?);
    if std::env::var_os("CI").is_some() {
        // CI never builds on top of this, and nobody debugs there. A panic names its line anyway.
        command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_CODEGEN_UNITS", "2");
        command.env("CARGO_PROFILE_DEV_DEBUG", "0");
    }
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("starting cargo")?;
    let stderr = child.stderr.take().expect("stderr is piped");
    let cargo_errors = std::thread::spawn(|| echo_and_keep_errors(stderr));
    let mut built = BuildOutput::default();
    for line in BufReader::new(child.stdout.take().expect("stdout is piped")).lines() {
        let message: Value = serde_json::from_str(&line?).context("reading cargo's messages")?;
        if let Some(text) = built.record(&message) {
            eprint!("{text}");
        }
    }
    let cargo_errors = cargo_errors.join().unwrap_or_default();
    if !child.wait()?.success() {
        bail!("{}{cargo_errors}the workspace does not compile", built.diagnostics);
    }
    built.tests.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(built)
}

/// Prints cargo's own output as it arrives, and returns it from the first error on. A broken manifest or build script is
/// reported only there.
fn echo_and_keep_errors(stderr: impl Read) -> String {
    let lines = BufReader::new(stderr).split(b'\n').map_while(Result::ok);
    lines
        .map(|line| format!("{}\n", String::from_utf8_lossy(&line)))
        .inspect(|line| eprint!("{line}"))
        .skip_while(|line| !line.contains("error:") && !line.contains("error\x1b"))
        .collect()
}

/// The command that runs a test program as cargo would.
pub fn run_tests(program: &TestProgram) -> Command {
    let mut command = Command::new(&program.executable);
    command.current_dir(&program.directory).env("CARGO_MANIFEST_DIR", &program.directory).arg("--quiet");
    command
}

fn clippy_driver(directory: &Path) -> Result<PathBuf> {
    let found = Command::new("rustc").args(["--print", "sysroot"]).current_dir(directory).output()?;
    let compiler = Path::new(String::from_utf8(found.stdout)?.trim()).join("bin/clippy-driver");
    if !compiler.is_file() {
        bail!("clippy is missing: `rustup component add clippy` installs it");
    }
    Ok(compiler)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_tests_are_not_optimised() {
        let after = |line: &str| {
            let arguments = arguments_for(line.split(' ').map(OsString::from).collect());
            arguments.join(" ".as_ref()).into_string().expect("as it was")
        };
        assert_eq!(after("rustc -C opt-level=1 --test"), "rustc -C opt-level=0 --test");
        assert_eq!(after("rustc -C opt-level=1"), "rustc -C opt-level=1");
    }

    #[test]
    fn cargo_errors_are_kept_without_progress_lines() {
        let error = "error: failed to run custom build command\n\nCaused by:\n  no linker\n";
        let stderr = format!("   Compiling thiserror v2.0.0\n{error}");
        assert_eq!(echo_and_keep_errors(stderr.as_bytes()), error);
    }

    #[test]
    fn test_programs_and_warnings_are_collected_from_cargo_messages() {
        let artifact = |package: &str, kind: &str, target: &str, is_test: bool| {
            json!({
                "reason": "compiler-artifact",
                "manifest_path": format!("/w/{package}/Cargo.toml"),
                "target": { "kind": [kind], "name": target },
                "profile": { "test": is_test },
                "executable": format!("/t/{target}"),
            })
        };
        let mut built = BuildOutput::default();
        for message in [
            artifact("stream", "lib", "rivermark_stream", true),
            artifact("stream", "test", "model", true),
            artifact("server", "bin", "rivermark", false),
        ] {
            assert_eq!(built.record(&message), None);
        }
        let warning =
            json!({ "reason": "compiler-message", "message": { "level": "warning", "rendered": "unused" } });
        assert_eq!(built.record(&warning).as_deref(), Some("unused"));
        assert_eq!((built.warnings, built.diagnostics.as_str()), (1, "unused"));
        let names: Vec<&str> = built.tests.iter().map(|test| test.name.as_str()).collect();
        assert_eq!(names, ["stream", "stream model"]);
        assert_eq!(built.test("stream model").expect("found").executable, Path::new("/t/model"));
    }
}

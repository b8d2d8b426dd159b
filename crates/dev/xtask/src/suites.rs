//! `cargo xtask clients` runs the test suites of client libraries against a cluster. What runs, and what cannot
//! pass, is in `tests/clients/suites`. `cargo xtask setup` downloads the suites themselves.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::compile::build_binary;
use crate::tools::{MORE_SUITE_SOURCES, PYTHON, SUITE_PACKAGES, SUITE_SOURCES, require};
use crate::workspace::root;

#[derive(Args)]
pub struct ClientsArguments {
    /// The program to test; by default, it is built for tests.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Run only the tests that are part of `cargo xtask test`.
    #[arg(long)]
    quick: bool,
    /// Run only the suites of these libraries: redis-py, coredis, redis-rs, fred.
    #[arg(value_name = "LIBRARY", conflicts_with = "quick")]
    libraries: Vec<String>,
}

/// Runs the suites and prints for each library how many tests passed, failed, and were left out.
///
/// # Errors
/// If a test failed that should pass, or passed that is listed as one that cannot.
pub fn run(arguments: &ClientsArguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => binary.canonicalize()?,
        None => build_binary()?,
    };
    let mut command = command(&binary)?;
    if arguments.quick {
        command.arg("--quick");
    } else {
        require(&[MORE_SUITE_SOURCES])?;
        command.args(arguments.libraries.iter().map(|library| format!("--library={library}")));
    }
    ensure!(command.status()?.success(), "the test suites of the client libraries had unexpected results");
    Ok(())
}

/// The command that runs suites.
///
/// # Errors
/// If what the quick part needs is not installed.
pub fn command(binary: &Path) -> Result<Command> {
    require(&[PYTHON, SUITE_PACKAGES, SUITE_SOURCES])?;
    let packages = SUITE_PACKAGES.directory();
    let mut command = Command::new(PYTHON.path());
    command.arg(root().join("tests/clients/suites/run.py")).arg(packages.with_file_name(""));
    command.env("RIVERMARK_BIN", binary).env("PYTHONPATH", &packages).env("PYTHONDONTWRITEBYTECODE", "1");
    Ok(command)
}

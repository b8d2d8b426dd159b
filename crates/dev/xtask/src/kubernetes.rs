//! The tests of the Helm chart: rendering in `cargo xtask test`, and a real control plane in `cargo xtask kubernetes`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::compile::build_binary;
use crate::tools::{self, CONTROL_PLANE, HELM, IPROUTE, OPENSSL, PYTHON_KUBERNETES, require};
use crate::workspace::root;

#[derive(Args)]
pub struct KubernetesArguments {
    /// The program that the pods run, instead of the development build. It must be linked statically.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Passed on to pytest.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// # Errors
/// A program is missing or cannot be built, or a test fails.
pub fn run(arguments: &KubernetesArguments) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "the pods need namespaces of their own: run this as root");
    require(&[IPROUTE, CONTROL_PLANE])?;
    let binary = arguments.binary.clone().map_or_else(build_binary, Ok)?;
    let mut story = python(&std::path::absolute(binary)?)?;
    ensure!(story.arg("story.py").args(&arguments.rest).status()?.success(), "the chart's tests failed");
    Ok(())
}

/// The command that renders and validates the chart.
///
/// # Errors
/// If a tool is missing.
pub fn rendering_tests(binary: &Path) -> Result<Command> {
    let mut command = python(binary)?;
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "test_chart.py"]);
    Ok(command)
}

fn python(binary: &Path) -> Result<Command> {
    require(&[HELM, OPENSSL, PYTHON_KUBERNETES])?;
    let mut command = Command::new(PYTHON_KUBERNETES.path());
    command.env("RIVERMARK_BIN", binary).env("RIVERMARK_TEST_TOOLS", tools::directory());
    command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(root().join("tests/kubernetes"));
    Ok(command)
}

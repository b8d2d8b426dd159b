//! The tests of the Helm chart: how it renders, and how it runs on a real Kubernetes.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::compile::build_binary;
use crate::releases;
use crate::tools::{
    self, HELM, IPROUTE, KUBERNETES, OPENSSL, PROMTOOL, PYTHON_KUBERNETES, SEAWEEDFS, require,
};
use crate::workspace::root;

#[derive(Args)]
pub struct KubernetesArguments {
    /// The program that the pods run, instead of the development build.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Passed on to pytest.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// # Errors
/// A program is missing or cannot be built, or a test fails.
pub fn run(arguments: &KubernetesArguments) -> Result<()> {
    require_for_story()?;
    let binary = arguments.binary.clone().map_or_else(build_binary, Ok)?;
    let mut story = story(&std::path::absolute(binary)?)?;
    ensure!(story.args(&arguments.rest).status()?.success(), "the chart's tests failed");
    Ok(())
}

/// The story itself checks what it needs from the kernel.
///
/// # Errors
/// If a tool or the previous release is missing.
pub fn require_for_story() -> Result<()> {
    require(&[&KUBERNETES[..], &[HELM, IPROUTE, OPENSSL, PYTHON_KUBERNETES, SEAWEEDFS]].concat())?;
    releases::require()
}

/// The command that starts a Kubernetes, and runs the chart on it.
///
/// # Errors
/// If a tool is missing.
pub fn story(binary: &Path) -> Result<Command> {
    let mut command = python(binary)?;
    command.arg("story.py");
    Ok(command)
}

/// The command that renders and validates the chart.
///
/// # Errors
/// If a tool is missing.
pub fn rendering_tests(binary: &Path) -> Result<Command> {
    require(&[PROMTOOL])?;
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

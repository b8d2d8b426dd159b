//! The tests of the Helm chart: rendering in `cargo xtask test`, and a real control plane in `cargo xtask kubernetes`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Error, Result, ensure};
use clap::Args;

use crate::prerequisites::{ensure_conda_package, ensure_debian_package, ensure_python, succeeds};
use crate::workspace::{Profile, build, root, target_directory};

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
/// A program cannot be built or installed, or a test fails.
pub fn run(arguments: &KubernetesArguments) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "the pods need namespaces of their own: run this as root");
    ensure_debian_package("ip", "iproute2", || succeeds("ip", &["-V"])).map_err(Error::msg)?;
    let binary = arguments.binary.clone().map_or_else(|| build(Profile::Dev, "rivermark"), Ok)?;
    let mut story = python(&std::path::absolute(binary)?).map_err(Error::msg)?;
    ensure!(story.arg("story.py").args(&arguments.rest).status()?.success(), "the chart's tests failed");
    Ok(())
}

/// The command that renders and validates the chart.
///
/// # Errors
/// Why it cannot run here, as a sentence for the report.
pub fn rendering_tests(binary: &Path) -> Result<Command, String> {
    let mut command = python(binary)?;
    command.args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "test_chart.py"]);
    Ok(command)
}

fn python(binary: &Path) -> Result<Command, String> {
    let (directory, conda) = (root().join("tests/kubernetes"), target_directory().join("conda"));
    ensure_conda_package(&conda, "kubernetes-helm", "helm")?;
    let environment = target_directory().join("python-kubernetes");
    let mut command = Command::new(ensure_python(&environment, &directory.join("requirements.txt"))?);
    command.env("RIVERMARK_BIN", binary).env("RIVERMARK_TEST_CONDA", conda);
    command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(directory);
    Ok(command)
}

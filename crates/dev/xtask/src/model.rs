//! `cargo xtask model` checks every order of events, within bounds, in a shard whose nodes lose their disks.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::workspace::{root, target_directory};

#[derive(Args)]
pub struct ModelArguments {
    /// Run only searches whose name contains one of these words.
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    /// Run only searches that take seconds.
    #[arg(long, conflicts_with = "long")]
    quick: bool,
    /// Also run searches that take minutes and a gigabyte of memory each.
    #[arg(long)]
    long: bool,
}

/// Builds the model and runs it.
///
/// # Errors
/// If the model does not compile, or a search has an unexpected result.
pub fn run(arguments: &ModelArguments) -> Result<()> {
    let mut command = Command::new(build()?);
    command.args(arguments.quick.then_some("--quick")).args(arguments.long.then_some("--long"));
    if !command.args(&arguments.words).status()?.success() {
        bail!("a search had an unexpected result");
    }
    Ok(())
}

/// The model needs no library, so the compiler alone can build it, optimised, within seconds.
fn build() -> Result<PathBuf> {
    let directory = target_directory().join("model");
    std::fs::create_dir_all(&directory)?;
    let program = directory.join("rivermark-model");
    let mut compiler = Command::new("rustc");
    compiler.args(["--edition", "2024", "-O", "-o"]).arg(&program).arg(root().join("chaos/model/main.rs"));
    if !compiler.status()?.success() {
        bail!("the model does not compile");
    }
    Ok(program)
}

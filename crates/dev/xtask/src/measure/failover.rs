//! `cargo xtask failover` measures how long clients of the surviving nodes wait when a leader dies, leaves or
//! loses its disk.

use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::workspace::{Profile, build, target_directory};

#[derive(Args)]
pub struct FailoverArguments {
    /// Trials of each kind of failover.
    #[arg(long, default_value_t = 20)]
    trials: usize,
    /// Passed on to `rivermark-failover`: `-- --help` lists its options.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Builds the server and `rivermark-failover`, and runs the measurement.
///
/// # Errors
/// If a build fails, a client got an error, or an entry was lost or duplicated.
pub fn run(arguments: &FailoverArguments) -> Result<()> {
    let binary = build(Profile::Release, "rivermark")?;
    let mut runner = Command::new(build(Profile::Dev, "rivermark-failover")?);
    runner
        .arg("--out")
        .arg(target_directory().join("failover.json"))
        .args(["--trials", &arguments.trials.to_string()]);
    if !runner.args(&arguments.rest).env("RIVERMARK_BIN", binary).status()?.success() {
        bail!("the failover measurement failed");
    }
    Ok(())
}

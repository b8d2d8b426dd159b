//! `cargo xtask chaos` injects faults into real processes under load, and checks the history with the oracle.

use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::compile::{Kind, build_binary, build_for_tests};
use crate::image::{self, ImageArguments, ImageProfile, has_compose, has_container_engine};
use crate::tools::{IPROUTE, NFTABLES, require};
use crate::workspace::target_directory;

/// Differs from the name of any image that the user may have built.
const IMAGE: &str = "rivermark-chaos";
const RUNNER: &str = "rivermark-containers";
/// Leaves the usual ports to a `rivermark dev` or a Redis that may be running.
const PORT: &str = "7379";

#[derive(Args)]
pub struct ChaosArguments {
    /// How long to inject faults.
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// Repeat the faults of another run; without a seed they are random.
    #[arg(long)]
    seed: Option<u64>,
    /// Run `rivermark chaos --faults all` even where containers would work.
    #[arg(long)]
    processes: bool,
}

/// Builds the server and runs the chaos test: on containers if there is an engine and this process may
/// mount file systems, otherwise on local processes.
///
/// # Errors
/// If a build fails, or the run found a violation or was inconclusive.
pub fn run(arguments: &ChaosArguments) -> Result<()> {
    let out = target_directory().join("chaos");
    let seed = arguments.seed.into_iter().flat_map(|seed| ["--seed".to_owned(), seed.to_string()]);
    let mut runner;
    if arguments.processes || !containers_can_be_tested() {
        runner = Command::new(build_binary()?);
        runner.args(["chaos", "--faults", "all", "--duration", &format!("{}m", arguments.minutes)]);
        runner.args(["--port", PORT]).arg("--report").arg(out.join("report.html")).arg("--data-dir");
    } else {
        image::run(&ImageArguments { tag: IMAGE.to_owned(), profile: ImageProfile::Dev, binary: None })?;
        let built = build_for_tests(&["--bin", RUNNER, "--test", "quick"])?;
        runner = Command::new(&built.find(Kind::Binary, RUNNER)?.path);
        runner.args(["--image", IMAGE, "--minutes", &arguments.minutes.to_string(), "--out"]);
    }
    runner.arg(out).args(seed);
    if !runner.status()?.success() {
        bail!("the chaos run failed");
    }
    Ok(())
}

fn containers_can_be_tested() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    let missing = match require(&[NFTABLES, IPROUTE]) {
        Err(reason) => Some(reason.to_string()),
        Ok(()) if !is_root => Some("mounting file systems and filtering packets need root".to_owned()),
        Ok(()) if !has_container_engine() || !has_compose() => {
            Some("there is no container engine with docker-compose".to_owned())
        }
        Ok(()) => None,
    };
    if let Some(reason) = &missing {
        println!("testing local processes instead of containers: {reason}");
    }
    missing.is_none()
}

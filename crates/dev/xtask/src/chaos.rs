//! `cargo xtask chaos` injects faults into real processes under load, and the oracle judges the result.

use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::image::{self, ImageArguments, ImageProfile, compose_is_there, engine_is_there};
use crate::prerequisites::{ensure_debian_package, ensure_debian_program, succeeds};
use crate::workspace::{Profile, build, built, target_directory};

/// Named apart from any image that the user may have built.
const IMAGE: &str = "rivermark-chaos";

#[derive(Args)]
pub struct ChaosArguments {
    /// How long to inject faults.
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// Repeat the faults of another run; without a seed they are random.
    #[arg(long)]
    seed: Option<u64>,
    /// Test local processes even where containers would work: fewer faults, but nothing to install.
    #[arg(long)]
    processes: bool,
}

/// Builds what is to be tested and runs the rig: on containers if there is an engine and this process may
/// mount file systems, otherwise on local processes.
///
/// # Errors
/// If a build fails, or the run found a violation or was inconclusive.
pub fn run(arguments: &ChaosArguments) -> Result<()> {
    let mut rig = Command::new(build(Profile::Dev, "rivermark-chaos")?);
    rig.arg("--out")
        .arg(target_directory().join("chaos"))
        .args(["--minutes", &arguments.minutes.to_string()]);
    if let Some(seed) = arguments.seed {
        rig.args(["--seed", &seed.to_string()]);
    }
    if arguments.processes || !containers_can_be_tested() {
        rig.env("RIVERMARK_BIN", built(Profile::Dev, "rivermark"));
    } else {
        image::run(&ImageArguments { tag: IMAGE.to_owned(), profile: ImageProfile::Dev, binary: None })?;
        rig.args(["--image", IMAGE]);
    }
    if !rig.status()?.success() {
        bail!("the run did not pass");
    }
    Ok(())
}

fn containers_can_be_tested() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    let tc = || ensure_debian_package("tc", "iproute2", || succeeds("tc", &["-Version"]));
    let tools = ensure_debian_program("nft", "nftables").and_then(|()| tc());
    let missing = match tools {
        Err(reason) => Some(reason),
        Ok(()) if !is_root => Some("mounting file systems and filtering packets need root".to_owned()),
        Ok(()) if !engine_is_there() || !compose_is_there() => {
            Some("there is no container engine with docker-compose".to_owned())
        }
        Ok(()) => None,
    };
    if let Some(reason) = &missing {
        println!("testing local processes, as {reason}");
    }
    missing.is_none()
}

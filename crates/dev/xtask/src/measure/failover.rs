//! `cargo xtask failover` measures how long clients of the surviving nodes wait when a leader dies, leaves or
//! loses its disk. It drives a run of `rivermark chaos` for each fault, and sums up their reports.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

use crate::workspace::{build_release, target_directory};

const NODES: usize = 3;
/// Load before each fault and during it.
const LOAD_TIME: Duration = Duration::from_millis(1500);
const LEADER_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args)]
pub struct FailoverArguments {
    /// Trials of each fault.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    trials: u16,
    /// Faults of `rivermark chaos inject`.
    #[arg(long, value_delimiter = ',', default_value = "kill,restart,transfer-leader,add-node,lost-disk")]
    faults: Vec<String>,
    /// The port of the first node.
    #[arg(long, default_value_t = 7379)]
    port: u16,
    /// Measure this program instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
}

/// Builds the server and runs the measurement. The reports are kept in `target/failover`.
///
/// # Errors
/// If the build fails, a client of another node got an error, or Rivermark broke a promise.
pub fn run(arguments: &FailoverArguments) -> Result<()> {
    let binary = arguments.binary.clone().map_or_else(build_release, Ok)?;
    let mut rows = Vec::new();
    let mut failed = 0;
    for fault in &arguments.faults {
        let report = measure(&binary, fault, arguments)?;
        let trials = report["faults"].as_array().context("the report has no faults")?;
        let of_trials = |name: &str| {
            trials.iter().filter_map(|trial| trial["other_nodes"][name].as_u64()).collect::<Vec<_>>()
        };
        let mut waits = of_trials("longest_wait_ms");
        let errors = of_trials("failed").iter().sum::<u64>();
        waits.sort_unstable();
        rows.push(format!(
            "{fault:<16} {:>6} {:>6} {errors:>6}",
            waits[(waits.len() - 1) / 2],
            waits[waits.len() - 1]
        ));
        failed += errors;
    }
    println!("\nThe longest wait for a reply from the other nodes, in ms, over {} trials:", arguments.trials);
    println!("{:<16} {:>6} {:>6} {:>6}\n{}", "fault", "median", "worst", "errors", rows.join("\n"));
    ensure!(failed == 0, "{failed} commands failed at nodes that no fault had hit");
    Ok(())
}

fn measure(binary: &Path, fault: &str, arguments: &FailoverArguments) -> Result<Value> {
    let chaos = |words: &[&str]| {
        let mut command = Command::new(binary);
        command.arg("chaos").args(words).args(["--port", &arguments.port.to_string()]).stdout(Stdio::null());
        command
    };
    let control = |words: &[&str]| {
        ensure!(chaos(words).status()?.success(), "`rivermark chaos {}` failed", words.join(" "));
        Ok(())
    };
    let report = target_directory().join("failover").join(format!("{fault}.json"));
    let mut run = chaos(&["--faults", "none"]).arg("--json").arg(&report).stdout(Stdio::inherit()).spawn()?;
    let trials = (0..usize::from(arguments.trials)).try_for_each(|trial| {
        let node = (trial % NODES + 1).to_string();
        control(&["heal"])?;
        wait_until_all_lead(binary, arguments.port)?;
        sleep(LOAD_TIME);
        let words = ["inject", fault, "--node", &node];
        control(&words[..if fault == "add-node" { 2 } else { 4 }])?;
        sleep(LOAD_TIME);
        anyhow::Ok(())
    });
    let stopped = control(&["stop"]);
    run.wait()?;
    trials.and(stopped)?;
    Ok(serde_json::from_slice(&std::fs::read(report)?)?)
}

/// Leadership returns to the preferred nodes once the cluster has been stable for a while.
fn wait_until_all_lead(binary: &Path, port: u16) -> Result<()> {
    let address = format!("127.0.0.1:{}", port + 2000);
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let output = Command::new(binary)
            .args(["cluster", "status", "--format", "json", "--address", &address])
            .output()?;
        let status: Value =
            serde_json::from_slice(&output.stdout).context("cannot read the cluster's status")?;
        let shards = status["shards"].as_array().context("the status has no shards")?;
        if (1..=NODES).all(|node| shards.iter().any(|shard| shard["id"] != 0 && shard["leader"] == node)) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "timed out waiting for every node to lead a shard");
        sleep(Duration::from_millis(250));
    }
}

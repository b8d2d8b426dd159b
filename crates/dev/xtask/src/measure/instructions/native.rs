//! Counts that valgrind would distort, because it runs one thread at a time: they come from a run without it.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use super::cluster::{PORT, start};
use super::load::{Load, NODES, Shape};
use crate::measure::leaders::{sleep, wait_for_balance};
use crate::measure::process::Process;
use crate::tools::{PERF, succeeds};

const WARM_UP: Duration = Duration::from_millis(200);
const MEASURED: Duration = Duration::from_secs(2);
/// A tracepoint, unlike strace, does not stop the threads that it counts.
const PERF_STAT: [&str; 4] = ["stat", "-x,", "-e", "raw_syscalls:sys_enter"];

/// For each write.
pub struct KernelCounts {
    /// `None` if perf cannot count them here.
    pub system_calls: Option<f64>,
    /// Context switches of threads that had to wait.
    pub voluntary: f64,
    /// Context switches of threads that were preempted, which depends on what else runs.
    pub involuntary: f64,
}

pub fn measure(binary: &Path, directory: &Path, shapes: &[Shape]) -> Result<Vec<KernelCounts>> {
    let has_perf = PERF.is_installed() && succeeds("perf", &[&PERF_STAT[..], &["true"]].concat());
    if !has_perf {
        println!("counting system calls needs root, and perf: `cargo xtask setup {}`", PERF.name);
    }
    let mut dev = Command::new(binary);
    dev.arg("dev");
    let cluster = start(dev, directory)?;
    wait_for_balance(binary, PORT, NODES, sleep)?;
    shapes.iter().map(|shape| measure_shape(&cluster.node_pids, *shape, has_perf)).collect()
}

fn measure_shape(pids: &[u32], shape: Shape, has_perf: bool) -> Result<KernelCounts> {
    let switches =
        |kind: &str| pids.iter().map(|pid| Process(*pid).sum_over_threads(kind)).sum::<Result<u64>>();
    let both = || anyhow::Ok([switches("voluntary_ctxt_switches")?, switches("nonvoluntary_ctxt_switches")?]);
    let mut load = Load::connect(PORT, shape)?;
    load.run(shape.rounds_in(WARM_UP), |_| Ok(()))?;
    let perf = has_perf.then(|| start_perf(pids)).transpose()?;
    let before = both()?;
    let writes = load.run(shape.rounds_in(MEASURED), |_| Ok(()))? as f64;
    let after = both()?;
    let system_calls = perf.map(finish_perf).transpose()?;
    let [voluntary, involuntary] =
        [0, 1].map(|kind| after[kind].saturating_sub(before[kind]) as f64 / writes);
    Ok(KernelCounts { system_calls: system_calls.map(|calls| calls as f64 / writes), voluntary, involuntary })
}

/// Returns once perf counts. It does so for as long as its shell runs, which is until its input is closed.
fn start_perf(pids: &[u32]) -> Result<Child> {
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    let mut perf = Command::new("perf");
    perf.args(PERF_STAT).args(["--pid", &pids.join(","), "--", "sh", "-c", "echo; cat"]);
    let mut perf = perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    perf.stdout.as_mut().context("stdout is piped")?.read_exact(&mut [0]).context("starting perf")?;
    Ok(perf)
}

fn finish_perf(perf: Child) -> Result<u64> {
    let report = String::from_utf8(perf.wait_with_output()?.stderr)?;
    let count = report.lines().find_map(|line| line.split(',').next()?.parse().ok());
    count.with_context(|| format!("perf did not count system calls: {report}"))
}

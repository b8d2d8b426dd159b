//! `cargo xtask bench` measures Rivermark against comparable servers (peers), in one run and on fresh data.
//!
//! The Redis peers are a server that syncs every write (`redis-1-disk`), and one with two replicas that do so
//! too, where each pipeline ends with WAIT 1 (`redis-2-disks`). The NATS peers are JetStream on one node that
//! syncs every write, and on three nodes that sync either lazily or on every write. RabbitMQ has quorum queues on
//! three nodes.

mod chart;
mod report;
mod targets;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::report::Window;
use self::targets::{Target, Targets};
use crate::measure::launchers::{Disk, SYNC_DELAY};
use crate::workspace::{
    build_release, release_directory, remove_directory, root, static_cargo, target_directory,
};

#[derive(Args)]
pub struct BenchArguments {
    /// Peers to compare with, separated by commas. Without a value, none.
    #[arg(long, value_enum, num_args = 0..=1, value_delimiter = ',', default_values = ["redis"])]
    against: Vec<Peer>,
    /// Nodes of the cluster under test; with one node there is a single replica.
    #[arg(long, default_value_t = 3)]
    nodes: u16,
    /// Shards of the cluster under test.
    #[arg(long, default_value_t = 3)]
    shards: u16,
    /// Let the cluster's leaders serve reads under a lease.
    #[arg(long)]
    lease_reads: bool,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Also measure a cluster of this other build.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Also measure a cluster with this many shards.
    #[arg(long, value_name = "SHARDS")]
    against_shards: Option<u16>,
    /// Add 1 ms to every fsync and fdatasync of all servers, as on cloud disks.
    #[arg(long)]
    slow_disk: bool,
    /// Generate the load with this program's `bench`, for a workload that `--binary` is too old for.
    #[arg(long, value_name = "BINARY")]
    generator: Option<PathBuf>,
    /// Also draw the table into this SVG file.
    #[arg(long)]
    chart: Option<PathBuf>,
    /// Passed on to `rivermark bench`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// The newest redis-server that can be installed.
    Redis,
    /// nats-server with JetStream.
    Nats,
    /// RabbitMQ 4, from the PATH.
    Rabbitmq,
}

/// Builds Rivermark, starts all servers, measures them and stops them.
pub fn run(arguments: &BenchArguments) -> Result<()> {
    // Builds differ in speed by up to a third, so a result means little unless its build is known.
    let (binary, build_kind) = match &arguments.binary {
        Some(binary) => (binary.clone(), "as given"),
        None => (build_release()?, "a release build; shipped builds are faster"),
    };
    let generator = match &arguments.generator {
        Some(generator) => generator.clone(),
        None if arguments.against.iter().all(|peer| *peer == Peer::Redis) => binary.clone(),
        None => build_peers()?,
    };
    println!("measuring {}, {build_kind}", binary.display());
    let targets = start_targets(arguments, &binary)?;
    let wants_json = arguments.rest.iter().any(|argument| argument == "--json");
    let windows = measure(&generator, &targets, &arguments.rest, wants_json)?;
    let table = report::table(&windows);
    if !wants_json {
        print!("{table}");
    }
    arguments.chart.as_ref().map_or(Ok(()), |file| chart::draw(file, &table))
}

/// The cluster under test comes last.
fn start_targets(arguments: &BenchArguments, binary: &Path) -> Result<Vec<Target>> {
    let data = target_directory().join("bench-data");
    remove_directory(&data)?;
    if arguments.slow_disk {
        println!("every fsync and fdatasync of every server is delayed by {SYNC_DELAY:?}");
    }
    let mut targets = Targets::new(data, if arguments.slow_disk { Disk::slow()? } else { Disk::Normal });
    for peer in Peer::value_variants().iter().filter(|peer| arguments.against.contains(peer)) {
        match peer {
            Peer::Redis => targets.start_redis()?,
            Peer::Nats => targets.start_nats()?,
            Peer::Rabbitmq => targets.start_rabbitmq()?,
        }
    }
    let mut start = |name: &str, binary: &Path, shards: u16| {
        targets.start_rivermark(name, binary, arguments.nodes, shards, arguments.lease_reads)
    };
    if let Some(baseline) = &arguments.baseline {
        println!("the baseline is {}", baseline.display());
        start("baseline", baseline, arguments.shards)?;
    }
    if let Some(shards) = arguments.against_shards {
        start(&format!("rivermark-{shards}-shards"), binary, shards)?;
    }
    start("rivermark", binary, arguments.shards)?;
    Ok(targets.started)
}

/// Runs the load generator, which measures the targets in turn and prints a line after each window. What a
/// target used between two lines is charged to the window that has just ended.
fn measure(generator: &Path, targets: &[Target], rest: &[String], prints_json: bool) -> Result<Vec<Window>> {
    let mut load = Command::new(generator);
    load.arg("bench").args(targets.iter().flat_map(|target| ["--target", &target.argument]));
    load.args((!prints_json).then_some("--json")).args(rest).stdout(Stdio::piped());
    let mut before = targets.first().map(Target::usage).transpose()?.flatten();
    let mut load = load.spawn().with_context(|| format!("starting {}", generator.display()))?;
    let lines = BufReader::new(load.stdout.take().context("stdout is piped")?).lines();
    let mut windows = Vec::new();
    for (number, line) in lines.enumerate() {
        let line = line?;
        let Ok(mut window) = serde_json::from_str::<Window>(&line) else {
            // Such as the reply to `--help`.
            println!("{line}");
            continue;
        };
        let (target, next) = (&targets[number % targets.len()], &targets[(number + 1) % targets.len()]);
        ensure!(window.target == target.name, "cannot measure {}: leave out --target", window.target);
        let after = target.usage()?;
        window.cpu_us_per_write =
            before.zip(after).and_then(|(before, after)| after.cpu_us_per_write(before));
        before = next.usage()?;
        if prints_json {
            println!("{}", serde_json::to_string(&window)?);
        }
        windows.push(window);
    }
    ensure!(load.wait()?.success(), "`rivermark bench` failed");
    Ok(windows)
}

fn build_peers() -> Result<PathBuf> {
    let mut command = static_cargo(&root(), &[]);
    command.args(["build", "--release", "-p", "rivermark-bench", "--example", "peers", "--all-features"]);
    ensure!(command.status()?.success(), "cannot build the example peers");
    Ok(release_directory(target_directory()).join("examples/peers"))
}

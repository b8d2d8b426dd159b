//! `cargo xtask bench` measures Rivermark against comparable servers (peers), in one run and on fresh data.
//!
//! The Redis peers are a server that syncs every write (`redis-1-disk`), and one with two replicas that do so
//! too, where each pipeline ends with WAIT 1 (`redis-2-disks`). The NATS peers are JetStream on one node that
//! syncs every write, and on three nodes that sync either lazily or on every write.

mod delay;
mod hops;
mod report;
mod targets;
mod traffic;
mod uses;
mod zones;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::report::Window;
use self::targets::{Layout, Target, Targets};
use self::uses::USES;
use crate::measure::launchers::{Disk, SYNC_DELAY};
use crate::tools::{IPROUTE, require};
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
    /// Threads of each node; 0 is one for each core, as in `rivermark server`. Without it, the nodes divide the cores.
    #[arg(long, value_name = "COUNT")]
    io_threads: Option<u16>,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Also measure a cluster of this other build.
    #[arg(long, value_name = "BINARY")]
    baseline: Option<PathBuf>,
    /// Also measure a cluster with this many shards. A single shard is measured with clients at its leader, and at any node.
    #[arg(long, value_name = "SHARDS", default_value_t = 1)]
    against_shards: u16,
    /// Instead of rates: count the round trips between servers and the syncs that one client waits for in a row.
    #[arg(long, conflicts_with_all = ["against", "nodes", "shards", "lease_reads", "io_threads", "baseline", "against_shards", "slow_disk", "only", "rest"])]
    hops: bool,
    /// The same counts for single commands and for handing over a job, beside the minimum and JetStream.
    #[arg(long, conflicts_with_all = ["against", "nodes", "shards", "lease_reads", "io_threads", "baseline", "against_shards", "slow_disk", "only", "rest", "hops", "throttle_log"])]
    zones: bool,
    /// Add 1 ms to every fsync and fdatasync of all servers, as on cloud disks.
    #[arg(long)]
    slow_disk: bool,
    /// Let each node of Rivermark write its log at this many kB per second, so that its disk is the bottleneck.
    #[arg(long, value_name = "KB_PER_SECOND", conflicts_with_all = ["slow_disk", "hops"])]
    throttle_log: Option<u32>,
    /// Generate the load with this program's `bench`, if `--binary` is too old for that.
    #[arg(long, value_name = "BINARY")]
    generator: Option<PathBuf>,
    /// Measure only these rows of the table, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = USES.map(|it| it.name))]
    only: Vec<String>,
    /// Passed on to `rivermark bench`. With `--workload` or `--shape`, that load replaces the table of uses.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// The newest redis-server that can be installed.
    Redis,
    /// nats-server with JetStream.
    Nats,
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
    if arguments.zones {
        return zones::run(&binary);
    }
    if arguments.hops {
        return hops::run(&binary, &generator);
    }
    let targets = start_targets(arguments, &binary)?;
    let wants_json = arguments.rest.iter().any(|argument| argument == "--json");
    let is_given = |word: &String| word.starts_with("--workload") || word.starts_with("--shape");
    let mut windows = Vec::new();
    // The other peers can only be written to.
    if arguments.rest.iter().any(is_given) || arguments.against.iter().any(|peer| *peer != Peer::Redis) {
        windows = measure(&generator, &targets, &arguments.rest, wants_json)?;
    } else {
        for row in
            USES.iter().filter(|it| arguments.only.is_empty() || arguments.only.contains(&it.name.into()))
        {
            eprintln!("measuring {}", row.name);
            for target in &targets {
                target.reset(row.pipeline_order)?;
            }
            let measured = measure(&generator, &targets, &row.arguments(&arguments.rest), wants_json)?;
            windows.extend(measured.into_iter().map(|window| Window { workload: row.name.into(), ..window }));
        }
    }
    if !wants_json {
        print!("{}", report::table(&windows));
    }
    Ok(())
}

/// The cluster under test comes last.
fn start_targets(arguments: &BenchArguments, binary: &Path) -> Result<Vec<Target>> {
    require(&[IPROUTE])?;
    let data = target_directory().join("bench-data");
    remove_directory(&data)?;
    if arguments.slow_disk {
        println!("every fsync and fdatasync of every server is delayed by {SYNC_DELAY:?}");
    }
    let disk = match arguments.throttle_log {
        Some(kb_per_second) => Disk::throttled(kb_per_second)?,
        None if arguments.slow_disk => Disk::slow(SYNC_DELAY)?,
        None => Disk::Normal,
    };
    let mut targets = Targets::new(data, disk);
    for peer in Peer::value_variants().iter().filter(|peer| arguments.against.contains(peer)) {
        match peer {
            Peer::Redis => targets.start_redis()?,
            Peer::Nats => targets.start_nats()?,
        }
    }
    let BenchArguments { nodes, shards, lease_reads, io_threads, against_shards, .. } = *arguments;
    let layout = Layout { nodes, shards, lease_reads, io_threads, uses_any_node: false };
    if let Some(baseline) = &arguments.baseline {
        println!("the baseline is {}", baseline.display());
        targets.start_rivermark("baseline", baseline, layout)?;
    }
    if against_shards != shards {
        let other = Layout { shards: against_shards, ..layout };
        targets.start_rivermark(&format!("rivermark-shards-{against_shards}"), binary, other)?;
        if against_shards == 1 && nodes > 1 {
            targets.start_rivermark(
                "rivermark-shards-1-any-node",
                binary,
                Layout { uses_any_node: true, ..other },
            )?;
        }
    }
    targets.start_rivermark("rivermark", binary, layout)?;
    Ok(targets.started)
}

/// Runs the load generator, which measures the targets in turn. It prints a line at the start of each window, one at its end,
/// and then the result.
fn measure(generator: &Path, targets: &[Target], rest: &[String], prints_json: bool) -> Result<Vec<Window>> {
    let mut load = Command::new(generator);
    load.args(["bench", "--announce"]).args(targets.iter().flat_map(|target| ["--target", &target.argument]));
    load.args((!prints_json).then_some("--json")).args(rest).stdout(Stdio::piped());
    let mut load = load.spawn().with_context(|| format!("starting {}", generator.display()))?;
    let lines = BufReader::new(load.stdout.take().context("stdout is piped")?).lines();
    let mut windows = Vec::new();
    let mut before = None;
    let mut after = None;
    for line in lines {
        let line = line?;
        let target = &targets[windows.len() % targets.len()];
        match (line.as_str(), serde_json::from_str::<Window>(&line)) {
            ("start", _) => {
                before = Some(target.usage()?);
                after = None;
            }
            ("end", _) => after = Some(target.usage()?),
            // Such as the reply to `--help`.
            (_, Err(_)) => println!("{line}"),
            (_, Ok(mut window)) => {
                ensure!(window.target == target.name, "cannot measure {}: leave out --target", window.target);
                // The last reply may come in the same instant as the end.
                let after = after.take().map_or_else(|| target.usage(), Ok)?;
                window.cost =
                    after.cost_since(&before.take().context("a window has a start")?, window.operations);
                if prints_json {
                    println!("{}", serde_json::to_string(&window)?);
                }
                windows.push(window);
            }
        }
    }
    ensure!(
        load.wait()?.success(),
        "`rivermark bench` failed. If it is from an older build, use --generator"
    );
    Ok(windows)
}

fn build_peers() -> Result<PathBuf> {
    let mut command = static_cargo(&root(), &[]);
    command.args(["build", "--release", "-p", "rivermark-bench", "--example", "peers", "--all-features"]);
    ensure!(command.status()?.success(), "cannot build the example peers");
    Ok(release_directory(target_directory()).join("examples/peers"))
}

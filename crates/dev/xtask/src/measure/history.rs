//! `cargo xtask history` measures what it costs to store far more than fits in memory, and prints one table.
//!
//! Rivermark has three nodes and three shards. Its peers are one redis-server that syncs every write, and three
//! JetStream servers with their defaults. They get smaller loads, which the table names.

mod broker;
mod jetstream;
mod rates;
mod readers;
mod small_streams;
mod stored;
mod table;
mod values;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::broker::{Broker, Kind};
use self::table::Table;
use self::values::Values;
use crate::tools::{NATS, REDIS};
use crate::workspace::{build_release, remove_directory, target_directory};

#[derive(Args)]
pub struct HistoryArguments {
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Also compare the rates of XADD and of a group at the tail with those of this binary.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Gigabytes of values to store. All other loads scale with it. It takes four times as much disk.
    #[arg(long, default_value_t = 10.0)]
    gigabytes: f64,
    /// Take only these measurements.
    #[arg(long, value_enum, value_delimiter = ',', num_args = 1..)]
    only: Vec<Part>,
    /// Leave out redis-server and JetStream.
    #[arg(long)]
    no_peers: bool,
    /// Use this nats-server instead of conda-forge's or Debian's.
    #[arg(long)]
    nats_server: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Disk for JSON events.
    Json,
    /// Peak memory with everything stored.
    Memory,
    /// A restart after kill -9, and a snapshot.
    Restart,
    /// A follower that misses some writes.
    Follower,
    /// A group that reads cold history.
    Cold,
    /// Disk a minute after deleting everything.
    Delete,
    /// Many small streams.
    Streams,
    /// XADD and a group at the tail, compared with `--baseline`.
    Rates,
}

/// What all measurements of a run share.
struct Run<'a> {
    arguments: &'a HistoryArguments,
    data: PathBuf,
    random: Values,
    json: Values,
    table: Table,
}

impl Run<'_> {
    fn wants(&self, part: Part) -> bool {
        self.arguments.only.is_empty() || self.arguments.only.contains(&part)
    }

    /// A size that is given for a run of ten gigabytes.
    fn scaled(&self, size: u64) -> u64 {
        ((size as f64 * self.arguments.gigabytes / 10.0).round() as u64).max(1)
    }

    /// A failure does not end the run, so that it costs only its own rows.
    fn attempt(&self, what: &str, measure: impl FnOnce() -> Result<()>) {
        let start = Instant::now();
        match measure() {
            Ok(()) => eprintln!("{what}: took {:.0} s", start.elapsed().as_secs_f64()),
            Err(error) => self.table.fail(format!("{what}: {error:#}")),
        }
    }
}

/// Takes the measurements, prints the table, and removes all data.
pub fn run(arguments: &HistoryArguments) -> Result<()> {
    ensure!(arguments.gigabytes >= 0.01, "--gigabytes must be at least 0.01");
    ensure!(
        arguments.baseline.is_some() || !arguments.only.contains(&Part::Rates),
        "--only rates needs --baseline"
    );
    let binary = arguments.binary.clone().map_or_else(build_release, Ok)?;
    let mut programs = vec![(Kind::Rivermark, binary.clone())];
    if !arguments.no_peers {
        programs.push((Kind::Redis, REDIS.find()?));
        programs.push((Kind::JetStream, arguments.nats_server.clone().map_or_else(|| NATS.find(), Ok)?));
    }
    let versions = programs.iter().map(|(_, program)| version(program)).collect::<Result<Vec<_>>>()?;
    let (data, start) = (target_directory().join("history-data"), Instant::now());
    remove_directory(&data)?;
    let run =
        Run { arguments, data, random: Values::random(), json: Values::json(), table: Table::default() };
    measure_stored(&run, &programs);
    for (kind, program) in programs.iter().filter(|_| run.wants(Part::Streams)) {
        run.attempt(&format!("{kind}, small streams"), || {
            small_streams::measure(&run, &Broker::start(*kind, program, &run.data)?)
        });
    }
    if let Some(baseline) = arguments.baseline.as_ref().filter(|_| run.wants(Part::Rates)) {
        run.attempt("rates", || rates::measure(&run, &binary, baseline));
    }
    let kinds: Vec<Kind> = programs.iter().map(|(kind, _)| *kind).collect();
    println!("\n{}", run.table.render(&kinds));
    println!("Figures are for one node. {}.", versions.join("; "));
    println!("The run took {:.0} s.", start.elapsed().as_secs_f64());
    remove_directory(&run.data)?;
    run.table.into_result()
}

/// The minute after one broker's deletion passes while the next is measured.
fn measure_stored(run: &Run<'_>, programs: &[(Kind, PathBuf)]) {
    if !stored::PARTS.iter().any(|part| run.wants(*part)) {
        return;
    }
    std::thread::scope(|scope| {
        for (kind, program) in programs {
            run.attempt(&format!("{kind}, stored history"), || {
                let mut broker = Broker::start(*kind, program, &run.data)?;
                stored::measure(run, &mut broker)?;
                if run.wants(Part::Delete) {
                    let what = format!("{kind}, deletion");
                    scope.spawn(move || run.attempt(&what, || stored::measure_deletion(run, &broker)));
                }
                Ok(())
            });
        }
    });
}

fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default();
    Ok(line.split(" sha=").next().unwrap_or(line).to_owned())
}

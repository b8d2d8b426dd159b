//! Deterministic simulation: whole nodes and their clients run in one thread, on simulated time, network and disks. A
//! seed determines the faults and everything else, and the oracle checks the result.
//!
//! `cargo test` runs a few seeds, and `cargo xtask simulate` many; docs/contributing/simulation.md says what it covers. Start reading at [`run::simulate`].

mod archiver;
mod backup;
mod calls;
mod campaign;
mod clients;
mod cluster;
mod copies;
mod determinism;
mod disk;
mod fast_paths;
mod features;
mod final_checks;
mod fingerprint;
mod goals;
mod growth;
mod history;
mod idempotence;
mod ledger;
mod limits;
mod nemesis;
mod network;
mod operator;
mod outcome;
mod plan;
mod queues;
mod quick;
mod ranges;
mod redundancy;
mod resharding;
mod restarts;
mod restore;
mod run;
mod scenario;
mod service;
mod slow_clients;
mod standby;
mod trials;
mod upgrade;
mod users;
mod values;
mod workload;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;
use std::{io, panic};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use parking_lot::Mutex;
use rivermark_raft::mutants::{self, Mutant};
use rustix::process::{Resource, Rlimit, setrlimit};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::campaign::CampaignArguments;
use crate::growth::GrowthArguments;
use crate::outcome::{Failure, FailureKind};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// CPU time after which a simulation counts as hung. Most take seconds, and those with queues, goals or migrations up to a minute on a
/// slow CPU.
const CPU_SECONDS_MAX: u64 = 300;
/// Some mutants are found by a hang, which takes all the time that is allowed. A slow CPU cannot fail such a search.
const MUTANT_CPU_SECONDS_MAX: u64 = 60;
/// Deep enough for a debug build's futures.
const STACK_BYTES: usize = 64 * 1024 * 1024;

/// Simulates a cluster under faults, and checks what its clients saw.
#[derive(Parser)]
enum Arguments {
    /// Simulate one seed. The exit code says how it failed: 11 crash, 12 liveness, 13 safety.
    One(OneArguments),
    /// Simulate many seeds, each in its own process.
    Many(CampaignArguments),
    /// Grow a cluster to many nodes, and count its messages.
    Grow(GrowthArguments),
}

#[derive(clap::Args)]
struct OneArguments {
    /// Determines everything that happens, as in `7` or `7:queues+reshard`.
    #[arg(long)]
    seed: features::RunId,
    /// Inject this bug into the product.
    #[arg(long)]
    mutant: Option<Mutant>,
    /// Output directory for the history, the final state and the faults.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Print the nodes' log messages that match this tracing filter to standard error.
    #[arg(long)]
    log: Option<String>,
}

fn main() -> Result<ExitCode> {
    if !std::env::args().nth(1).is_some_and(|word| Arguments::has_subcommand(&word)) {
        return Ok(quick::run());
    }
    match Arguments::parse() {
        Arguments::One(arguments) => one(arguments),
        Arguments::Many(arguments) => campaign::run(&arguments),
        Arguments::Grow(arguments) => grow(arguments),
    }
}

fn grow(arguments: GrowthArguments) -> Result<ExitCode> {
    rivermark_raft::disable_offloading();
    determinism::begin(arguments.seed);
    let simulating =
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || growth::run(arguments))?;
    simulating.join().unwrap_or_else(|cause| panic::resume_unwind(cause)).map(|()| ExitCode::SUCCESS)
}

static PANIC: Mutex<Option<String>> = Mutex::new(None);

fn one(arguments: OneArguments) -> Result<ExitCode> {
    let OneArguments { seed, mutant, out, log } = arguments;
    let cpu_seconds = if mutant.is_some() { MUTANT_CPU_SECONDS_MAX } else { CPU_SECONDS_MAX };
    setrlimit(Resource::Cpu, Rlimit { current: Some(cpu_seconds), maximum: None })?;
    // Tasks swallow panics, but this hook still sees them.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        PANIC.lock().get_or_insert_with(|| info.to_string());
        report(info);
    }));
    rivermark_raft::disable_offloading();
    let log: Option<Targets> = log.map(|filter| filter.parse()).transpose().context("reading --log")?;
    determinism::begin(seed.seed);
    let simulating = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        if let Some(filter) = log {
            let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false);
            tracing_subscriber::registry().with(lines.with_filter(filter)).init();
        }
        if let Some(mutant) = mutant {
            mutants::switch_on(mutant);
        }
        run::simulate(seed, |machine| {
            if mutant == Some(Mutant::SkipFsync) {
                machine.files().ignore_syncs();
            }
        })
    });
    let ended = simulating.context("starting the simulation's thread")?.join();
    let panicked = PANIC.lock().take().map(|what| Failure { kind: FailureKind::Crash, what });
    let Ok(mut outcome) = ended else {
        println!(
            "seed {seed}: {}\n{}",
            FailureKind::Crash,
            panicked.map_or_else(String::new, |failure| failure.what)
        );
        return Ok(ExitCode::from(FailureKind::Crash as u8));
    };
    outcome.failure = panicked.or(outcome.failure);
    if let Some(directory) = out {
        outcome.save(&directory).with_context(|| format!("writing to {}", directory.display()))?;
    }
    println!("{outcome}");
    Ok(outcome.failure.map_or(ExitCode::SUCCESS, |failure| ExitCode::from(failure.kind as u8)))
}

//! Runs many seeds, each in its own process. Nothing carries over from one seed to the next, and a seed that
//! hangs or crashes does not affect the others.

use std::num::NonZeroUsize;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use parking_lot::Mutex;
use rivermark_checkers::accounts::Case;
use rivermark_raft::mutants::Mutant;
use rustix::process::Signal;

use crate::features::{Features, RunId};
use crate::outcome::{FailureKind, TOTALS_FILE, Totals};

/// This many failures are printed in full; the rest are only named.
const PRINTED_FAILURES_MAX: usize = 5;
/// The pairs of features that have not met are named if they are no more than this.
const PRINTED_PAIRS_MAX: usize = 40;
/// A long campaign reports its progress after this many seeds.
const PROGRESS_EVERY: usize = 500;

#[derive(clap::Args)]
pub struct CampaignArguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// The features and the scenario of every run. By default, each seed draws its own.
    #[arg(long)]
    with: Option<Features>,
    /// Run only these seeds.
    #[arg(long, value_delimiter = ',')]
    only: Vec<RunId>,
    /// Start no further seed after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Run each seed twice, and check only that both runs are identical, not that they pass.
    #[arg(long)]
    twice: bool,
    /// Fail unless the audits have met every way in which an account changes.
    #[arg(long)]
    every_case: bool,
    /// Stop once every allowed pair of features has been active at the same time. Fails if the seeds end before that.
    #[arg(long)]
    every_pair: bool,
    /// Inject this bug into the product, and stop at the first seed that detects it. Fails if none does.
    #[arg(long)]
    mutant: Option<Mutant>,
    /// How many seeds run at the same time; by default, one for each CPU.
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Output directory, with a subdirectory for each seed that failed.
    #[arg(long)]
    out: PathBuf,
}

struct FailedSeed {
    seed: RunId,
    kind: FailureKind,
    output: String,
}

/// Runs the seeds, and prints their failures and what they have covered.
pub fn run(arguments: &CampaignArguments) -> Result<ExitCode> {
    let started = Instant::now();
    let deadline = arguments.minutes.map(|minutes| started + Duration::from_secs_f64(minutes * 60.0));
    let range: Vec<_> = (arguments.first..arguments.first.saturating_add(arguments.seeds))
        .map(|seed| RunId::new(seed, arguments.with))
        .collect();
    let seeds = if arguments.only.is_empty() { &range } else { &arguments.only };
    let next = AtomicU64::new(0);
    let failed = Mutex::new(Vec::<FailedSeed>::new());
    let totals = Mutex::new(Totals::default());
    let work = || -> Result<()> {
        loop {
            let index = next.load(Ordering::Relaxed) as usize;
            let is_over = deadline.is_some_and(|deadline| Instant::now() >= deadline)
                || (arguments.mutant.is_some() && !failed.lock().is_empty())
                || (arguments.every_pair && totals.lock().pairs.missing().is_empty());
            if is_over || index >= seeds.len() {
                return Ok(());
            }
            let index = next.fetch_add(1, Ordering::Relaxed) as usize;
            let Some(seed) = seeds.get(index) else { return Ok(()) };
            let found = simulate(arguments, *seed, &totals)?;
            failed.lock().extend(found);
            if index > 0 && index.is_multiple_of(PROGRESS_EVERY) {
                let failed: Vec<u64> = failed.lock().iter().map(|failed| failed.seed.seed).collect();
                eprintln!("{index} seeds after {} s, failed: {failed:?}", started.elapsed().as_secs());
            }
        }
    };
    let jobs = arguments.jobs.or_else(|| thread::available_parallelism().ok()).map_or(1, usize::from);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("workers do not panic"))
    })?;
    let mut failed = failed.into_inner();
    let ran = next.into_inner().min(seeds.len() as u64);
    failed.sort_by_key(|failed| failed.seed.seed);
    let took = started.elapsed().as_secs_f64();
    let totals = totals.into_inner();
    if arguments.every_pair && failed.is_empty() && !totals.pairs.missing().is_empty() {
        bail!(
            "in {ran} seeds, these were never active at the same time: {}",
            totals.pairs.missing().join(", ")
        );
    }
    if arguments.every_case && failed.is_empty() && !totals.audits.has_every_case() {
        bail!(
            "the audits have missed a case; add a seed, or make it more likely. They had {}",
            totals.audits
        );
    }
    match arguments.mutant {
        Some(mutant) => Ok(print_mutant_summary(mutant, &failed, ran, took)),
        None => Ok(print_summary(&failed, &totals, ran, took)),
    }
}

fn simulate(
    arguments: &CampaignArguments,
    seed: RunId,
    totals: &Mutex<Totals>,
) -> Result<Option<FailedSeed>> {
    let directory = arguments.out.join(seed.to_string());
    let (code, output) = run_one(arguments, seed, arguments.mutant)?;
    // A run that has crashed or hung leaves none.
    if let Ok(saved) = std::fs::read(directory.join(TOTALS_FILE)) {
        *totals.lock() += serde_json::from_slice(&saved)?;
    }
    if arguments.twice && code.is_some() {
        let (_, again) = run_one(arguments, seed, arguments.mutant)?;
        if again != output {
            let output = format!("first run: {output}\nsecond run: {again}");
            return Ok(Some(FailedSeed { seed, kind: FailureKind::Nondeterminism, output }));
        }
        println!("deterministic: {}", output.lines().next().unwrap_or_default());
        return Ok(None);
    }
    if code == Some(0) {
        let _ = std::fs::remove_dir_all(directory);
        return Ok(None);
    }
    let kind = code.map_or(Some(FailureKind::Liveness), FailureKind::of_code).unwrap_or(FailureKind::Crash);
    // A stall or a crash counts as detecting the mutant only if the same seed passes without it.
    if arguments.mutant.is_some()
        && kind != FailureKind::Safety
        && run_one(arguments, seed, None)?.0 != Some(0)
    {
        return Ok(None);
    }
    Ok(Some(FailedSeed { seed, kind, output }))
}

/// Runs a seed. Returns the exit code, which is `None` if the simulation hung, and the verdict.
fn run_one(
    arguments: &CampaignArguments,
    seed: RunId,
    mutant: Option<Mutant>,
) -> Result<(Option<i32>, String)> {
    let directory = arguments.out.join(seed.to_string());
    std::fs::create_dir_all(&directory)?;
    let output = directory.join("verdict.txt");
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["one", "--seed", &seed.to_string(), "--out"]).arg(&directory);
    if let Some(mutant) = mutant.and_then(|mutant| mutant.to_possible_value()) {
        command.args(["--mutant", mutant.get_name()]);
    }
    command.stdout(std::fs::File::create(&output)?);
    command.stderr(std::fs::File::create(directory.join("stderr.txt"))?).stdin(Stdio::null());
    let status = command.status().context("starting a simulation")?;
    let has_hung = status.signal() == Some(Signal::XCPU.as_raw());
    let code = (!has_hung).then(|| status.code().unwrap_or(FailureKind::Crash as i32));
    // The archiver and `restore` print their reports before the verdict.
    let printed = std::fs::read_to_string(output)?;
    let verdict = printed.find(&format!("seed {seed}")).map_or("", |start| &printed[start..]);
    Ok((code, verdict.to_owned()))
}

fn print_summary(failed: &[FailedSeed], totals: &Totals, ran: u64, took: f64) -> ExitCode {
    for FailedSeed { seed, kind, output } in failed.iter().take(PRINTED_FAILURES_MAX) {
        println!("{}\nreplay: cargo xtask simulate --seed {seed}   ({kind})\n", output.trim_end());
    }
    for FailedSeed { seed, kind, .. } in failed.iter().skip(PRINTED_FAILURES_MAX) {
        println!("seed {seed}: {kind}");
    }
    if totals.audits.get(Case::Groups) > 0 {
        println!("{}", totals.audits);
    }
    let missing = totals.pairs.missing();
    println!("{}", totals.pairs);
    if (1..=PRINTED_PAIRS_MAX).contains(&missing.len()) {
        println!("not: {}", missing.join(", "));
    }
    println!("{}\n{ran} seeds in {took:.0} s: {} failed", totals.history, failed.len());
    let worst = failed.iter().map(|failed| failed.kind).max();
    worst.map_or(ExitCode::SUCCESS, |kind| ExitCode::from(kind as u8))
}

fn print_mutant_summary(mutant: Mutant, failed: &[FailedSeed], ran: u64, took: f64) -> ExitCode {
    let Some(FailedSeed { seed, kind, output }) = failed.iter().max_by_key(|found| found.kind) else {
        println!("{mutant:?}: not found by {ran} seeds in {took:.0} s");
        return ExitCode::FAILURE;
    };
    let first = output.lines().find(|line| line.starts_with("violation")).or(output.lines().nth(1));
    println!("{mutant:?}: found by seed {seed} ({kind}), after {ran} seeds and {took:.0} s");
    println!("  {}", first.unwrap_or_default());
    ExitCode::SUCCESS
}

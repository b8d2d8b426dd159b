//! `cargo xtask instructions` measures what a write costs, in counts rather than time.
//!
//! Unlike times, the number of instructions is much the same on every machine and in every run. Those of the
//! kernel are not counted. All figures are totals of three nodes with three shards.

mod cluster;
mod load;
mod native;
mod profile;
mod record;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Args;

use self::cluster::Callgrind;
use self::load::Shape;
use self::profile::{Costs, allocations, costs_by_library, files_called, task_polls};
use self::record::{Build, Records};
use crate::compile::{Artifacts, Kind, build_binary};
use crate::tools::{STRACE, VALGRIND, require, succeeds};
use crate::workspace::{build_release, cargo, remove_directory, root, target_directory};

/// Libraries with a smaller share of the instructions in every shape get no row.
const SHARE_MIN: f64 = 0.003;

#[derive(Args)]
pub struct InstructionsArguments {
    /// Connections x commands in flight on each, separated by commas.
    #[arg(long = "shape", value_delimiter = ',', default_values = ["1x1", "50x1", "50x32"])]
    shapes: Vec<Shape>,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// List the files that each XADD passes through instead. This uses a debug build, and the shape 1x1.
    #[arg(long, group = "mode", conflicts_with = "shapes")]
    files: bool,
    /// Compare the instructions of the build for tests at 1x1 with the recorded figure, as `cargo xtask test` does.
    #[arg(long, group = "mode", conflicts_with = "shapes")]
    check: bool,
    /// Record the figure that `--check` compares with.
    #[arg(long, group = "mode", conflicts_with = "shapes")]
    record: bool,
}

/// Builds the server, counts, and prints the tables or checks the recorded figure.
///
/// # Errors
/// If valgrind is missing, something cannot be built or started, or the check fails.
pub fn run(arguments: &InstructionsArguments) -> Result<()> {
    require_tools()?;
    let uses_test_build = arguments.check || arguments.record;
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None if uses_test_build => build_binary()?,
        None if arguments.files => {
            Artifacts::of(cargo(&root()).arg("build"))?.find(Kind::Binary, "rivermark")?.path.clone()
        }
        None => build_release()?,
    };
    let directory = target_directory().join("instructions");
    remove_directory(&directory)?;
    std::fs::create_dir_all(&directory)?;
    if !uses_test_build && !arguments.files {
        return print_tables(&binary, &directory, &arguments.shapes);
    }
    let (profiles, writes) = Callgrind::start(&binary, &directory)?.profile(Shape::SINGLE)?;
    if arguments.files {
        // Each node receives a third of the writes, and leads about as many.
        return print_files(&profiles.iter().flat_map(|profile| files_called(profile, writes / 4)).collect());
    }
    let instructions = total_costs(&profiles).values().sum::<u64>() / writes;
    let mut records = Records::read()?;
    let build = Build::current()?;
    if arguments.record {
        println!("recorded {instructions} instructions for a write, for {build}");
        records.set(build, instructions);
        return records.write();
    }
    let recorded = records.get(&build)?;
    println!("{}", record::check(instructions, recorded)?);
    Ok(())
}

/// # Errors
/// If `--check` cannot run here.
pub fn require_for_check() -> Result<()> {
    require_tools()?;
    Records::read()?.get(&Build::current()?)?;
    require(&[STRACE])?;
    ensure!(succeeds("strace", &["-o", "/dev/null", "true"]), "ptrace is not permitted here");
    Ok(())
}

fn require_tools() -> Result<()> {
    let is_supported = cfg!(all(target_os = "linux", target_arch = "x86_64"));
    ensure!(is_supported, "instructions are counted only on Linux on x86-64");
    require(&[VALGRIND])
}

fn total_costs(profiles: &[String]) -> Costs {
    let mut total = Costs::new();
    for (library, cost) in profiles.iter().flat_map(|profile| costs_by_library(profile)) {
        *total.entry(library).or_default() += cost;
    }
    total
}

/// What callgrind counted for one shape.
struct Counts {
    writes: f64,
    costs: Costs,
    polls: u64,
    allocations: u64,
}

impl Counts {
    fn instructions(&self) -> f64 {
        self.costs.values().sum::<u64>() as f64 / self.writes
    }

    fn instructions_of(&self, library: &str) -> f64 {
        self.costs.get(library).copied().unwrap_or(0) as f64 / self.writes
    }
}

fn print_tables(binary: &Path, directory: &Path, shapes: &[Shape]) -> Result<()> {
    let mut callgrind = Callgrind::start(binary, directory)?;
    let mut counts = Vec::new();
    for shape in shapes {
        let (profiles, writes) = callgrind.profile(*shape)?;
        let sum = |count: fn(&str) -> u64| profiles.iter().map(|profile| count(profile)).sum();
        let polls = sum(task_polls);
        let allocations = sum(allocations);
        ensure!(polls > 0 && allocations > 0, "{} lacks the symbols of tokio or mimalloc", binary.display());
        counts.push(Counts { writes: writes as f64, costs: total_costs(&profiles), polls, allocations });
    }
    drop(callgrind);
    let native = native::measure(binary, &directory.join("native"), shapes)?;
    let print_header = |title: &str| {
        print_row(title, shapes, Shape::to_string);
        println!("|---|{}", "---|".repeat(shapes.len()));
    };
    print_header("for each XADD, all nodes together");
    print_row("instructions", &counts, |counts| format!("{:.0}", counts.instructions()));
    print_row("task polls", &counts, |counts| format!("{:.2}", counts.polls as f64 / counts.writes));
    print_row("allocations", &counts, |counts| format!("{:.1}", counts.allocations as f64 / counts.writes));
    print_row("system calls", &native, |native| {
        native.system_calls.map_or("unknown".to_owned(), |calls| format!("{calls:.2}"))
    });
    print_row("context switches", &native, |native| format!("{:.2}", native.voluntary + native.involuntary));
    print_row("of which voluntary", &native, |native| format!("{:.2}", native.voluntary));
    println!();
    print_header("instructions by library");
    let share = |library: &str| {
        counts
            .iter()
            .map(|counts| counts.instructions_of(library) / counts.instructions())
            .fold(0.0, f64::max)
    };
    let libraries: BTreeSet<&String> = counts.iter().flat_map(|counts| counts.costs.keys()).collect();
    let mut libraries: Vec<_> = libraries.into_iter().filter(|library| share(library) >= SHARE_MIN).collect();
    libraries.sort_by(|a, b| share(b).total_cmp(&share(a)));
    for library in libraries {
        print_row(library, &counts, |counts| format!("{:.0}", counts.instructions_of(library)));
    }
    println!("\nThe profiles, for callgrind_annotate, are {}/PID.N for the Nth shape.", directory.display());
    Ok(())
}

fn print_row<T>(name: &str, columns: &[T], cell: impl Fn(&T) -> String) {
    println!("| {name} | {} |", columns.iter().map(cell).collect::<Vec<_>>().join(" | "));
}

fn print_files(files: &BTreeSet<&str>) -> Result<()> {
    let root = root();
    let mut count = 0;
    let mut total = 0;
    for path in files.iter().map(|file| root.join(file)) {
        let Ok(name) = path.strip_prefix(root.join("crates")) else { continue };
        let lines = std::fs::read_to_string(&path)?.lines().take_while(|line| *line != "mod tests {").count();
        println!("{lines:4} {}", name.display());
        count += 1;
        total += lines;
    }
    println!("each XADD passes through {count} files, which have {total} lines without their tests");
    Ok(())
}

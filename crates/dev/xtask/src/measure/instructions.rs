//! `cargo xtask instructions` measures what a command costs, in instructions rather than time.
//!
//! A cluster runs under callgrind while clients write. Unlike times, the number of instructions is much the
//! same on every machine and in every run. Those of the kernel are not counted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::measure::servers::{RIVERMARK_PORT, start_cluster, xadds};
use crate::prerequisites::ensure_debian_program;
use crate::workspace::{Profile, build, remove_directory, root, target_directory};

/// Time for leadership to settle.
const SETTLE_TIME: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct InstructionsArguments {
    /// Connections x commands in flight on each.
    #[arg(long, default_value = "50x32")]
    shape: String,
    /// Seconds of load; nodes run some fifty times slower than usual.
    #[arg(long, default_value_t = 15)]
    seconds: u32,
    /// Measure this binary instead of building one.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// List the files that each XADD passes through on the leader instead. This uses the build for tests, and the shape 1x1.
    #[arg(long, conflicts_with = "shape")]
    files: bool,
}

/// Builds the server, counts instructions, and prints a table by library.
///
/// # Errors
/// If valgrind is missing and cannot be installed, or something cannot be built or started.
pub fn run(arguments: &InstructionsArguments) -> Result<()> {
    ensure_debian_program("valgrind", "valgrind").map_err(anyhow::Error::msg)?;
    let (profile, shape) =
        if arguments.files { (Profile::Dev, "1x1") } else { (Profile::Release, &*arguments.shape) };
    let binary = arguments.binary.clone().map_or_else(|| build(profile, "rivermark"), Ok)?;
    let directory = target_directory().join("instructions");
    remove_directory(&directory)?;
    std::fs::create_dir_all(&directory)?;
    let mut dev = Command::new("valgrind");
    dev.args(["--tool=callgrind", "--trace-children=yes", "--instr-atstart=no", "--quiet"]);
    dev.arg(format!("--callgrind-out-file={}/%p", directory.display())).arg(&binary).arg("dev");
    let cluster = start_cluster(dev, &directory.join("data"), 3, 1)?;
    std::thread::sleep(SETTLE_TIME);
    let leader = leader(&binary)?;
    let port = RIVERMARK_PORT + u16::try_from(leader)?;
    let control = |option: &str| -> Result<()> {
        for pid in &cluster.node_pids {
            let output = Command::new("callgrind_control").args([option, &pid.to_string()]).output()?;
            ensure!(output.status.success(), "callgrind_control {option} failed");
        }
        Ok(())
    };
    control("--instr=on")?;
    let before = xadds(port)?;
    let load = Command::new(&binary)
        .args(["bench", "--json", "--rounds", "1", "--warm-up-seconds", "0", "--shape", shape])
        .args([
            "--seconds",
            &arguments.seconds.to_string(),
            "--target",
            &format!("rivermark=127.0.0.1:{port}"),
        ])
        .output()?;
    ensure!(load.status.success(), "{}", String::from_utf8_lossy(&load.stderr));
    let commands = xadds(port)? - before;
    control("--dump=load")?;
    let profiles =
        cluster.node_pids.iter().map(|pid| std::fs::read_to_string(directory.join(format!("{pid}.1"))));
    let profiles: Vec<String> =
        profiles.collect::<Result<_, _>>().context("reading what callgrind counted")?;
    if arguments.files {
        return print_files(&files_called(&profiles[leader], commands));
    }
    print(&profiles.iter().map(|profile| costs_by_library(profile)).collect::<Vec<_>>(), leader, commands);
    Ok(())
}

/// The files with a function that one call site calls at least `calls_min` times. Functions that were inlined are not seen. A call names its
/// file only if that differs from the caller's.
fn files_called(profile: &str, calls_min: u64) -> BTreeSet<&str> {
    let (mut names, mut files) = (BTreeMap::new(), BTreeSet::new());
    let (mut caller, mut callee) = ("", None);
    for (kind, value) in profile.lines().filter_map(|line| line.split_once('=')) {
        match kind {
            "fl" | "fi" | "fe" => caller = resolve(&mut names, value),
            "cfl" | "cfi" => callee = Some(resolve(&mut names, value)),
            "calls" => {
                let calls = value.split(' ').next().and_then(|calls| calls.parse::<u64>().ok());
                let file = callee.take().unwrap_or(caller);
                files.extend((calls >= Some(calls_min)).then_some(file));
            }
            _ => {}
        }
    }
    files
}

fn print_files(files: &BTreeSet<&str>) -> Result<()> {
    let (root, mut count, mut total) = (root(), 0, 0);
    for path in files.iter().map(|file| root.join(file)) {
        let Ok(name) = path.strip_prefix(root.join("crates")) else { continue };
        let lines = std::fs::read_to_string(&path)?.lines().take_while(|line| *line != "mod tests {").count();
        println!("{lines:4} {}", name.display());
        (count, total) = (count + 1, total + lines);
    }
    println!("each XADD passes through {count} files, which have {total} lines without their tests");
    Ok(())
}

/// Instructions by library.
type Costs = BTreeMap<String, u64>;

/// The index, among the nodes, of the leader of the streams.
fn leader(binary: &Path) -> Result<usize> {
    let address = format!("127.0.0.1:{}", RIVERMARK_PORT + 2000);
    let status = Command::new(binary)
        .args(["cluster", "status", "--format", "json", "--address", &address])
        .output()
        .context("fetching the cluster status")?;
    let status: serde_json::Value = serde_json::from_slice(&status.stdout)?;
    let shards = status["shards"].as_array().context("a status has shards")?;
    let leader = shards.iter().find(|shard| shard["id"] != 0).and_then(|shard| shard["leader"].as_u64());
    Ok(usize::try_from(leader.context("no node leads the streams")?)? - 1)
}

/// Sums the self cost of each function. In the Callgrind Format Specification, a name is given once,
/// with a number that stands for it from then on, and the line after `calls=` holds the cost of the callee.
fn costs_by_library(profile: &str) -> Costs {
    let mut names = BTreeMap::new();
    let mut costs = Costs::new();
    let (mut library, mut is_callee_cost) = (String::new(), false);
    for line in profile.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            library = library_of(resolve(&mut names, name));
        } else if let Some(name) = line.strip_prefix("cfn=") {
            resolve(&mut names, name);
        } else if line.starts_with("calls=") {
            is_callee_cost = true;
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            let cost = line.split(' ').nth(1).and_then(|cost| cost.parse::<u64>().ok());
            if !std::mem::take(&mut is_callee_cost) {
                *costs.entry(library.clone()).or_default() += cost.unwrap_or(0);
            }
        }
    }
    costs
}

/// `(7) name` defines a number; `(7)` refers to it.
fn resolve<'a>(names: &mut BTreeMap<&'a str, &'a str>, name: &'a str) -> &'a str {
    match name.split_once(") ") {
        Some((number, name)) => {
            names.insert(number, name);
            name
        }
        None => names.get(name.trim_end_matches(')')).copied().unwrap_or_default(),
    }
}

/// A function is ours if any part of its name is, because much of the standard library is compiled once for
/// each type.
fn library_of(function: &str) -> String {
    let crates = function.split(|part: char| !(part.is_alphanumeric() || part == '_' || part == ':'));
    let mut crates = crates.filter_map(|path| path.split_once("::")).map(|(first, _)| first);
    let ours = crates.clone().find(|name| name.starts_with("rivermark_"));
    let library = ours.or_else(|| crates.next()).unwrap_or("C library");
    match library {
        "h2" | "hyper" | "hyper_util" | "tonic" | "prost" | "http" | "http_body_util" | "tower" => {
            "gRPC".to_owned()
        }
        "tokio" | "tokio_util" | "futures_util" | "futures_core" | "parking_lot" | "mio" => {
            "tokio".to_owned()
        }
        "core" | "alloc" | "std" | "hashbrown" => "std".to_owned(),
        _ if function.starts_with("mi_") || function.starts_with("_mi_") => "mimalloc".to_owned(),
        other => other.to_owned(),
    }
}

fn print(costs: &[Costs], leader: usize, commands: u64) {
    let commands = commands.max(1);
    let of = |node: usize, library: &str| costs[node].get(library).copied().unwrap_or(0) / commands;
    let followers: Vec<usize> = (0..costs.len()).filter(|node| *node != leader).collect();
    let mut rows: Vec<(&String, u64, u64)> = costs[leader]
        .keys()
        .map(|library| {
            let followers_total: u64 = followers.iter().map(|node| of(*node, library)).sum();
            (library, of(leader, library), followers_total / followers.len().max(1) as u64)
        })
        .collect();
    rows.sort_by_key(|(_, leader, follower)| std::cmp::Reverse(leader + 2 * follower));
    let total = |node: usize| costs[node].values().sum::<u64>() / commands;
    println!("instructions per XADD, {commands} counted\n\n| | leader | a follower |\n|---|---|---|");
    let followers_total: u64 = followers.iter().map(|node| total(*node)).sum();
    println!("| all | {} | {} |", total(leader), followers_total / followers.len().max(1) as u64);
    for (library, leader, follower) in rows.iter().filter(|(_, leader, follower)| leader + follower >= 50) {
        println!("| {library} | {leader} | {follower} |");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_self_cost_is_counted() {
        let profile = "fn=(1) rivermark_stream::machine::Machine::apply\n16 20\ncfn=(2) _mi_malloc\n\
                       calls=3 0\n16 900\n+1 5\nfn=(2)\n7 300\n* 4\nfn=(1)\n-2 1\n";
        let expected = [("mimalloc".to_owned(), 304), ("rivermark_stream".to_owned(), 26)];
        assert_eq!(costs_by_library(profile), expected.into());
    }

    #[test]
    fn a_file_is_passed_if_it_is_called_for_each_command() {
        let profile =
            "fl=(1) a.rs\ncfi=(2) b.rs\ncalls=10 0\ncfi=(3) c.rs\ncalls=9 0\nfi=(4) d.rs\ncalls=11 0\n";
        assert_eq!(files_called(profile, 10), ["b.rs", "d.rs"].into());
    }

    #[test]
    fn functions_belong_to_the_library_they_are_made_for() {
        for (function, library) in [
            (
                "<alloc::vec::Vec<rivermark_types::keys::StreamKey> as core::ops::Drop>::drop",
                "rivermark_types",
            ),
            ("<futures_util::stream::Unfold<T,F,Fut> as futures_core::Stream>::poll_next", "tokio"),
            ("openraft::core::raft_core::RaftCore<C>::runtime_loop", "openraft"),
            ("core::slice::sort::stable::quicksort::quicksort", "std"),
            ("__memcpy_avx_unaligned_erms", "C library"),
            ("mi_free", "mimalloc"),
        ] {
            assert_eq!(library_of(function), library, "{function}");
        }
    }
}

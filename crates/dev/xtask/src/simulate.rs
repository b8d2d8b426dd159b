//! `cargo xtask simulate` runs whole clusters on simulated time, network and disks, one seed after another.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::compile::{Kind, test_program};
use crate::guided::{build_as_shipped, build_with_profile};
use crate::workspace::{root, target_directory};

pub const PROGRAM: &str = "simulation";
/// The `getrandom` crate has to call the C library's function directly, because the simulation replaces that
/// function. By default it looks the function up at run time, which fails in a statically linked program.
const DIRECT_GETRANDOM: &str = "--cfg=getrandom_backend=\"linux_getrandom\"";
/// The seeds that a change must pass, together with those in `chaos/simulation/quick.rs`: most of the first 20, one for each
/// scenario that those lack, three with work queues, five that reshard, and two upgrades. They are two steps, because one would approach its timeout while the other tests take the CPU.
const SEEDS: [&str; 2] = [
    "1,3,4,6,7,8,9,11,12,13,14,658,662,800,830,850",
    "15,16,17,18,19,21,26,31,36,38,41,46,355,363,660,668,853",
];
/// Audits with backups, without them and with resharding, and work queues during an upgrade.
const ACCOUNT_SEEDS: &str = "507,502,705,900";
/// Disks that hang and crawl: in the scenario, and among random faults with work queues and with resharding.
const SLOW_DISK_SEEDS: &str = "623,627,632,472,783";
/// Replicas that are dropped beside hidden damage, nodes that stay dead, and recoveries of shards, one of them during a migration.
const DEATH_SEEDS: &str = "815,816,941,962,965,986";
/// Values, locks and pub/sub, each time with backups: with migrations that faults interrupt, and in an upgrade.
const VALUE_SEEDS: &str = "1000650,1000860";
/// Each mutant must be found within this many seeds. The search ends at the first seed that finds it.
const MUTANT_SEEDS: &str = "1000";
const EVERY_SEED: &str = "1";
/// Seeds that are this far apart end with the same checks.
const EVERY_TENTH_SEED: &str = "10";
/// Seeds that are this far apart have the same scenario.
const SAME_SCENARIO: &str = "50";
/// The same for the two scenarios in which a node lags behind a merge.
const SAME_LAGGING_SCENARIO: &str = "20";
/// Each mutant with the seed at which its search begins, and the distance to the next one. Most changes to the product change
/// what a seed does, so a mutant that only one scenario finds is searched in that scenario.
const MUTANTS: [(&str, &str, &str); 51] = [
    ("skip-fsync", "13", EVERY_SEED),
    ("answer-before-commit", "5", EVERY_SEED),
    ("forget-vote", "22", EVERY_SEED),
    ("drop-sessions", "10", EVERY_SEED),
    ("half-snapshot", "5", EVERY_SEED),
    ("skip-completion", "6", EVERY_SEED),
    ("collect-before-snapshot", "163", SAME_SCENARIO),
    ("purge-before-write-out", "63", SAME_SCENARIO),
    ("skip-fingerprint", "88", SAME_SCENARIO),
    ("resume-from-older-snapshot", "63", SAME_SCENARIO),
    ("log-lost-commands", "27", EVERY_TENTH_SEED),
    ("never-amend", "47", EVERY_TENTH_SEED),
    ("no-replay-copies", "7", EVERY_TENTH_SEED),
    ("confirm-before-link", "14", EVERY_TENTH_SEED),
    ("erase-only-history", "3", EVERY_TENTH_SEED),
    ("keep-silent", "177", EVERY_SEED),
    ("reuse-replica-ids", "2", EVERY_SEED),
    ("answer-for-others", "15", EVERY_SEED),
    ("remove-log-first", "1311", SAME_SCENARIO),
    ("skip-leave", "66", SAME_SCENARIO),
    ("leave-changes-half-done", "201", SAME_SCENARIO),
    ("keep-learners-out", "256", SAME_SCENARIO),
    ("ignore-cluster", "76", SAME_SCENARIO),
    ("found-by-majority", "121", SAME_SCENARIO),
    ("count-starts-from-one", "181", SAME_SCENARIO),
    ("lead-while-stalled", "620", EVERY_SEED),
    ("hide-stalls", "620", EVERY_SEED),
    ("relax-every-pipeline", "86", EVERY_SEED),
    ("trust-stale-vote", "830", EVERY_SEED),
    ("trust-local-trim", "2", EVERY_SEED),
    ("trust-early-wakeup", "2", EVERY_SEED),
    ("join-sent-read", "11", EVERY_SEED),
    ("hide-missed-messages", "1000654", EVERY_SEED),
    ("ignore-order-field", "364", EVERY_SEED),
    ("overtake-own-ack", "373", EVERY_TENTH_SEED),
    ("wake-noack-early", "1000002", EVERY_SEED),
    ("admit-full-receiver", "1000004", EVERY_SEED),
    ("ack-behind-refusal", "1000002", EVERY_SEED),
    ("trust-own-clock", "800", EVERY_SEED),
    ("ignore-heartbeat-delay", "800", EVERY_SEED),
    ("drop-unverified", "816", EVERY_SEED),
    ("never-rebuild", "940", EVERY_SEED),
    ("recover-without-fence", "963", EVERY_SEED),
    ("recover-without-resuming", "960", EVERY_SEED),
    ("ignore-slot-epoch", "662", EVERY_SEED),
    ("skip-drain", "702", EVERY_SEED),
    ("found-shard-again", "651", EVERY_SEED),
    ("overtake-refused", "672", SAME_SCENARIO),
    ("remove-retired-at-once", "668", SAME_LAGGING_SCENARIO),
    ("end-before-purge", "658", SAME_LAGGING_SCENARIO),
    ("wait-for-released-image", "678", SAME_LAGGING_SCENARIO),
];

#[derive(Args)]
pub struct SimulateArguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Start no further seed after this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Replay one seed, and keep its history in target/simulation.
    #[arg(long, conflicts_with_all = ["seeds", "first", "minutes"])]
    seed: Option<u64>,
    /// With --seed: what the nodes log, as a tracing filter.
    #[arg(long, requires = "seed")]
    log: Option<String>,
    /// Break the product on purpose, and search until a seed finds it. docs/contributing/simulation.md has the names.
    #[arg(long)]
    mutant: Option<String>,
    /// Optimise the simulation like the program in the packages. The build is slow, but pays off for thousands of seeds.
    #[arg(long, conflicts_with = "mutant")]
    guided: bool,
    /// Instead of faults: grow a cluster to 50 nodes and 500 shards, and count its messages.
    #[arg(long, conflicts_with_all = ["seeds", "first", "minutes", "seed", "mutant"])]
    growth: bool,
}

/// Builds the simulation and runs it. The exit code says how a seed failed: 11 if a node's code panicked, 12
/// if something was late or never done, 13 if a promise to clients was broken.
pub fn run(arguments: &SimulateArguments) -> Result<()> {
    let program = if arguments.guided { build_guided()? } else { test_program(PROGRAM)?.path };
    let mut command = Command::new(program);
    match arguments.seed {
        _ if arguments.growth => _ = command.arg("grow"),
        Some(seed) => {
            command.args(["one", "--seed", &seed.to_string()]);
            command.arg("--out").arg(output_directory().join(seed.to_string()));
            command.args(arguments.log.iter().flat_map(|filter| ["--log", filter]));
        }
        None => {
            command.args(["many", "--seeds", &arguments.seeds.to_string()]);
            command.args(["--first", &arguments.first.to_string()]).arg("--out").arg(output_directory());
            if let Some(minutes) = arguments.minutes {
                command.args(["--minutes", &minutes.to_string()]);
            }
        }
    }
    command.args(arguments.mutant.iter().flat_map(|mutant| ["--mutant", mutant]));
    std::process::exit(command.status()?.code().unwrap_or(1))
}

/// Reuses the profile of an earlier build, which is less accurate only where the code has changed.
fn build_guided() -> Result<PathBuf> {
    let directory = target_directory().join("guided-simulation");
    let compile = |flag: &str| {
        let flags = [flag, DIRECT_GETRANDOM, "-Ctarget-cpu=native", "-Cdebuginfo=0"];
        let built =
            build_as_shipped(&["--package", "rivermark-simulation", "--test", PROGRAM], &directory, &flags)?;
        Ok(built.find(Kind::Test, PROGRAM)?.path.clone())
    };
    let profile = directory.join("profile");
    if profile.exists() {
        return compile(&format!("-Cprofile-use={}", profile.display()));
    }
    build_with_profile(&directory, compile, |instrumented| {
        // A failing seed is as good for profiling as any other.
        Command::new(instrumented)
            .args(["many", "--only", &SEEDS.join(","), "--out"])
            .arg(output_directory())
            .status()?;
        Ok(())
    })
}

/// The names and arguments of the simulation's steps in `cargo xtask test`. The first checks that a seed sends the same bytes every
/// time: without that, no failure could be investigated.
pub fn steps() -> Vec<(String, Vec<String>)> {
    let step = |name: &str, arguments: &[&str]| {
        // Steps that run the same seed at the same time would delete each other's files.
        let out = output_directory().join(name.replace(' ', "-")).display().to_string();
        let arguments = [&["many", "--out", &out], arguments].concat();
        (name.to_owned(), arguments.into_iter().map(str::to_owned).collect())
    };
    let mut steps = vec![
        step("simulation repeats", &["--twice", "--seeds", "1"]),
        step("simulation of seeds", &["--only", SEEDS[0]]),
        step("simulation of more seeds", &["--only", SEEDS[1]]),
        step("simulation of accounts", &["--every-case", "--only", ACCOUNT_SEEDS]),
        step("simulation of slow disks", &["--only", SLOW_DISK_SEEDS]),
        step("simulation of dead nodes", &["--only", DEATH_SEEDS]),
        step("simulation of values", &["--only", VALUE_SEEDS]),
        step("simulation of found bugs", &["--only", &regression_seeds().join(",")]),
    ];
    steps.extend(MUTANTS.map(|(mutant, first, stride)| {
        let search = ["--mutant", mutant, "--first", first, "--stride", stride, "--seeds", MUTANT_SEEDS];
        // The first seed usually finds it, so a second one beside it would be wasted.
        step(&format!("simulation finds {mutant}"), &[&search[..], &["--jobs", "1"]].concat())
    }));
    steps
}

/// Seeds that once found a bug: the names of the files in chaos/seeds.
fn regression_seeds() -> Vec<String> {
    let files = std::fs::read_dir(root().join("chaos/seeds")).into_iter().flatten().flatten();
    let names = files.filter_map(|file| Some(file.path().file_stem()?.to_str()?.to_owned()));
    names.filter(|name| name.parse::<u64>().is_ok()).collect()
}

fn output_directory() -> PathBuf {
    target_directory().join("simulation")
}

//! `cargo xtask simulate` runs whole clusters on simulated time, network and disks, one seed after another.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::compile::{Kind, build_checked};
use crate::guided::{build_as_shipped, build_with_profile};
use crate::workspace::{root, target_directory};

pub const PROGRAM: &str = "simulation";
/// The `getrandom` crate has to call the C library's function directly, because the simulation replaces that
/// function. By default it looks the function up at run time, which fails in a statically linked program.
const DIRECT_GETRANDOM: &str = "--cfg=getrandom_backend=\"linux_getrandom\"";
/// The fixed runs, by the name of their step. Together they have every feature and every scenario. CI has time only for the first
/// step, whose seeds were chosen for the number of pairs of features that meet in them.
const RUNS: [(&str, &[&str]); 8] = [
    (
        "features",
        &[
            "3:scripts+restores+reshard+goals+slow-disks+relaxed+archiver+standby+upgrade+recovery+tight-disk+tight-memory+restarts",
            "11:queues+audits+scripts+restores+reshard+goals+slow-disks+relaxed+erasure+standby+upgrade+tight-disk+tight-memory+restarts",
            "4:queues+backups+relaxed+archiver+restarts+one-shard",
        ],
    ),
    (
        "faults",
        &[
            "3:backups+relaxed+erasure",
            "4:goals+shared-files",
            "7:lost-entries",
            "8:plain",
            "12:backups+relaxed",
            "14:goals+large-move+shared-files",
            "15:backups+relaxed",
            "17:lost-entries",
            "18:backups+relaxed",
        ],
    ),
    (
        "scenarios",
        &[
            "1:interrupted-change",
            "6:learner-ahead+backups+relaxed+large-move",
            "9:interrupted-goal+backups+relaxed",
            "11:corruption",
            "13:history-power-cuts+erasure",
            "16:damaged-majority",
            "19:interrupted-goal",
            "21:missing-disks+backups+relaxed",
            "26:foreign-disk",
            "31:repeated-loss",
            "36:shard-outage+backups+relaxed",
            "38:history-rot+large-move",
            "41:rollback",
            "46:new-addresses+large-move",
            "800:wrong-clocks",
            "830:false-alarm+large-move",
            "870:standby-commands+reshard",
            "871:functions+reshard",
            "880:broken-paths+values",
            "881:unserved-clients",
            "882:flapping",
            "32001:flapping",
            "42015:flapping",
            "883:overload+scripts",
            "884:backlogs+values",
        ],
    ),
    (
        "queues and upgrades",
        &[
            "354:queues+backups+goals+relaxed+shared-files",
            "355:queues",
            "363:history-power-cuts+queues+backups+relaxed+queue-checks+erasure",
            "850:upgrade",
            "853:old-cluster+erasure",
        ],
    ),
    (
        "resharding",
        &[
            "654:backups+reshard+goals+relaxed+large-move+shared-files",
            "658:withheld-image",
            "660:interrupted-migration+backups+relaxed",
            "662:calm-resharding+large-move",
            "668:cut-off-router",
            "885:teams",
        ],
    ),
    (
        "slow disks",
        &[
            "623:hung-disks+erasure",
            "627:hung-disks+backups+relaxed+lost-entries",
            "632:hung-disks",
            "472:queues+slow-disks",
            "783:queues+audits+backups+reshard+slow-disks+relaxed+queue-checks+erasure",
        ],
    ),
    (
        "dead nodes",
        &[
            "815:recovery-with-hidden-damage",
            "816:hidden-damage+backups+relaxed",
            "941:dead-nodes",
            "962:recovery",
            "965:recovery",
            "986:recovery+reshard",
        ],
    ),
    (
        "values",
        &[
            "1000650:interrupted-migration+scripts+backups+relaxed",
            "1000653:scripts+backups+reshard+relaxed+erasure",
            "1000860:upgrade+values+backups+relaxed",
        ],
    ),
];
/// The run that must send the same bytes twice. Some of its programs use real files.
const REPEATED: &str = "1:restores+archiver+standby+restarts";
/// Together, these runs must meet every way in which an account changes.
const AUDITS: &[&str] = &[
    "507:audits+backups+relaxed+lost-entries",
    "502:audits+large-move",
    "705:interrupted-migration+audits+backups+relaxed",
    "900:upgrade+queues+backups+relaxed",
];
/// Each mutant must be found within this many seeds. The search ends at the first seed that finds it.
const MUTANT_SEEDS: &str = "1000";
/// Each mutant with the seed at which its search begins, and the features of the search. Most changes to the product change what
/// a seed does, so the search goes on with the next seeds.
const MUTANTS: [(&str, &str, &str); 89] = [
    ("skip-fsync", "13", "history-power-cuts+erasure"),
    ("answer-before-commit", "5", "plain"),
    ("forget-vote", "22", "large-move"),
    ("drop-sessions", "10", "plain"),
    ("half-snapshot", "5", "plain"),
    ("skip-completion", "6", "learner-ahead+backups+relaxed+large-move"),
    ("collect-before-snapshot", "163", "history-power-cuts+erasure"),
    ("purge-before-write-out", "63", "history-power-cuts+backups+relaxed+erasure"),
    ("skip-fingerprint", "89", "history-rot"),
    ("resume-from-older-snapshot", "63", "history-power-cuts+backups+relaxed+erasure"),
    ("log-lost-commands", "27", "backups+relaxed+lost-entries"),
    ("never-amend", "47", "lost-entries"),
    ("no-replay-copies", "7", "lost-entries"),
    ("confirm-before-link", "14", "goals+large-move+shared-files"),
    ("erase-only-history", "3", "backups+relaxed+erasure"),
    ("keep-silent", "177", "backups+relaxed+lost-entries"),
    ("reuse-replica-ids", "2", "plain"),
    ("answer-for-others", "16", "backups+relaxed"),
    ("remove-log-first", "1314", "corruption+backups+relaxed"),
    ("skip-leave", "66", "damaged-majority+backups+relaxed"),
    ("leave-changes-half-done", "201", "interrupted-change+backups+relaxed"),
    ("keep-learners-out", "256", "learner-ahead"),
    ("ignore-cluster", "76", "foreign-disk"),
    ("found-by-majority", "121", "missing-disks"),
    ("count-starts-from-one", "181", "repeated-loss"),
    ("lead-while-stalled", "620", "hung-disks"),
    ("hide-stalls", "620", "hung-disks"),
    ("skip-election-backoff", "701", "hung-disks+one-shard"),
    ("relax-every-pipeline", "86", "shard-outage+large-move"),
    ("trust-stale-vote", "830", "false-alarm+large-move"),
    ("trust-early-wakeup", "2", "plain"),
    ("join-sent-read", "1000002", "values"),
    ("read-before-acks", "2", "plain"),
    ("forget-first-attempt", "2", "plain"),
    ("read-unconfirmed-replica", "3", "plain"),
    ("ignore-read-index", "1000002", "values"),
    ("join-sent-read-index", "1000002", "values"),
    ("ignore-transaction-steps", "1000002", "values"),
    ("merge-without-transaction", "1000002", "values"),
    ("hide-missed-messages", "1000654", "values+reshard+goals+large-move+shared-files"),
    ("ignore-order-field", "364", "queues+goals+shared-files"),
    ("overtake-own-ack", "373", "queues+queue-checks+erasure"),
    ("wake-noack-early", "1000002", "values+backups+relaxed"),
    ("wake-pops-early", "1000002", "values"),
    ("read-time-without-log", "8", "scripts"),
    ("race-woken-pops", "1000002", "values"),
    ("skip-deferred-attempt", "1000002", "values"),
    ("attempt-for-gone-client", "1000002", "values"),
    ("wait-for-sending-client", "1000002", "values"),
    ("keep-slow-replies", "1000002", "values"),
    ("pop-for-gone-client", "1000002", "values"),
    ("lead-while-unreachable", "3", "plain"),
    ("lead-without-commits", "4", "plain"),
    ("forget-failures", "1", "flapping"),
    ("hide-unserved-clients", "1", "unserved-clients"),
    ("admit-full-receiver", "1000004", "values+goals+shared-files"),
    ("ack-behind-refusal", "1000002", "values+backups+relaxed"),
    ("accept-misplaced-script", "9", "scripts"),
    ("repeat-resent-pop", "10", "scripts"),
    ("drop-packed-writes", "8", "scripts"),
    ("reverse-logged-messages", "8", "scripts"),
    ("promote-without-resuming", "870", "standby-commands"),
    ("take-point-without-pause", "880", "standby"),
    ("promote-without-completion", "881", "standby"),
    ("show-before-commit", "880", "standby"),
    ("hide-restore-of-source", "2", "standby+restores+backups"),
    ("archive-comparison-as-changes", "890", "archiver"),
    ("restore-without-completion", "890", "archiver"),
    ("ignore-archive-sizes", "907", "archiver"),
    ("join-again", "1", "restores+backups"),
    ("revoke-no-clone", "8", "archiver+tight-disk"),
    ("back-up-visible-keys", "880", "standby"),
    ("hide-losses", "960", "standby+recovery"),
    ("stay-out-of-memory", "1", "tight-memory"),
    ("ignore-database-limits", "885", "teams"),
    ("trust-own-clock", "800", "wrong-clocks"),
    ("ignore-heartbeat-delay", "800", "wrong-clocks"),
    ("drop-unverified", "816", "hidden-damage+backups+relaxed"),
    ("never-rebuild", "940", "dead-nodes"),
    ("recover-without-fence", "963", "recovery+backups+relaxed+erasure"),
    ("recover-without-resuming", "960", "recovery+backups+relaxed"),
    ("trust-old-voters", "1", "recovery+backups"),
    ("ignore-slot-epoch", "662", "calm-resharding+large-move"),
    ("skip-drain", "703", "calm-resharding+audits+backups+relaxed+large-move"),
    ("found-shard-again", "651", "interrupted-change+backups+reshard+relaxed"),
    ("overtake-refused", "672", "calm-resharding+backups+relaxed"),
    ("remove-retired-at-once", "668", "cut-off-router"),
    ("end-before-purge", "658", "withheld-image"),
    ("wait-for-released-image", "678", "withheld-image+backups+relaxed+large-move"),
];
/// The search for all pairs of features has these in every run, and each of [`PAIR_VARIANTS`] in turn. Queues and audits exclude a
/// recovery.
const PAIR_FEATURES: &str = "scripts+restores+reshard+goals+slow-disks+relaxed+erasure+archiver+standby+upgrade+tight-disk+tight-memory+restarts";
const PAIR_VARIANTS: [&str; 4] =
    ["queues+audits", "recovery+one-shard", "queues+audits+one-shard", "recovery"];
/// That search ends once all pairs have met, and fails after so many seeds.
const PAIR_SEEDS: usize = 60;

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
    /// Replay one seed, as in `7` or `7:queues+reshard`, and keep its history in target/simulation.
    #[arg(long, conflicts_with_all = ["seeds", "first", "minutes"])]
    seed: Option<String>,
    /// The features and the scenario of every seed, as in `queues,reshard`. By default, each seed draws its own.
    #[arg(long, conflicts_with = "seed")]
    with: Option<String>,
    /// With --seed: what the nodes log, as a tracing filter.
    #[arg(long, requires = "seed")]
    log: Option<String>,
    /// Break the product on purpose, and search until a seed finds it. crates/replication/tasks/src/mutants.rs has the names.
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
    let program = if arguments.guided {
        build_guided()?
    } else {
        build_checked()?.find(Kind::Test, PROGRAM)?.path.clone()
    };
    let mut command = Command::new(program);
    match &arguments.seed {
        _ if arguments.growth => _ = command.arg("grow"),
        Some(seed) => {
            command.args(["one", "--seed", seed]);
            command.arg("--out").arg(output_directory().join(seed));
            command.args(arguments.log.iter().flat_map(|filter| ["--log", filter]));
        }
        None => {
            command.args(["many", "--seeds", &arguments.seeds.to_string()]);
            command.args(["--first", &arguments.first.to_string()]).arg("--out").arg(output_directory());
            command.args(arguments.with.iter().flat_map(|features| ["--with", features]));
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
            .args(["many", "--only", &RUNS.map(|(_, runs)| runs.join(",")).join(","), "--out"])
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
        step("simulation repeats", &["--twice", "--only", REPEATED]),
        step("simulation of accounts", &["--every-case", "--only", &AUDITS.join(",")]),
        step("simulation of all pairs", &["--every-pair", "--only", &pair_seeds().join(",")]),
        step("simulation of found bugs", &["--only", &regression_seeds().join(",")]),
    ];
    steps.extend(
        RUNS.map(|(name, runs)| step(&format!("simulation of {name}"), &["--only", &runs.join(",")])),
    );
    steps.extend(MUTANTS.map(|(mutant, first, features)| {
        let search = ["--mutant", mutant, "--first", first, "--with", features, "--seeds", MUTANT_SEEDS];
        // The first seed usually finds it, so a second one beside it would be wasted.
        step(&format!("simulation finds {mutant}"), &[&search[..], &["--jobs", "1"]].concat())
    }));
    steps
}

fn pair_seeds() -> Vec<String> {
    let variants = PAIR_VARIANTS.iter().cycle().take(PAIR_SEEDS);
    (1..).zip(variants).map(|(seed, variant)| format!("{seed}:{PAIR_FEATURES}+{variant}")).collect()
}

/// Lists the runs that once found a bug: the headings of the files in chaos/seeds.
fn regression_seeds() -> Vec<String> {
    let files = std::fs::read_dir(root().join("chaos/seeds")).into_iter().flatten().flatten();
    let texts = files.filter_map(|file| std::fs::read_to_string(file.path()).ok());
    texts.filter_map(|text| Some(text.lines().next()?.strip_prefix("# Seed ")?.to_owned())).collect()
}

fn output_directory() -> PathBuf {
    target_directory().join("simulation")
}

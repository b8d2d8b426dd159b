//! `cargo xtask test` runs every test that a change must pass.
//!
//! One build makes all programs and lints them, while other tools are installed. Then the tests run, several at a time, because most of them
//! wait for clusters more than they compute. The simulations use the CPU time that is left.

mod steps;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;

use self::steps::{BLACK_BOX, Prepared};
use crate::compile::{BuildOutput, TestProgram, build_and_lint, run_tests};
use crate::linters::{check_alerts, lint_python};
use crate::plan::{Plan, Step};
use crate::workspace::{cargo, root, target_directory};
use crate::{model, simulate};

/// How many test programs run at the same time.
const LANES: usize = 2;

#[derive(Args)]
pub struct TestArguments {
    /// Run only the steps whose name contains one of these words.
    #[arg(value_name = "STEP")]
    only: Vec<String>,
    /// Kill a step that runs for longer, and count it as failed.
    #[arg(long, default_value_t = 20)]
    timeout_minutes: u64,
}

impl TestArguments {
    /// The word `raft` selects the steps of that crate but not those of `raft-log`, for which most
    /// dependencies would have to be compiled again.
    fn wants(&self, step: &str) -> bool {
        let is_named = |word: &String| {
            step.match_indices(word.as_str()).any(|(at, _)| !step[at + word.len()..].starts_with('-'))
        };
        self.only.is_empty() || self.only.iter().any(is_named)
    }

    /// The shell command that runs these steps again.
    fn command_to_repeat(&self, steps: &[&str]) -> String {
        let mut words = vec!["cargo xtask test".to_owned()];
        for word in steps.iter().flat_map(|step| self.words_for(step)) {
            let word = if word.contains(' ') { format!("'{word}'") } else { word };
            if !words.contains(&word) {
                words.push(word);
            }
        }
        words.join(" ")
    }

    /// The arguments that select a step. Some steps are selected only as a group, by the beginning of their names.
    fn words_for(&self, step: &str) -> Vec<String> {
        let word = match step.split(' ').collect::<Vec<_>>()[..] {
            ["build"] if !self.only.is_empty() => return self.only.clone(),
            // It builds everything and runs nothing.
            ["build"] => "clippy".to_owned(),
            ["python", ..] => "python lint".to_owned(),
            // The harness is not in `crates`, so only a build of everything has its tests.
            ["unit", "tests"] => "unit".to_owned(),
            [kind @ ("unit" | "clients"), name, ..] => format!("{kind} {name}"),
            [group, ..] => group.to_owned(),
            [] => return Vec::new(),
        };
        vec![word]
    }
}

/// Crates whose tests need most of the others. They are built together with the package below, which gives
/// them the same features as in a build for all steps, so that nothing is compiled twice.
const LARGE: [(&str, &str); 5] = [
    ("raft", "rivermark-raft"),
    ("shards", "rivermark-shards"),
    ("config", "rivermark-config"),
    ("server", "rivermark-server"),
    ("cli", "rivermark"),
];
const WITH_ALL_FEATURES: &str = "rivermark-chaos-tests";

/// Runs the wanted steps and prints the report.
///
/// # Errors
/// If a step failed.
pub fn run(arguments: &TestArguments) -> Result<()> {
    let root = root();
    let plan =
        Plan::new(target_directory().join("steps"), Duration::from_secs(60 * arguments.timeout_minutes));
    let builds = builds(arguments, &root);
    let (found, prepared) = std::thread::scope(|scope| {
        let found = scope.spawn(|| build(&builds, &plan));
        lint(arguments, &root, &plan);
        let prepared = steps::prepare(arguments, &root, &plan);
        (found.join().expect("the build does not panic"), prepared)
    });
    if let Some(found) = found {
        run_programs(arguments, prepared, &found, &plan);
    }
    plan.finish(&mut std::io::stdout(), |failed| arguments.command_to_repeat(failed))
}

fn lint(arguments: &TestArguments, root: &Path, plan: &Plan) {
    if arguments.wants("format") {
        plan.run("format", cargo(root).args(["fmt", "--all", "--check"]));
    }
    if arguments.wants("python lint") {
        lint_python(root, plan);
    }
    if arguments.wants("alerts") {
        check_alerts(root, plan);
    }
}

/// Returns `None` if a build fails.
fn build(builds: &[(PathBuf, Vec<&str>)], plan: &Plan) -> Option<BuildOutput> {
    let start = Instant::now();
    let found = builds.iter().try_fold(BuildOutput::default(), |mut all, (directory, targets)| {
        all.extend(build_and_lint(directory, targets)?);
        anyhow::Ok(all)
    });
    if !builds.is_empty() {
        let errors = found.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
        plan.note("build", found.is_ok(), start.elapsed(), errors);
    }
    found.ok()
}

/// The builds that the wanted steps need, each as a directory and arguments of cargo: everything at once, or no
/// more than necessary.
fn builds(arguments: &TestArguments, root: &Path) -> Vec<(PathBuf, Vec<&'static str>)> {
    let wants_all = |word: &String| word == "unit" || word == "clippy";
    if arguments.only.is_empty() || arguments.only.iter().any(wants_all) {
        return vec![(root.to_owned(), vec!["--workspace", "--bins", "--tests"])];
    }
    let mut targets = Vec::new();
    let black_box = BLACK_BOX.iter().map(|tests| (tests.step, tests.target));
    for (_, target) in black_box.chain([("compose", "compose")]).filter(|(step, _)| arguments.wants(step)) {
        targets.extend(["--bin", "rivermark", "--test", target]);
    }
    if [
        "clients python",
        "clients redis-py",
        "clients ioredis",
        "browser",
        "helm",
        "packages",
        "instructions",
    ]
    .iter()
    .any(|step| arguments.wants(step))
    {
        targets.extend(["--bin", "rivermark"]);
    }
    if arguments.wants("simulation") {
        targets.extend(["--bin", "rivermark-simulation"]);
    }
    if arguments.wants("tidy") || !targets.is_empty() {
        // With this test among the targets, dependencies get the same features as in a build of all tests.
        targets.extend(["--workspace", "--test", "tidy"]);
    }
    let mut builds: Vec<_> = (!targets.is_empty()).then(|| (root.to_owned(), targets)).into_iter().collect();
    let entries = |directory: PathBuf| {
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    for directory in entries(root.join("crates")).flat_map(entries).chain([root.join("chaos")]) {
        let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !arguments.wants(&format!("unit {name}")) {
            continue;
        }
        builds.push(match LARGE.iter().find(|(large, _)| *large == name) {
            Some((_, package)) => (root.to_owned(), vec!["-p", package, "-p", WITH_ALL_FEATURES, "--tests"]),
            None => (directory, vec!["--tests"]),
        });
    }
    builds
}

fn run_programs(arguments: &TestArguments, prepared: Prepared, found: &BuildOutput, plan: &Plan) {
    if arguments.wants("clippy") {
        println!("\n=== clippy: {} warnings", found.warnings);
        plan.note("clippy", found.warnings == 0, Duration::ZERO, found.diagnostics.clone());
    }
    let (mut steps, containers) = prepared.into_steps(found);
    steps.extend(found.tests.iter().filter_map(|program| unit(arguments, program)));
    let mut searches = if arguments.wants("simulation") { simulate::steps() } else { Vec::new() };
    if arguments.wants("model") {
        searches.push(model::step());
    }
    std::thread::scope(|scope| {
        // They get only the CPU time that is left, so two at once would bring the longest close to its timeout.
        scope.spawn(|| plan.run_in_parallel(1, searches));
        // These share an image and ports, and mostly wait for the container engine.
        scope.spawn(|| plan.run_in_parallel(1, containers));
        plan.run_in_parallel(LANES, steps);
    });
}

/// The step of a test program that needs no other program to run.
fn unit(arguments: &TestArguments, program: &TestProgram) -> Option<Step> {
    let name = match program.name.strip_prefix("tests ") {
        None => format!("unit {}", program.name),
        Some("tidy") => "tidy".to_owned(),
        Some(_) => return None,
    };
    arguments.wants(&name).then(|| Step { name, command: run_tests(program) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_does_not_stand_for_a_longer_one() {
        let arguments =
            TestArguments { only: vec!["unit raft".to_owned(), "python".to_owned()], timeout_minutes: 1 };
        let wanted = ["unit raft", "unit raft cluster", "unit raft-log", "clients python", "tidy"]
            .map(|step| arguments.wants(step));
        assert_eq!(wanted, [true, true, false, true, false]);
    }

    #[test]
    fn the_command_to_repeat_selects_the_failed_steps() {
        for (only, failed, expected) in [
            (&[][..], &["scripts", "clients redis-py"][..], "scripts 'clients redis-py'"),
            (&[], &["unit raft", "unit raft cluster", "unit raft-log"], "'unit raft' 'unit raft-log'"),
            (&[], &["python format", "alerts test", "simulation repeats"], "'python lint' alerts simulation"),
            (&[], &["format", "build"], "format clippy"),
            (&["backup", "unit fs"], &["build"], "backup 'unit fs'"),
        ] {
            let arguments =
                TestArguments { only: only.iter().map(ToString::to_string).collect(), timeout_minutes: 1 };
            assert_eq!(arguments.command_to_repeat(failed), format!("cargo xtask test {expected}"));
        }
    }
}

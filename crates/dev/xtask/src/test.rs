//! `cargo xtask test` runs the tests that a change must pass beside those of `cargo test`: lints, and tests that take long or need
//! other programs. It installs nothing. A step that cannot run fails, unless the caller skips it by name.
//!
//! Several steps run at a time, because most of them wait for clusters more than they compute. Lints and simulations use the CPU
//! time that is left. The [`SLOW`] steps run only with `--slow`, or if they are named.

mod long;
mod steps;

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;

use self::steps::{Definition, Lane, Target};
use crate::compile::{Artifacts, build_binary, build_checked, build_for_tests};
use crate::plan::{Plan, Step};
use crate::workspace::target_directory;

/// How many steps with clusters run at the same time.
const LANES: usize = 2;
/// The steps that CI leaves out, by the beginning of their names. docs/contributing/testing.md says when to run each.
const SLOW: [&str; 18] = [
    "kubernetes",
    "long",
    "sizing",
    "simulation finds",
    "simulation of all pairs",
    "simulation of found bugs",
    "simulation of queues and upgrades",
    "simulation of values",
    "simulation of faults",
    "simulation of scenarios",
    "simulation of resharding",
    "simulation of slow disks",
    "simulation of dead nodes",
    "model",
    "differential",
    "clients redis-rs",
    "packages",
    "compose",
];

#[derive(Args)]
pub struct TestArguments {
    /// Run only the steps whose name contains one of these words, slow or not.
    #[arg(value_name = "STEP")]
    only: Vec<String>,
    /// Run the slow steps, which CI leaves out, instead of the others.
    #[arg(long, conflicts_with = "only")]
    slow: bool,
    /// Leave out the steps whose name contains this word.
    #[arg(long, value_name = "STEP")]
    skip: Vec<String>,
    /// Kill a step that runs for longer, and count it as failed.
    #[arg(long, default_value_t = 45)]
    timeout_minutes: u64,
}

impl TestArguments {
    /// The steps to run, and those to report as skipped.
    fn select(&self, mut steps: Vec<Definition>) -> Result<(Vec<Definition>, Vec<Definition>)> {
        let is_known = |word: &&String| steps.iter().any(|step| step.name.contains(*word));
        if let Some(unknown) = self.only.iter().chain(&self.skip).find(|word| !is_known(word)) {
            let names: Vec<&str> = steps.iter().map(|step| step.name.as_str()).collect();
            bail!("no step has `{unknown}` in its name; the steps are {}", names.join(", "));
        }
        let is_in = |words: &[String], step: &Definition| words.iter().any(|word| step.name.contains(word));
        if self.only.is_empty() {
            steps.retain(|step| is_slow(&step.name) == self.slow);
        } else {
            steps.retain(|step| is_in(&self.only, step));
        }
        Ok(steps.into_iter().partition(|step| !is_in(&self.skip, step)))
    }
}

fn is_slow(step: &str) -> bool {
    SLOW.iter().any(|slow| step.starts_with(slow))
}

/// Runs the wanted steps and prints the report.
///
/// # Errors
/// If the build or a step failed.
pub fn run(arguments: &TestArguments) -> Result<()> {
    let (mut wanted, skipped) = arguments.select(steps::all())?;
    let plan =
        Plan::new(target_directory().join("steps"), Duration::from_secs(60 * arguments.timeout_minutes));
    for step in &skipped {
        plan.skip(&step.name);
    }
    // Before the build, so that nobody waits for it to learn what is missing.
    wanted.retain(|step| step.check().map_err(|reason| plan.fail(&step.name, &reason)).is_ok());
    let artifacts = build(&wanted)?;
    let in_lane = |lane: Lane| -> Vec<Step> {
        let prepare = |step: &Definition| {
            let command = (step.command)(&artifacts).map_err(|reason| plan.fail(&step.name, &reason)).ok()?;
            let command = if lane == Lane::Background { at_low_priority(&command) } else { command };
            Some(Step { name: step.name.clone(), command })
        };
        wanted.iter().filter(|step| step.lane == lane).filter_map(prepare).collect()
    };
    let [clusters, containers, background] =
        [Lane::Clusters, Lane::Containers, Lane::Background].map(in_lane);
    std::thread::scope(|scope| {
        scope.spawn(|| plan.run_in_parallel(LANES, background));
        scope.spawn(|| plan.run_in_parallel(1, containers));
        plan.run_in_parallel(LANES, clusters);
    });
    plan.finish(&mut std::io::stdout(), command_to_repeat)
}

/// Builds no more than the steps need.
fn build(steps: &[Definition]) -> Result<Artifacts> {
    let start = Instant::now();
    let targets: Vec<Target> = steps.iter().flat_map(|step| step.targets.iter().copied()).collect();
    // The optimised simulation comes first, so that it is found instead of that of `cargo test`.
    let mut artifacts =
        if targets.contains(&Target::Simulation) { build_checked()? } else { Artifacts::default() };
    let named = targets.iter().flat_map(|target| match target {
        Target::Test(name) => vec!["--test", name],
        Target::AllTests | Target::Binary | Target::Simulation => Vec::new(),
    });
    // Cargo ignores the names of tests beside `--tests`.
    let all = targets.contains(&Target::AllTests).then_some("--tests");
    for arguments in [Vec::from_iter(all), named.collect()].iter().filter(|arguments| !arguments.is_empty()) {
        artifacts.0.extend(build_for_tests(arguments)?.0);
    }
    if targets.contains(&Target::Binary) {
        build_binary()?;
    }
    println!("\n=== build, {:.0} s", start.elapsed().as_secs_f64());
    Ok(artifacts)
}

fn at_low_priority(command: &Command) -> Command {
    steps::run_by(&["nice", "-n", "19"], command)
}

fn command_to_repeat(steps: &[&str]) -> String {
    let quoted = |name: &&str| if name.contains(' ') { format!(" '{name}'") } else { format!(" {name}") };
    format!("cargo xtask test{}", steps.iter().map(quoted).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(only: &[&str], skip: &[&str]) -> Result<[Vec<String>; 2]> {
        let [only, skip] = [only, skip].map(|words| words.iter().map(ToString::to_string).collect());
        names(&TestArguments { only, slow: false, skip, timeout_minutes: 1 })
    }

    fn names(arguments: &TestArguments) -> Result<[Vec<String>; 2]> {
        let (wanted, skipped) = arguments.select(steps::all())?;
        Ok([wanted, skipped].map(|steps| steps.into_iter().map(|step| step.name).collect()))
    }

    #[test]
    fn each_step_runs_either_with_or_without_the_flag_for_slow_steps() {
        let [usual, slow] = [false, true].map(|slow| {
            let arguments = TestArguments { only: vec![], slow, skip: vec![], timeout_minutes: 1 };
            let [wanted, _] = names(&arguments).expect("no words");
            wanted
        });
        assert_eq!(usual.len() + slow.len(), steps::all().len());
        assert!(slow.iter().all(|step| !usual.contains(step)));
        for name in SLOW {
            assert!(slow.iter().any(|step| step.starts_with(name)), "no step is called {name}");
        }
        for name in ["clippy", "cluster", "upgrades", "backup", "import", "browser", "clients python"] {
            assert!(usual.iter().any(|step| step == name), "CI must run {name}");
        }
    }

    #[test]
    fn a_slow_step_runs_if_it_is_named() {
        let [wanted, _] = selected(&["packages", "tidy"], &[]).expect("known words");
        assert_eq!(wanted, ["packages", "tidy"]);
    }

    #[test]
    fn only_the_caller_skips_steps() {
        let [_, skipped] = selected(&[], &[]).expect("no words");
        assert!(skipped.is_empty(), "{skipped:?}");
        let [wanted, skipped] = selected(&["clients"], &["ioredis", "jedis", "helm"]).expect("known words");
        assert_eq!(wanted[..3], ["clients python", "clients redis-py", "clients redis-rs"]);
        assert_eq!(skipped, ["clients jedis", "clients ioredis"]);
    }

    #[test]
    fn a_word_that_names_no_step_is_refused() {
        for (only, skip) in [(&["tidy", "clipy"][..], &[][..]), (&[], &["clipy"])] {
            let error = selected(only, skip).expect_err("a typo").to_string();
            assert!(error.starts_with("no step has `clipy`") && error.contains("clippy"), "{error}");
        }
    }

    #[test]
    fn the_command_to_repeat_quotes_names_with_spaces() {
        assert_eq!(command_to_repeat(&["tidy", "clients python"]), "cargo xtask test tidy 'clients python'");
    }
}

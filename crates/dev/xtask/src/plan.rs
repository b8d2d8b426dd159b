//! The steps of a run and their results. The report at the end names each step with its time, and a failed run then repeats
//! the output of the failed steps, which would otherwise be thousands of lines up.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rustix::process::Pid;

use crate::timeout::{stat_fields, wait_or_kill};

/// How much of a failed step's output is repeated. Test runners print their failures last.
const REPEATED_LINES_MAX: usize = 300;

enum Verdict {
    Passed,
    /// With the step's output.
    Failed(String),
    /// Only at the caller's request.
    Skipped,
}

/// A command that passes or fails.
pub struct Step {
    /// As in the report and on the command line.
    pub name: String,
    pub command: Command,
}

#[derive(Clone, Copy, Default)]
pub struct Cost {
    took: Duration,
    /// CPU time that the step's processes used, if known. `took` also depends on steps that run at the
    /// same time, because they compete for CPUs.
    busy: Option<Duration>,
}

/// The steps of a run so far. Several threads may add to them.
pub struct Plan {
    results: Mutex<Vec<(String, Verdict, Cost)>>,
    /// The directory for the output of commands.
    logs: PathBuf,
    /// After this time a step is killed, and fails.
    timeout: Duration,
}

impl Plan {
    pub fn new(logs: PathBuf, timeout: Duration) -> Self {
        Self { results: Mutex::default(), logs, timeout }
    }

    /// Runs a command as a step and returns whether it passed. Later steps run even if it fails.
    pub fn run(&self, name: &str, command: &mut Command) -> bool {
        println!("\n=== {name}");
        let (passed, cost, output) = run_quietly(command, &self.log_of(name), self.timeout);
        print!("{output}");
        self.note(name, passed, cost, output);
        passed
    }

    /// Runs steps in their order, `lanes` at a time. The output of each is printed when it has ended.
    pub fn run_in_parallel(&self, lanes: usize, steps: Vec<Step>) {
        let waiting = Mutex::new(VecDeque::from(steps));
        let work = || {
            loop {
                let next = waiting.lock().expect("no lane panics").pop_front();
                let Some(Step { name, mut command }) = next else { return };
                let (passed, cost, output) = run_quietly(&mut command, &self.log_of(&name), self.timeout);
                // In one write, since other lanes print too.
                let section = format!("\n=== {name}, {:.0} s\n{output}", cost.took.as_secs_f64());
                let _ = std::io::stdout().write_all(section.as_bytes());
                self.note(&name, passed, cost, output);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..lanes {
                scope.spawn(work);
            }
        });
    }

    fn log_of(&self, name: &str) -> PathBuf {
        self.logs.join(name.replace([' ', '/'], "-"))
    }

    fn note(&self, name: &str, passed: bool, cost: Cost, output: String) {
        let verdict = if passed { Verdict::Passed } else { Verdict::Failed(output) };
        self.add(name, verdict, cost);
    }

    /// Records that a step cannot run, which is a failure.
    pub fn fail(&self, name: &str, reason: &anyhow::Error) {
        let output = format!("cannot run: {reason:#}\n");
        print!("\n=== {name}\n{output}");
        self.note(name, false, Cost::default(), output);
    }

    /// Records that the caller has left out a step.
    pub fn skip(&self, name: &str) {
        self.add(name, Verdict::Skipped, Cost::default());
    }

    fn add(&self, name: &str, verdict: Verdict, cost: Cost) {
        self.results.lock().expect("no lane panics").push((name.to_owned(), verdict, cost));
    }

    /// Writes the report, and after it the output of the steps that failed.
    ///
    /// # Errors
    /// If a step failed. The error ends with the command that `repeat` returns for the names of those steps.
    pub fn finish(self, out: &mut impl Write, repeat: impl FnOnce(&[&str]) -> String) -> Result<()> {
        writeln!(out, "\n=== report: seconds elapsed, and seconds of CPU time")?;
        let results = self.results.into_inner().expect("no lane panics");
        let mut passed = 0;
        let mut failed = Vec::new();
        let mut skipped = 0;
        for (name, verdict, cost) in &results {
            let word = match verdict {
                Verdict::Passed => {
                    passed += 1;
                    "passed".to_owned()
                }
                Verdict::Failed(output) => {
                    failed.push((name.as_str(), output));
                    "FAILED".to_owned()
                }
                Verdict::Skipped => {
                    skipped += 1;
                    "skipped, as asked".to_owned()
                }
            };
            let busy = cost.busy.map(|busy| format!("{:.1}", busy.as_secs_f64())).unwrap_or_default();
            writeln!(out, "{:>7.1} {busy:>7}  {name}: {word}", cost.took.as_secs_f64())?;
        }
        writeln!(out, "{passed} passed, {} failed, {skipped} skipped", failed.len())?;
        for (name, output) in &failed {
            write_failure(out, name, output)?;
        }
        if !failed.is_empty() {
            let names: Vec<&str> = failed.iter().map(|(name, _)| *name).collect();
            bail!("{} step(s) failed. To repeat them, run:\n    {}", names.len(), repeat(&names));
        }
        Ok(())
    }
}

fn write_failure(out: &mut impl Write, name: &str, output: &str) -> std::io::Result<()> {
    writeln!(out, "\n=== FAILED: {name}")?;
    let omitted = output.lines().count().saturating_sub(REPEATED_LINES_MAX);
    if omitted > 0 {
        writeln!(out, "({omitted} earlier lines are above, under \"=== {name}\")")?;
    }
    output.lines().skip(omitted).try_for_each(|line| writeln!(out, "{line}"))
}

/// Runs a command. Returns whether it passed, what it cost, and a report if it timed out.
fn measure(command: &mut Command, timeout: Duration) -> std::io::Result<(bool, Cost, Option<String>)> {
    let start = Instant::now();
    let mut child = command.spawn()?;
    let timed_out = wait_or_kill(&child, timeout);
    let busy = cpu_time(&child);
    let passed = child.wait().is_ok_and(|status| status.success());
    Ok((passed, Cost { took: start.elapsed(), busy }, timed_out))
}

/// The CPU time used by a process that has exited, and by the children it waited for. This must run before the process is
/// reaped, because the kernel forgets the time then.
fn cpu_time(child: &Child) -> Option<Duration> {
    let fields = stat_fields(Pid::from_child(child))?;
    let ticks: u64 = fields.iter().skip(11).take(4).map(|field| field.parse().unwrap_or(0)).sum();
    Some(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

/// Runs a command with its output going to a file, and returns the output too.
fn run_quietly(command: &mut Command, log: &Path, timeout: Duration) -> (bool, Cost, String) {
    let open = || {
        fs::create_dir_all(log.parent()?).ok()?;
        let file = File::create(log).ok()?;
        Some((file.try_clone().ok()?, file))
    };
    let Some((out, errors)) = open() else {
        return (false, Cost::default(), format!("{} cannot be written\n", log.display()));
    };
    match measure(command.stdin(Stdio::null()).stdout(out).stderr(errors), timeout) {
        Ok((passed, cost, timed_out)) => {
            let output = String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned();
            (passed, cost, timed_out.map_or_else(|| output.clone(), |report| format!("{output}\n{report}")))
        }
        Err(error) => {
            (false, Cost::default(), format!("cannot start {:?}: {error}\n", command.get_program()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(name: &str, script: &str) -> Step {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Step { name: name.to_owned(), command }
    }

    #[test]
    fn every_step_runs_even_if_others_fail() {
        let logs = std::env::temp_dir().join(format!("rivermark-plan-{}", std::process::id()));
        let plan = Plan::new(logs.clone(), Duration::from_secs(60));
        plan.run_in_parallel(
            2,
            vec![shell("one", "exit 1"), shell("two", "echo hello"), shell("three", "true")],
        );
        let mut found: Vec<(String, bool)> = Vec::new();
        for (name, verdict, cost) in &*plan.results.lock().expect("no lane panicked") {
            found.push((name.clone(), matches!(verdict, Verdict::Passed)));
            assert!(cost.busy.is_some_and(|busy| busy <= cost.took * 2), "{name}");
        }
        found.sort_unstable();
        assert_eq!(found, [("one", false), ("three", true), ("two", true)].map(|(n, p)| (n.to_owned(), p)));
        assert_eq!(fs::read(logs.join("two")).expect("kept"), b"hello\n");
        assert!(plan.finish(&mut Vec::new(), |_| String::new()).is_err());
        fs::remove_dir_all(logs).expect("removed");
    }

    #[test]
    fn a_step_that_hangs_fails_with_its_output_so_far() {
        let logs = std::env::temp_dir().join(format!("rivermark-plan-hangs-{}", std::process::id()));
        let plan = Plan::new(logs.clone(), Duration::from_secs(2));
        assert!(!plan.run("hangs", &mut shell("hangs", "echo begun; sleep 60").command));
        let mut report = Vec::new();
        plan.finish(&mut report, |_| String::new()).expect_err("failed");
        let report = String::from_utf8(report).expect("text");
        assert!(report.contains("=== FAILED: hangs\nbegun\n\ntimed out after 2 s"), "{report}");
        fs::remove_dir_all(logs).expect("removed");
    }

    #[test]
    fn a_failed_run_ends_with_the_failed_output_and_the_command_that_repeats_it() {
        let logs = std::env::temp_dir().join(format!("rivermark-plan-failed-{}", std::process::id()));
        let plan = Plan::new(logs.clone(), Duration::from_secs(60));
        let misformatted = shell("format", "echo misplaced brace >&2; exit 1");
        plan.run_in_parallel(1, vec![shell("fine", "echo all is well"), misformatted]);
        plan.run("absent", &mut Command::new("/no/such/program"));
        plan.fail("browser", &anyhow::anyhow!("no Chromium"));
        plan.skip("helm");
        plan.run("packages", &mut shell("packages", "echo no tarball; exit 1").command);
        plan.run("long", &mut shell("long", "seq 302; exit 1").command);
        let mut report = Vec::new();
        let error =
            plan.finish(&mut report, |steps| format!("again {}", steps.join(" "))).expect_err("failed");
        assert_eq!(
            error.to_string(),
            "5 step(s) failed. To repeat them, run:\n    again format absent browser packages long"
        );
        let report = String::from_utf8(report).expect("text");
        let (_, ending) = report.split_once("1 passed, 5 failed, 1 skipped\n").expect("the totals");
        for expected in [
            "=== FAILED: format\nmisplaced brace\n",
            "=== FAILED: absent\ncannot start \"/no/such/program\"",
            "=== FAILED: browser\ncannot run: no Chromium\n",
            "=== FAILED: packages\nno tarball\n",
            "=== FAILED: long\n(2 earlier lines are above, under \"=== long\")\n3\n",
        ] {
            assert!(ending.contains(expected), "{expected} is not in {ending}");
        }
        assert!(ending.ends_with("\n302\n") && !ending.contains("all is well"), "{ending}");
        fs::remove_dir_all(logs).expect("removed");
    }
}

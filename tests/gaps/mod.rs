//! Exit code 0 means that nothing is missing: each tool gets random data, selections and kills, and the test compares both sides itself.
//!
//! For each kind of gap, some run must lack data, and have that kind as its only reason to fail. Without the kind, that run would
//! exit with 0, and fail the test.

mod adding;
mod contents;
mod copies;
mod importing;
mod merging;
mod recipes;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rivermark_output::gaps::Gap;
use rivermark_tests::environment_number;
use serde_json::Value;

/// Runs the commands of one tool, and checks their exit codes against the truth.
struct Judge {
    random: StdRng,
    /// The kinds that have not yet been the only reason for a failure.
    unseen: BTreeSet<&'static str>,
    successes: usize,
}

struct Run {
    code: i32,
    /// The kinds of the gaps that no flag has accepted.
    open: Vec<String>,
    printed: String,
}

impl Run {
    fn of(command: &mut Command) -> Self {
        let output = command.arg("--json").output().expect("the binary runs");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let result: Value =
            stdout.lines().last().map_or(Value::Null, |line| serde_json::from_str(line).expect("JSON"));
        let open = result["gaps"].as_array().into_iter().flatten().filter(|gap| gap["is_accepted"] == false);
        Self {
            code: output.status.code().expect("no signal"),
            open: open.map(|gap| gap["kind"].as_str().expect("a name").to_owned()).collect(),
            printed: format!("{command:?}\n{}", String::from_utf8_lossy(&output.stderr)),
        }
    }
}

impl Judge {
    fn new(kinds: &[Gap]) -> Self {
        let random = StdRng::seed_from_u64(environment_number("GAPS_SEED", 1));
        Self { random, unseen: kinds.iter().map(|kind| kind.name()).collect(), successes: 0 }
    }

    /// Starts a command, and kills it within this time.
    fn interrupt(&mut self, command: &mut Command, ms_max: u64) {
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the binary runs");
        std::thread::sleep(Duration::from_millis(self.random.random_range(0..ms_max)));
        child.kill().and_then(|()| child.wait()).expect("it ends");
    }

    /// `missing` is what the run has selected and not copied, without what its flags accept.
    #[track_caller]
    fn check(&mut self, run: &Run, missing: &[String]) {
        assert_eq!(
            run.code == 0,
            missing.is_empty(),
            "exit code {}, and {missing:.200?} is missing: {}",
            run.code,
            run.printed
        );
        assert!(run.code != 0 || run.open.is_empty(), "{}", run.printed);
        self.successes += usize::from(run.code == 0);
        if let [only] = &run.open[..] {
            self.unseen.remove(&**only);
        }
    }

    #[track_caller]
    fn finish(self) {
        assert!(self.unseen.is_empty() && self.successes > 0, "no run has failed only for {:?}", self.unseen);
    }
}

#[test]
fn every_kind_of_gap_is_tested_and_in_the_manual() {
    let tested = [importing::KINDS, merging::KINDS, copies::KINDS, adding::KINDS].concat();
    let manual = include_str!("../../docs/reference/exit-codes.md");
    for kind in Gap::ALL {
        assert!(tested.contains(&kind) && manual.contains(&format!("| `{}` |", kind.name())), "{kind:?}");
    }
}

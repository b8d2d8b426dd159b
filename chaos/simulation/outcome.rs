//! The result of a run.

use std::io::{self, BufWriter};
use std::ops::AddAssign;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use rivermark_checkers::accounts::{self, Audit, AuditCounts};
use rivermark_checkers::availability::{self, Availability};
use rivermark_checkers::keyspace::{self, PipelineOrder, Trial};
use rivermark_checkers::pubsub::{self, PubSub};
use rivermark_checkers::scans::{self, Scans};
use rivermark_checkers::values::{self, Values};
use rivermark_oracle::queues::{self, Queue, QueueCounts};
use rivermark_oracle::{History, Observation, Verdict, check};
use rivermark_workload::Recorder;
use serde::{Deserialize, Serialize};

use crate::cluster::ClusterSpec;
use crate::features::Feature;
use crate::features::pairs::Pairs;
use crate::history::HistoryTotals;

/// The file that has a run's [`Totals`].
pub const TOTALS_FILE: &str = "totals.json";

/// What a run has covered. A search adds it up.
#[derive(Default, Serialize, Deserialize)]
pub struct Totals {
    pub history: HistoryTotals,
    pub audits: AuditCounts,
    pub pairs: Pairs,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.history += other.history;
        self.audits += other.audits;
        self.pairs += other.pairs;
    }
}

/// The kinds of failure, each with its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// A problem of the simulation itself: its history is invalid, or cannot be decided.
    Undecided = 10,
    /// A node's code panicked.
    Crash = 11,
    /// An operation was late or never completed, although all faults were healed.
    Liveness = 12,
    /// A guarantee to clients was violated, or replicas differ.
    Safety = 13,
    /// The same seed gave two different runs.
    Nondeterminism = 14,
}

impl FailureKind {
    /// The kind that an exit code stands for.
    pub fn of_code(code: i32) -> Option<Self> {
        [Self::Undecided, Self::Crash, Self::Liveness, Self::Safety, Self::Nondeterminism]
            .into_iter()
            .find(|kind| *kind as i32 == code)
    }
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Undecided => "undecided",
            Self::Crash => "crash",
            Self::Liveness => "liveness",
            Self::Safety => "safety",
            Self::Nondeterminism => "nondeterminism",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    /// A human-readable description.
    pub what: String,
}

pub struct Outcome {
    pub seed: u64,
    pub spec: ClusterSpec,
    /// How much simulated time the run took.
    pub simulated: Duration,
    /// A timestamped log of the faults and repairs.
    pub faults: Vec<String>,
    /// What clients sent and received.
    /// `None` if the clients have not started.
    pub recorder: Option<Arc<Recorder>>,
    pub history: History,
    pub trials: Vec<Trial>,
    /// Empty in most seeds.
    pub queues: Vec<Queue>,
    pub audits: Vec<Audit>,
    /// Empty unless the seed reshards.
    pub scans: Scans,
    /// `None` in most seeds.
    pub values: Option<(Values, PubSub)>,
    /// Empty unless the scenario is `HungDisks`.
    pub availability: Availability,
    /// How many migrations have moved their slots.
    pub migrations: usize,
    /// The final state, if the run got that far.
    pub observation: Option<Observation>,
    pub totals: HistoryTotals,
    pub pairs: Pairs,
    pub failure: Option<Failure>,
    /// A hash of everything that was sent.
    pub fingerprint: u64,
}

impl Outcome {
    /// The verdict on what the clients have recorded, and on the findings of the other checks.
    pub fn evaluate(&self, findings: &[String]) -> Result<(), Failure> {
        let fail = |kind, what| Err(Failure { kind, what });
        let mut report = match check(&self.history, self.observation.as_ref()) {
            Ok(report) => report,
            Err(error) => return fail(FailureKind::Undecided, error.to_string()),
        };
        for trial in &self.trials {
            report.add(keyspace::check(trial));
        }
        report.add(scans::check(&self.scans));
        report.add(availability::check(&self.availability));
        for queue in &self.queues {
            report.add(queues::check(queue));
        }
        for audit in &self.audits {
            report.add(accounts::check(audit).0);
        }
        if let Some((of_values, messages)) = &self.values {
            report.add(values::check(of_values));
            report.add(pubsub::check(messages));
        }
        if !findings.is_empty() {
            return fail(FailureKind::Safety, format!("{}\n{report}", findings.join("\n")));
        }
        let only_late = |violation: &rivermark_oracle::Violation| {
            violation.invariant == rivermark_oracle::Invariant::Responsive
        };
        match report.verdict {
            Verdict::Sound => Ok(()),
            Verdict::Violated if report.violations.iter().all(only_late) => {
                fail(FailureKind::Liveness, report.to_string())
            }
            Verdict::Violated => fail(FailureKind::Safety, report.to_string()),
            Verdict::Undecided => fail(FailureKind::Undecided, report.to_string()),
        }
    }

    fn audit_counts(&self) -> AuditCounts {
        let mut counts = AuditCounts::default();
        for audit in &self.audits {
            counts += accounts::check(audit).1;
        }
        counts
    }

    /// Writes the history, the trials, the queues, the audits, the values, the final state, the totals and the faults to files in a directory.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        fs::create_dir_all(directory)?;
        self.history.write(BufWriter::new(fs::File::create(directory.join("history.jsonl"))?))?;
        if let Some(recorder) = &self.recorder {
            let lines: Vec<String> = recorder.read(|all| all.iter().map(ToString::to_string).collect());
            fs::write(directory.join("exchanges.txt"), lines.join("\n"))?;
        }
        let observation = BufWriter::new(fs::File::create(directory.join("observation.json"))?);
        serde_json::to_writer_pretty(observation, &self.observation)?;
        let trials: Vec<String> =
            self.trials.iter().map(|trial| format!("trial {}\n{trial}", trial.name)).collect();
        fs::write(directory.join("trials.txt"), trials.concat())?;
        fs::write(directory.join("queues.json"), serde_json::to_vec(&self.queues)?)?;
        fs::write(
            directory.join("audits.txt"),
            self.audits.iter().map(Audit::to_string).collect::<String>(),
        )?;
        if let Some(values) = &self.values {
            fs::write(directory.join("values.txt"), format!("{values:#?}\n"))?;
        }
        let totals = Totals { history: self.totals, audits: self.audit_counts(), pairs: self.pairs.clone() };
        fs::write(directory.join(TOTALS_FILE), serde_json::to_vec(&totals)?)?;
        fs::write(directory.join("faults.txt"), self.faults.join("\n") + "\n")
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}:{}: {} nodes, {} shards with {} replicas,{}{} {:.1} s simulated, {} events, {} trials, {} faults and repairs, fingerprint {:016x}",
            self.seed,
            self.spec.features,
            self.spec.nodes,
            self.spec.shards,
            self.spec.replication,
            if self.spec.lease_reads { " lease reads," } else { "" },
            match self.spec.pipeline_order {
                PipelineOrder::Default => "",
                PipelineOrder::Strict => " strict pipelines,",
                PipelineOrder::Relaxed => " relaxed pipelines,",
            },
            self.simulated.as_secs_f64(),
            self.history.events.len(),
            self.trials.len(),
            self.faults.len(),
            self.fingerprint
        )?;
        match &self.failure {
            None => f.write_str(": passed"),
            Some(Failure { kind, what }) => write!(f, ": {kind}\n{what}"),
        }?;
        if !self.queues.is_empty() {
            write!(f, "\n{}", QueueCounts::of(&self.queues))?;
        }
        if !self.audits.is_empty() {
            write!(f, "\n{}", self.audit_counts())?;
        }
        if let Some((values, pubsub)) = &self.values {
            write!(f, "\n{values}\n{pubsub}")?;
        }
        if self.spec.has(Feature::Reshard) {
            write!(f, "\nresharding: {} migrations, {} full scans", self.migrations, self.scans.scans.len())?;
        }
        write!(f, "\n{}\n{}\n{}", self.spec.history, self.totals, self.pairs)
    }
}

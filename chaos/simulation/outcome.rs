//! The result of a run.

use std::fmt;
use std::fs;
use std::io::{self, BufWriter};
use std::path::Path;
use std::time::Duration;

use rivermark_oracle::keyspace::{PipelineOrder, Trial};
use rivermark_oracle::{History, Observation};

use crate::cluster::Layout;

/// The kinds of failure, each with its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The simulation itself is at fault: its history makes no sense, or has too little to decide anything.
    Rig = 10,
    /// A node's code panicked.
    Crash = 11,
    /// Something was late or never done, although nothing was broken any more.
    Liveness = 12,
    /// A promise to clients was broken, or replicas differ.
    Safety = 13,
    /// The same seed gave two different runs.
    Chance = 14,
}

impl Kind {
    /// The kind that an exit code stands for.
    pub fn of_code(code: i32) -> Option<Self> {
        [Self::Rig, Self::Crash, Self::Liveness, Self::Safety, Self::Chance]
            .into_iter()
            .find(|kind| *kind as i32 == code)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rig => "undecided",
            Self::Crash => "crash",
            Self::Liveness => "liveness",
            Self::Safety => "safety",
            Self::Chance => "not repeatable",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: Kind,
    /// A description for people.
    pub what: String,
}

pub struct Outcome {
    pub seed: u64,
    pub layout: Layout,
    /// How much simulated time the run took.
    pub simulated: Duration,
    /// What was broken and repaired, and when.
    pub faults: Vec<String>,
    /// What clients sent and received.
    pub history: History,
    pub trials: Vec<Trial>,
    /// The state at the end, if the run got that far.
    pub observation: Option<Observation>,
    pub failure: Option<Failure>,
    /// A hash of everything that was sent.
    pub fingerprint: u64,
}

impl Outcome {
    /// Writes the history, the trials, the state at the end and the faults to files in a folder.
    pub fn keep(&self, folder: &Path) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        self.history.write(BufWriter::new(fs::File::create(folder.join("history.jsonl"))?))?;
        let observation = BufWriter::new(fs::File::create(folder.join("observation.json"))?);
        serde_json::to_writer_pretty(observation, &self.observation)?;
        let trials: Vec<String> =
            self.trials.iter().map(|trial| format!("trial {}\n{trial}", trial.name)).collect();
        fs::write(folder.join("trials.txt"), trials.concat())?;
        fs::write(folder.join("faults.txt"), self.faults.join("\n") + "\n")
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} nodes, {} shards of {},{}{} {:.1} s simulated, {} events, {} trials, {} faults and repairs, fingerprint {:016x}",
            self.seed,
            self.layout.nodes,
            self.layout.shards,
            self.layout.replication,
            if self.layout.lease_reads { " lease reads," } else { "" },
            if self.layout.pipeline_order == PipelineOrder::Strict { " strict pipelines," } else { "" },
            self.simulated.as_secs_f64(),
            self.history.events.len(),
            self.trials.len(),
            self.faults.len(),
            self.fingerprint
        )?;
        match &self.failure {
            None => f.write_str(": sound"),
            Some(Failure { kind, what }) => write!(f, ": {kind}\n{what}"),
        }
    }
}

//! The table of results. Each figure is also printed as soon as it is known.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};

use super::broker::Kind;

/// In the order of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    Load,
    PeakMemory,
    SmallStream,
    SmallStreamWrites,
    SmallStreamReads,
    Restart,
    Snapshot,
    JsonDisk,
    DeletedDisk,
    ColdGroup,
    Neighbour,
    Follower,
    RandomRates,
    JsonRates,
    TailGroup,
}

impl Row {
    fn title_and_target(self) -> (&'static str, &'static str) {
        match self {
            Self::Load => ("stored, in random values of 4,000 B", ""),
            Self::PeakMemory => ("peak memory (`history-memory 64mb`)", "256 MiB"),
            Self::SmallStream => ("memory for each further stream of 20 entries", "512 B"),
            Self::SmallStreamWrites => ("XADD of 100 B to a random one", ""),
            Self::SmallStreamReads => ("XRANGE of a random one", ""),
            Self::Restart => ("restart after `kill -9`", "2 s of CPU, 700 MB read"),
            Self::Snapshot => ("a snapshot after 1 % more", ""),
            Self::JsonDisk => ("disk for JSON events, without the log", "0.3 of the values"),
            Self::DeletedDisk => ("disk a minute after deleting everything", "200 MB"),
            Self::ColdGroup => ("a group that reads cold history", "0.5 of the rate from memory"),
            Self::Neighbour => ("longest wait of an XADD to the same shard meanwhile", "50 ms more"),
            Self::Follower => ("a follower that was away", "1.5 times what it missed"),
            Self::RandomRates => ("XADD of random values, relative to the baseline", "0.95"),
            Self::JsonRates => ("XADD of JSON events, relative to the baseline", "0.9"),
            Self::TailGroup => ("a group at the tail, relative to the baseline", "0.95"),
        }
    }
}

#[derive(Default)]
pub struct Table(Mutex<Results>);

#[derive(Default)]
struct Results {
    rows: BTreeMap<Row, BTreeMap<Kind, Vec<String>>>,
    failures: Vec<String>,
}

impl Table {
    /// Adds a figure to a cell, which may have several.
    pub fn add(&self, row: Row, kind: Kind, figure: String) {
        eprintln!("  {kind}: {}: {figure}", row.title_and_target().0);
        self.results().rows.entry(row).or_default().entry(kind).or_default().push(figure);
    }

    pub fn fail(&self, failure: String) {
        eprintln!("failed: {failure}");
        self.results().failures.push(failure);
    }

    /// The table in Markdown, with a column for each of `kinds`.
    pub fn render(&self, kinds: &[Kind]) -> String {
        let names: Vec<String> = kinds.iter().map(Kind::to_string).collect();
        let mut text = format!("| | target | {} |\n{}|\n", names.join(" | "), "|---".repeat(kinds.len() + 2));
        for (row, cells) in &self.results().rows {
            let cell = |kind| cells.get(kind).map_or_else(|| "-".to_owned(), |figures| figures.join("; "));
            let (title, target) = row.title_and_target();
            let cells: Vec<String> = kinds.iter().map(cell).collect();
            text += &format!("| {title} | {target} | {} |\n", cells.join(" | "));
        }
        text
    }

    /// # Errors
    /// If a measurement failed.
    pub fn into_result(self) -> Result<()> {
        let failures = self.results().failures.join("\n");
        ensure!(failures.is_empty(), "the table is incomplete:\n{failures}");
        Ok(())
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A size in decimal units.
pub fn size(bytes: u64) -> String {
    match bytes as f64 {
        bytes if bytes >= 1e9 => format!("{:.1} GB", bytes / 1e9),
        bytes if bytes >= 1e7 => format!("{:.0} MB", bytes / 1e6),
        bytes if bytes >= 1e6 => format!("{:.1} MB", bytes / 1e6),
        bytes if bytes >= 1e4 => format!("{:.0} KB", bytes / 1e3),
        bytes => format!("{bytes} B"),
    }
}

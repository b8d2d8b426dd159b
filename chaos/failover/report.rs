//! A summary of the trials of one kind.

use std::fmt;

use serde::Serialize;

use crate::trial::{FailoverKind, Trial};

#[derive(Debug, Serialize)]
pub struct Summary {
    kind: FailoverKind,
    trials: Vec<Trial>,
}

impl Summary {
    pub fn new(kind: FailoverKind) -> Self {
        Self { kind, trials: Vec::new() }
    }

    pub fn add(&mut self, trial: Trial) {
        self.trials.push(trial);
    }

    /// Whether no entry was refused, lost or duplicated.
    pub fn is_exact(&self) -> bool {
        self.trials.iter().all(|trial| trial.errors.is_empty() && trial.lost == 0 && trial.doubled == 0)
    }

    fn total(&self, count: impl Fn(&Trial) -> usize) -> usize {
        self.trials.iter().map(count).sum()
    }
}

/// The nearest-rank quantile.
fn quantile(values: impl Iterator<Item = f64>, share: f64) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pauses = || self.trials.iter().map(|trial| trial.pause_ms);
        let calm = || self.trials.iter().map(|trial| trial.calm_ms);
        write!(
            f,
            "{:<9} {:>6} {:>8.1} {:>8.1} {:>8.1} {:>10.1} {:>9} {:>6} {:>5} {:>7}",
            self.kind,
            self.trials.len(),
            quantile(pauses(), 0.5),
            quantile(pauses(), 0.9),
            quantile(pauses(), 0.99),
            quantile(calm(), 0.99),
            self.total(|trial| trial.acknowledged),
            self.total(|trial| trial.errors.len()),
            self.total(|trial| trial.lost),
            self.total(|trial| trial.doubled),
        )
    }
}

/// One line per kind, under a header.
pub fn table(summaries: &[Summary]) -> String {
    let header = format!(
        "longest wait of any client for one reply, in ms per trial\n{:<9} {:>6} {:>8} {:>8} {:>8} {:>10} {:>9} {:>6} {:>5} {:>7}",
        "kind", "trials", "p50", "p90", "p99", "p99 before", "entries", "errors", "lost", "doubled"
    );
    let lines = summaries.iter().map(Summary::to_string);
    std::iter::once(header).chain(lines).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_of_a_small_sample_is_its_maximum() {
        let values = || (1..=20).map(f64::from);
        assert_eq!(quantile(values(), 0.5), 10.0);
        assert_eq!(quantile(values(), 0.99), 20.0);
        assert_eq!(quantile(std::iter::empty(), 0.99), 0.0);
    }
}

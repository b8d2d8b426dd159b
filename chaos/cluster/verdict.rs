//! Decides whether the run passed.

use rivermark_oracle::{History, HistoryError, Observation, Report, Verdict, check};
use serde::Serialize;

/// The oracle's report on the history, and the run's own findings.
#[derive(Debug, Serialize)]
pub struct RunVerdict {
    /// Whether there is nothing to investigate.
    pub passed: bool,
    pub oracle: Report,
    /// Problems that a history cannot show, such as a node that did not recover or a missing group.
    pub findings: Vec<String>,
}

/// Checks a run. An undecided check fails it, just like a violation.
///
/// # Errors
/// If no set of clients can have produced the history, which is a bug in the workload.
pub fn evaluate(
    history: &History,
    observation: Option<&Observation>,
    findings: Vec<String>,
) -> Result<RunVerdict, HistoryError> {
    let oracle = check(history, observation)?;
    let passed = oracle.verdict == Verdict::Sound && findings.is_empty();
    Ok(RunVerdict { passed, oracle, findings })
}

#[cfg(test)]
mod tests {
    use rivermark_oracle::builder::{HistoryBuilder, added, entries, xadd, xrange_all};

    use super::*;

    #[test]
    fn a_lost_entry_and_a_finding_each_fail_the_run() {
        let kept = HistoryBuilder::new().run(1, xadd("s", "a"), added(5)).build();
        let lost = HistoryBuilder::new()
            .run(1, xadd("s", "a"), added(5))
            .run(2, xrange_all("s"), entries(&[]))
            .build();
        let evaluate =
            |history, findings: Vec<String>| evaluate(history, None, findings).expect("valid").passed;
        assert!(evaluate(&kept, Vec::new()));
        assert!(!evaluate(&kept, vec!["a node did not come back".to_owned()]));
        assert!(!evaluate(&lost, Vec::new()));
    }
}

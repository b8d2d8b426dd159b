//! Runs the checks of all invariants and sums up the results.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::call::End;
use crate::evidence::Evidence;
use crate::history::{History, HistoryError};
use crate::invariants;
use crate::observation::Observation;
use crate::violation::{Findings, Invariant, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every promise was kept, as far as the history shows.
    Sound,
    /// Nothing contradicts the promises, but some check could not be finished.
    Undecided,
    /// A promise was broken.
    Violated,
}

/// How much there was to check: a sound verdict on an empty history means little.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Operations that got a reply.
    pub answered: usize,
    /// Operations that were refused.
    pub refused: usize,
    /// Operations of unknown outcome.
    pub unknown: usize,
    /// Operations that had not ended when the history did.
    pub open: usize,
    pub streams: usize,
    pub groups: usize,
    /// Acknowledged XADDs.
    pub acknowledged: usize,
    /// Entries delivered to consumers in replies.
    pub delivered: usize,
    /// XACKs that got a reply.
    pub acks: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub verdict: Verdict,
    pub counts: Counts,
    pub violations: Vec<Violation>,
    /// Checks that could not be finished, and why.
    pub undecided: Vec<String>,
}

type Check = fn(&Evidence<'_>) -> Findings;

pub const CHECKS: &[(Invariant, Check)] = &[
    (Invariant::OnlyAttempted, invariants::only_attempted::check),
    (Invariant::IdsIncrease, invariants::ids_increase::check),
    (Invariant::AppliedOnce, invariants::applied_once::check),
    (Invariant::AcknowledgedPresent, invariants::acknowledged_present::check),
    (Invariant::DeletedStaysDeleted, invariants::deleted_stays_deleted::check),
    (Invariant::LinearizableReads, invariants::linearizable_reads::check),
    (Invariant::TailReaders, invariants::tail_readers::check),
    (Invariant::OneConsumer, invariants::one_consumer::check),
    (Invariant::AckedStaysAcked, invariants::acked_stays_acked::check),
    (Invariant::PendingExact, invariants::pending_exact::check),
    (Invariant::DeliveredAtLeastOnce, invariants::delivered_at_least_once::check),
    (Invariant::CursorForward, invariants::cursor_forward::check),
    (Invariant::DeliveryCounts, invariants::delivery_counts::check),
    (Invariant::ReplicasAgree, invariants::replicas_agree::check),
    (Invariant::Responsive, invariants::responsive::check),
    (Invariant::WholeTransactions, invariants::whole_transactions::check),
];

/// Checks every invariant.
///
/// # Errors
/// If no set of clients can have produced the history.
pub fn check(history: &History, observation: Option<&Observation>) -> Result<Report, HistoryError> {
    check_except(history, observation, |_, _| false)
}

/// Like [`check`], but leaves a stream out of an invariant's check if `is_excepted` says so for its key.
///
/// # Errors
/// The errors of [`check`].
pub fn check_except(
    history: &History,
    observation: Option<&Observation>,
    is_excepted: impl Fn(Invariant, &str) -> bool,
) -> Result<Report, HistoryError> {
    let mut evidence = Evidence::new(history, observation)?;
    let keys: Vec<String> = evidence.streams().iter().map(|stream| stream.key.to_owned()).collect();
    let mut found = Findings::default();
    for (invariant, check) in CHECKS {
        evidence.hidden = keys.iter().filter(|key| is_excepted(*invariant, key)).cloned().collect();
        let Findings { violations, undecided } = check(&evidence);
        found.violations.extend(violations);
        found.undecided.extend(undecided);
    }
    evidence.hidden.clear();
    for stream in evidence.streams() {
        for group in stream.groups().1 {
            let why = "it may have been destroyed";
            found.undecided.push(format!("group {group:?} of stream {:?}: {why}", stream.key));
        }
    }
    let counts = Counts::of(&evidence);
    let mut report =
        Report { verdict: Verdict::Sound, counts, violations: Vec::new(), undecided: Vec::new() };
    report.add(found);
    Ok(report)
}

impl Report {
    /// Adds the findings of another check, and updates the verdict.
    pub fn add(&mut self, findings: Findings) {
        self.violations.extend(findings.violations);
        self.undecided.extend(findings.undecided);
        self.verdict = match (self.violations.is_empty(), self.undecided.is_empty()) {
            (false, _) => Verdict::Violated,
            (true, false) => Verdict::Undecided,
            (true, true) => Verdict::Sound,
        };
    }
}

impl Counts {
    fn of(evidence: &Evidence<'_>) -> Self {
        let mut counts = Self::default();
        for call in evidence.calls() {
            match call.end {
                End::Ok { .. } => counts.answered += 1,
                End::Fail { .. } => counts.refused += 1,
                End::Unknown { .. } => counts.unknown += 1,
                End::Open => counts.open += 1,
            }
        }
        for stream in evidence.streams() {
            counts.streams += 1;
            counts.acknowledged += stream.adds().filter(|(call, _)| call.reply().is_some()).count();
            for group in stream.groups().0 {
                counts.groups += 1;
                counts.delivered += group.delivered().len();
                counts.acks += group.acks().count();
            }
        }
        counts
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        writeln!(
            f,
            "{:?}: {} answered, {} refused, {} unknown, {} open; {} acknowledged entries in {} streams; {} \
             deliveries and {} acks in {} groups",
            self.verdict,
            counts.answered,
            counts.refused,
            counts.unknown,
            counts.open,
            counts.acknowledged,
            counts.streams,
            counts.delivered,
            counts.acks,
            counts.groups
        )?;
        for violation in &self.violations {
            writeln!(f, "violation: {violation}")?;
        }
        self.undecided.iter().try_for_each(|why| writeln!(f, "undecided: {why}"))
    }
}

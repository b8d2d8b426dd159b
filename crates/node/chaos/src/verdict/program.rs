//! The verdict on the program: what the faults made it lose, duplicate or leave undone.

mod accounts;
mod consumers;
mod limits;
mod lists;
mod order;
mod producers;
mod readers;
mod results;

use std::collections::BTreeMap;

use rivermark_output::human::count;
use rivermark_types::EntryId;
use serde::Serialize;

pub use self::accounts::account_notes;
pub use self::limits::not_checked;
pub use self::lists::stranded_elements;
use super::Impact;
use super::coverage::generations;
use super::final_state::FinalState;
use super::fixes::{self, Fix};
use super::payloads::Attribution;
use crate::clock::{human_time, seconds};
use crate::fault::FaultSpan;
use crate::recording::{Origin, Recording};
use crate::supervisor::Exit;

const EXAMPLES_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    Crashed,
    #[serde(rename = "crossslot")]
    CrossSlot,
    WrittenTwice,
    NeverWritten,
    IdempotentIdReused,
    NeverAcknowledged,
    NeverDelivered,
    DeadLettered,
    NoResult,
    OutOfOrder,
    NeverReceived,
    Lost,
    Stranded,
    ProducerNeverCameBack,
    ConsumerNeverCameBack,
    Stalled,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub count: usize,
    pub summary: String,
    pub examples: Vec<String>,
    #[serde(rename = "cure")]
    pub fix: Fix,
    /// When the cases arose.
    #[serde(skip)]
    pub times_ns: Vec<u64>,
}

/// One case of a finding: when it arose, and its description.
type Case = (u64, String);

impl Finding {
    /// Whether a test suite may cause it on purpose.
    pub fn is_about_unfinished_jobs(&self) -> bool {
        matches!(
            self.kind,
            FindingKind::NeverAcknowledged
                | FindingKind::NeverDelivered
                | FindingKind::DeadLettered
                | FindingKind::Stranded
        )
    }

    /// `summary` is given the count with `one` or `many` after it. There is no finding without a case.
    fn new(
        kind: FindingKind,
        cases: Vec<Case>,
        [one, many]: [&str; 2],
        summary: impl FnOnce(String) -> String,
        fix: Fix,
    ) -> Option<Self> {
        let number = format!("{} {}", count(cases.len() as u64), if cases.len() == 1 { one } else { many });
        let times_ns = cases.iter().map(|(at_ns, _)| *at_ns).collect();
        let examples = cases.iter().take(EXAMPLES_MAX).map(|(_, text)| text.clone()).collect();
        (!cases.is_empty()).then(|| Self {
            kind,
            count: cases.len(),
            summary: summary(number),
            examples,
            fix,
            times_ns,
        })
    }
}

/// What is known about the program besides its commands.
#[derive(Default)]
pub struct ProgramRun<'a> {
    pub faults: &'a [FaultSpan],
    pub impacts: &'a [Impact],
    /// When the last fault had been healed. Later deliveries and writes may have been cut short by the end of the run.
    pub healed_ns: u64,
    /// The last id that each group had delivered by then, by stream and group.
    pub cursors: BTreeMap<(String, String), EntryId>,
    /// The newest entry of each group's stream at that time.
    pub ends: BTreeMap<(String, String), EntryId>,
    pub observed_ns: u64,
    /// Whether the program ran to the end, and was given time to recover.
    pub has_settled: bool,
    /// False with `--faults none`, where a test suite may provoke errors.
    pub has_schedule: bool,
    /// Whether `kill-program` has killed at writes, and not just by command.
    pub has_kill_points: bool,
    pub exits: &'a [Exit],
    /// The stream that `--results` names.
    pub results: Option<&'a str>,
    pub dead_letters_max: Option<u64>,
    pub stall_ns_max: Option<u64>,
}

pub fn check_program(recording: &Recording, state: &FinalState, run: &ProgramRun<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let generations = generations(recording, state, run.observed_ns);
    findings.extend(results::missing(recording, &generations, run));
    findings.extend(accounts::dead_letters(state, run.dead_letters_max));
    let results = order::result_positions(recording, &generations, run);
    for generation in generations {
        if generation.records.iter().any(|record| record.exchange.origin == Origin::Program) {
            let attribution = Attribution::of(&generation);
            findings.extend(producers::written_twice(recording, &generation, &attribution));
            findings.extend(producers::never_written(recording, &generation, &attribution, run));
            findings.extend(producers::reused_ids(recording, &generation, &attribution));
            findings.extend(consumers::never_acknowledged(recording, &generation, run));
            findings.extend(consumers::never_delivered(&generation, run));
            findings.extend(order::out_of_order(recording, &generation, &results, run));
            let missed = readers::never_received(&generation, &attribution, run);
            findings.extend(accounts::lost(
                recording,
                &generation,
                state,
                missed.iter().map(|finding| finding.count as u64).sum(),
            ));
            findings.extend(missed);
        }
    }
    findings.extend(producers::missing(recording, run));
    findings.extend(consumers::missing(recording, run));
    findings.extend(stalls(run));
    findings.extend(lists::lost_pops(recording, run));
    findings.extend(lists::stranded(recording, state, run));
    findings.extend(lists::crossings(recording, run));
    for exit in run.exits.iter().filter(|exit| !exit.status.success()) {
        let cases = vec![(exit.at_ns, moment(exit.at_ns, run.faults))];
        let summary = |_| format!("The {} failed with {}", exit.program(), exit.status);
        findings.extend(Finding::new(
            FindingKind::Crashed,
            cases,
            ["", ""],
            summary,
            fixes::survive_errors(),
        ));
    }
    findings.sort_by_key(|finding| finding.kind);
    findings
}

/// A time, with the last fault before it.
pub fn moment(at_ns: u64, faults: &[FaultSpan]) -> String {
    let fault = faults.iter().rfind(|fault| fault.injected_ns <= at_ns).map(|fault| {
        format!(", {} {}", if at_ns <= fault.healed_ns { "during" } else { "after" }, fault.name)
    });
    format!("at {:.1} s{}", seconds(at_ns), fault.unwrap_or_default())
}

fn stalls(run: &ProgramRun<'_>) -> Option<Finding> {
    let limit_ns = run.stall_ns_max?;
    let cases = run.faults.iter().zip(run.impacts).filter_map(|(fault, impact)| {
        let stall = impact.avoidable.as_ref().filter(|stall| stall.ns > limit_ns)?;
        let length = human_time(stall.ns);
        let when = moment(fault.injected_ns, run.faults);
        Some((fault.injected_ns, format!("{length} on {} {when}", stall.stream)))
    });
    let summary = |faults| format!("{faults} stalled the program for more than {}", human_time(limit_ns));
    Finding::new(FindingKind::Stalled, cases.collect(), ["fault", "faults"], summary, fixes::fail_over())
}

#[cfg(test)]
mod tests;

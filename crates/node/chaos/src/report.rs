//! The result of a run, as text, as JSON and as a page.

mod junit;
mod text;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use rivermark_oracle::Operation;
use rivermark_output::human::count;
use rivermark_output::printable;
use serde::Serialize;

pub use self::junit::junit_of_error;
use self::timeline::Timeline;
use crate::clock::{human_time, seconds};
use crate::cluster::status::Leaders;
use crate::fault::FaultSpan;
use crate::recording::{ErrorReply, Outcome, Record};
use crate::verdict::{BrokerVerdict, Finding, Impact, fail_over, impacts};

/// Errors are grouped by this many characters at their beginning.
const ERROR_CHARS_MAX: usize = 100;
/// A lost shard or a thousand streams would otherwise fill pages. The JSON has all items.
const LISTED_MAX: usize = 20;

/// What a report says about its run.
pub struct RunSummary<'a> {
    /// The command that repeats it.
    pub command: String,
    pub seed: u64,
    pub nodes: u16,
    pub ended_ns: u64,
    /// Whether the clients were the user's.
    pub has_program: bool,
    pub faults: &'a [FaultSpan],
    pub leaders: &'a [Leaders],
    pub notes: Vec<String>,
}

#[derive(Template)]
#[template(path = "report.html")]
struct Page<'a> {
    report: &'a Report,
}

#[derive(Serialize)]
pub struct Report {
    passed: bool,
    version: &'static str,
    command: String,
    seed: u64,
    nodes: u16,
    duration_ms: u64,
    rivermark: BrokerVerdict,
    /// `None` with the built-in load.
    program: Option<ProgramVerdict>,
    traffic: Traffic,
    faults: Vec<FaultRow>,
    /// How often commands failed in each way.
    errors: BTreeMap<String, u64>,
    pub(crate) notes: Vec<String>,
    #[serde(skip)]
    timeline: Timeline,
    /// One for each fault. The program's verdict is based on them too.
    #[serde(skip)]
    pub(crate) impacts: Vec<Impact>,
}

#[derive(Default, Serialize)]
struct ProgramVerdict {
    findings: Vec<Finding>,
    not_checked: Vec<String>,
    error_replies: Vec<ErrorReply>,
}

#[derive(Default, Serialize)]
struct Traffic {
    commands: u64,
    written: u64,
    delivered: u64,
    acknowledged: u64,
    failed: u64,
}

#[derive(Serialize)]
struct FaultRow {
    fault: String,
    #[serde(skip)]
    description: String,
    node: Option<u16>,
    injected_ms: u64,
    healed_ms: u64,
    longest_stall_ms: Option<u64>,
    stalled_stream: Option<String>,
    waited_for_node: bool,
    failed: usize,
    other_nodes: OtherNodes,
}

/// What clients of the nodes that the fault did not hit noticed.
#[derive(Serialize)]
struct OtherNodes {
    longest_wait_ms: u64,
    failed: usize,
}

impl Report {
    /// `records` are those of the clients that the report is about.
    pub fn new(run: RunSummary<'_>, records: &[&Record], rivermark: BrokerVerdict) -> Self {
        let ms = |ns: u64| ns / 1_000_000;
        let impacts = impacts(records, run.faults);
        let faults = run.faults.iter().zip(&impacts).map(|(span, impact)| FaultRow {
            fault: span.name.clone(),
            description: span.description.clone(),
            node: span.node,
            injected_ms: ms(span.injected_ns),
            healed_ms: ms(span.healed_ns),
            longest_stall_ms: impact.stall_ns().map(ms),
            stalled_stream: impact.stall.as_ref().map(|stall| stall.stream.clone()),
            waited_for_node: impact.waited_for_node && run.has_program,
            failed: impact.failed,
            other_nodes: OtherNodes {
                longest_wait_ms: ms(impact.others_wait_ns),
                failed: impact.others_failed,
            },
        });
        // What was in flight when the clients were ended has not failed.
        let calm_ns = run.faults.last().map_or(0, |fault| fault.healed_ns);
        let is_cut_off =
            |record: &&Record| record.exchange.ended_ns > calm_ns && !record.exchange.was_received;
        let records: Vec<&Record> = records.iter().copied().filter(|record| !is_cut_off(record)).collect();
        Self {
            passed: rivermark.has_passed(),
            version: env!("CARGO_PKG_VERSION"),
            seed: run.seed,
            nodes: run.nodes,
            duration_ms: ms(run.ended_ns),
            rivermark,
            program: run.has_program.then(ProgramVerdict::default),
            traffic: Traffic::of(&records),
            faults: faults.collect(),
            errors: errors(&records),
            timeline: Timeline::new(&run, &records),
            command: run.command,
            notes: run.notes,
            impacts,
        }
    }

    pub(crate) fn with_verdict(
        mut self,
        findings: Vec<Finding>,
        not_checked: Vec<String>,
        error_replies: Vec<ErrorReply>,
    ) -> Self {
        self.timeline.mark(&findings[..findings.len().min(LISTED_MAX)]);
        self.passed &= findings.is_empty();
        self.program = Some(ProgramVerdict { findings, not_checked, error_replies });
        self
    }

    fn program_not_checked(&self) -> &[String] {
        self.program.as_ref().map_or(&[], |program| &program.not_checked)
    }

    fn error_replies(&self) -> Vec<String> {
        let kinds = self.program.iter().flat_map(|program| &program.error_replies);
        shortened(
            kinds
                .map(|kind| format!("{} to {}: {}", count(kind.count), kind.command, kind.example))
                .collect(),
        )
    }

    pub fn has_passed(&self) -> bool {
        self.passed
    }

    pub fn html(&self) -> askama::Result<String> {
        Page { report: self }.render()
    }

    fn findings(&self) -> &[Finding] {
        self.program
            .as_ref()
            .map_or(&[], |program| &program.findings[..program.findings.len().min(LISTED_MAX)])
    }

    fn fault_count(&self) -> String {
        plural(self.faults.len() as u64, "fault")
    }

    fn headline(&self) -> String {
        let faults = self.fault_count();
        match &self.program {
            _ if !self.rivermark.has_passed() => "Rivermark broke a promise".to_owned(),
            Some(program) if !self.passed => {
                format!("{} in the program", plural(program.findings.len() as u64, "finding"))
            }
            Some(_) => format!("The program came through {faults} without a finding"),
            None => format!("Rivermark kept its promises through {faults}"),
        }
    }

    fn rivermark_verdict(&self) -> String {
        let counts = self.rivermark.oracle.counts;
        let is_complete = self.not_checked().is_empty();
        let writes = plural(counts.acknowledged as u64, "write");
        let commands = plural((counts.answered + counts.refused) as u64, "command");
        if !self.rivermark.has_passed() {
            return "This is a bug in Rivermark: please report it.".to_owned();
        }
        if counts.answered == 0 && self.rivermark.values == 0 && !is_complete {
            return "Its replicas are equal, but no stream could be checked; the notes say why.".to_owned();
        }
        let values = plural(self.rivermark.values, "value");
        let checked = match (counts.answered, self.rivermark.values) {
            (_, 0) => format!("{writes} among {commands}"),
            (0, _) => values,
            _ => format!("{writes} among {commands}, and {values}"),
        };
        let rest = if is_complete { "" } else { "; the notes say what was left out" };
        let queues = self.rivermark.queues.map(|counts| {
            let retries = count(counts.redeliveries);
            let letters = count(counts.dead_lettered);
            format!(
                " Work queues kept their promises through {retries} redeliveries and {letters} dead letters."
            )
        });
        format!(
            "No acknowledged write was lost or applied twice. Checked {checked}{rest}.{}",
            queues.unwrap_or_default()
        )
    }

    fn program_verdict(&self) -> String {
        let Traffic { written, delivered, acknowledged, .. } = self.traffic;
        if written + delivered == 0 {
            return format!("It sent {}.", plural(self.traffic.commands, "command"));
        }
        let entries = if written == 1 { "entry" } else { "entries" };
        let [written, delivered, acknowledged] = [written, delivered, acknowledged].map(count);
        format!("It wrote {written} {entries}, received {delivered} and acknowledged {acknowledged}.")
    }

    fn violations(&self) -> Vec<String> {
        let violations = self.rivermark.oracle.violations.iter().map(ToString::to_string);
        shortened(self.rivermark.problems.iter().cloned().chain(violations).collect())
    }

    fn not_checked(&self) -> Vec<String> {
        let undecided = self.rivermark.oracle.undecided.iter().map(|reason| format!("{reason}."));
        shortened(self.rivermark.not_checked.iter().cloned().chain(undecided).collect())
    }

    fn all_notes(&self) -> Vec<String> {
        let not_checked = self.not_checked().into_iter().map(|reason| format!("Not checked: {reason}"));
        self.notes.iter().cloned().chain(not_checked).collect()
    }

    /// What would have shortened the stalls, if the program waited for a node.
    fn stall_advice(&self) -> Option<String> {
        let waits = self.faults.iter().filter(|fault| fault.waited_for_node).count() as u64;
        let advice = || {
            format!(
                "In {}, the program waited for its node while the others served. {}",
                plural(waits, "fault"),
                fail_over().text
            )
        };
        (waits > 0).then(advice)
    }
}

impl FaultRow {
    fn start(&self) -> String {
        format!("{:.1} s", seconds(self.injected_ms * 1_000_000))
    }

    fn length(&self) -> String {
        human_time((self.healed_ms - self.injected_ms) * 1_000_000)
    }

    fn target(&self) -> String {
        self.node.map_or_else(|| "all".to_owned(), |node| node.to_string())
    }

    fn stall(&self) -> String {
        self.longest_stall_ms.map_or_else(|| "no traffic".to_owned(), |ms| human_time(ms * 1_000_000))
    }
}

impl Traffic {
    fn of(records: &[&Record]) -> Self {
        let mut traffic = Self { commands: records.len() as u64, ..Self::default() };
        let mut entries = BTreeSet::new();
        for record in records {
            // A retry under IDMP gets the id of the entry that is already there.
            if let (Operation::Xadd { key, idempotence, .. }, Some(rivermark_oracle::Reply::Added { id })) =
                (&record.operation, record.received())
            {
                traffic.written += u64::from(idempotence.is_none() || entries.insert((key, *id)));
            }
            traffic.delivered += record.entries_delivered() as u64;
            traffic.failed += u64::from(record.has_failed());
            if let (Operation::Xack { .. }, Some(rivermark_oracle::Reply::Count { count })) =
                (&record.operation, record.reply())
            {
                traffic.acknowledged += count;
            }
        }
        traffic
    }
}

fn errors(records: &[&Record]) -> BTreeMap<String, u64> {
    let mut errors = BTreeMap::new();
    for record in records.iter().filter(|record| record.has_failed()) {
        let error = match &record.outcome {
            Outcome::Reply(_) => "The command was applied, but its reply did not reach the client".to_owned(),
            Outcome::Unknown(None) => {
                "The connection closed before the reply; the outcome is unknown".to_owned()
            }
            Outcome::Refused(error) | Outcome::Unknown(Some(error)) => {
                printable(error.chars().take(ERROR_CHARS_MAX).collect::<String>().as_bytes())
            }
        };
        *errors.entry(error).or_default() += 1;
    }
    errors
}

fn plural(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

fn shortened(mut items: Vec<String>) -> Vec<String> {
    if items.len() > LISTED_MAX {
        let rest = format!("{} more, which --json lists.", count((items.len() - LISTED_MAX) as u64));
        items.splice(LISTED_MAX.., [rest]);
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::script::{final_state, record};
    use crate::verdict::{ProgramRun, check_broker, check_program};

    #[test]
    fn a_discarded_retry_is_no_written_entry() {
        let recording =
            record(None, "XADD s IDMP p 1 * f a => 1-0; XADD s IDMP p 1 * f a => 1-0; XADD s * f b => 2-0");
        assert_eq!(Traffic::of(&recording.records.iter().collect::<Vec<_>>()).written, 2);
    }

    #[test]
    fn names_and_values_stay_text() {
        let add = "XADD <script>\x1b * <i> \"><img>\x1b";
        let recording = record(Some("<i>"), &format!("{add} => !1-0; {add} => 2-0; {add} => -TIMEOUT <u>"));
        let state = final_state("", "");
        let records: Vec<_> = recording.records.iter().collect();
        let command = "<script>".to_owned();
        let notes = vec!["<script>".to_owned()];
        let run = RunSummary {
            command,
            seed: 1,
            nodes: 3,
            ended_ns: 0,
            has_program: true,
            faults: &[],
            leaders: &[],
            notes,
        };
        let report = Report::new(run, &records, check_broker(&recording, &state, 0, None).expect("valid").0)
            .with_verdict(
                check_program(&recording, &state, &ProgramRun::default()),
                vec!["<u>".to_owned()],
                Vec::new(),
            );
        let html = report.html().expect("it renders");
        assert!(html.contains("written twice to &#60;script&#62;"), "{html}");
        let junit = report.junit().expect("it renders");
        assert!(
            junit.contains(r#"failures="1""#) && junit.contains("written twice to &#60;script&#62;"),
            "{junit}"
        );
        for markup in ["<script", "<img", "<i>", "<u>", "\x1b"] {
            assert!(!html.contains(markup) && !junit.contains(markup), "{markup}");
        }
        assert!(!report.has_passed() && !report.to_string().contains('\x1b'));
    }
}

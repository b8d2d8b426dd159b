//! The end of a run: reads the final state, has both verdicts computed, and writes the report.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use rivermark_oracle::observation::Healed;
use rivermark_oracle::queues::Queue;
use rivermark_output::say_err;

use super::Run;
use super::files::Files;
use super::settling::Settled;
use crate::COULD_NOT_RUN;
use crate::clock::nanoseconds;
use crate::cluster::status::Leaders;
use crate::fault::FaultKind;
use crate::load::REPLY_TIMEOUT;
use crate::program::command_line;
use crate::recording::{Record, Recording};
use crate::report::{Report, RunSummary};
use crate::verdict::final_state::{FinalState, Reader};
use crate::verdict::recovery::idle_producers;
use crate::verdict::{
    BrokerVerdict, ProgramRun, account_notes, check_broker, check_program, moment, not_checked,
};

/// Commands may still take effect this long after their client has gone.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(1);

impl Run<'_> {
    /// Returns the exit code, and the verdict as text.
    pub(super) async fn conclude(
        &mut self,
        settled: Settled,
        leaders: Vec<Leaders>,
        files: &mut Files,
    ) -> Result<(u8, String)> {
        let ended_ns = self.clock.now_ns();
        tokio::time::sleep(IN_FLIGHT_TIME).await;
        let state = match self.read_final_state().await {
            Ok(state) => state,
            // The cluster is known to be broken. The history can still be checked by itself.
            Err(_) if !self.problems.is_empty() => FinalState::default(),
            Err(error) => return Err(error.context("cannot read the final state")),
        };
        let observed_ns = self.clock.now_ns();
        self.cluster.kill_all().await;
        let mut recording = self.recording.take();
        if self.cluster.has_seen_restore() {
            recording.note_restore();
        }
        let has_program = recording.program_began_ns.is_some();
        let is_own_load = self.arguments.has_own_load() && !has_program && self.problems.is_empty();
        let healed =
            is_own_load.then(|| Healed { at_ns: settled.healed_ns, budget_ns: nanoseconds(REPLY_TIMEOUT) });
        let (mut broker, history) = check_broker(&recording, &state, observed_ns, healed)?;
        broker.problems.append(&mut self.problems);
        if is_own_load {
            // The workload is made for the oracle, so a check that it cannot finish needs investigating.
            broker.problems.extend_from_slice(&broker.oracle.undecided);
        }
        let queues = self.check_queues(&mut broker, has_program);
        let kept = files.keep_evidence(&history, &queues, !broker.has_passed())?;
        drop(history);
        let records: Vec<&Record> =
            if has_program { recording.of_program().collect() } else { recording.records.iter().collect() };
        let invalid = self.reason_without_verdict(&recording).filter(|_| broker.has_passed());
        if let Some(reason) = invalid {
            bail!(reason);
        }
        self.notes.extend(account_notes(&state).filter(|_| has_program));
        self.add_notes(&recording, kept.as_deref());
        let summary = RunSummary {
            command: self.command_line(),
            seed: self.seed,
            nodes: self.arguments.nodes,
            ended_ns,
            has_program,
            faults: &self.faults,
            leaders: &leaders,
            notes: std::mem::take(&mut self.notes),
        };
        let report = Report::new(summary, &records, broker);
        Ok(publish(&self.judge_program(report, &recording, &state, settled, observed_ns), files))
    }

    fn judge_program(
        &self,
        mut report: Report,
        recording: &Recording,
        state: &FinalState,
        settled: Settled,
        observed_ns: u64,
    ) -> Report {
        let run = ProgramRun {
            faults: &self.faults,
            impacts: &report.impacts,
            healed_ns: settled.healed_ns,
            cursors: settled.cursors,
            ends: settled.ends,
            observed_ns,
            has_settled: settled.is_complete,
            has_kill_points: !self.arguments.faults().is_empty()
                && self.faults.iter().any(|it| it.name == FaultKind::KillProgram.to_string()),
            exits: &self.programs.exits,
            results: self.arguments.results.as_ref().map(|(stream, _)| stream.as_str()),
            dead_letters_max: self.arguments.max_dead,
            stall_ns_max: self.arguments.max_stall.map(nanoseconds),
        };
        if recording.program_began_ns.is_none() {
            return report;
        }
        let (mut findings, mut not_checked) =
            (check_program(recording, state, &run), not_checked(recording, state, &run));
        let is_shell_list =
            |word: &std::ffi::OsString| word.to_string_lossy().replace("&&", "").contains("& ");
        if self.arguments.program.iter().any(is_shell_list) {
            not_checked.push("whether the processes that the shell started with & kept running; give each its own --program".to_owned());
        }
        // A suite that has passed has its own expectations.
        let is_suite = self.exit.as_ref().is_some_and(|exit| exit.name.is_none() && exit.status.success());
        if is_suite && self.arguments.faults().is_empty() && self.arguments.max_dead.is_none() {
            let left = findings.extract_if(.., |finding| finding.is_about_unfinished_jobs());
            report.notes.extend(
                left.map(|finding| format!("{}. In a test suite, that is no finding.", finding.summary)),
            );
        }
        report.with_verdict(findings, not_checked)
    }

    /// Other clients may have changed the built-in queues, so they are checked only if there were none.
    fn check_queues(&self, broker: &mut BrokerVerdict, has_program: bool) -> Vec<Queue> {
        let queues = self.queues.as_ref().filter(|_| !has_program);
        queues.map(|queues| broker.check_queues(queues.recorded(), &self.faults)).unwrap_or_default()
    }

    fn add_notes(&mut self, recording: &Recording, kept: Option<&Path>) {
        self.notes.extend(self.cluster.stopped_from_outside().map(|node| {
            format!("Node {node} was stopped or killed from outside, and was started again. `rivermark chaos inject` keeps a node down.")
        }));
        let finished = self.programs.exits.iter().filter(|exit| exit.name.is_some() && exit.status.success());
        self.notes.extend(finished.map(|exit| {
            format!(
                "The {} exited with status 0 {}, and was not started again.",
                exit.program(),
                moment(exit.at_ns, &self.faults)
            )
        }));
        let idle = idle_producers(recording, self.faults.last().map_or(0, |fault| fault.healed_ns));
        if let Some((stream, at_ns)) = idle.first() {
            let (others, when) = (
                if idle.len() > 1 { ", as they did to other streams" } else { "" },
                moment(*at_ns, &self.faults),
            );
            self.notes.push(format!(
                "Writes to {stream} stopped {when}{others}. If its producer had not finished, it has died."
            ));
        }
        let streams = recording.streams_without_unique_field();
        if let (Some(field), Some(first)) = (&recording.unique_field, streams.first()) {
            let others = if streams.len() > 1 { " and other streams" } else { "" };
            self.notes.push(format!("Entries of {first}{others} lack the field {field}, so only their retries with equal fields were looked for."));
        }
        self.notes.extend(
            kept.map(|path| format!("The nodes' data and logs, and the history, are in {}.", path.display())),
        );
    }

    /// Reads go through leaders, so reading through every node compares the routes to them. That is done only for the
    /// built-in load, because a program's streams may expire between two reads. `doctor` compares the replicas.
    async fn read_final_state(&mut self) -> Result<FinalState> {
        let streams = self.recording.borrow().streams.clone();
        let proxies = self.cluster.client_proxies();
        let state = Reader::open(&proxies[0]).await?.final_state(&streams).await?;
        for proxy in proxies[1..].iter().filter(|_| self.recording.borrow().program_began_ns.is_none()) {
            if Reader::open(proxy).await?.final_state(&streams).await? != state {
                self.problems.push(format!("nodes 1 and {} return different final states", proxy.node));
            }
        }
        self.problems.extend(self.cluster.compare_replicas().await.err().map(|error| format!("{error:#}")));
        Ok(state)
    }

    /// A run that has tested nothing must not pass.
    fn reason_without_verdict(&self, recording: &Recording) -> Option<String> {
        let has_crashed = self.exit.as_ref().is_some_and(|exit| !exit.status.success());
        let is_without_faults = self.faults.is_empty() && !self.arguments.faults().is_empty();
        let is_used = |record: &Record| record.is_acknowledged_write() || record.entries_delivered() > 0;
        match (&recording.unique_field, recording.program_began_ns) {
            _ if is_without_faults && self.interrupted.is_cancelled() => Some("interrupted before the first fault, so nothing was tested".to_owned()),
            (_, None) if self.arguments.has_own_load() => None,
            (_, None) => Some(format!(
                "{} no command on a stream. Clients must connect to REDIS_URL, which was {}",
                self.exit.as_ref().map_or("clients sent".to_owned(), |exit| format!("the {} ended with {}, and sent", exit.program(), exit.status)),
                self.cluster.urls()[0]
            )),
            _ if has_crashed => None,
            _ if !recording.of_program().any(is_used) => Some(
                "the program neither wrote nor received an entry, so nothing was tested. For a program that only consumes, add \
                 --feed STREAM, or start its producer too: --program worker='WORKER' -- PRODUCER"
                    .to_owned(),
            ),
            (Some(field), _) if recording.unique_values.is_empty() && !recording.field_names.is_empty() => {
                let fields: Vec<&str> = recording.field_names.iter().map(String::as_str).collect();
                Some(format!("no entry has the field `{field}` that --unique names; the program wrote {}", fields.join(", ")))
            }
            _ if is_without_faults && self.exit.is_some() => Some(
                "the program exited before the first fault, so nothing was tested: make it run until it gets SIGTERM".to_owned(),
            ),
            _ => None,
        }
    }

    /// The command that repeats this run's faults.
    fn command_line(&self) -> String {
        let mut words: Vec<_> = std::env::args_os().collect();
        words[0] = "rivermark".into();
        if self.arguments.seed.is_none() && !self.arguments.faults().is_empty() {
            words.splice(2..2, ["--seed".into(), self.seed.to_string().into()]);
        }
        command_line(&words)
    }
}

/// Writes the report's files. Returns the exit code, and the verdict as text even if a file cannot be written.
fn publish(report: &Report, files: &Files) -> (u8, String) {
    let (code, location) = match files.write(report) {
        Ok(location) => (u8::from(!report.has_passed()), location),
        Err(error) => {
            say_err!("rivermark: {error:#}");
            (COULD_NOT_RUN, String::new())
        }
    };
    (code, format!("{report}{location}").trim_end().to_owned())
}

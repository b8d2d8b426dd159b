//! The verdict on Rivermark: turns the recording into a history, and has the oracle check it.

use anyhow::{Context, Result};
use rivermark_oracle::observation::{Drained, FinalStream, Healed};
use rivermark_oracle::operation::Idempotence;
use rivermark_oracle::queues::{self, Failover, Queue, QueueCounts};
use rivermark_oracle::{
    Event, EventKind, Findings, History, Invariant, Observation, Operation, Reply, Report, Verdict,
    check_except,
};
use serde::Serialize;

use super::coverage::{Generation, generations};
use super::final_state::FinalState;
use super::idempotence;
use super::payloads::Attribution;
use crate::fault::{FaultKind, FaultSpan};
use crate::recording::{Effect, Exchange, Origin, Outcome, Recording};

#[derive(Debug, Serialize)]
pub struct BrokerVerdict {
    pub oracle: Report,
    /// What a history cannot show, such as a node that crashed or did not recover.
    pub problems: Vec<String>,
    /// What the program's commands made impossible to check.
    pub not_checked: Vec<String>,
    /// What the built-in queues did, if they were checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<QueueCounts>,
    /// How many values and locks were checked in full.
    pub values: u64,
}

impl BrokerVerdict {
    pub fn has_passed(&self) -> bool {
        self.oracle.verdict != Verdict::Violated && self.problems.is_empty()
    }

    /// Adds the verdict on the built-in queues. Returns them with the leader changes that the faults are known to have caused.
    pub fn check_queues(&mut self, mut recorded: Vec<Queue>, faults: &[FaultSpan]) -> Vec<Queue> {
        let restarts_all = [FaultKind::KillAll, FaultKind::RollingRestart].map(|kind| kind.to_string());
        let restarts = faults
            .iter()
            .filter(|fault| restarts_all.contains(&fault.name) && fault.injected_ns < fault.healed_ns);
        let failovers: Vec<_> =
            restarts.map(|fault| Failover { after_ns: fault.injected_ns, by_ns: fault.healed_ns }).collect();
        for queue in &mut recorded {
            queue.failovers.clone_from(&failovers);
            self.oracle.add(queues::check(queue));
        }
        self.queues = Some(QueueCounts::of(&recorded));
        recorded
    }
}

/// Checks the recording against the final state. Also returns the history, for whoever investigates a violation.
///
/// `healed` is given only if all clients were the tool's own. A program may give up on a command as early as it likes.
pub fn check_broker(
    recording: &Recording,
    state: &FinalState,
    observed_ns: u64,
    healed: Option<Healed>,
) -> Result<(BrokerVerdict, History)> {
    let mut builder = HistoryBuilder::default();
    let mut found = Findings::default();
    let mut not_checked = Vec::new();
    let mut observation = Observation { healed, ..Observation::default() };
    let mut unordered = Vec::new();
    for generation in generations(recording, state, observed_ns) {
        let stream = generation.stream;
        if let Some(reason) = &generation.unchecked {
            not_checked.push(format!("Stream {stream}: {reason}."));
            continue;
        }
        let attribution = Attribution::of(&generation);
        let groups_unchecked = generation.groups_unchecked();
        // The backslash is in no name of a stream.
        let key = match generation.last {
            Some(_) => stream.to_owned(),
            None => format!("{stream} \\ generation {}", generation.number + 1),
        };
        builder.add(&key, &generation, &attribution, groups_unchecked.is_none());
        found.violations.extend(idempotence::violations(&generation, &attribution));
        if let Some(last) = generation.last {
            let is_drained =
                healed.is_some() && generation.records.iter().all(|r| r.exchange.origin == Origin::Tool);
            observation.streams.insert(
                key.clone(),
                final_stream(last, &attribution, groups_unchecked.is_none(), is_drained),
            );
        }
        not_checked
            .extend(groups_unchecked.map(|reason| format!("The groups of stream {stream}: {reason}.")));
        if generation.last.is_none() || generation.has_removals() {
            not_checked.push(format!(
                "Whether reads of stream {stream} were linearizable: entries were removed from it."
            ));
            unordered.push(key);
        }
    }
    not_checked.dedup();
    unordered.sort_unstable();
    let history = builder.finish();
    // With a trim in every XADD, the search for an order would not finish.
    let is_excepted = |invariant, key: &str| {
        invariant == Invariant::LinearizableReads
            && unordered.binary_search_by(|other| other.as_str().cmp(key)).is_ok()
    };
    let mut oracle =
        check_except(&history, Some(&observation), is_excepted).context("cannot check the recording")?;
    oracle.add(found);
    let of_values = super::values::check(recording, state, observed_ns);
    not_checked.extend(of_values.not_checked);
    let problems = [unbalanced(state), of_values.problems].concat();
    Ok((BrokerVerdict { oracle, problems, not_checked, queues: None, values: of_values.checked }, history))
}

fn unbalanced(state: &FinalState) -> Vec<String> {
    let wrong = state.accounts.iter().filter(|(_, it)| {
        [it.acknowledged, it.open, it.dead_lettered, it.discarded, it.lost, it.filtered]
            .into_iter()
            .fold(0, u64::wrapping_add)
            != it.offered
    });
    wrong
        .map(|((stream, group), account)| {
            format!("the account of group {group} of {stream} does not balance: {account:?}")
        })
        .collect()
}

fn final_stream(
    last: &FinalStream,
    attribution: &Attribution<'_>,
    with_groups: bool,
    is_drained: bool,
) -> FinalStream {
    let mut last = last.clone();
    for entry in &mut last.entries {
        entry.payload = attribution.entry_token(entry.id, &entry.payload);
    }
    last.groups.retain(|_, _| with_groups);
    if is_drained {
        for group in last.groups.values_mut() {
            group.drained = Drained::Yes;
        }
    }
    last
}

/// Each call has a process of its own, because a connection can have many in flight.
#[derive(Default)]
struct HistoryBuilder {
    events: Vec<Event>,
    processes: u64,
}

impl HistoryBuilder {
    fn add(
        &mut self,
        key: &str,
        generation: &Generation<'_>,
        attribution: &Attribution<'_>,
        with_groups: bool,
    ) {
        for attempt in &attribution.attempts {
            let payload = attribution.attempt_token(attempt);
            let idempotence =
                attempt.idempotence.map(|_| Idempotence { producer: String::new(), number: payload.clone() });
            let add = Operation::Xadd { key: key.to_owned(), payload, idempotence, max_len: None };
            if let Some(original) = attribution.possible_original(attempt) {
                self.call(original.record.exchange, add.clone(), None, Outcome::Unknown(None));
            }
            let transaction = attempt.record.transaction.filter(|_| attribution.is_unambiguous(attempt));
            self.call(attempt.record.exchange, add, transaction, attempt.record.outcome.clone());
        }
        for record in &generation.records {
            let is_add = matches!(record.operation, Operation::Xadd { .. });
            if !is_add && (with_groups || record.operation.group().is_none()) {
                let outcome = with_tokens(record.outcome.clone(), attribution);
                self.call(record.exchange, record.operation.clone().with_key(key), None, outcome);
            }
        }
        for note in &generation.notes {
            if let Effect::Removal(removal) = &note.effect {
                // The count is checked only by the search for an order, which is left out.
                let end = match note.applied_by_ns {
                    u64::MAX => (note.sent_ns, EventKind::Unknown { reason: String::new() }),
                    by_ns => (by_ns, EventKind::Ok { reply: Reply::Count { count: 0 } }),
                };
                self.push(note.sent_ns, removal.clone().with_key(key), None, end);
            }
        }
    }

    fn call(&mut self, exchange: Exchange, operation: Operation, transaction: Option<u64>, outcome: Outcome) {
        let end = match outcome {
            Outcome::Reply(reply) => EventKind::Ok { reply },
            Outcome::Refused(error) => EventKind::Fail { error },
            Outcome::Unknown(error) => EventKind::Unknown { reason: error.unwrap_or_default() },
        };
        self.push(exchange.sent_ns, operation, transaction, (exchange.ended_ns, end));
    }

    fn push(&mut self, sent_ns: u64, operation: Operation, transaction: Option<u64>, end: (u64, EventKind)) {
        self.processes += 1;
        let joined = transaction.map(|transaction| (sent_ns, EventKind::Joined { transaction }));
        let events = [(sent_ns, EventKind::Invoke { operation })].into_iter().chain(joined).chain([end]);
        self.events.extend(events.map(|(time_ns, kind)| Event { time_ns, process: self.processes, kind }));
    }

    fn finish(mut self) -> History {
        self.events.sort_by_key(|event| event.time_ns);
        History { events: self.events }
    }
}

fn with_tokens(mut outcome: Outcome, attribution: &Attribution<'_>) -> Outcome {
    let replace = |id, payload: &mut String| *payload = attribution.entry_token(id, payload);
    match &mut outcome {
        Outcome::Reply(Reply::Entries { entries }) => {
            for entry in entries.iter_mut() {
                replace(entry.id, &mut entry.payload);
            }
        }
        Outcome::Reply(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => {
            for entry in entries {
                if let Some(payload) = &mut entry.payload {
                    replace(entry.id, payload);
                }
            }
        }
        _ => {}
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recording::script::{final_state, record};

    fn verdict(script: &str, last: &str) -> BrokerVerdict {
        check_broker(&record(None, script), &final_state(last, ""), 100_000_000_000, None).expect("valid").0
    }

    #[test]
    fn what_programs_do_is_no_violation() {
        for (script, last) in [
            // Equal entries, and retries.
            (
                "XADD s * f v => 1-0; XADD s * f v => ?; XADD s * f v => ?; XADD s * f v => 3-0",
                "1-0 v, 2-0 v, 3-0 v",
            ),
            ("XADD s * f v => ?; XRANGE s - + => [[1-0 [f v]]]; XADD s * f v => ?", "1-0 v, 2-0 v"),
            ("XADD s IDMP p 1 * f v => ?; XLEN s => :1; XADD s IDMP p 1 * f later => 1-0", "1-0 v"),
            ("XADD s IDMP p 1 * f v => !1-0; XADD s IDMP p 1 * f v => 1-0", "1-0 v"),
            // The window has two ids.
            (
                "XADD s IDMP p 1 * f a => ?; XADD s IDMP p 2 * f b => 2-0; XADD s IDMP p 3 * f c => 3-0; XADD s IDMP p 1 * f a => 4-0",
                "1-0 a, 2-0 b, 3-0 c, 4-0 a",
            ),
            (
                "XADD s IDMP p 1 * f a => 1-0; XCFGSET s IDMP-MAXSIZE 2 => +OK; XADD s IDMP p 1 * f a => 2-0",
                "1-0 a, 2-0 a",
            ),
            ("XADD s * f a => 1-0; XADD s MAXLEN ~ 1 * f b => 2-0", "2-0 b"),
            ("XADD s * f a => 1-0; XADD s * f b => 2-0; XDEL s 2-0 => :1; XLEN s => :1", "1-0 a"),
            ("XADD s * f a => 1-0; XADD s * f b => 2-0; XDELEX s ACKED IDS 2 1-0 2-0 => [:1 :2]", "2-0 b"),
            ("XADD s * f a => 1-0; XACKDEL s g ACKED IDS 1 1-0 => [:2]", "1-0 a"),
            ("XADD s * f a => 1-0; XACKDEL s g IDS 1 1-0 => [:-1]", "1-0 a"),
            ("XADD s * f a => 1-0; XACKDEL s g ACKED IDS 1 1-0 => ?", "1-0 a"),
            ("XADD s * f a => 5-0; DEL s => :1; XADD s 1-0 f b => 1-0", "1-0 b"),
            ("XADD s * f a => 1-0; FLUSHALL => +OK", ""),
            ("XADD s * f a => 1-0; RENAME s t => +OK", ""),
            ("XADD s * f a => 1-0; EXPIRE s 10 => :1", ""),
            ("XADD s * f a => 1-0; DEL s => ?", ""),
        ] {
            let verdict = verdict(script, last);
            assert_eq!(verdict.oracle.verdict, Verdict::Sound, "{script}: {}", verdict.oracle);
        }
    }

    #[test]
    fn what_policies_do_is_no_violation() {
        let adds = "XADD s * f a => 1-0; XADD s * f b => 2-0";
        let read = |reply: &str| format!("XREADGROUP GROUP g a STREAMS s > => {{s [{reply}]}}");
        let again =
            format!("{adds}; {}; {}", read("[1-0 [f a]] [2-0 [f b]]"), read("[2-0 [f b]] [1-0 [f a]]"));
        let trimmed = format!("{adds}; XLEN s => :1; XADD s * f c => 3-0");
        let delayed = "XADD s 9-* f a => 9-0; XADD s * f b => 2-0; XLEN s => :1";
        for (policy, script, last) in [
            ("XGROUP SETPOLICY s g ACKWAIT 100", &*again, "1-0 a, 2-0 b"),
            ("XDEFAULT SET s* ACKWAIT 100", &again, "1-0 a, 2-0 b"),
            ("XCFGSET s RETAIN-AGE 1", &trimmed, ""),
            ("XCFGSET s RETAIN-ACKED 0", &trimmed, "1-0 a"),
            ("XDEFAULT SET * RETAIN-BYTES 1kb", &trimmed, "3-0 c"),
            ("XCFGSET s DELAY-FIELD due", delayed, "2-0 b"),
            ("XGROUP SETPOLICY t g ACKWAIT 100 DEADLETTER s", "XLEN s => :1", "1-0 a"),
            ("XDEFAULT SET t ACKWAIT 100 DEADLETTER s", "XLEN t => :0; XLEN s => :1", "1-0 a"),
        ] {
            assert!(!verdict(script, last).has_passed(), "without {policy}");
            let verdict = verdict(&format!("{policy} => +OK; {script}"), last);
            assert!(verdict.has_passed() && !verdict.not_checked.is_empty(), "{policy}: {}", verdict.oracle);
        }
    }

    #[test]
    fn a_broken_promise_is_a_violation() {
        use Invariant::*;
        for (script, last, expected) in [
            ("XADD s * f v => 1-0; XADD s * f v => 2-0", "1-0 v", AcknowledgedPresent),
            ("XGROUP REDRIVE s g => :1; XADD s * f a => 1-0; XDEL s 1-0 => :1", "2-0 a", OnlyAttempted),
            ("XADD s * f v => !1-0", "", AcknowledgedPresent),
            ("XGROUP SETPOLICY s g ACKWAIT 100 => +OK; XADD s * f v => 1-0", "", AcknowledgedPresent),
            ("XCFGSET s RETAIN-AGE 1 => +OK; XADD s * f v => 1-0", "1-0 damaged", OnlyAttempted),
            ("XADD s * f v => 1-0; XDELEX s ACKED IDS 1 1-0 => [:2]", "", AcknowledgedPresent),
            ("DEL s => :0; XADD s * f v => 1-0; EXPIRE s 3600 => :1", "", AcknowledgedPresent),
            (
                "XADD s * f a => 1-0; XADD s * f b => 2-0; XADD s MAXLEN 2 * f c => 3-0",
                "3-0 c",
                AcknowledgedPresent,
            ),
            ("XADD s * f v => 1-0", "1-0 v, 2-0 v", OnlyAttempted),
            ("XADD s * f v => -OOM x", "1-0 v", OnlyAttempted),
            ("XADD s * f v => 1-0", "1-0 damaged", OnlyAttempted),
            ("XADD s IDMP p 1 * f v => ?; XADD s IDMP p 1 * f v => 2-0", "1-0 v, 2-0 v", AppliedOnce),
            ("XADD s * f v => 1-0; XLEN s => :0", "1-0 v", LinearizableReads),
            ("MULTI => ?; XADD s * f a => ?; XADD s * f b => ?; EXEC => ?", "1-0 a", WholeTransactions),
            (
                "XADD s * f v => 1-0; XREADGROUP GROUP g a STREAMS s > => {s [[1-0 [f v]]]}; \
                 XREADGROUP GROUP g b STREAMS s > => {s [[1-0 [f v]]]}",
                "1-0 v",
                OneConsumer,
            ),
        ] {
            let verdict = verdict(script, last);
            let found: Vec<_> =
                verdict.oracle.violations.iter().map(|violation| violation.invariant).collect();
            assert!(found.contains(&expected) && !verdict.has_passed(), "{script}: {}", verdict.oracle);
        }
    }

    #[test]
    fn an_account_must_balance() {
        let mut state = FinalState::default();
        for (offered, problems) in [(0, 0), (1, 1)] {
            state.accounts.entry(("s".to_owned(), "g".to_owned())).or_default().offered = offered;
            assert_eq!(unbalanced(&state).len(), problems);
        }
    }

    #[test]
    fn what_cannot_be_checked_is_named() {
        let verdict = verdict(
            "XADD s * f a => 1-0; XNACK s g FAIL IDS 1 1-0 => :0; XADD t * f a => 1-0; XSETID t 9-0 => +OK",
            "1-0 a",
        );
        let expected = [
            "The groups of stream s: the check does not model XNACK.",
            "Stream t: the check does not model XSETID.",
        ];
        assert_eq!(verdict.not_checked, expected);
    }
}

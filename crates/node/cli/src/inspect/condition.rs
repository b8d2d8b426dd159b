//! The conditions of `--fail-if`.

use std::str::FromStr;

use rivermark_input::{duration, list};
use rivermark_inspect::queues::{JobKind, QueueRow, QueueState};
use rivermark_inspect::{BacklogState, GroupColumn, GroupRow, ListRequest};

const FORMS: &str = "write a condition in quotes, such as 'wait>10m', 'backlog>1000', 'lost>0', 'dead-letters>0' or 'state=stopped,losing'";
const QUEUE_FORMS: &str = "write a condition in quotes, such as 'state!=ok', 'state=stalled', 'wait>10m', 'waiting>1000' or 'failed>0'";

#[derive(Clone, Copy, Debug)]
struct Metric {
    name: &'static str,
    /// The order that brings the groups in question to the front.
    column: GroupColumn,
    /// The value of a row, at a time.
    value: fn(&GroupRow, u64) -> Option<u64>,
}

const fn metric(name: &'static str, column: GroupColumn, value: fn(&GroupRow, u64) -> Option<u64>) -> Metric {
    Metric { name, column, value }
}

const METRICS: [Metric; 10] = [
    metric("wait", GroupColumn::Wait, |row, _| row.wait_ms),
    metric("backlog", GroupColumn::Backlog, |row, _| Some(row.backlog())),
    metric("undelivered", GroupColumn::Undelivered, |row, _| Some(row.undelivered)),
    metric("pending", GroupColumn::Pending, |row, _| Some(row.pending)),
    metric("failed", GroupColumn::Failed, |row, _| Some(row.failed)),
    metric("lost", GroupColumn::Lost, |row, _| row.worst_loss()),
    metric("dead-lettered", GroupColumn::DeadLettered, |row, _| row.dead_lettered()),
    metric("dead-letters", GroupColumn::DeadLettered, |row, _| Some(row.stored_dead_letters()?.count)),
    metric("dead-letter-age", GroupColumn::DeadLettered, |row, now| {
        Some(now.saturating_sub(row.stored_dead_letters()?.oldest_at?))
    }),
    metric("dead-letter-rate", GroupColumn::DeadLettered, |row, _| {
        row.dead_letters.as_ref()?.per_second.map(millionths)
    }),
];

fn millionths(rate: f64) -> u64 {
    (rate * 1e6).round() as u64
}

#[derive(Clone, Debug)]
pub struct Condition {
    pub(crate) typed: String,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    AtLeast { metric: Metric, bound: u64 },
    InState(Vec<BacklogState>),
}

impl Condition {
    pub(crate) fn holds_for(&self, row: &GroupRow, now: u64) -> bool {
        match &self.test {
            Test::AtLeast { metric, bound } => {
                (metric.value)(row, now).is_some_and(|metric| metric >= *bound)
            }
            Test::InState(states) => states.contains(&row.state),
        }
    }

    /// Why the row cannot show that the condition does not hold.
    pub(crate) fn doubt(&self, row: &GroupRow) -> Option<&'static str> {
        let Test::AtLeast { metric, .. } = &self.test else { return None };
        match metric.name {
            "lost" if row.lost.is_none() => {
                Some("lost entries are counted only once the cluster's upgrade is complete")
            }
            _ if self.is_about_dead_letters() && row.dead_letters.is_none() => {
                Some("a node of an earlier release counts no dead letters: upgrade it")
            }
            "dead-letters" | "dead-letter-age"
                if row.stored_dead_letters().is_none_or(|stored| stored.is_partial) =>
            {
                Some("not all dead letters could be counted: try again")
            }
            _ => None,
        }
    }

    /// If so, any group with a dead-letter stream may meet it, and not only the first ones.
    pub(crate) fn is_about_dead_letters(&self) -> bool {
        matches!(self.test, Test::AtLeast { metric, .. } if metric.column == GroupColumn::DeadLettered)
    }

    pub(crate) fn holds_for_loss(&self, lost: u64) -> bool {
        matches!(self.test, Test::AtLeast { metric, bound } if metric.column == GroupColumn::Lost && lost >= bound)
    }

    /// Changes a request so that its response begins with the groups for which the condition holds.
    pub(crate) fn worst_first(&self, request: ListRequest<GroupColumn>) -> ListRequest<GroupColumn> {
        match &self.test {
            Test::AtLeast { metric, .. } => ListRequest { sort: metric.column, reverse: false, ..request },
            Test::InState(states) => ListRequest { states: states.clone(), ..request },
        }
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        let comparison = Comparison::of(typed);
        let metric = METRICS.into_iter().find(|metric| metric.name == comparison.name);
        let test = match metric {
            Some(metric) => Test::AtLeast { metric, bound: comparison.bound(FORMS)? },
            None => {
                let named = comparison.states(&BacklogState::ALL, BacklogState::name, FORMS)?;
                let is_negated = comparison.operator == "!=";
                Test::InState(
                    BacklogState::ALL
                        .into_iter()
                        .filter(|state| named.contains(state) != is_negated)
                        .collect(),
                )
            }
        };
        Ok(Self { typed: typed.to_owned(), test })
    }
}

#[derive(Clone, Debug)]
pub struct QueueCondition {
    pub(crate) typed: String,
    test: QueueTest,
}

#[derive(Clone, Debug)]
enum QueueTest {
    Wait { bound: u64 },
    Jobs { kind: JobKind, bound: u64 },
    InState { states: Vec<QueueState>, is_negated: bool },
}

impl QueueCondition {
    /// Items that no worker is expected to take are no backlog, and the jobs of a paused queue are meant to wait.
    pub(crate) fn holds_for(&self, row: &QueueRow) -> bool {
        match &self.test {
            QueueTest::Wait { bound } => {
                row.expects_workers && row.state != QueueState::Paused && row.wait_ms >= Some(*bound)
            }
            QueueTest::Jobs { kind, bound } => row.jobs.of(*kind) >= Some(*bound),
            QueueTest::InState { states, is_negated } => {
                states.iter().any(|state| row.is_in(*state)) != *is_negated
            }
        }
    }
}

impl FromStr for QueueCondition {
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        let mut comparison = Comparison::of(typed);
        // The words for groups mean the same here.
        comparison.value = comparison.value.replace(BacklogState::Stopped.name(), QueueState::Stalled.name());
        let name = if comparison.name == "backlog" { JobKind::Waiting.name() } else { &comparison.name };
        let test = match JobKind::ALL.into_iter().find(|kind| kind.name() == name) {
            Some(kind) => QueueTest::Jobs { kind, bound: comparison.bound(QUEUE_FORMS)? },
            None if name == "wait" => QueueTest::Wait { bound: comparison.bound(QUEUE_FORMS)? },
            None => QueueTest::InState {
                states: comparison.states(&QueueState::ALL, QueueState::name, QUEUE_FORMS)?,
                is_negated: comparison.operator == "!=",
            },
        };
        Ok(Self { typed: typed.to_owned(), test })
    }
}

/// A condition without its spaces, in lower case.
struct Comparison {
    name: String,
    operator: String,
    value: String,
}

impl Comparison {
    fn of(typed: &str) -> Self {
        let text = typed.split_whitespace().collect::<String>().to_lowercase();
        let (name, rest) = split_after(&text, |c| c.is_ascii_alphabetic() || c == '-');
        let (operator, value) = split_after(rest, |c| "<>=!".contains(c));
        Self { name: name.to_owned(), operator: operator.to_owned(), value: value.to_owned() }
    }

    /// The least value for which it holds. `forms` is the error for another operator.
    fn bound(&self, forms: &str) -> Result<u64, String> {
        let Self { name, operator, value } = self;
        if operator != ">" && operator != ">=" {
            return Err(forms.to_owned());
        }
        let bound = match name.as_str() {
            "dead-letter-rate" => {
                let rate = value.trim_end_matches("/s").parse().ok().filter(|rate: &f64| *rate >= 0.0);
                millionths(rate.ok_or_else(|| format!("`{value}` is not a number per second, such as 0.5"))?)
            }
            "wait" | "dead-letter-age" => {
                u64::try_from(duration::parse(value)?.as_millis()).unwrap_or(u64::MAX)
            }
            _ => value
                .replace([',', '_'], "")
                .parse()
                .map_err(|_| format!("`{value}` is not a whole number"))?,
        };
        Ok(bound.saturating_add(u64::from(operator == ">")))
    }

    /// The states that it names. `forms` is the error for a comparison of something else.
    fn states<S: Copy>(
        &self,
        all: &[S],
        name_of: fn(S) -> &'static str,
        forms: &str,
    ) -> Result<Vec<S>, String> {
        let words = list::split(&self.value);
        if self.name != "state" || !["=", "==", "!="].contains(&self.operator.as_str()) || words.is_empty() {
            return Err(forms.to_owned());
        }
        let parse = |word: &str| {
            let state =
                all.iter().find(|state| name_of(**state).replace(' ', "") == word.replace(['-', '_'], ""));
            state.copied().ok_or_else(|| {
                let names: Vec<_> = all.iter().copied().map(name_of).collect();
                format!("unknown state `{word}`: use {}", names.join(", "))
            })
        };
        words.into_iter().map(parse).collect()
    }
}

fn split_after(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use rivermark_inspect::queues::JobCounts;
    use rivermark_inspect::{Cause, Problem};

    use super::*;

    #[test]
    fn conditions_hold_exactly_from_their_bound() {
        let state = BacklogState::Stopped;
        let row = GroupRow {
            wait_ms: Some(5_400_000),
            undelivered: 1000,
            pending: 1,
            lost: Some(1350),
            state,
            ..GroupRow::default()
        };
        for (holds, does_not) in [
            ("wait>=1h30m", "wait>1h30m"),
            ("Wait > 89 min", "wait>1.5h"),
            ("wait>5399", "wait>1d"),
            ("backlog>1,000", "undelivered>1000"),
            ("lost>=1350", "lost>1350"),
            ("state!=stuck", "state=stuck,failing"),
            ("pending>0", "failed>0"),
            ("state=losing, stopped", "state==ok"),
            ("state!=ok", "state!=ok,stopped"),
        ] {
            let check = |text: &str| text.parse::<Condition>().expect(text).holds_for(&row, 0);
            assert!(check(holds) && !check(does_not), "{holds}, {does_not}");
        }
    }

    #[test]
    fn a_queue_is_ok_unless_it_has_a_problem() {
        let holds = |text: &str, row: &QueueRow| text.parse::<QueueCondition>().expect(text).holds_for(row);
        let unserved = QueueRow {
            state: QueueState::NeverPopped,
            causes: vec![Problem::of(Cause::NoWorker)],
            expects_workers: true,
            wait_ms: Some(90_000),
            jobs: JobCounts { waiting: 400, failed: Some(1), ..JobCounts::default() },
            ..QueueRow::default()
        };
        for (text, does_not) in [
            ("state!=ok", "state=ok"),
            ("state=stalled", "state=behind,paused"),
            ("state=stopped", "state!=stalled"),
            ("state = never popped", "state=empty"),
            ("wait>=90s", "wait>90s"),
            ("backlog>=400", "waiting>400"),
            ("failed>0", "active>=0"),
        ] {
            assert!(holds(text, &unserved) && !holds(does_not, &unserved), "{text}, {does_not}");
        }
        for state in [QueueState::Empty, QueueState::Paused, QueueState::NeverPopped] {
            assert!(!holds("state!=ok", &QueueRow { state, ..QueueRow::default() }));
        }
        assert!("pending>0".parse::<QueueCondition>().is_err_and(|error| error.contains("'waiting>1000'")));
    }

    #[test]
    fn an_unknown_loss_is_not_taken_for_none() {
        let condition: Condition = "lost>0".parse().unwrap();
        let is_undecided = |lost| condition.doubt(&GroupRow { lost, ..GroupRow::default() }).is_some();
        assert!(is_undecided(None) && !is_undecided(Some(0)));
    }

    #[test]
    fn damaged_conditions_do_not_panic() {
        let valid =
            proptest::string::bytes_regex("wait>[0-9]{1,20}(h|m|ms)|failed>=[0-9]{1,20}|state!=ok,losing");
        rivermark_fuzz::decoder("corpus/condition", valid.unwrap(), |bytes| {
            drop(String::from_utf8_lossy(bytes).parse::<Condition>());
            drop(String::from_utf8_lossy(bytes).parse::<QueueCondition>());
        });
    }

    #[test]
    fn mistakes_are_refused_with_advice() {
        for (text, advice) in [
            // This is what a shell leaves of an unquoted wait>10m.
            ("wait", "in quotes"),
            ("lag>5", "'backlog>1000'"),
            ("wait>", "30s"),
            ("wait>1h30", "1h30m"),
            ("wait>99999999999999999999999d", "30s"),
            ("failed>-1", "whole number"),
            ("state=dead", "losing, stopped"),
        ] {
            let error = text.parse::<Condition>().expect_err(text);
            assert!(error.contains(advice), "{text}: {error}");
        }
    }
}

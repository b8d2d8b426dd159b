//! The conditions of `--fail-if`.

use std::str::FromStr;

use rivermark_input::{duration, list};
use rivermark_inspect::{Column, GroupColumn, GroupRow, GroupState, ListRequest};

const FORMS: &str =
    "write a condition in quotes, such as 'wait>10m', 'backlog>1000', 'lost>0' or 'state=stopped,losing'";

type Metric = fn(&GroupRow) -> Option<u64>;

const METRICS: [(GroupColumn, Metric); 6] = [
    (GroupColumn::Wait, |row| row.wait_ms),
    (GroupColumn::Backlog, |row| Some(row.backlog())),
    (GroupColumn::Undelivered, |row| Some(row.undelivered)),
    (GroupColumn::Pending, |row| Some(row.pending)),
    (GroupColumn::Failed, |row| Some(row.failed)),
    (GroupColumn::Lost, |row| row.lost),
];

#[derive(Clone, Debug)]
pub struct Condition {
    pub(crate) typed: String,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    AtLeast { column: GroupColumn, metric: Metric, bound: u64 },
    InState(Vec<GroupState>),
}

impl Condition {
    pub(crate) fn holds_for(&self, row: &GroupRow) -> bool {
        match &self.test {
            Test::AtLeast { metric, bound, .. } => metric(row).is_some_and(|metric| metric >= *bound),
            Test::InState(states) => states.contains(&row.state),
        }
    }

    /// Whether the condition is about a count that the cluster does not keep yet.
    pub(crate) fn is_undecided_for(&self, row: &GroupRow) -> bool {
        matches!(self.test, Test::AtLeast { column: GroupColumn::Lost, .. }) && row.lost.is_none()
    }

    /// Changes a request so that its response begins with the groups for which the condition holds.
    pub(crate) fn worst_first(&self, request: ListRequest<GroupColumn>) -> ListRequest<GroupColumn> {
        match &self.test {
            Test::AtLeast { column, .. } => ListRequest { sort: *column, reverse: false, ..request },
            Test::InState(states) => ListRequest { states: states.clone(), ..request },
        }
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        let text = typed.split_whitespace().collect::<String>().to_lowercase();
        let (name, rest) = split_after(&text, |c| c.is_ascii_alphabetic());
        let (operator, value) = split_after(rest, |c| "<>=!".contains(c));
        let test = match (METRICS.into_iter().find(|(column, _)| column.name() == name), operator) {
            (Some((column, metric)), ">" | ">=") => {
                let bound = match column {
                    GroupColumn::Wait => {
                        u64::try_from(duration::parse(value)?.as_millis()).unwrap_or(u64::MAX)
                    }
                    _ => value
                        .replace([',', '_'], "")
                        .parse()
                        .map_err(|_| format!("`{value}` is not a whole number"))?,
                };
                Test::AtLeast { column, metric, bound: bound.saturating_add(u64::from(operator == ">")) }
            }
            (None, "=" | "==" | "!=") if name == "state" && !list::split(value).is_empty() => {
                let named = list::split(value).into_iter().map(parse_state).collect::<Result<Vec<_>, _>>()?;
                let states =
                    GroupState::ALL.into_iter().filter(|state| named.contains(state) != (operator == "!="));
                Test::InState(states.collect())
            }
            _ => return Err(FORMS.to_owned()),
        };
        Ok(Self { typed: typed.to_owned(), test })
    }
}

fn parse_state(word: &str) -> Result<GroupState, String> {
    let state = GroupState::ALL.into_iter().find(|state| state.name() == word);
    state.ok_or_else(|| {
        format!("unknown state `{word}`: use {}", GroupState::ALL.map(GroupState::name).join(", "))
    })
}

fn split_after(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_hold_exactly_from_their_bound() {
        let state = GroupState::Stopped;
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
            let check = |text: &str| text.parse::<Condition>().expect(text).holds_for(&row);
            assert!(check(holds) && !check(does_not), "{holds}, {does_not}");
        }
    }

    #[test]
    fn an_unknown_loss_is_not_taken_for_none() {
        let condition: Condition = "lost>0".parse().unwrap();
        let is_undecided = |lost| condition.is_undecided_for(&GroupRow { lost, ..GroupRow::default() });
        assert!(is_undecided(None) && !is_undecided(Some(0)));
    }

    #[test]
    fn damaged_conditions_do_not_panic() {
        let valid =
            proptest::string::bytes_regex("wait>[0-9]{1,20}(h|m|ms)|failed>=[0-9]{1,20}|state!=ok,losing");
        rivermark_fuzz::decoder("corpus/condition", valid.unwrap(), |bytes| {
            drop(String::from_utf8_lossy(bytes).parse::<Condition>());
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

//! Describes the problems of a group, and offers the changes that help.

use rivermark_inspect::{BacklogState, Cause, Gap, GroupRow};
use rivermark_output::human;

use crate::context::{Action, PolicyAction, RequestContext, Target};
use crate::html::{Banner, Grid, Heading, Line, Row, Span, Tone, counted, spans};

pub struct Problem {
    state: BacklogState,
    cause: Cause,
    headline: Line,
    facts: Line,
    advice: String,
}

/// The most urgent first.
pub fn of(row: &GroupRow, now: u64) -> Vec<Problem> {
    let describe = |rivermark_inspect::Problem { state, cause, advice }| {
        let (headline, facts) = describe(cause, row, now);
        match cause.mismatch() {
            // The table offers a button in place of the advice, which explains such a problem.
            Some(_) => Problem {
                state,
                cause,
                headline,
                facts: Line([facts.0, vec![format!(" {advice}").into()]].concat()),
                advice: String::new(),
            },
            None => Problem { state, cause, headline, facts, advice: advice.into_owned() },
        }
    };
    row.distinct_problems().into_iter().map(describe).collect()
}

/// Returns the headline and the facts.
fn describe(cause: Cause, row: &GroupRow, now: u64) -> (Line, Line) {
    let time = |at: Option<u64>| Span::from(at.map(|at| Span::time(at, now)));
    let elapsed = |at: Option<u64>| Span::from(at.map(|at| human::duration(now.saturating_sub(at))));
    if let Some(mismatch) = cause.mismatch() {
        return (spans!["The policy does not fit the entries."], spans![mismatch.effect()]);
    }
    match cause {
        Cause::Abandoned => (spans!["Abandoned."], spans!["No consumer was seen for a day."]),
        Cause::SkippedAndRemoved | Cause::RemovedUnfinished => {
            let entries = row
                .worst_loss()
                .map_or("Entries were".to_owned(), |lost| counted(lost, "entry was", "entries were"));
            let how = match cause {
                Cause::SkippedAndRemoved => " removed by the stream's retention without an ack",
                _ => " removed unfinished",
            };
            (
                spans!["Entries are removed before this group finishes them."],
                spans![entries, how, ", most recently ", elapsed(row.last_lost_at), " ago."],
            )
        }
        Cause::DeadLetters => {
            let letters = row.dead_letters.clone().unwrap_or_default();
            let jobs = counted(letters.total, "job was", "jobs were");
            (
                spans!["Jobs become dead letters."],
                spans![jobs, " dead-lettered, most recently ", elapsed(letters.last_at), " ago."],
            )
        }
        Cause::Suspended => (
            spans!["Suspended by an import."],
            spans!["No job is retried, and a group with an order or a filter delivers nothing."],
        ),
        Cause::AtMaxqueued => (
            spans!["Stopped at maxqueued since ", time(row.queue_full_at), "."],
            spans![
                counted(row.queued, "entry is", "entries are"),
                " queued behind earlier ones of their keys, so no new entry of any key is read."
            ],
        ),
        Cause::ConsumersStopped => (
            spans!["Stopped since ", time(row.stalled_at), "."],
            spans!["No consumer has read or acknowledged an entry for ", elapsed(row.stalled_at), "."],
        ),
        Cause::SilentConsumer => {
            let stuck = row.stuck.unwrap_or_default();
            let facts = spans![
                counted(stuck.consumers, "consumer holds ", "consumers hold "),
                counted(stuck.pending, "entry", "entries"),
                ", without a read or an ack for ",
                elapsed(Some(stuck.since_at)),
                "."
            ];
            (spans!["A silent consumer holds entries."], facts)
        }
        Cause::Failed | Cause::FailedUnderPolicy => (
            spans!["Some entries keep failing."],
            spans![
                counted(row.failed, "entry was", "entries were"),
                " delivered 5 times or more, or rejected with FATAL."
            ],
        ),
        Cause::SlowConsumers | Cause::WaitsForOrder | Cause::WaitsForRetries | Cause::AtMaxpending => (
            spans!["Falling behind."],
            spans!["The backlog has grown for ", elapsed(row.growing_since_at), ", to ", row.backlog(), "."],
        ),
        _ => (spans!["The group needs attention."], Line::default()),
    }
}

impl Problem {
    pub fn banner(&self, context: &RequestContext<'_>, row: &GroupRow, gaps: &[Gap]) -> Banner {
        let mut text = self.facts.clone();
        text.0.push(format!(" {}", self.advice).into());
        Banner::new(Tone::of(self.state), self.headline.clone())
            .line(text)
            .line(self.actions(context, row, gaps))
    }

    fn actions(&self, context: &RequestContext<'_>, row: &GroupRow, gaps: &[Gap]) -> Line {
        let target = Target::of(row);
        let set_policy = Action::Policy(PolicyAction::SetGroup);
        let (link, actions) = match self.state {
            _ if self.cause.mismatch().is_some() => (None, vec![set_policy]),
            BacklogState::Stuck => (None, vec![Action::ClaimAll, Action::RemoveConsumer, set_policy]),
            BacklogState::Failing if self.cause == Cause::DeadLetters => {
                (Some(Span::link("Show the dead letters", super::policy::letters_href(&target))), Vec::new())
            }
            BacklogState::Failing => {
                (Some(Span::link("Show the entries", target.failed_href())), vec![set_policy])
            }
            _ => (None, Vec::new()),
        };
        let offered = context.offered(&actions, &target, gaps);
        let link = link.filter(|_| context.may("xpending", &target));
        let all = link.into_iter().chain(offered.iter().map(|action| action.button(target.parameters())));
        Line(all.flat_map(|span| [span, " ".into()]).collect())
    }
}

/// A row for each problem of each group.
pub fn table(context: &RequestContext<'_>, rows: &[GroupRow], gaps: &[Gap]) -> Grid {
    let rows_of = |row: &GroupRow| {
        let target = Target::of(row);
        let describe = |problem: Problem| {
            let actions = problem.actions(context, row, gaps);
            let cells = [
                spans![target.link(), Span::Muted(" of ".to_owned()), context.stream_link(&target)],
                spans![problem.state],
                problem.facts,
                if actions.0.is_empty() { spans![problem.advice] } else { actions },
            ];
            Row::new(format!("{} {} {}", target.stream_label(), row.group, problem.state.name()), cells)
        };
        of(row, context.now).into_iter().map(describe).collect::<Vec<_>>()
    };
    let headings = [
        Heading::wide("Group"),
        Heading::text("State"),
        Heading::wide("Problem"),
        Heading::wide("What to do"),
    ];
    Grid::new(headings, rows.iter().flat_map(rows_of))
}

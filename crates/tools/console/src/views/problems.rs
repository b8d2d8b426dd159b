//! What is wrong with a group in each of its states, and what to do about it.

use rivermark_inspect::{Bottleneck, DeadLetterStats, Gap, GroupRow, GroupState, Mismatch};
use rivermark_output::human;

use crate::context::{Action, PolicyAction, RequestContext, Target};
use crate::html::{Banner, Grid, Heading, Line, Row, Span, Tone, counted, spans};

pub struct Problem {
    state: GroupState,
    headline: Line,
    facts: Line,
    advice: &'static str,
}

/// The most urgent first.
pub fn of(row: &GroupRow, now: u64) -> Vec<Problem> {
    // A node of an earlier release reports only the state.
    let is_implied = |state: GroupState| match row.state {
        GroupState::Abandoned => true,
        GroupState::Losing | GroupState::Stopped => state == row.state || state == GroupState::Behind,
        _ => state == row.state,
    };
    let others = row.problems.iter().filter(|state| !is_implied(**state));
    [&row.state].into_iter().chain(others).filter_map(|state| Problem::new(*state, row, now)).collect()
}

fn new_dead_letters(row: &GroupRow) -> Option<&DeadLetterStats> {
    row.dead_letters.as_ref().filter(|letters| letters.is_growing)
}

fn losing(row: &GroupRow, elapsed: Span) -> (Line, Line, &'static str) {
    let entries =
        row.worst_loss().map_or("Entries were".to_owned(), |lost| counted(lost, "entry was", "entries were"));
    let (how, advice) = if row.stream_lost > row.lost {
        (" removed by the stream's retention without an ack", "Keep acked entries, or let no group skip any.")
    } else {
        (" removed unfinished", "Keep more entries, add consumers, or set full-error.")
    };
    (
        spans!["Entries are removed before this group finishes them."],
        spans![entries, how, ", most recently ", elapsed, " ago."],
        advice,
    )
}

fn stuck(row: &GroupRow, now: u64) -> (Line, Line, &'static str) {
    let stuck = row.stuck.unwrap_or_default();
    let facts = spans![
        counted(stuck.consumers, "consumer holds ", "consumers hold "),
        counted(stuck.pending, "entry", "entries"),
        ", without a read or an ack for ",
        human::duration(now.saturating_sub(stuck.since_at)),
        "."
    ];
    let advice = "If it is dead, claim its entries. A policy does that by itself, and allows for long jobs.";
    (spans!["A silent consumer holds entries."], facts, advice)
}

/// The mismatch that puts the group into this state.
fn mismatch_in(state: GroupState, row: &GroupRow) -> Option<Mismatch> {
    row.mismatch.filter(|mismatch| match mismatch {
        Mismatch::FilterField | Mismatch::FilterSyntax | Mismatch::OrderField => state == GroupState::Failing,
        Mismatch::MaxQueued => state == GroupState::Behind,
    })
}

fn advice_for_backlog(bottleneck: Bottleneck) -> &'static str {
    match bottleneck {
        Bottleneck::Consumers => "Add consumers, or make them faster.",
        Bottleneck::Order => {
            "Most entries are queued behind others of their key, so more consumers cannot help. Finish the entries that hold up the longest queues."
        }
        Bottleneck::Retries => {
            "Most entries have failed, and wait for a retry. Fix the cause, or set maxdeliver."
        }
        Bottleneck::MaxPending => {
            "The group has as many leases as maxpending allows. Raise that, or make the consumers faster."
        }
    }
}

impl Problem {
    fn new(state: GroupState, row: &GroupRow, now: u64) -> Option<Self> {
        let time = |at: Option<u64>| Span::from(at.map(|at| Span::time(at, now)));
        let elapsed = |at: Option<u64>| Span::from(at.map(|at| human::duration(now.saturating_sub(at))));
        if let Some(mismatch) = mismatch_in(state, row) {
            let headline = spans!["The policy does not fit the entries."];
            return Some(Self {
                state,
                headline,
                facts: spans![mismatch.effect(), " ", mismatch.advice()],
                advice: "",
            });
        }
        let (headline, facts, advice) = match state {
            GroupState::Ok => return None,
            GroupState::Abandoned => (
                spans!["Abandoned."],
                spans!["No consumer was seen for a day."],
                "Start one, or remove the group with XGROUP DESTROY.",
            ),
            GroupState::Losing => losing(row, elapsed(row.last_lost_at)),
            GroupState::Failing if let Some(letters) = new_dead_letters(row) => (
                spans!["Jobs become dead letters."],
                spans![
                    counted(letters.total, "job was", "jobs were"),
                    " dead-lettered, most recently ",
                    elapsed(letters.last_at),
                    " ago."
                ],
                "Fix the cause, then redrive or discard them.",
            ),
            GroupState::Stopped if row.is_suspended => (
                spans!["Suspended by an import."],
                spans!["No job is retried, and a group with an order or a filter delivers nothing."],
                "Let the import finish. On a standby, this is normal until its promotion.",
            ),
            GroupState::Stopped if row.queue_full_at.is_some() => (
                spans!["Stopped at maxqueued since ", time(row.queue_full_at), "."],
                spans![
                    counted(row.queued, "entry is", "entries are"),
                    " queued behind earlier ones of their keys, so no new entry of any key is read."
                ],
                "Acknowledge the entry that holds up the longest queue, set maxdeliver, or raise maxqueued.",
            ),
            GroupState::Stopped => (
                spans!["Stopped since ", time(row.stalled_at), "."],
                spans!["No consumer has read or acknowledged an entry for ", elapsed(row.stalled_at), "."],
                "Restart the consumers.",
            ),
            GroupState::Stuck => stuck(row, now),
            GroupState::Failing => (
                spans!["Some entries keep failing."],
                spans![
                    counted(row.failed, "entry was", "entries were"),
                    " delivered 5 times or more, or rejected with FATAL."
                ],
                if row.ack_wait_ms.is_some() {
                    "Fix the consumer, or set maxdeliver and deadletter. Parked entries are not retried."
                } else {
                    "Fix the consumer, or let a policy move such entries to a dead-letter stream."
                },
            ),
            GroupState::Behind => (
                spans!["Falling behind."],
                spans![
                    "The backlog has grown for ",
                    elapsed(row.growing_since_at),
                    ", to ",
                    row.backlog(),
                    "."
                ],
                advice_for_backlog(row.bottleneck),
            ),
        };
        Some(Self { state, headline, facts, advice })
    }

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
            _ if mismatch_in(self.state, row).is_some() => (None, vec![set_policy]),
            GroupState::Stuck => (None, vec![Action::ClaimAll, Action::RemoveConsumer, set_policy]),
            GroupState::Failing if new_dead_letters(row).is_some() => {
                (Some(Span::link("Show the dead letters", super::policy::letters_href(&target))), Vec::new())
            }
            GroupState::Failing => {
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

//! `rivermark streams` and `rivermark groups`.

use std::io::{IsTerminal, stdout};

use crossterm::cursor::MoveTo;
use crossterm::terminal::{Clear, ClearType};
use rivermark_inspect::{GroupColumn, GroupRow, ListRequest, Listing, StreamColumn, StreamRow, Text};
use rivermark_output::human::count;
use rivermark_output::{is_closed, say, say_err};
use rivermark_types::glob::glob_matches;
use serde::Serialize;

use crate::client::{Client, Failure};
use crate::inspect::arguments::{GroupsArguments, Selection, StreamsArguments};
use crate::inspect::condition::Condition;
use crate::inspect::repeat::{Verdict, repeat};
use crate::inspect::table;
use crate::table::ReportFormat;

const ROWS_CHECKED_AT_ONCE: usize = 100;

pub(crate) async fn streams(client: &Client, arguments: &StreamsArguments) -> anyhow::Result<Verdict> {
    let StreamsArguments { names, sort, fail_if, fail_if_empty, selection, .. } = arguments;
    let selection = &selection.or_matching(names.as_ref());
    let check =
        Check { groups: selection.request(GroupColumn::default()), streams: selection.pattern.clone() };
    repeat(selection.watch, async || {
        let listing = client.ask(&selection.request(*sort).path()).await?;
        let printed = print(&listing, selection, "streams", |listing| table::streams(listing).for_stdout())?;
        if selection.format == ReportFormat::Table {
            report_invalid_times(&listing);
        }
        // A stream's own loss outlives its groups.
        let checks_streams =
            fail_if.is_empty() || fail_if.iter().any(|condition| condition.holds_for_loss(u64::MAX));
        if listing.gaps.is_empty() && listing.matched == 0 {
            return Ok(of_nothing("stream", !fail_if.is_empty(), *fail_if_empty));
        }
        if listing.gaps.is_empty() && !checks_streams {
            let request = ListRequest { limit: 1, reverse: false, ..selection.request(StreamColumn::Groups) };
            let most: Listing<StreamRow> = client.ask(&request.path()).await?;
            if most.gaps.is_empty() && most.rows.iter().all(|row| row.groups == 0) {
                return Ok(of_nothing("group", !fail_if.is_empty(), *fail_if_empty));
            }
        }
        for condition in
            fail_if.iter().filter(|condition| condition.holds_for_loss(listing.totals.streams_lost))
        {
            let request = ListRequest { limit: 1, reverse: false, ..selection.request(StreamColumn::Lost) };
            let worst: Listing<StreamRow> = client.ask(&request.path()).await?;
            if let Some(row) = worst.rows.iter().find(|row| condition.holds_for_loss(row.lost.unwrap_or(0))) {
                say_err!("rivermark: stream {} matches {}", row.stream, condition.typed);
                return Ok(Verdict::Failed);
            }
        }
        if fail_if.is_empty() { Ok(printed) } else { check.evaluate(client, fail_if).await }
    })
    .await
}

pub(crate) async fn groups(client: &Client, arguments: &GroupsArguments) -> anyhow::Result<Verdict> {
    let GroupsArguments { stream, sort, fail_if, fail_if_empty, selection, .. } = arguments;
    let by_name = ListRequest { stream: stream.clone(), ..selection.request(*sort) };
    let request = as_name_or_pattern(client, by_name, !fail_if.is_empty() || *fail_if_empty).await;
    let check = Check { groups: request.clone(), streams: None };
    repeat(selection.watch, async || {
        let listing = client.ask(&request.path()).await?;
        let printed = print(&listing, selection, "groups", |listing| {
            let groups = table::groups(listing).for_stdout();
            let consumers = table::consumers(listing);
            if consumers.is_empty() { groups } else { format!("{groups}\n\n{}", consumers.for_stdout()) }
        })?;
        if selection.format == ReportFormat::Table {
            // Cron mails whatever a check prints, so a check reports only mistakes in policies.
            let rows = listing.rows.iter().filter(|row| fail_if.is_empty() || row.mismatch.is_some());
            for line in rows.flat_map(table::problems) {
                say_err!("rivermark: {line}");
            }
        }
        if listing.gaps.is_empty() && listing.matched == 0 {
            return Ok(of_nothing("group", !fail_if.is_empty(), *fail_if_empty));
        }
        if fail_if.is_empty() { Ok(printed) } else { check.evaluate(client, fail_if).await }
    })
    .await
}

/// A stream of that very name wins, because names may have any character. A pattern that matches nothing stays a stream that is missing.
async fn as_name_or_pattern(
    client: &Client,
    by_name: ListRequest<GroupColumn>,
    is_check: bool,
) -> ListRequest<GroupColumn> {
    // A check of the stream `q[1]` must fail once that is gone, even if there is a stream `q1`.
    let wildcards: &[u8] = if is_check { b"*" } else { b"*?[" };
    let has_wildcard =
        by_name.stream.as_ref().is_some_and(|name| name.0.iter().any(|byte| wildcards.contains(byte)));
    if !has_wildcard || by_name.pattern.is_some() {
        return by_name;
    }
    let by_pattern = ListRequest { pattern: by_name.stream.clone(), stream: None, ..by_name.clone() };
    let matching = client.ask::<Listing<GroupRow>>(&by_pattern.path()).await;
    if matches!(client.get(&by_name.path()).await, Err(Failure::Missing(_))) {
        let matches_nothing = matching.is_ok_and(|listing| listing.matched == 0 && listing.gaps.is_empty());
        return if matches_nothing { by_name } else { by_pattern };
    }
    let is_of_other_stream = |row: &GroupRow| Some(&row.stream) != by_name.stream.as_ref();
    if matching.is_ok_and(|listing| listing.rows.iter().any(is_of_other_stream)) {
        say_err!(
            "warning: a stream has exactly this name, so other streams that match are left out. Use --match for a pattern"
        );
    }
    by_name
}

/// A typo or a deleted group must not look like a passed check.
pub(super) fn of_nothing(noun: &str, has_conditions: bool, is_failure: bool) -> Verdict {
    if is_failure {
        say_err!("rivermark: found no {noun}");
        return Verdict::Failed;
    }
    if has_conditions {
        say_err!(
            "rivermark: warning: --fail-if checked nothing, because no {noun} was found; --fail-if-empty makes that a failure"
        );
    }
    Verdict::Done
}

fn report_invalid_times(listing: &Listing<StreamRow>) {
    let total = listing.totals.invalid_times;
    if total == 0 {
        return;
    }
    let affected =
        listing.rows.iter().filter_map(|row| Some((&row.stream, row.invalid_times.filter(|n| *n > 0)?)));
    let shown: String =
        affected.map(|(stream, entries)| format!("\n  {stream}: {}", count(entries))).collect();
    say_err!(
        "rivermark: entries that will never be due, because their time field is not a valid time: {}{shown}",
        count(total)
    );
}

/// Prints one round of a list.
pub(super) fn show<T: Serialize>(
    listing: &T,
    selection: &Selection,
    table: fn(&T) -> String,
) -> anyhow::Result<()> {
    match (selection.format, selection.watch) {
        (ReportFormat::Json, _) => say!("{}", table::json(listing)?),
        (ReportFormat::Table, None) => say!("{}", table(listing)),
        (ReportFormat::Table, Some(_)) if stdout().is_terminal() => {
            say!("{}{}{}", MoveTo(0, 0), Clear(ClearType::FromCursorDown), table(listing));
        }
        (ReportFormat::Table, Some(_)) => say!("{}\n", table(listing)),
    }
    Ok(())
}

fn print<Row: Serialize>(
    listing: &Listing<Row>,
    selection: &Selection,
    noun: &str,
    table: fn(&Listing<Row>) -> String,
) -> anyhow::Result<Verdict> {
    show(listing, selection, table)?;
    let shown = listing.rows.len() as u64;
    if shown < listing.matched && !is_closed() {
        say_err!("showing {} of {} {noun}; --limit shows more", count(shown), count(listing.matched));
    }
    for gap in &listing.gaps {
        say_err!("rivermark: {}", table::gap(gap));
    }
    Ok(if listing.gaps.iter().any(|gap| gap.as_of.is_none()) { Verdict::Unknown } else { Verdict::Done })
}

/// The groups that `--fail-if` looks at, including those that `--limit` hides.
struct Check {
    groups: ListRequest<GroupColumn>,
    /// A pattern that the stream's name must match. The request's own pattern also matches group names.
    streams: Option<Text>,
}

impl Check {
    async fn evaluate(&self, client: &Client, conditions: &[Condition]) -> anyhow::Result<Verdict> {
        let is_selected =
            |row: &&GroupRow| self.streams.iter().all(|pattern| glob_matches(&pattern.0, &row.stream.0));
        let mut verdict = Verdict::Done;
        for condition in conditions {
            for offset in (0..).step_by(ROWS_CHECKED_AT_ONCE) {
                let request = ListRequest { offset, limit: ROWS_CHECKED_AT_ONCE, ..self.groups.clone() };
                let Listing { mut rows, gaps, now, totals, .. } =
                    client.ask(&condition.worst_first(request).path()).await?;
                if verdict != Verdict::Unknown
                    && let Some(doubt) = rows.iter().find_map(|row| condition.doubt(row))
                {
                    say_err!("rivermark: {doubt}");
                    verdict = Verdict::Unknown;
                }
                rows.retain(|row| condition.holds_for(row, now));
                if let Some(GroupRow { group, stream, .. }) = rows.iter().find(is_selected) {
                    say_err!("rivermark: group {group} of {stream} matches {}", condition.typed);
                    return Ok(Verdict::Failed);
                }
                if !gaps.is_empty() {
                    verdict = Verdict::Unknown;
                }
                let has_more_queues = condition.is_about_dead_letters()
                    && ((offset + ROWS_CHECKED_AT_ONCE) as u64) < totals.groups_with_deadletter;
                if rows.len() < ROWS_CHECKED_AT_ONCE && !has_more_queues {
                    break;
                }
            }
        }
        Ok(verdict)
    }
}

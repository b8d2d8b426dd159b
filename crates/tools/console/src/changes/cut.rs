//! Trimming a stream and moving a group. Both cut the stream at an id, which the preview fixes: entries that arrive
//! while the user reads it are neither trimmed nor skipped.

use std::cmp::Reverse;

use rivermark_inspect::peek::{Detail, DetailRequest};
use rivermark_inspect::policy::RemovalRequest;
use rivermark_inspect::{Failure, GroupRow, Id};
use rivermark_output::human;
use rivermark_types::EntryId;

use super::plan::{Confirmation, Offer, Plan, Work, require_leader};
use crate::html::{Block, Form, Grid, Heading, Input, Row, Span, Tone, counted, name, sentence, spans};
use crate::visit::{Action, Target, Visit};

const GROUPS_SHOWN: usize = 50;

pub async fn plan(action: Action, visit: &Visit<'_>) -> Result<Plan, Failure> {
    let (target, label) = match action {
        Action::Trim => (visit.stream()?, "Keep entries from this id or time (UTC)"),
        _ => (visit.group()?.0, "Deliver entries from this id or time (UTC)"),
    };
    visit.check(action, &target)?;
    let typed = match visit.query.number("keep", 0..=usize::MAX)? {
        Some(keep) => Some(first_kept(visit, &target, keep as u64).await?),
        None => visit.query.word("from"),
    };
    let from = typed.as_deref().map(|typed| Id::span(if typed == "$" { "+" } else { typed })).transpose();
    let below =
        from.clone().ok().flatten().map(|(first, _)| Id(first.0.predecessor().unwrap_or(EntryId::MIN)));
    let detail = visit.user.detail(target.detail(below)).await?;
    let from = from.and_then(|_| detail.row.last_id.check_position(typed.as_deref().unwrap_or_default()));
    let below = below.filter(|_| from.is_ok());
    let input = Input::new("text", "from", label).hint("2026-02-09T10:00").value(typed);
    let extent = detail.first_id.map_or_else(
        || "is empty".to_owned(),
        |first| format!("runs from `{first}` to `{}`", detail.row.last_id),
    );
    let mut preview = vec![
        Block::Text(sentence(&format!("the stream {extent}. Type `-` for its start or `+` for its end"))),
        Block::Form(Form::get(&action.href(target.parameters())).input(input).button("Preview")),
    ];
    preview.extend(from.err().map(|error| Block::Text(sentence(&error))));
    let Some((below, above)) = below.zip(detail.entries_above_cut) else {
        return Ok(Plan { target: Some(target), preview, offer: None });
    };
    require_leader(&detail.gaps)?;
    let below = below.min(detail.row.last_id);
    let from = below.0.successor().unwrap_or(EntryId::MAX).to_string();
    let (confirmation, button, work) = if let Some(group) = &target.group {
        let row = detail.groups.iter().find(|row| row.group == *group);
        preview.push(moving(row.ok_or_else(|| Failure::no_group(&target.stream, group))?, above));
        let work = Work::command("XGROUP SETID", &target, [below.to_string()]);
        (Confirmation::TypedText("the name of the group", name(group)), action.label().to_owned(), work)
    } else {
        preview.extend(trimming(&detail, above));
        preview.extend(unfinished(visit, &target, below).await);
        let button = format!("Trim {}", counted(detail.row.entries - above, "entry", "entries"));
        (
            Confirmation::TypedText("the name of the stream", name(&target.stream)),
            button,
            Work::command("XTRIM", &target, ["MINID", &from]),
        )
    };
    let offer = Offer {
        parameters: target.parameters().with("from", from),
        inputs: Vec::new(),
        confirmation,
        button,
        work: Ok(work),
    };
    Ok(Plan { target: Some(target), preview, offer: Some(offer) })
}

async fn first_kept(visit: &Visit<'_>, target: &Target, keep: u64) -> Result<String, Failure> {
    let cut = visit.user.detail(DetailRequest { keep: Some(keep), ..target.detail(None) }).await?.cut;
    let cut = cut.ok_or_else(|| {
        "the stream's leader cannot preview a trim by length: upgrade it, or give an id".to_owned()
    })?;
    Ok(cut.0.successor().unwrap_or(EntryId::MAX).to_string())
}

/// A node of an earlier release cannot count them.
pub async fn unfinished(visit: &Visit<'_>, target: &Target, last: Id) -> Option<Block> {
    let request = RemovalRequest { target: target.policy(), trim: Some(last), ..RemovalRequest::default() };
    let jobs = visit.user.removal(request).await.ok()?.unfinished;
    let warning = counted(jobs, "unfinished job is removed", "unfinished jobs are removed");
    (jobs > 0).then(|| Block::Text(spans![Span::Badge(warning, Tone::Bad)]))
}

fn moving(row: &GroupRow, above: u64) -> Block {
    let (effect, tone) = match above.checked_sub(row.undelivered) {
        Some(0) => ("Nothing is repeated or skipped".to_owned(), Tone::Good),
        Some(again) => (counted(again, "entry is redelivered", "entries are redelivered"), Tone::Warn),
        None => (counted(row.undelivered - above, "entry is skipped", "entries are skipped"), Tone::Bad),
    };
    let is_leased = row.ack_wait_ms.is_some() && row.pending > 0 && above > row.undelivered;
    let leased = if is_leased {
        " Those among these are not redelivered now, but when the group's policy retries them."
    } else {
        ""
    };
    Block::Text(spans![Span::Badge(effect, tone), " Pending entries stay pending.", leased])
}

fn trimming(detail: &Detail, kept: u64) -> Vec<Block> {
    let gone = counted(detail.row.entries - kept, "entry", "entries");
    let mut blocks = vec![Block::Text(spans![format!(
        "This permanently deletes {gone} and keeps {}.",
        human::count(kept)
    )])];
    let mut affected: Vec<&GroupRow> = detail.groups.iter().filter(|row| row.undelivered > kept).collect();
    affected.sort_by_key(|row| Reverse(row.undelivered));
    if let Some(worst) = affected.first() {
        let groups = counted(affected.len() as u64, "group has", "groups have");
        let warning = format!("{groups} not read up to {} of them", human::count(worst.undelivered - kept));
        let safe = worst.last_delivered_id.0.successor().unwrap_or(EntryId::MAX).to_string();
        let safe = Action::Trim.href(Target::of(worst).whole().parameters().with("from", safe));
        blocks.push(Block::Text(spans![
            Span::Badge(warning, Tone::Bad),
            " ",
            Span::link("Trim only what all groups have read", safe)
        ]));
        let row = |row: &&GroupRow| {
            Row::new(&row.group, [spans![Target::of(row).link()], spans![row.undelivered - kept]])
        };
        let headings = [Heading::wide("Group"), Heading::numeric("Unread entries lost")];
        blocks.push(Block::Grid(Grid::new(headings, affected.iter().take(GROUPS_SHOWN).map(row))));
    } else if !detail.groups.is_empty() && detail.groups.iter().all(|row| row.queued == 0) {
        blocks.push(Block::Text(spans![Span::Badge("All groups have read them".to_owned(), Tone::Good)]));
    }
    if detail.groups_pending_below_cut > 0 {
        let warning = counted(detail.groups_pending_below_cut, "group has", "groups have")
            + " not acknowledged all of them";
        blocks.push(Block::Text(spans![
            Span::Badge(warning, Tone::Warn),
            " A trimmed entry cannot be delivered again, unless it becomes a dead letter."
        ]));
    }
    blocks
}

//! Trimming a stream and moving a group. Both cut the stream at an id, which the preview fixes: entries that arrive
//! while the user reads it are neither trimmed nor skipped.

use rivermark_inspect::peek::{Detail, DetailRequest};
use rivermark_inspect::{Failure, Id};
use rivermark_types::EntryId;

use super::effects;
use super::plan::{Confirmation, Plan, ProposedChange, Work, require_leader, words};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Form, Input, Span, counted, name, sentence, spans};

pub async fn plan(action: Action, context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let (target, label) = match action {
        Action::Trim => (context.stream()?, "Keep entries from this id or time (UTC)"),
        _ => (context.group()?.0, "Deliver entries from this id or time (UTC)"),
    };
    context.check(action, &target)?;
    let typed = match context.query.number("keep", 0..=usize::MAX)? {
        Some(keep) => Some(first_kept(context, &target, keep as u64).await?),
        None => context.query.word("from"),
    };
    let from = typed.as_deref().map(|typed| Id::span(if typed == "$" { "+" } else { typed })).transpose();
    let below =
        from.clone().ok().flatten().map(|(first, _)| Id(first.0.predecessor().unwrap_or(EntryId::MIN)));
    let detail = context.user.ask(target.detail(below)).await?;
    let from = from.and_then(|_| detail.row.last_id.check_cut(typed.as_deref().unwrap_or_default()));
    let below = if from.is_ok() { below } else { None };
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
    let (confirmation, button, command) = if let Some(group) = &target.group {
        if detail.groups.iter().all(|row| row.group != *group) {
            return Err(Failure::no_group(&target.stream, group));
        }
        (
            Confirmation::TypedText("the name of the group", name(group)),
            action.label().to_owned(),
            words("XGROUP SETID", &target, [below.to_string()]),
        )
    } else {
        let button = format!("Trim {}", counted(detail.row.entries - above, "entry", "entries"));
        (
            Confirmation::TypedText("the name of the stream", name(&target.stream)),
            button,
            words("XTRIM", &target, ["MINID", &from]),
        )
    };
    preview.extend(effects::of_command(context, &target, &command).await?.blocks);
    if action == Action::Trim {
        preview.extend(safer_trim(&detail, above));
    }
    let offer = ProposedChange {
        parameters: target.parameters().with("from", from),
        inputs: Vec::new(),
        confirmation,
        button,
        work: Ok(Work::Command(target.clone(), command)),
    };
    Ok(Plan { target: Some(target), preview, offer: Some(offer) })
}

async fn first_kept(context: &RequestContext<'_>, target: &Target, keep: u64) -> Result<String, Failure> {
    let cut = context.user.ask(DetailRequest { keep: Some(keep), ..target.detail(None) }).await?.cut;
    let cut = cut.ok_or_else(|| {
        "the stream's leader cannot preview a trim by length: upgrade it, or give an id".to_owned()
    })?;
    Ok(cut.0.successor().unwrap_or(EntryId::MAX).to_string())
}

fn safer_trim(detail: &Detail, kept: u64) -> Option<Block> {
    let slowest =
        detail.groups.iter().filter(|row| row.undelivered > kept).max_by_key(|row| row.undelivered)?;
    let from = slowest.last_delivered_id.0.successor()?.to_string();
    let href = Action::Trim.href(Target::of(slowest).whole().parameters().with("from", from));
    Some(Block::Footer(spans![Span::link("Trim only what all groups have read", href)]))
}

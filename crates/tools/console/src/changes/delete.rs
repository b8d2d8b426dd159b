//! Deleting a stream, a group or single entries.

use rivermark_inspect::{EntriesRequest, Failure, GroupRow, Id, ListRequest, Parameters};
use rivermark_output::human;

use super::cut::unfinished;
use super::plan::{Confirmation, Offer, Plan, Work, require_leader};
use crate::html::{Block, Grid, Heading, Row, Span, Tone, counted, name, spans};
use crate::views::tables;
use crate::visit::{Action, Target, Visit};

const ENTRIES_MAX: usize = 100;
const GROUPS_SHOWN: usize = 50;

pub async fn plan(action: Action, visit: &Visit<'_>) -> Result<Plan, Failure> {
    let target = if action == Action::DeleteGroup { visit.group()?.0 } else { visit.stream()? };
    visit.check(action, &target)?;
    let groups = visit.user.groups(ListRequest { limit: GROUPS_SHOWN, ..target.groups() }).await?;
    require_leader(&groups.gaps)?;
    let (mut parameters, no_words) = (target.parameters(), [""; 0]);
    let (mut preview, confirmation, work) = match (action, &target.group) {
        (_, Some(group)) => (
            group_preview(groups.rows.first().ok_or_else(|| Failure::no_group(&target.stream, group))?),
            Confirmation::TypedText("the name of the group", name(group)),
            Work::command("XGROUP DESTROY", &target, no_words),
        ),
        (Action::DeleteStream, _) => (
            stream_preview(visit, &target, &groups.rows).await?,
            Confirmation::TypedText("the name of the stream", name(&target.stream)),
            Work::command("DEL", &target, no_words),
        ),
        _ => {
            let ids = visit.query.ids()?;
            let words: Vec<String> = ids.iter().map(Id::to_string).collect();
            parameters = parameters.and(Parameters::default().with_all("id", &words));
            (
                entries_preview(visit, &target, ids, &groups.rows).await?,
                Confirmation::Checkbox("Delete permanently"),
                Work::command("XDEL", &target, words),
            )
        }
    };
    if groups.matched > GROUPS_SHOWN as u64 {
        preview.push(Block::Text(spans![format!(
            "Only {GROUPS_SHOWN} of the stream's {} groups were examined.",
            human::count(groups.matched)
        )]));
    }
    let offer = Offer {
        parameters,
        inputs: Vec::new(),
        confirmation,
        button: action.label().to_owned(),
        work: Ok(work),
    };
    Ok(Plan { target: Some(target), preview, offer: Some(offer) })
}

fn group_preview(row: &GroupRow) -> Vec<Block> {
    let consumers = counted(row.consumers, "consumer", "consumers");
    let text = format!(
        "This permanently deletes the group with its policy and {consumers}. The stream keeps its entries, unless its retention waits only for this group."
    );
    let (pending, unread) = (counted(row.pending, "entry is", "entries are"), human::count(row.undelivered));
    let badge = match row.backlog() {
        0 => Span::Badge("The group has finished all entries".to_owned(), Tone::Good),
        _ => Span::Badge(format!("{pending} pending, and {unread} not read yet"), Tone::Bad),
    };
    vec![Block::Text(spans![text]), Block::Text(spans![badge])]
}

async fn stream_preview(
    visit: &Visit<'_>,
    target: &Target,
    groups: &[GroupRow],
) -> Result<Vec<Block>, Failure> {
    let row = visit.user.detail(target.detail(None)).await?.row;
    let delayed =
        row.delayed.filter(|count| *count > 0).map(|count| format!(", {} delayed", human::count(count)));
    let (entries, count) = (counted(row.entries, "entry", "entries"), counted(row.groups, "group", "groups"));
    let text = format!(
        "This permanently deletes the stream with {entries}{} and {count}.",
        delayed.unwrap_or_default()
    );
    let mut blocks = vec![Block::Text(spans![text])];
    blocks.extend(unfinished(visit, target, row.last_id).await);
    blocks.extend(losses(groups.iter().map(|group| (group, group.undelivered, group.pending))));
    Ok(blocks)
}

async fn entries_preview(
    visit: &Visit<'_>,
    target: &Target,
    ids: Vec<Id>,
    groups: &[GroupRow],
) -> Result<Vec<Block>, Failure> {
    if !(1..=ENTRIES_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("give between 1 and {ENTRIES_MAX} ids, or trim the stream")));
    }
    let request = EntriesRequest { ids, limit: ENTRIES_MAX, ..target.entries() };
    let found = visit.user.entries(request.clone()).await?;
    let missing = request.ids.iter().find(|id| found.entries.iter().all(|entry| entry.id != **id));
    if let Some(id) = missing.filter(|_| !found.more) {
        return Err(Failure::Missing(format!(
            "the stream has no entry {id}; to cancel a delayed one, use XDEL"
        )));
    }
    let mut affected = Vec::new();
    for group in groups {
        let held =
            EntriesRequest { group: Some(group.group.clone()), fields_max: Some(0), ..request.clone() };
        let pending = if group.pending == 0 { 0 } else { visit.user.entries(held).await?.entries.len() };
        let unread = request.ids.iter().filter(|id| **id > group.last_delivered_id).count();
        affected.push((group, unread as u64, pending as u64));
    }
    let text = format!("This permanently deletes {}.", counted(request.ids.len() as u64, "entry", "entries"));
    let mut blocks =
        vec![Block::Text(spans![text]), Block::Grid(tables::entries(target, &found.entries, visit.now))];
    blocks.extend(losses(affected.into_iter()));
    Ok(blocks)
}

/// Takes each group with the unread and the pending entries that it would lose.
fn losses<'a>(groups: impl Iterator<Item = (&'a GroupRow, u64, u64)>) -> Option<Block> {
    let rows = groups.filter(|(_, unread, pending)| unread + pending > 0).map(|(row, unread, pending)| {
        Row::new(&row.group, [spans![Target::of(row).link()], spans![unread], spans![pending]])
    });
    let headings = [
        Heading::wide("Group"),
        Heading::numeric("Unread entries lost"),
        Heading::numeric("Pending entries lost"),
    ];
    Some(Grid::new(headings, rows)).filter(|grid| !grid.rows.is_empty()).map(Block::Grid)
}

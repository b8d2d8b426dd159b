//! Deleting a stream, a group or single entries, which cancels delayed ones.

use rivermark_inspect::{Entries, EntriesRequest, Failure, Id, ListRequest};

use super::effects;
use super::plan::{Confirmation, Plan, ProposedChange, Work, require_leader, words};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, name};
use crate::views::tables;

const ENTRIES_MAX: usize = 100;

pub async fn plan(action: Action, context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let target = if action == Action::DeleteGroup { context.group()?.0 } else { context.stream()? };
    context.check(action, &target)?;
    require_leader(&context.user.ask(ListRequest { limit: 0, ..target.groups() }).await?.gaps)?;
    let ids = if action == Action::DeleteEntries { context.query.ids()? } else { Vec::new() };
    let mut entries = Vec::new();
    let (confirmation, command) = match (action, &target.group) {
        (_, Some(group)) => (Confirmation::TypedText("the name of the group", name(group)), "XGROUP DESTROY"),
        (Action::DeleteStream, _) => {
            (Confirmation::TypedText("the name of the stream", name(&target.stream)), "DEL")
        }
        _ => {
            entries = show_entries(context, &target, ids.clone()).await?;
            (Confirmation::Checkbox("Delete permanently"), "XDEL")
        }
    };
    let command = words(command, &target, ids.iter().map(Id::to_string));
    let mut preview = effects::of_command(context, &target, &command).await?.blocks;
    preview.extend(entries);
    let offer = ProposedChange {
        parameters: target.parameters().with_all("id", ids.iter().map(Id::to_string)),
        inputs: Vec::new(),
        confirmation,
        button: action.label().to_owned(),
        work: Ok(Work::Command(target.clone(), command)),
    };
    Ok(Plan { target: Some(target), preview, offer: Some(offer) })
}

async fn show_entries(
    context: &RequestContext<'_>,
    target: &Target,
    ids: Vec<Id>,
) -> Result<Vec<Block>, Failure> {
    if !(1..=ENTRIES_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("give between 1 and {ENTRIES_MAX} ids, or trim the stream")));
    }
    let is_missing =
        |id: &Id, found: &Entries| !found.more && found.entries.iter().all(|entry| entry.id != *id);
    let mut request = EntriesRequest { ids, limit: ENTRIES_MAX, ..target.entries() };
    let found = context.user.ask(request.clone()).await?;
    let mut grids = vec![tables::entries(target, &found.entries, context.now)];
    request.ids.retain(|id| is_missing(id, &found));
    if !request.ids.is_empty() {
        let delayed = context.user.ask(EntriesRequest { delayed: true, ..request.clone() }).await?;
        if let Some(id) = request.ids.iter().find(|id| is_missing(id, &delayed)) {
            return Err(Failure::Missing(format!("the stream has no entry {id}")));
        }
        grids.push(tables::delayed(&delayed.entries, context.now));
    }
    Ok(grids.into_iter().filter(|grid| !grid.rows.is_empty()).map(Block::Grid).collect())
}

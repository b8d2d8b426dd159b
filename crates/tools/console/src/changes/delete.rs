//! Deleting a value, a stream, a group or single entries, which cancels delayed ones.

use rivermark_inspect::keys::{KeyType, ValueRequest, ValueType};
use rivermark_inspect::{Entries, EntriesRequest, Failure, Id, ListRequest, Text};

use super::effects;
use super::plan::{Confirmation, Plan, ProposedChange, Work, require_leader, words};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Span, counted, name, spans};
use crate::views::{keys, tables};

const ENTRIES_MAX: usize = 100;
const MEMBERS_SHOWN: usize = 5;
const MEMBER_BYTES_SHOWN: usize = 120;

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

pub async fn plan_for_value(context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let target = context.stream()?;
    context.check(Action::DeleteValue, &target)?;
    let whole = ValueRequest::of(target.stream.clone(), target.db);
    let found = context
        .user
        .ask(ValueRequest { limit: MEMBERS_SHOWN, bytes_max: Some(MEMBER_BYTES_SHOWN), ..whole })
        .await?;
    require_leader(&found.gaps)?;
    let (one, many) = match found.row.kind.0 {
        KeyType::Value(ValueType::String) => ("byte", "bytes"),
        KeyType::Value(ValueType::Hash) => ("field", "fields"),
        KeyType::Value(ValueType::Set | ValueType::SortedSet) => ("member", "members"),
        KeyType::Value(ValueType::List) => ("item", "items"),
        KeyType::Stream | KeyType::None => {
            return Err(
                format!("`{}` is a stream, which `rivermark delete stream` deletes", target.stream).into()
            );
        }
    };
    let length = counted(found.row.length.unwrap_or(0), one, many);
    let summary = format!(
        "This deletes the {} {} with {length}. It begins with:",
        found.row.kind.name(),
        target.stream_label()
    );
    let (_, contents) = keys::contents(&found, &target, 0);
    let contents =
        if let Block::Code(text) = contents { Block::Text(spans![Span::Code(text)]) } else { contents };
    let offer = ProposedChange {
        parameters: target.parameters(),
        inputs: Vec::new(),
        confirmation: Confirmation::TypedText("the name of the key", name(&target.stream)),
        button: Action::DeleteValue.label().to_owned(),
        work: Ok(Work::Command(target.clone(), vec![Text::of("DEL"), target.stream.clone()])),
    };
    Ok(Plan {
        target: Some(target),
        preview: vec![Block::Text(spans![summary]), contents],
        offer: Some(offer),
    })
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

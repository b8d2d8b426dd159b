//! One entry with its neighbours, and its values as downloads.

use futures_util::try_join;
use rivermark_inspect::{EntriesRequest, Entry, Failure, Id, Text, link};
use rivermark_output::human;

use super::{tables, value, verdict};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Banner, Block, Page, Section, Span, Tone, counted, name, spans};

const SHOWN_BYTES_MAX: usize = 64 * 1024;
const SHOWN_FIELDS_MAX: usize = 200;
const NEIGHBOURS: usize = 4;

fn id(context: &RequestContext<'_>) -> Result<Id, Failure> {
    Ok(context.query.span("at")?.ok_or_else(|| "the URL has no `at` parameter (the entry id)".to_owned())?.0)
}

/// With the group if the link names one that has the entry pending, because only the group may still have its fields.
async fn holder(context: &RequestContext<'_>, id: Id) -> Result<Target, Failure> {
    let Ok((target, _)) = context.group() else { return context.stream() };
    let found = context.user.ask(EntriesRequest { ids: vec![id], ..target.entries() }).await;
    let has_fields = found.is_ok_and(|found| found.entries.iter().any(|entry| !entry.fields.is_empty()));
    Ok(if has_fields { target } else { target.whole() })
}

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let id = id(context)?;
    let around =
        |from, to| context.user.ask(EntriesRequest { from, to, limit: NEIGHBOURS, ..target.entries() });
    let holder = holder(context, id).await?;
    let opened = EntriesRequest {
        bytes_max: Some(SHOWN_BYTES_MAX),
        fields_max: Some(SHOWN_FIELDS_MAX),
        ..holder.whole_entry(id)
    };
    let (found, newer, older) =
        try_join!(context.user.ask(opened), around(Some(id), None), around(None, Some(id)))?;
    let mut page = Page { tab: "streams", ..Page::dialog(&format!("Entry {id}")) };
    page.subtitle = spans!["In ", context.stream_link(&target)];
    page.banners.extend(verdict::of_gaps(&found.gaps, context.now));
    if let Some(entry) = found.entries.first() {
        page.subtitle
            .0
            .extend(id.time().iter().flat_map(|at| [", added at ".into(), Span::time(*at, context.now)]));
        if holder.group.is_none()
            && let Some(deletion) = context.offered(&[Action::DeleteEntries], &target, &found.gaps).pop()
        {
            page.actions.0.push(deletion.button(target.parameters().with("id", id.to_string())));
        }
        page.sections = fields(&holder, entry, context.query.number("switch", 0..=SHOWN_FIELDS_MAX)?);
    } else {
        let gone = Banner::new(Tone::Warn, spans!["This entry is not in the stream."]);
        page.banners.push(gone.line(spans!["It was trimmed or deleted, or it never existed."]));
    }
    let mut neighbours: Vec<Entry> = newer.entries.into_iter().rev().chain(older.entries).collect();
    neighbours.retain(|entry| entry.id != id);
    let neighbours = Block::grid_or(
        tables::entries(&target, &neighbours, context.now),
        "The stream has no other entries.",
    );
    page.sections.push(Section::new("Neighbours", [neighbours]));
    Ok(page)
}

/// `switched` is the field that is shown as hex although it is text, or the reverse.
fn fields(target: &Target, entry: &Entry, switched: Option<usize>) -> Vec<Section> {
    let here = target.parameters().with("at", entry.id.to_string());
    let mut sections = Vec::new();
    for (place, ((field, value), bytes)) in entry.fields.iter().zip(&entry.value_bytes).enumerate() {
        let is_switched = switched == Some(place);
        let is_text = value.is_text() != is_switched;
        let decoded = entry.decoded(place);
        let (shown, other) = match decoded {
            Some(decoded) if !is_switched => (value::text(&decoded.value), "Hex"),
            Some(_) => (value::hex(&value.0), "Decoded"),
            None if is_text => (value::text(value), "Hex"),
            None => (value::hex(&value.0), "Text"),
        };
        let size = human::bytes(*bytes)
            + &decoded.map(|decoded| format!(" of {}", decoded.encoding)).unwrap_or_default();
        let mut blocks = vec![Block::Code(shown)];
        let is_clipped = match decoded {
            Some(decoded) if !is_switched => decoded.is_clipped,
            _ => *bytes > value.0.len() as u64,
        };
        if is_clipped {
            blocks.push(Block::Text(spans!["The value is truncated here. Download it to see all of it."]));
        }
        sections.push(Section::new(&name(field), blocks).aside(spans![
            Span::Muted(size),
            Span::link(
                other,
                link("stream", &here.clone().with_all("switch", (!is_switched).then(|| place.to_string())))
            ),
            Span::link("Download", link("value", &here.clone().with("field", place.to_string()))),
        ]));
    }
    if entry.fields_left_out > 0 {
        let whole =
            Span::link("The whole entry as JSON", format!(".{}", target.whole_entry(entry.id).path()));
        sections.push(
            Section::new(&counted(entry.fields_left_out, "more field", "more fields"), [])
                .aside(spans![whole]),
        );
    }
    sections
}

/// The name of the file and its content. No user's text is part of the name, so no spreadsheet claims the file.
pub async fn download(context: &RequestContext<'_>) -> Result<(String, Text), Failure> {
    let id = id(context)?;
    let place = context.query.number("field", 0..=u32::MAX as usize)?.unwrap_or(0);
    let found = context.user.ask(holder(context, id).await?.whole_entry(id)).await?;
    let field = found.entries.first().and_then(|entry| entry.fields.get(place));
    let (_, value) =
        field.ok_or_else(|| Failure::Missing(format!("there is no entry {id} with that field")))?;
    Ok((format!("{id}-field-{place}.bin"), value.clone()))
}

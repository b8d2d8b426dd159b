//! Keys of all types, and the value of one.
//!
//! A page of keys is one step of a scan. As in a search, the script follows the continuation until the page is full.

use rivermark_inspect::keys::{
    KeyRow, KeyType, KeysRequest, Member, Type, ValuePage, ValueRequest, ValueType,
};
use rivermark_inspect::{Failure, link};
use rivermark_output::human;

use super::lists::containing;
use super::{value as shown, verdict};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Form, Grid, Heading, Input, Page, Row, Section, Span, Tile, name, spans};

const ROWS: usize = 50;
const MEMBER_BYTES_MAX: usize = 4096;
const STRING_BYTES_MAX: usize = 64 * 1024;

pub async fn list(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let before = context.query.number("shown", 0..=ROWS - 1)?.unwrap_or(0);
    let query = context.query.without(&["shown"]);
    let request = KeysRequest::parse(&query)?;
    let is_first_page = request.cursor == 0 || context.query.text("shown").is_some();
    let request =
        KeysRequest { pattern: request.pattern.as_ref().map(containing), limit: ROWS - before, ..request };
    let listing = context.user.ask(request).await?;
    let mut page = Page { tab: "keys", continuation: Some(String::new()), ..Page::dialog("Keys") };
    page.subtitle = spans!["Streams and values of all databases, in no particular order"];
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let types = ["any".to_owned()].into_iter().chain(Type::all().into_iter().map(String::from)).collect();
    let form = Form::get("keys")
        .input(
            Input::new("search", "match", "Name")
                .hint("a part, or a pattern such as lock:*")
                .value(query.text("match")),
        )
        .input(Input::new("select", "type", "Type").suggest(types).value(query.text("type")));
    let total = before + listing.rows.len();
    let found = match (total, &listing.cursor) {
        (1.., _) => Block::Grid(table(&listing.rows)),
        (0, Some(_)) => Block::Empty(spans!["No key matches so far."]),
        (0, None) if is_first_page => Block::Empty(spans!["No key matches."]),
        (0, None) => Block::Empty(spans!["No further key matches."]),
    };
    let mut blocks = vec![Block::Form(form.button("Find")), found];
    if let Some(cursor) = &listing.cursor {
        let next = query.without(&["cursor"]).with("cursor", cursor);
        blocks.push(Block::Footer(spans![Span::link("More keys", link("keys", &next))]));
        // The next step would take the warning of a gap away.
        if total < ROWS && listing.gaps.is_empty() {
            page.continuation = Some(link("keys", &next.with("shown", total.to_string())));
        }
    }
    page.sections.push(Section::new("", blocks));
    Ok(page)
}

fn table(rows: &[KeyRow]) -> Grid {
    let row = |row: &KeyRow| {
        let target = Target { stream: row.key.clone(), db: row.db, group: None };
        let href = match row.kind.0 {
            KeyType::Stream => target.href(),
            KeyType::Value(_) | KeyType::None => link("key", &target.parameters()),
        };
        let cells = [
            spans![Span::Link(target.stream_label(), href)],
            spans![row.kind.name()],
            spans![row.length],
            spans![row.bytes.map(human::bytes)],
            spans![row.show_ttl()],
        ];
        Row::new(target.stream_label(), cells)
    };
    let headings = [Heading::wide("Key"), Heading::text("Type")]
        .into_iter()
        .chain(["Length", "Size", "Expires"].map(Heading::numeric));
    Grid::new(headings, rows.iter().map(row))
}

pub async fn value(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let offset = context.query.number("offset", 0..=u32::MAX as usize)?.unwrap_or(0);
    let whole = ValueRequest { offset, limit: ROWS, ..ValueRequest::of(target.stream.clone(), target.db) };
    let read = |bytes_max| context.user.ask(ValueRequest { bytes_max: Some(bytes_max), ..whole.clone() });
    let mut found = read(MEMBER_BYTES_MAX).await?;
    if found.row.kind.0 == KeyType::Value(ValueType::String) && found.members.iter().any(is_clipped) {
        found = read(STRING_BYTES_MAX).await?;
    }
    let mut page = Page::live(&target.stream_label(), "keys");
    page.banners.extend(verdict::of_gaps(&found.gaps, context.now));
    if found.row.kind.0 != KeyType::Stream {
        let offered = context.offered(&[Action::DeleteValue], &target, &found.gaps);
        page.actions.0.extend(offered.into_iter().map(|action| action.button(target.parameters())));
    }
    let (length, contents) = contents(&found, &target, offset);
    page.tiles = vec![
        Tile::new("Type", found.row.kind.name(), spans![]),
        length,
        Tile::new("Size", found.row.bytes.map(human::bytes), spans!["in memory"]),
        Tile::new("Expires", found.row.show_ttl(), spans![]),
    ];
    let mut blocks = vec![contents];
    if found.members.iter().any(is_clipped) {
        blocks.push(Block::Text(spans!["Long values are truncated here. The JSON has them whole."]));
    }
    if found.more {
        let next = target.parameters().with("offset", (offset + found.members.len()).to_string());
        blocks.push(Block::Footer(spans![Span::link("Next", link("key", &next))]));
    }
    page.sections.push(
        Section::new("Value", blocks).aside(spans![Span::link("As JSON", format!(".{}", whole.path()))]),
    );
    Ok(page)
}

fn is_clipped(member: &Member) -> bool {
    member.value_bytes > member.value.0.len() as u64
}

/// Also returns the tile with the length.
pub(crate) fn contents(
    ValuePage { row, members, .. }: &ValuePage,
    target: &Target,
    offset: usize,
) -> (Tile, Block) {
    let (unit, first_column) = match row.kind.0 {
        KeyType::Stream | KeyType::None => {
            return (
                Tile::new("Entries", row.length, spans![]),
                Block::Text(spans![Span::link("Open the stream", target.href())]),
            );
        }
        KeyType::Value(ValueType::String) => {
            let text = members
                .first()
                .map(|it| if it.value.is_text() { shown::text(&it.value) } else { shown::hex(&it.value.0) });
            return (
                Tile::new("Bytes", members.first().map(|it| it.value_bytes), spans![]),
                Block::Code(text.unwrap_or_default()),
            );
        }
        KeyType::Value(ValueType::Hash) => ("Fields", Some(Heading::wide("Field"))),
        KeyType::Value(ValueType::Set) => ("Members", None),
        KeyType::Value(ValueType::SortedSet) => ("Members", Some(Heading::text("Score"))),
        KeyType::Value(ValueType::List) => ("Items", Some(Heading::text("Index"))),
    };
    let skipped = usize::from(first_column.is_none());
    let has_deadlines = members.iter().any(|member| member.ttl_ms.is_some());
    let rows = members.iter().zip(offset..).map(|(member, index)| {
        let label = member
            .field
            .as_ref()
            .map(name)
            .or_else(|| member.score.clone())
            .unwrap_or_else(|| index.to_string());
        let value = match shown::json(&member.value) {
            Some(json) => Span::Preformatted(json),
            None => shown::brief(&member.value, member.value_bytes).into(),
        };
        let expiry =
            member.ttl_ms.map_or_else(|| "never".to_owned(), |ms| format!("in {}", human::duration(ms)));
        Row::new(
            index,
            &[spans![label], spans![value], spans![expiry]][skipped..2 + usize::from(has_deadlines)],
        )
    });
    let last_column = has_deadlines.then(|| Heading::text("Expires"));
    let grid = Grid::new(first_column.into_iter().chain([Heading::wide("Value")]).chain(last_column), rows);
    (Tile::new(unit, row.length, spans![]), Block::grid_or(grid, "There are no more."))
}

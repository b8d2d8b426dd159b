//! One stream: its statistics, its groups, and its entries as they arrive.

use rivermark_inspect::peek::Detail;
use rivermark_inspect::{EntriesRequest, Failure, Id, Parameters, link};
use rivermark_output::human;

use super::{charts, search, tables, verdict};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Feed, Form, Input, Page, Row, Section, Span, Tile, counted, spans};

const GROUPS_SHOWN: usize = 10;
/// A refresh draws this many new entries, and counts the others.
const DRAWN_MAX: usize = 20;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let after = context.query.span("after")?.map(|(id, _)| id);
    let mut page = Page { refresh_ms: Some(1000), ..Page::live(&target.stream_label(), "streams") };
    let detail = context.user.ask(target.detail(after)).await?;
    let row = &detail.row;
    let leader = detail.leader.map(|node| format!(", led by node {node}")).unwrap_or_default();
    page.subtitle = spans![format!("Stream in shard {}{leader}", row.shard)];
    page.subtitle.0.extend(
        detail.expires_at.iter().flat_map(|at| [" · expires at ".into(), Span::time(*at, context.now)]),
    );
    let actions = context.offered(&[Action::Add, Action::Trim, Action::DeleteStream], &target, &detail.gaps);
    page.actions.0.extend(actions.iter().map(|action| action.button(target.parameters())));
    page.banners.extend(verdict::of_gaps(&detail.gaps, context.now));
    let example = detail.first_invalid_time.as_ref().map(|(id, field)| {
        spans![
            "The oldest is ",
            Span::Link(id.to_string(), target.entry_href(*id)),
            format!(", in its field {field}.")
        ]
    });
    page.banners.extend(verdict::of_invalid_times(row.invalid_times.unwrap_or(0), example));
    page.tiles = tiles(&detail, context.now);
    page.sections.extend(charts::section(context, Some(&target)).await?);
    if !detail.groups.is_empty() {
        let shown = &detail.groups[..detail.groups.len().min(GROUPS_SHOWN)];
        let mut section = Section::new("Groups", [Block::Grid(tables::groups(context, shown))]);
        let all =
            link("groups", &Parameters::default().with("stream", &row.stream).with("db", row.db.to_string()));
        if detail.groups.len() > GROUPS_SHOWN {
            section.aside.0.push(Span::Link(format!("All {}", human::count(row.groups)), all));
        }
        page.sections.push(section);
    }
    page.sections.extend(super::policy::summary(context, &target).await);
    if context.may("xrange", &target) {
        page.sections.push(entries(context, &target, &detail, after).await?);
    }
    Ok(page)
}

fn tiles(detail: &Detail, now: u64) -> Vec<Tile> {
    let edge = |label, id: Option<Id>| match id.and_then(Id::time) {
        Some(at) => Tile::new(label, Span::ago(at, now), spans![Span::time(at, now)]),
        None => Tile::new(label, None::<Span>, spans![id.map(|id| format!("id {id}")).unwrap_or_default()]),
    };
    let row = &detail.row;
    let mut tiles = vec![
        Tile::new("Entries", row.entries, spans![human::bytes(row.bytes)]),
        Tile::new("Added per second", row.added_per_second.map(human::rate), spans![row.added, " in total"]),
        edge("Oldest entry", detail.first_id),
        edge("Last added", (row.added > 0).then_some(row.last_id)),
    ];
    if row.delayed > Some(0) {
        let target = Target { stream: row.stream.clone(), db: row.db, group: None };
        tiles.push(Tile::new("Delayed", row.delayed, spans![super::delayed::link_to(&target)]));
    }
    if row.lost > Some(0) {
        tiles.push(Tile::new("Lost", row.lost, spans!["removed by retention, unfinished"]));
    }
    tiles
}

/// With `after`, the browser has the entries up to that id and gets only the newer ones.
async fn entries(
    context: &RequestContext<'_>,
    target: &Target,
    detail: &Detail,
    after: Option<Id>,
) -> Result<Section, Failure> {
    let to = context.query.span("to")?.map(|(_, last)| last);
    let newest = detail.row.last_id;
    newest.check_position(&context.query.word("to").unwrap_or_default())?;
    // If the leader is behind the browser, the stream was recreated under the same name.
    let after = after.filter(|after| detail.row.entries > 0 && (*after <= newest || detail.leader.is_none()));
    // Entries that arrive after `detail` was read are left to the next refresh, so that its count stays exact.
    let request = EntriesRequest { to: to.or(Some(newest)), ..target.entries() };
    let page_size = request.limit;
    let mut found =
        context.user.ask(EntriesRequest { limit: after.map_or(page_size, |_| DRAWN_MAX), ..request }).await?;
    let oldest = found.entries.last().map(|entry| entry.id);
    let from_here = |id: Id| format!("{}&to={id}", target.href());
    found.entries.retain(|entry| Some(entry.id) > after);
    let mut grid = tables::entries(target, &found.entries, context.now);
    let added = after.and(detail.entries_above_cut);
    let skipped = added.unwrap_or(0).saturating_sub(DRAWN_MAX as u64);
    if skipped > 0
        && let Some(next) = oldest.and_then(|id| id.0.predecessor())
    {
        let link = Span::Link(counted(skipped, "more entry", "more entries"), from_here(Id(next)));
        grid.rows.push(Row::new(
            next,
            [spans![link], spans![], spans![Span::Muted("arrived too fast to show".to_owned())]],
        ));
    }
    let drawn = if to.is_none() { found.entries.first().map(|entry| entry.id).or(after) } else { None };
    grid.feed = drawn.map(|newest| Feed { newest: newest.to_string(), added });
    let input = Input::new("text", "to", "Go back to an id or a time (UTC)")
        .hint("2026-02-09T10:00")
        .value(context.query.text("to"));
    let if_empty = if to.is_some() {
        "No entry is that old."
    } else if detail.row.delayed > Some(0) {
        "The stream has only delayed entries."
    } else {
        "The stream is empty."
    };
    let mut blocks = vec![
        Block::Form(search::short_form(target)),
        Block::Form(Form::get(&target.href()).input(input).button("Go")),
        if after.is_some() { Block::Grid(grid) } else { Block::grid_or(grid, if_empty) },
    ];
    if let Some(id) = oldest
        && found.more
        && detail.row.entries > page_size as u64
    {
        blocks.push(Block::Footer(spans![Span::link("Older entries", from_here(id))]));
    }
    let aside =
        if to.is_some() { Span::link("Back to the newest", target.href()) } else { "Newest first".into() };
    Ok(Section::new("Entries", blocks).aside(spans![aside]))
}

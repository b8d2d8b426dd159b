//! Lists that serve as queues.

use rivermark_inspect::queues::{QueueListing, QueueRow, QueuesRequest};
use rivermark_inspect::{Failure, link};
use rivermark_output::human;

use super::lists::containing;
use super::verdict;
use crate::context::{RequestContext, Target};
use crate::html::{Block, Form, Grid, Heading, Input, Page, Row, Section, Span, Tile, Tone, counted, spans};

const ROWS: usize = 100;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let request = QueuesRequest::parse(context.query)?;
    let pattern = request.pattern.as_ref().map(containing);
    let listing = context.user.ask(QueuesRequest { pattern, limit: ROWS, ..request }).await?;
    let mut page = Page::live("Queues", "queues");
    page.subtitle =
        spans!["Lists that clients pop from or wait for, and long lists. The longest come first."];
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let input = Input::new("search", "match", "Name").hint("celery").value(context.query.text("match"));
    let mut blocks = vec![
        Block::Form(Form::get("queues").input(input).button("Find")),
        Block::grid_or(table(&listing), "There are none."),
    ];
    if let more @ 1.. = listing.totals.queues - listing.rows.len() as u64 {
        blocks.push(Block::Footer(spans![format!("and {} more, which are shorter", human::count(more))]));
    }
    if listing.is_partial {
        let all = Span::link("See all lists", "keys?type=list");
        blocks.push(Block::Footer(spans!["There are too many long lists to follow them all. ", all]));
    }
    page.sections.push(Section::new("", blocks));
    Ok(page)
}

/// Adds the longest queues to the start page.
pub(super) fn add_summary(page: &mut Page, listing: &QueueListing) {
    if listing.rows.is_empty() {
        return;
    }
    let queues = counted(listing.totals.queues, "list", "lists");
    let at_least = if listing.is_partial || !listing.gaps.is_empty() { "at least, " } else { "" };
    page.tiles.push(Tile::new("Waiting in lists", listing.totals.length, spans![at_least, "in ", queues]));
    let section = Section::new("Longest queues", [Block::Grid(table(listing))]);
    page.sections.push(section.aside(spans![Span::link("All queues", "queues")]));
}

fn table(listing: &QueueListing) -> Grid {
    let row = |row: &QueueRow| {
        let target = Target { stream: row.key.clone(), db: row.db, group: None };
        let label = target.stream_label();
        // An empty list is no key.
        let name =
            if row.length > 0 { Span::Link(label, link("key", &target.parameters())) } else { label.into() };
        let state = row.state(listing.now);
        let tone = match state {
            "stalled" => Tone::Warn,
            "ok" => Tone::Good,
            _ => Tone::Plain,
        };
        let cells = [
            spans![name],
            spans![Span::Badge(state.to_owned(), tone)],
            spans![row.length],
            spans![row.added_per_second.map(human::rate)],
            spans![row.removed_per_second.map(human::rate)],
            spans![row.waiting],
            row.last_popped_at.map(|at| spans![Span::time(at, listing.now)]).unwrap_or_default(),
        ];
        Row::new(target.stream_label(), cells)
    };
    let numbers = ["Length", "In per second", "Out per second", "Waiting workers"].map(Heading::numeric);
    let headings = [Heading::wide("List"), Heading::text("State")]
        .into_iter()
        .chain(numbers)
        .chain([Heading::text("Last pop")]);
    Grid::new(headings, listing.rows.iter().map(row))
}

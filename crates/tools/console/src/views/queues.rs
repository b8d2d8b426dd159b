//! The list of queues, and their part of other pages.

use rivermark_inspect::queues::{QueueListing, QueueRow, QueueState, QueuesRequest};
use rivermark_inspect::{BacklogState, Failure, link};
use rivermark_output::human;

use super::lists::containing;
use super::verdict;
use crate::context::{RequestContext, Target};
use crate::html::{Block, Form, Grid, Heading, Input, Page, Row, Section, Span, Tile, Tone, counted, spans};

const ROWS: usize = 100;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let request = QueuesRequest::parse(context.query)?;
    let pattern = request.pattern.as_ref().map(containing);
    let listing =
        context.user.ask(QueuesRequest { pattern, limit: ROWS, is_folded: true, ..request }).await?;
    let mut page = Page::live("Queues", "queues");
    page.subtitle = spans![
        "Jobs that wait in lists and sorted sets. The queues in trouble come first, and then the longest."
    ];
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let input = Input::new("search", "match", "Name").hint("celery").value(context.query.text("match"));
    let mut blocks = vec![
        Block::Form(Form::get("queues").input(input).button("Find")),
        Block::grid_or(table(&listing.rows), "There are none."),
    ];
    if let more @ 1.. = listing.totals.queues.saturating_sub(listing.rows.len() as u64) {
        blocks.push(Block::Footer(spans![format!("and {} more", human::count(more))]));
    }
    if listing.is_partial {
        let all = Span::link("See all lists", "keys?type=list");
        blocks.push(Block::Footer(spans![
            "There are too many queues and long lists to follow them all. ",
            all
        ]));
    }
    page.sections.push(Section::new("", blocks));
    Ok(page)
}

pub(super) fn tile(listing: &QueueListing) -> Option<Tile> {
    let served: u64 = listing.totals.states.values().sum();
    let queues = counted(served, "queue", "queues");
    let at_least = if listing.is_partial || !listing.gaps.is_empty() { "at least, " } else { "" };
    (served > 0)
        .then(|| Tile::new("Waiting in queues", listing.totals.waiting_jobs, spans![at_least, "in ", queues]))
}

pub(super) fn in_trouble(listing: &QueueListing) -> Option<Section> {
    let row = |row: &QueueRow| {
        let advice = row.causes.first()?.advice.to_string();
        let cells = [spans![name(row)], spans![badge(row)], spans![row.symptom(listing.now)], spans![advice]];
        Some(Row::new(target(row).stream_label(), cells))
    };
    let headings = [
        Heading::wide("Queue"),
        Heading::text("State"),
        Heading::wide("Problem"),
        Heading::wide("What to do"),
    ];
    section("Queues that need attention", Grid::new(headings, listing.rows.iter().filter_map(row)))
}

/// Of those that need no attention.
pub(super) fn longest(listing: &QueueListing, count: usize) -> Option<Section> {
    section("Longest queues", table(listing.rows.iter().filter(|row| row.causes.is_empty()).take(count)))
}

pub(super) fn with_failed_jobs(listing: &QueueListing) -> Option<Section> {
    section(
        "Queues with failed jobs",
        table(listing.rows.iter().filter(|row| row.jobs.failed > Some(0)).take(ROWS)),
    )
}

fn section(title: &str, grid: Grid) -> Option<Section> {
    let all = spans![Span::link("All queues", "queues")];
    (!grid.rows.is_empty()).then(|| Section::new(title, [Block::Grid(grid)]).aside(all))
}

fn target(row: &QueueRow) -> Target {
    Target { stream: row.key.clone(), db: row.db, group: None }
}

fn name(row: &QueueRow) -> Span {
    let target = target(row);
    Span::Link(target.stream_label(), link("queue", &target.parameters()))
}

pub(super) fn tone(row: &QueueRow) -> Tone {
    match row.backlog_state() {
        BacklogState::Ok if row.state != QueueState::Ok => Tone::Plain,
        state => Tone::of(state),
    }
}

fn badge(row: &QueueRow) -> Span {
    Span::Badge(row.state.name().to_owned(), tone(row))
}

fn table<'a>(rows: impl IntoIterator<Item = &'a QueueRow>) -> Grid {
    let row = |row: &QueueRow| {
        let mut title = spans![name(row)];
        title.0.extend(row.library.as_ref().map(|library| Span::Muted(format!(" {library}"))));
        let cells = [
            title,
            spans![badge(row)],
            spans![row.jobs.waiting],
            spans![row.wait_ms.filter(|_| row.jobs.waiting > 0).map(human::duration)],
            spans![row.jobs.active],
            spans![row.jobs.delayed],
            spans![row.jobs.failed],
            spans![row.added_per_second.map(human::rate)],
            spans![row.removed_per_second.map(human::rate)],
            spans![row.waiting],
        ];
        Row::new(target(row).stream_label(), cells)
    };
    let numbers = [
        "Waiting",
        "Longest wait",
        "Active",
        "Delayed",
        "Failed",
        "In per second",
        "Out per second",
        "Idle workers",
    ];
    let headings =
        [Heading::wide("Queue"), Heading::text("State")].into_iter().chain(numbers.map(Heading::numeric));
    Grid::new(headings, rows.into_iter().map(row))
}

//! One queue with its state, its chart and its next jobs.

use rivermark_inspect::keys::{Member, ValueRequest};
use rivermark_inspect::queues::{JobKind, QueueKey, QueueRow, QueueState, QueuesRequest};
use rivermark_inspect::{BacklogState, Failure, Text, link};
use rivermark_output::human;

use super::{charts, queues, value, verdict};
use crate::context::{RequestContext, Target};
use crate::html::{
    Banner, Block, Grid, Heading, Page, Row, Section, Span, Tile, counted, name, sentence, spans,
};

const JOBS_SHOWN: usize = 10;
const JOB_BYTES_MAX: usize = 2048;

pub async fn page(context: &RequestContext<'_>) -> Result<Page, Failure> {
    let target = context.stream()?;
    let request =
        QueuesRequest { key: Some(target.stream.clone()), db: Some(target.db), ..QueuesRequest::default() };
    let listing = context.user.ask(request).await?;
    let mut page = Page::live(&target.stream_label(), "queues");
    page.banners.extend(verdict::of_gaps(&listing.gaps, context.now));
    let Some(row) = listing.rows.first() else {
        if !listing.gaps.is_empty() {
            return Ok(page);
        }
        return Err(Failure::Missing(format!(
            "there is no queue `{}` in database {}: it has no jobs and no worker has asked for one lately, or this user may not see it",
            target.stream, target.db
        )));
    };
    page.subtitle = match &row.library {
        Some(library) => spans![format!("Queue of {library}")],
        None if row.is_sorted_set => spans!["Queue in a sorted set"],
        None => spans!["Queue in a list"],
    };
    page.banners.push(banner(row, listing.now));
    page.tiles = tiles(row, listing.now);
    page.sections.extend(charts::of_queue(context, &target).await?);
    page.sections.push(next_jobs(context, row).await);
    page.sections.extend(keys(row));
    Ok(page)
}

fn banner(row: &QueueRow, now: u64) -> Banner {
    let headline = match (row.backlog_state(), row.state) {
        (BacklogState::Stopped, _) => "No worker takes these jobs.",
        (BacklogState::Behind, _) => "Falling behind.",
        (_, QueueState::Paused) => "Paused.",
        (_, QueueState::Empty) => "Up to date.",
        (_, QueueState::NeverPopped) if row.expects_workers => "Waiting for its first worker.",
        (_, QueueState::NeverPopped) => "Nobody has popped from this list.",
        _ => "Working.",
    };
    let text = match row.symptom(now).zip(row.causes.first()) {
        Some((symptom, problem)) => format!("{symptom} {}", problem.advice),
        None => {
            let done =
                row.done_in_ms.map(|ms| format!(", done in {}", human::duration(ms))).unwrap_or_default();
            format!("{} waiting{done}.", counted(row.jobs.waiting, "job is", "jobs are"))
        }
    };
    Banner::new(queues::tone(row), spans![headline]).line(spans![text])
}

fn tiles(row: &QueueRow, now: u64) -> Vec<Tile> {
    let rate = |rate: Option<f64>| Span::from(rate.map(human::rate));
    let rates =
        spans![rate(row.added_per_second), " in and ", rate(row.removed_per_second), " out per second"];
    let last_pop = match row.last_popped_at {
        Some(at) => spans!["last job taken ", Span::ago(at, now)],
        None => spans!["blocked in a pop"],
    };
    let mut tiles = vec![
        Tile::new("Waiting", row.jobs.waiting, rates),
        Tile::new("Longest wait", row.wait_ms.map(human::duration), spans!["an estimate"]),
        Tile::new("Idle workers", row.waiting, last_pop),
    ];
    for (label, count, note) in [
        ("Active", row.jobs.active, "taken, and not finished"),
        ("Delayed", row.jobs.delayed, "not due yet"),
        ("Failed", row.jobs.failed, "kept by the library"),
    ] {
        tiles.extend(count.map(|count| Tile::new(label, count, spans![note])));
    }
    tiles
}

async fn next_jobs(context: &RequestContext<'_>, queue: &QueueRow) -> Section {
    let mut rows = Vec::new();
    for key in queue.keys.iter().filter(|key| key.holds == JobKind::Waiting) {
        let limit = (JOBS_SHOWN - rows.len()).min(key.jobs as usize);
        if limit == 0 {
            break;
        }
        let offset = if key.is_taken_from_back { key.jobs as usize - limit } else { 0 };
        let request = ValueRequest {
            offset,
            limit,
            bytes_max: Some(JOB_BYTES_MAX),
            ..ValueRequest::of(key.key.clone(), queue.db)
        };
        let mut members = match context.user.ask(request).await {
            Ok(found) => found.members,
            // Workers have emptied the key since.
            Err(Failure::Missing(_)) => continue,
            Err(failure) => return Section::new("Next jobs", [Block::Empty(sentence(failure.message()))]),
        };
        if key.is_taken_from_back {
            members.reverse();
        }
        rows.extend(members.iter().map(|member| job(queue, member)));
    }
    let rows = rows.into_iter().enumerate().map(|(index, job)| Row::new(index, [spans![job]]));
    let none = if queue.jobs.waiting == 0 {
        "No job is waiting."
    } else {
        "Workers have just taken them, or this user may not read them."
    };
    Section::new("Next jobs", [Block::grid_or(Grid::new([Heading::wide("Job")], rows), none)])
}

fn job(queue: &QueueRow, member: &Member) -> Span {
    match (&queue.job_key_prefix, value::json(&member.value)) {
        (Some(prefix), _) => Span::Link(
            name(&member.value),
            href(Text([&prefix.0[..], &member.value.0].concat().into()), queue.db),
        ),
        (None, Some(json)) => Span::Preformatted(json),
        (None, None) => value::brief(&member.value, member.value_bytes).into(),
    }
}

fn keys(queue: &QueueRow) -> Option<Section> {
    let row = |key: &QueueKey| {
        let title = Span::Link(name(&key.key), href(key.key.clone(), queue.db));
        Row::new(
            format!("{} {}", key.key, key.holds.name()),
            [spans![title], spans![key.holds.name()], spans![key.jobs]],
        )
    };
    let grid = Grid::new(
        [Heading::wide("Key"), Heading::text("Holds"), Heading::numeric("Jobs")],
        queue.keys.iter().map(row),
    );
    (!queue.keys.is_empty()).then(|| Section::new("Keys", [Block::Grid(grid)]))
}

fn href(key: Text, db: u8) -> String {
    link("key", &Target { stream: key, db, group: None }.parameters())
}

//! Streams, groups and entries as tables.

use rivermark_inspect::{
    BacklogState, Entry, GroupColumn, GroupRow, JobState, StreamColumn, StreamRow, link,
};
use rivermark_output::human;

use super::value;
use crate::context::{RequestContext, Target};
use crate::html::{Grid, Heading, Line, Row, Span, Sparkline, Tone, counted, name, spans};

/// A sparkline has space for one point every three minutes.
const SPARKLINE_POINTS_MAX: usize = 20;

pub fn stream_columns() -> [(StreamColumn, Heading); 7] {
    [
        (StreamColumn::Stream, Heading::wide("Stream")),
        (StreamColumn::Entries, Heading::numeric("Entries")),
        (StreamColumn::Bytes, Heading::numeric("Size")),
        (StreamColumn::Rate, Heading::numeric("Added/s")),
        (StreamColumn::LastAdded, Heading::numeric("Last added")),
        (StreamColumn::Backlog, Heading::numeric("Backlog")),
        (StreamColumn::State, Heading::wide("Worst group")),
    ]
}

pub fn streams(rows: &[StreamRow], now: u64) -> Grid {
    let row = |row: &StreamRow| {
        let target = Target { stream: row.stream.clone(), db: row.db, group: None };
        let worst = row.worst_group.as_ref();
        let group = worst.map(|worst| {
            spans![worst.state, " ", Target { group: Some(worst.group.clone()), ..target.clone() }.link()]
        });
        let mut title = spans![target.link()];
        if let Some(count @ 1..) = row.invalid_times {
            title.0.extend([
                " ".into(),
                Span::Badge(counted(count, "invalid time", "invalid times"), Tone::Warn),
            ]);
        }
        for (count, label, tone) in [(row.delayed, "delayed", Tone::Plain), (row.lost, "lost", Tone::Bad)] {
            if let Some(count @ 1..) = count {
                title.0.extend([" ".into(), Span::Badge(format!("{} {label}", human::count(count)), tone)]);
            }
        }
        let cells = [
            title,
            spans![row.entries],
            spans![human::bytes(row.bytes)],
            spans![
                sparkline(&row.history, row.added_per_second.unwrap_or(0.0)),
                row.added_per_second.map(human::rate)
            ],
            spans![row.last_added_at.map(|at| Span::ago(at, now))],
            spans![worst.map(|worst| worst.backlog)],
            group.unwrap_or_default(),
        ];
        Row::new(target.stream_label(), cells)
    };
    Grid::new(stream_columns().map(|(_, heading)| heading), rows.iter().map(row))
}

pub fn group_columns() -> [(GroupColumn, Heading); 10] {
    [
        (GroupColumn::Group, Heading::wide("Group")),
        (GroupColumn::Stream, Heading::wide("Stream")),
        (GroupColumn::State, Heading::text("State")),
        (GroupColumn::Undelivered, Heading::numeric("Undelivered")),
        (GroupColumn::Pending, Heading::numeric("Pending")),
        (GroupColumn::Failed, Heading::numeric("Failed")),
        (GroupColumn::Lost, Heading::numeric("Lost")),
        (GroupColumn::DeadLettered, Heading::numeric("Dead letters")),
        (GroupColumn::Wait, Heading::numeric("Longest wait")),
        (GroupColumn::Consumers, Heading::numeric("Consumers alive")),
    ]
}

pub fn groups(context: &RequestContext<'_>, rows: &[GroupRow]) -> Grid {
    let row = |row: &GroupRow| {
        let target = Target::of(row);
        let cells = [
            spans![target.link()],
            spans![context.stream_link(&target)],
            spans![state(row), " ", sparkline(&row.history, row.backlog() as f64)],
            spans![row.undelivered],
            spans![row.pending],
            spans![if row.failed > 0 { Span::Badge(human::count(row.failed), Tone::Warn) } else { 0.into() }],
            spans![row.worst_loss()],
            spans![dead_letters(row)],
            spans![row.wait_ms.filter(|_| row.backlog() > 0).map(human::duration)],
            spans![format!("{} of {}", human::count(row.consumers_alive), human::count(row.consumers))],
        ];
        Row::new(format!("{} {}", target.stream_label(), row.group), cells)
    };
    Grid::new(group_columns().map(|(_, heading)| heading), rows.iter().map(row))
}

/// The column is sorted by the total, so that is shown too if it is more.
fn dead_letters(row: &GroupRow) -> Option<String> {
    let stored = row.stored_dead_letters()?;
    let total = row.dead_lettered()?;
    Some(if total > stored.count {
        format!("{} of {}", stored.show(), human::count(total))
    } else {
        stored.show()
    })
}

fn state(row: &GroupRow) -> Span {
    if row.is_suspended && row.state == BacklogState::Stopped {
        return Span::Badge("suspended".to_owned(), Tone::Warn);
    }
    let is_paused = row.state == BacklogState::Ok && row.is_paused;
    if is_paused { Span::Badge("paused".to_owned(), Tone::Plain) } else { row.state.into() }
}

fn sparkline(history: &[f64], now: f64) -> Span {
    let spans = history.chunks(history.len().div_ceil(SPARKLINE_POINTS_MAX).max(1));
    let peaks: Vec<f64> = spans.map(|span| span.iter().copied().fold(0.0, f64::max)).collect();
    Sparkline::of(&peaks, now).map_or_else(|| "".into(), Span::Sparkline)
}

pub fn entries(target: &Target, entries: &[Entry], now: u64) -> Grid {
    let row = |entry: &Entry| {
        let id = Span::Link(entry.id.to_string(), target.entry_href(entry.id));
        Row::new(entry.id, [spans![id], spans![entry.added_at.map(|at| Span::time(at, now))], fields(entry)])
    };
    Grid::new([Heading::text("Id"), Heading::text("Added"), Heading::wide("Fields")], entries.iter().map(row))
}

pub fn delayed(entries: &[Entry], now: u64) -> Grid {
    let row = |entry: &Entry| {
        Row::new(
            entry.id,
            [spans![entry.id.to_string()], spans![entry.due_at.map(|at| Span::time(at, now))], fields(entry)],
        )
    };
    Grid::new([Heading::text("Id"), Heading::text("Due"), Heading::wide("Fields")], entries.iter().map(row))
}

pub fn pending(context: &RequestContext<'_>, target: &Target, entries: &[Entry]) -> Grid {
    let row = |entry: &Entry| {
        let id = entry.id.to_string();
        let delivery = entry.delivery.clone().unwrap_or_default();
        let (id, content) = if entry.fields.is_empty() {
            let why = if context.may("xrange", target) { "deleted or trimmed" } else { "hidden" };
            (id.into(), spans![Span::Muted(why.to_owned())])
        } else {
            (
                Span::Link(id, link("stream", &target.parameters().with("at", entry.id.to_string()))),
                fields(entry),
            )
        };
        let cells = [
            spans![id],
            spans![match delivery.state() {
                JobState::Leased => Span::from(delivery.consumer.as_ref().map(name)),
                JobState::Waiting => Span::Muted(format!(
                    "waiting for {}",
                    human::duration(entry.due_at.unwrap_or(0).saturating_sub(context.now))
                )),
                state @ (JobState::Ready | JobState::Queued | JobState::Parked) =>
                    Span::Muted(state.name().to_owned()),
            }],
            spans![delivery.delivered_at.map(|at| human::duration(context.now.saturating_sub(at)))],
            spans![
                delivery.deliveries.map_or_else(|| Span::Badge("failed".to_owned(), Tone::Bad), Span::from)
            ],
            content,
        ];
        Row::new(entry.id, cells)
    };
    let headings = [
        Heading::text("Id"),
        Heading::text("Consumer"),
        Heading::numeric("Idle"),
        Heading::numeric("Deliveries"),
        Heading::wide("Fields"),
    ];
    Grid::new(headings, entries.iter().map(row))
}

pub fn fields(entry: &Entry) -> Line {
    let mut spans = Vec::new();
    for (place, ((field, value), bytes)) in entry.fields.iter().zip(&entry.value_bytes).enumerate() {
        let shown = entry.decoded(place).map_or_else(|| value::brief(value, *bytes), value::brief_decoded);
        spans.push(Span::Field(name(field), shown));
    }
    if entry.fields_left_out > 0 {
        spans.push(Span::Muted(counted(entry.fields_left_out, "more field", "more fields")));
    }
    Line(spans)
}

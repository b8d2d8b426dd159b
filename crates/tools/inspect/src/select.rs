//! Filters, sorts and pages rows. Each shard selects its own top rows, and the node that received the request merges
//! them.
//!
//! Permissions are applied before anything is counted or cut, so neither totals nor positions reveal a hidden stream.

use std::cmp::Ordering;

use rivermark_types::glob::glob_matches;
use serde::{Deserialize, Serialize};

use crate::backlog::BacklogState;
use crate::permissions::{Permissions, Visibility};
use crate::request::{GroupColumn, ListRequest, StreamColumn};
use crate::row::{Gap, GroupRow, Listing, StreamRow, Totals};
use crate::table::{StreamRef, Table};
use crate::text::{Id, Text};

/// The top rows of one shard, each with its sort key.
#[derive(Debug, Serialize, Deserialize)]
pub struct Selection<Row> {
    matched: u64,
    totals: Totals,
    pub(crate) rows: Vec<(SortKey<Text>, Row)>,
}

impl<Row> Selection<Row> {
    pub fn rows_mut(&mut self) -> impl Iterator<Item = &mut Row> {
        self.rows.iter_mut().map(|(_, row)| row)
    }
}

/// Orders rows by two numbers, descending, then by two names and the database.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct SortKey<Name>((u64, u64), Name, Name, u8);

impl<Name: Ord> SortKey<Name> {
    fn compare(&self, other: &Self, reverse: bool) -> Ordering {
        let order = (other.0, &self.1, &self.2, self.3).cmp(&(self.0, &other.1, &other.2, other.3));
        if reverse { order.reverse() } else { order }
    }
}

impl<C> ListRequest<C> {
    fn matches(&self, db: u8, names: &[&[u8]], state: Option<BacklogState>) -> bool {
        self.db.is_none_or(|wanted| wanted == db)
            && (self.states.is_empty() || state.is_some_and(|state| self.states.contains(&state)))
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| names.iter().any(|name| glob_matches(&pattern.0, name)))
    }
}

/// Keeps the first rows of an order. Most rows cost one comparison and no memory.
struct Top<'a, T> {
    wanted: usize,
    reverse: bool,
    matched: u64,
    found: Vec<(SortKey<&'a [u8]>, T)>,
    /// Enough rows sort before this key.
    bound: Option<SortKey<&'a [u8]>>,
}

impl<'a, T> Top<'a, T> {
    fn of<C>(request: &ListRequest<C>) -> Self {
        Self {
            wanted: request.offset.saturating_add(request.limit),
            reverse: request.reverse,
            matched: 0,
            found: Vec::new(),
            bound: None,
        }
    }

    fn offer(&mut self, key: SortKey<&'a [u8]>, item: T) {
        self.matched += 1;
        if self.bound.as_ref().is_none_or(|bound| key.compare(bound, self.reverse).is_lt()) {
            self.found.push((key, item));
            if self.found.len() / 2 > self.wanted {
                self.cut();
            }
        }
    }

    fn cut(&mut self) {
        if self.found.len() > self.wanted {
            self.found
                .select_nth_unstable_by(self.wanted, |one, other| one.0.compare(&other.0, self.reverse));
            self.bound = Some(self.found[self.wanted].0);
            self.found.truncate(self.wanted);
        }
    }

    fn finish<Row>(mut self, totals: Totals, row: impl Fn(T) -> Row) -> Selection<Row> {
        self.cut();
        let Self { found, matched, .. } = self;
        let rows = found.into_iter().map(|(SortKey(values, first, second, db), item)| {
            (SortKey(values, Text::of(first), Text::of(second), db), row(item))
        });
        Selection { matched, totals, rows: rows.collect() }
    }
}

pub fn streams(
    table: &Table,
    request: &ListRequest<StreamColumn>,
    may: Permissions<'_>,
) -> Selection<StreamRow> {
    let mut top = Top::of(request);
    let mut totals = Totals::default();
    for stream in
        table.streams().filter(|stream| may(Visibility::Stream, stream.key().db, stream.key().name()))
    {
        let name = stream.key().name();
        let db = stream.key().db;
        let worst = stream.worst_group().filter(|_| may(Visibility::Groups, db, name));
        if !request.matches(db, &[name], worst.map(|group| group.state)) {
            continue;
        }
        let values = match request.sort {
            StreamColumn::Stream => (0, 0),
            StreamColumn::Db => (u64::from(!db), 0),
            StreamColumn::Shard => (u64::from(!table.shard().get()), 0),
            StreamColumn::Entries => (stream.stats.entries, 0),
            StreamColumn::Bytes => (stream.stats.bytes, 0),
            // Floats that are not negative have the order of their bits.
            StreamColumn::Rate => (stream.added_per_second().map_or(0, f64::to_bits), 0),
            StreamColumn::LastAdded => (Id(stream.stats.last_id).time().unwrap_or(0), 0),
            StreamColumn::Delayed => (stream.delayed(), 0),
            StreamColumn::Lost => (stream.lost(), 0),
            StreamColumn::Groups => (stream.groups().len() as u64, 0),
            StreamColumn::State => worst.map_or((0, 0), |group| (group.state as u64 + 1, group.backlog())),
            StreamColumn::Backlog => worst.map_or((0, 0), |group| (group.backlog(), 1)),
        };
        stream.add_to(&mut totals);
        top.offer(SortKey(values, name, &[][..], db), stream);
    }
    top.finish(totals, |stream| visible_row(stream, may))
}

pub(crate) fn visible_row(stream: StreamRef<'_>, may: Permissions<'_>) -> StreamRow {
    let row = stream.row();
    StreamRow {
        worst_group: row
            .worst_group
            .filter(|_| may(Visibility::Groups, stream.key().db, stream.key().name())),
        ..row
    }
}

pub fn groups(
    table: &Table,
    request: &ListRequest<GroupColumn>,
    may: Permissions<'_>,
) -> Selection<GroupRow> {
    let mut top = Top::of(request);
    let mut totals = Totals::default();
    for row in table.groups().filter(|row| may(Visibility::Groups, row.db, &row.stream.0)) {
        let stream = row.stream.as_ref();
        let group = row.group.as_ref();
        let is_named = request.group.as_ref().is_none_or(|wanted| *wanted == row.group);
        if !is_named || !request.matches(row.db, &[stream, group], Some(row.state)) {
            continue;
        }
        let wait = row.wait_ms.unwrap_or(0);
        let values = match request.sort {
            GroupColumn::Stream | GroupColumn::Group => (0, 0),
            GroupColumn::State => (row.state as u64, wait),
            GroupColumn::Undelivered => (row.undelivered, 0),
            GroupColumn::Pending => (row.pending, 0),
            GroupColumn::Backlog => (row.backlog(), 0),
            GroupColumn::Failed => (row.failed, 0),
            GroupColumn::Lost => (row.worst_loss().unwrap_or(0), 0),
            GroupColumn::DeadLettered => row
                .dead_letters
                .as_ref()
                .map_or((0, 0), |letters| (letters.total, letters.has_stream().into())),
            GroupColumn::LastLost => (row.last_lost_at.unwrap_or(0), 0),
            GroupColumn::Wait => (wait, 0),
            GroupColumn::Consumers => (row.consumers_alive, row.consumers),
            GroupColumn::DoneIn => (row.done_in_ms.unwrap_or(0), 0),
        };
        let (first, second) =
            if request.sort == GroupColumn::Group { (group, stream) } else { (stream, group) };
        totals.add_group(row);
        top.offer(SortKey(values, first, second, row.db), row);
    }
    top.finish(totals, GroupRow::clone)
}

pub fn merge<C, Row>(
    request: &ListRequest<C>,
    parts: Vec<Selection<Row>>,
    gaps: Vec<Gap>,
    now: u64,
) -> Listing<Row> {
    let mut matched = 0;
    let mut totals = Totals::default();
    let mut rows = Vec::new();
    for part in parts {
        matched += part.matched;
        totals.add(&part.totals);
        rows.extend(part.rows);
    }
    rows.sort_by(|one, other| one.0.compare(&other.0, request.reverse));
    let rows = rows.into_iter().skip(request.offset).take(request.limit).map(|(_, row)| row).collect();
    Listing { now, matched, totals, gaps, rows }
}

//! Finds the sections and blocks that the demand on one stream may reach.

use std::collections::BTreeSet;

use rivermark_commands::MissingBlob;
use rivermark_commands::command::{References, Trim, TrimKeep, TrimPrecision};
use rivermark_commands::query::Direction;
use rivermark_types::limits::{
    BATCH_COMMANDS_MAX, LIGHT_FETCH_BYTES_MAX, LIGHT_STEPS_MAX, READ_AHEAD_BYTES, SECTION_BLOCKS_MAX,
};
use rivermark_types::{BlobRef, EntryId, GroupName};

use super::demand::{Demand, PendingRead};
use crate::queries::View;
use crate::sizes;
use crate::stream::Stream;
use crate::stream::block::Block;
use crate::stream::entries::{Finder, Span};
use crate::stream::group::Group;
use crate::stream::row::Row;
use crate::stream::section::ROW_BYTES;
use crate::stream::trim::{lowest_cursor, removed_max};

/// How far apart the trims of a batch may end. All between is fetched, though much may be dropped unread. This many is more than
/// a batch can add.
const TRIMMED_MAX: u64 = 2 * BATCH_COMMANDS_MAX as u64;
/// A read with CLAIM may need all idle entries: it skips any number of deleted ones, and of those that consumers have read again.
const IDLE_MAX: usize = 1024;

/// Its methods return `None` once the needs are unknown.
pub(super) struct Search<'a> {
    view: &'a View<'a>,
    pub missing: BTreeSet<BlobRef>,
    /// Of the cold blocks, in memory or not.
    bytes: u64,
    steps: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    Sections,
    Blocks,
    /// With read-ahead, if any is missing.
    BlocksAndMore,
}

/// The blocks at the front of a stream that all trims of a batch drop without reading them.
#[derive(Clone, Copy)]
struct Unread {
    entries: u64,
    below: EntryId,
}

impl Unread {
    /// The stream has at least `length` entries when the trim is applied.
    fn narrow(&mut self, trim: &Trim, budget: u64, length: u64) {
        self.entries = self.entries.min(if trim.references == References::Keep { budget } else { 0 });
        match trim.keep {
            TrimKeep::MaxLength(max) => self.entries = self.entries.min(length.saturating_sub(max)),
            TrimKeep::MinId(min) => self.below = self.below.min(min),
        }
    }
}

impl<'a> Search<'a> {
    pub fn new(view: &'a View<'a>) -> Self {
        Self { view, missing: BTreeSet::new(), bytes: 0, steps: 0 }
    }

    pub fn stream(&mut self, stream: &Stream, demand: &Demand<'_>) -> Option<()> {
        if demand.reads_everything || demand.changes_groups && demand.depends_on_groups() {
            return None;
        }
        let reassigned = demand.reassigned.saturating_add(self.delivered(stream, demand));
        let trimmed = self.trims(stream, demand, reassigned)?;
        let removed = demand.deleted.saturating_add(trimmed);
        self.tail(stream, demand)?;
        if stream.has_policies() {
            self.trimmed_jobs(stream, if trimmed > 0 { removed.saturating_add(reassigned) } else { 0 })?;
            self.byte_limit(stream, demand)?;
        }
        self.ids(stream, demand.ids.iter().flat_map(|ids| ids.iter().copied()))?;
        for span in &demand.spans {
            self.span(stream, Span { count: span.count.saturating_add(removed), ..*span }, Depth::Blocks)?;
        }
        for (name, count) in &demand.deliveries {
            if let Some(from) = stream.group(name).and_then(|group| group.last_id.successor()) {
                self.span(
                    stream,
                    Span::starting_at(from, count.saturating_add(removed)),
                    Depth::BlocksAndMore,
                )?;
            }
        }
        let displaced = reassigned.saturating_add(removed);
        demand.pending_reads.iter().try_for_each(|(name, read)| match stream.group(name) {
            Some(group) => self.pending(stream, group, read, displaced),
            None => Some(()),
        })
    }

    /// The jobs that groups copy are among the first entries of the stream.
    fn trimmed_jobs(&mut self, stream: &Stream, count: u64) -> Option<()> {
        let first = stream.first_id();
        let is_intact = |id: &EntryId| stream.policy.as_ref().is_none_or(|state| !state.is_damaged(*id, *id));
        stream.groups.values().filter(|group| count > 0 && group.keeps_trimmed()).try_for_each(|group| {
            self.ids(
                stream,
                group.jobs_in_stream(&first, &EntryId::MAX).take(count as usize).filter(is_intact),
            )
        })
    }

    /// FULL-ERROR reads the section in which RETAIN-BYTES would end.
    fn byte_limit(&mut self, stream: &Stream, demand: &Demand<'_>) -> Option<()> {
        if demand.appended == 0 || !stream.has_full_error() || stream.is_suspended() {
            return Some(());
        }
        let overhead = demand.appended * (sizes::BLOCK + sizes::DELAYED) as u64;
        let mut excess = stream.excess_with(demand.appended_bytes.saturating_mul(2).saturating_add(overhead));
        let mut summaries = stream.entries.blocks.summaries();
        while let Some((_, summary)) = summaries.next().filter(|_| excess > 0) {
            self.step()?;
            if let Err(MissingBlob(section)) = summary.section.get(self.view.blobs) {
                self.section(section)?;
            }
            excess = excess.saturating_sub(summary.totals().bytes);
        }
        Some(())
    }

    /// An upper bound of the entries that reads with `>` deliver. A read without COUNT usually finds few entries.
    fn delivered(&self, stream: &Stream, demand: &Demand<'_>) -> u64 {
        if demand.trims.is_empty() && demand.pending_reads.is_empty() {
            return 0;
        }
        let of_group = |(name, count): (&&GroupName, &u64)| {
            let group = stream.group(name)?;
            let claims = demand
                .pending_reads
                .iter()
                .any(|(_, read)| matches!(read, PendingRead::Idle { .. } | PendingRead::Ready));
            let claimable = if claims { group.pending.len() as u64 } else { 0 };
            let undelivered = stream.entries.count_after(group.last_id, *count, self.view.blobs);
            Some((undelivered + demand.appended + claimable).min(*count))
        };
        demand.deliveries.iter().filter_map(of_group).fold(0, u64::saturating_add)
    }

    /// Returns an upper bound of how many entries they remove.
    fn trims(&mut self, stream: &Stream, demand: &Demand<'_>, reassigned: u64) -> Option<u64> {
        let (mut kept_excess, mut walked, mut budget, mut depth) = (0, 0u64, demand.deleted, Depth::Sections);
        let mut unread = Unread { entries: u64::MAX, below: EntryId::MAX };
        for (trim, times) in &demand.trims {
            // A trim that reads each block is heavy beyond this, so counting can stop there.
            let enough = if trim.references == References::Keep { u64::MAX } else { TRIMMED_MAX + 1 };
            let excess = match trim.keep {
                TrimKeep::MaxLength(max) => (stream.length() + demand.appended).saturating_sub(max),
                TrimKeep::MinId(min) => stream.entries.count_before(min, enough, self.view.blobs),
            };
            let own_budget = removed_max(trim, self.view.settings).saturating_mul(*times);
            if excess > 0 && (trim.precision == TrimPrecision::Exact || trim.references != References::Keep) {
                depth = Depth::Blocks;
            }
            if excess > 0 {
                unread.narrow(
                    trim,
                    removed_max(trim, self.view.settings),
                    stream.length().saturating_sub(demand.deleted),
                );
            }
            match trim.references {
                References::Keep => {
                    (kept_excess, budget) = (kept_excess.max(excess), budget.saturating_add(own_budget))
                }
                _ if excess == 0 => {}
                References::Drop => walked = walked.saturating_add(excess.min(own_budget)),
                References::Acknowledged => {
                    // It skips what is pending, and ends at the first entry that a group has yet to get.
                    let pending = stream.groups.values().map(|group| group.pending.len() as u64).sum();
                    let most = excess.min(own_budget).saturating_add(pending).min(enough);
                    let seen = stream.entries.count_between(
                        EntryId::MIN,
                        lowest_cursor(stream),
                        most,
                        self.view.blobs,
                    );
                    walked = walked.saturating_add(seen).saturating_add(reassigned).saturating_add(1);
                }
            }
        }
        let trimmed = kept_excess.min(budget).saturating_add(walked);
        if trimmed == 0 {
            return Some(0);
        }
        if let Some((from, skipped)) = self.skip(stream, unread, kept_excess.saturating_add(walked))? {
            let count = Some(trimmed.saturating_sub(skipped)).filter(|count| *count <= TRIMMED_MAX)?;
            self.span(stream, Span::starting_at(from, count + demand.deleted + 1), depth)?;
        }
        Some(trimmed)
    }

    /// Passes over the sections and blocks that every trim drops unread, so that damaged ones can be trimmed. Returns the id
    /// after them and their entries, unless that is all of the `excess`, or a section has to be fetched first.
    fn skip(&mut self, stream: &Stream, unread: Unread, excess: u64) -> Option<Option<(EntryId, u64)>> {
        let (blocks, mut from, mut skipped) = (&stream.entries.blocks, EntryId::MIN, 0);
        let mut skips = |live: u64, last: EntryId| {
            let after = last.successor().filter(|_| skipped + live <= unread.entries && last < unread.below);
            after.inspect(|after| (from, skipped) = (*after, skipped + live)).is_some()
        };
        let mut rest = None;
        for (_, summary) in blocks.summaries() {
            self.step()?;
            if !skips(summary.totals().live, summary.last) {
                rest = Some(summary);
                break;
            }
        }
        let section = rest.map(|summary| summary.section.get(self.view.blobs));
        match &section {
            Some(Ok(section)) => _ = section.rows.iter().all(|row| skips(row.live.into(), row.last)),
            Some(Err(_)) => {}
            None => _ = blocks.tail().is_some_and(|tail| skips(tail.live.into(), tail.last)),
        }
        match section {
            _ if skipped >= excess => Some(None),
            Some(Err(MissingBlob(section))) => self.section(section).map(|()| None),
            _ => Some(Some((from, skipped))),
        }
    }

    /// A full tail goes into the last section, and a deleted one is replaced from there.
    fn tail(&mut self, stream: &Stream, demand: &Demand<'_>) -> Option<()> {
        let tail = stream.entries.blocks.tail()?;
        let changes_tail = demand.changes_tail || demand.last_id.is_some_and(|id| id < tail.last);
        if demand.deleted > 0 {
            let depth = if changes_tail { Depth::Blocks } else { Depth::Sections };
            return self.span(stream, Span { count: demand.deleted.saturating_add(1), ..Span::LAST }, depth);
        }
        if !changes_tail {
            return Some(());
        }
        let has_room = |block: &_| {
            Block::has_room_for(block, demand.appended, demand.appended_bytes, self.view.settings)
        };
        let has_room = match tail.block.fresh() {
            Some(block) => has_room(block),
            None => tail.block.get(self.view.blobs).map_or(true, |block| has_room(&block)),
        };
        if has_room { self.block(tail).map(drop) } else { self.span(stream, Span::LAST, Depth::Blocks) }
    }

    fn pending(
        &mut self,
        stream: &Stream,
        group: &Group,
        read: &PendingRead<'_>,
        displaced: u64,
    ) -> Option<()> {
        let widened = |count: u64| usize::try_from(count.saturating_add(displaced)).unwrap_or(usize::MAX);
        match *read {
            PendingRead::OfGroup { from, count } => self.ids(
                stream,
                group.pending.range(&from, &EntryId::MAX).take(widened(count)).map(|(id, _)| *id),
            ),
            PendingRead::OfConsumer { consumer, from, count } => {
                let Some(consumer) = group.consumers.id(consumer) else { return Some(()) };
                let own = group.consumers.get(consumer).pending.range_from(&from);
                self.ids(stream, own.take(widened(count)).map(|(id, ())| *id))
            }
            PendingRead::Ready => self.ready(stream, group, widened(1)),
            PendingRead::Idle { min_idle_ms } => {
                let now = self.view.now;
                let idle = group
                    .pending
                    .by_claim_order()
                    .take_while(|(_, record)| record.is_idle_for(min_idle_ms, now));
                let idle: Vec<EntryId> = idle.take(IDLE_MAX + 1).map(|(id, _)| id).collect();
                (idle.len() <= IDLE_MAX).then(|| self.ids(stream, idle.into_iter()))?
            }
        }
    }

    /// The first `count` ready entries that a read delivers, and those that it skips on the way. An entry whose block is missing may
    /// turn out to be gone, and the search after the fetch then goes further.
    fn ready(&mut self, stream: &Stream, group: &Group, mut count: usize) -> Option<()> {
        let (mut finder, mut reached) = (Finder::new(&stream.entries, self.view.blobs), Vec::new());
        for (id, record) in group.pending.by_claim_order() {
            if count == 0 || !record.is_ready() {
                break;
            }
            (reached.len() < IDLE_MAX).then(|| reached.push(id))?;
            let is_gone = matches!(group.jobs.entry(id, &mut finder), Ok(None));
            count -= usize::from(!is_gone && !group.is_exhausted(id, record.delivery_count));
        }
        self.ids(stream, reached.into_iter())
    }

    fn ids(&mut self, stream: &Stream, ids: impl Iterator<Item = EntryId>) -> Option<()> {
        let (mut cursor, mut last) = (stream.entries.blocks.cursor(self.view.blobs), None::<Row>);
        for id in ids {
            self.step()?;
            if last.as_ref().is_some_and(|row| row.overlaps(id, id)) {
                continue;
            }
            match cursor.find(id) {
                Ok(Some(row)) => drop(self.block(last.insert(row))?),
                Ok(None) => {}
                Err(MissingBlob(section)) => self.section(section)?,
            }
        }
        Some(())
    }

    /// Includes the section of the row after the span, at which a trim looks, and into which a tail goes.
    fn span(&mut self, stream: &Stream, span: Span, depth: Depth) -> Option<()> {
        let (mut left, mut ahead) = (span.count, 0u64);
        for row in stream.entries.blocks.rows(span.from, span.to, span.direction, self.view.blobs) {
            self.step()?;
            let row = match row {
                Ok(_) if left == 0 && ahead == 0 => break,
                Ok(row) => row,
                Err(MissingBlob(section)) => return self.section(section),
            };
            let is_missing = depth != Depth::Sections && self.block(&row)?;
            ahead = match left {
                0 => ahead.saturating_sub(row.bytes.into()),
                _ if is_missing && depth == Depth::BlocksAndMore => READ_AHEAD_BYTES,
                _ => ahead,
            };
            // How many entries of a block at the beginning belong to the span is not known.
            let is_whole = match span.direction {
                Direction::Forward => span.from <= row.first_live,
                Direction::Backward => row.last_live <= span.to,
            };
            left = left.saturating_sub(if is_whole { row.live.into() } else { 0 });
        }
        Some(())
    }

    /// Returns whether it is missing.
    fn block(&mut self, row: &Row) -> Option<bool> {
        if row.block.fresh().is_some() {
            return Some(false);
        }
        let blob = row.block.reference();
        let is_missing = self.view.blobs.cached(blob).is_none();
        self.missing.extend(is_missing.then_some(blob));
        self.count_bytes(row.bytes.into()).map(|()| is_missing)
    }

    fn section(&mut self, section: BlobRef) -> Option<()> {
        let is_new = self.missing.insert(section);
        self.count_bytes(if is_new { (SECTION_BLOCKS_MAX * ROW_BYTES) as u64 } else { 0 })
    }

    fn count_bytes(&mut self, bytes: u64) -> Option<()> {
        self.bytes += bytes;
        (self.bytes <= LIGHT_FETCH_BYTES_MAX).then_some(())
    }

    fn step(&mut self) -> Option<()> {
        self.steps += 1;
        (self.steps <= LIGHT_STEPS_MAX).then_some(())
    }
}

//! Finds the sections and blocks that the access to one stream may reach.

use std::collections::BTreeSet;

use rivermark_commands::MissingBlob;
use rivermark_commands::command::{References, Trim, TrimKeep, TrimPrecision};
use rivermark_commands::query::Direction;
use rivermark_types::limits::{
    BATCH_COMMANDS_MAX, LIGHT_FETCH_BYTES_MAX, LIGHT_STEPS_MAX, READ_AHEAD_BYTES, SECTION_BLOCKS_MAX,
};
use rivermark_types::{BlobRef, EntryId, GroupName};

use super::access::{Access, PendingRead};
use crate::sizes;
use crate::stream::Stream;
use crate::stream::block::Block;
use crate::stream::entries::{Finder, Span};
use crate::stream::group::Group;
use crate::stream::row::Row;
use crate::stream::section::ROW_BYTES;
use crate::stream::trim::{lowest_cursor, removed_max};
use crate::view::View;

/// How far apart the trims of a batch may end. All between is fetched, though much may be dropped unread. This many is more than
/// a batch can add.
const TRIMMED_MAX: u64 = 2 * BATCH_COMMANDS_MAX as u64;
/// A read with CLAIM may need all idle entries: it skips any number of deleted ones, and of those that consumers have read again.
const IDLE_MAX: usize = 1024;

/// The blobs of a batch cannot be predicted within the limits, so the batch is applied to a fork.
pub(super) struct Unpredictable;

/// Collects the blobs that a batch may read and that are not in memory.
pub(super) struct Search<'a> {
    view: &'a View<'a>,
    pub missing: BTreeSet<BlobRef>,
    /// The size of the cold blocks, in memory or not.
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

/// The front of a stream that a search has passed over.
#[derive(Clone, Copy)]
struct Skipped {
    entries: u64,
    /// The first id after the skipped entries.
    next: EntryId,
    /// The section at which the search stopped, if that is not in memory.
    missing_section: Option<BlobRef>,
}

impl Skipped {
    /// Adds a block or a section with `live` entries up to `last`. `None` if some trim may read it.
    fn and(self, live: u64, last: EntryId, unread: Unread) -> Option<Self> {
        let entries = self.entries + live;
        if entries > unread.entries || last >= unread.below {
            return None;
        }
        Some(Self { entries, next: last.successor()?, ..self })
    }
}

impl<'a> Search<'a> {
    pub fn new(view: &'a View<'a>) -> Self {
        Self { view, missing: BTreeSet::new(), bytes: 0, steps: 0 }
    }

    pub fn stream(&mut self, stream: &Stream, access: &Access<'_>) -> Result<(), Unpredictable> {
        if access.reads_everything || (access.changes_groups && access.depends_on_groups()) {
            return Err(Unpredictable);
        }
        let reassigned = access.reassigned.saturating_add(self.delivered(stream, access));
        let trimmed = self.trims(stream, access, reassigned)?;
        let removed = access.deleted.saturating_add(trimmed);
        self.tail(stream, access)?;
        if stream.has_policies() {
            if trimmed > 0 {
                self.trimmed_jobs(stream, removed.saturating_add(reassigned))?;
            }
            self.byte_limit(stream, access)?;
        }
        self.ids(stream, access.ids.iter().flat_map(|ids| ids.iter().copied()))?;
        for span in &access.spans {
            self.span(stream, Span { count: span.count.saturating_add(removed), ..*span }, Depth::Blocks)?;
        }
        for (name, count) in &access.deliveries {
            if stream.group(name).is_some_and(|group| !group.jumps.is_empty()) {
                return Err(Unpredictable);
            }
            if let Some(from) = stream.group(name).and_then(|group| group.last_id.successor()) {
                self.span(
                    stream,
                    Span::starting_at(from, count.saturating_add(removed)),
                    Depth::BlocksAndMore,
                )?;
            }
        }
        let displaced = reassigned.saturating_add(removed);
        for (name, read) in &access.pending_reads {
            if let Some(group) = stream.group(name) {
                self.pending(stream, group, read, displaced)?;
            }
        }
        Ok(())
    }

    /// The jobs that groups copy are among the first entries of the stream.
    fn trimmed_jobs(&mut self, stream: &Stream, count: u64) -> Result<(), Unpredictable> {
        let first = stream.first_id();
        let is_intact = |id: &EntryId| stream.policy.as_ref().is_none_or(|state| !state.is_damaged(*id, *id));
        for group in stream.groups.values().filter(|group| group.keeps_trimmed()) {
            let jobs = group.jobs_in_stream(&first, &EntryId::MAX).take(count as usize);
            self.ids(stream, jobs.filter(is_intact))?;
        }
        Ok(())
    }

    /// FULL-ERROR reads the section in which RETAIN-BYTES would end.
    fn byte_limit(&mut self, stream: &Stream, access: &Access<'_>) -> Result<(), Unpredictable> {
        if access.appended == 0 || !stream.has_full_error() || stream.is_suspended() {
            return Ok(());
        }
        let overhead = access.appended * (sizes::BLOCK + sizes::DELAYED) as u64;
        let mut excess = stream.excess_with(access.appended_bytes.saturating_mul(2).saturating_add(overhead));
        for (_, summary) in stream.entries.blocks.summaries() {
            if excess == 0 {
                break;
            }
            self.step()?;
            if let Err(MissingBlob(section)) = summary.section.get(self.view.blobs) {
                self.section(section)?;
            }
            excess = excess.saturating_sub(summary.totals().bytes);
        }
        Ok(())
    }

    /// An upper bound of the entries that reads with `>` deliver. A read without COUNT usually finds few entries.
    fn delivered(&self, stream: &Stream, access: &Access<'_>) -> u64 {
        if access.trims.is_empty() && access.pending_reads.is_empty() {
            return 0;
        }
        let of_group = |(name, count): (&&GroupName, &u64)| {
            let group = stream.group(name)?;
            let claims = access
                .pending_reads
                .iter()
                .any(|(_, read)| matches!(read, PendingRead::Idle { .. } | PendingRead::Ready));
            let claimable = if claims { group.pending.len() as u64 } else { 0 };
            let undelivered = stream.entries.count_after(group.last_id, *count, self.view.blobs);
            Some((undelivered + access.appended + claimable).min(*count))
        };
        access.deliveries.iter().filter_map(of_group).fold(0, u64::saturating_add)
    }

    /// Returns an upper bound of how many entries the trims remove.
    fn trims(&mut self, stream: &Stream, access: &Access<'_>, reassigned: u64) -> Result<u64, Unpredictable> {
        // Plain trims overlap, so together they remove no more than the greatest excess, within their budgets.
        let mut kept_excess = 0;
        let mut budget = access.deleted;
        // Trims with DELREF or ACKED visit entries one by one.
        let mut walked = 0u64;
        let mut depth = Depth::Sections;
        let mut unread = Unread { entries: u64::MAX, below: EntryId::MAX };
        for (trim, times) in &access.trims {
            // A trim that reads each block is heavy beyond this, so counting can stop there.
            let enough = if trim.references == References::Keep { u64::MAX } else { TRIMMED_MAX + 1 };
            let excess = match trim.keep {
                TrimKeep::MaxLength(max) => (stream.length() + access.appended).saturating_sub(max),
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
                    stream.length().saturating_sub(access.deleted),
                );
            }
            match trim.references {
                References::Keep => {
                    kept_excess = kept_excess.max(excess);
                    budget = budget.saturating_add(own_budget);
                }
                _ if excess == 0 => {}
                References::Drop => walked = walked.saturating_add(excess.min(own_budget)),
                References::Acknowledged => {
                    // The trim skips what is pending, and ends at the first entry that a group has yet to get.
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
            return Ok(0);
        }
        let skipped = self.skip(stream, unread)?;
        if skipped.entries >= kept_excess.saturating_add(walked) {
            return Ok(trimmed);
        }
        if let Some(section) = skipped.missing_section {
            // The search after the fetch goes further.
            self.section(section)?;
            return Ok(trimmed);
        }
        let count = trimmed.saturating_sub(skipped.entries);
        if count > TRIMMED_MAX {
            return Err(Unpredictable);
        }
        self.span(stream, Span::starting_at(skipped.next, count + access.deleted + 1), depth)?;
        Ok(trimmed)
    }

    /// Passes over the sections and blocks that every trim drops unread, so that damaged ones can be trimmed.
    fn skip(&mut self, stream: &Stream, unread: Unread) -> Result<Skipped, Unpredictable> {
        let blocks = &stream.entries.blocks;
        let mut skipped = Skipped { entries: 0, next: EntryId::MIN, missing_section: None };
        for (_, summary) in blocks.summaries() {
            self.step()?;
            if let Some(more) = skipped.and(summary.totals().live, summary.last, unread) {
                skipped = more;
                continue;
            }
            // The trims end within this section.
            match summary.section.get(self.view.blobs) {
                Ok(section) => {
                    for row in &section.rows {
                        let Some(more) = skipped.and(row.live.into(), row.last, unread) else { break };
                        skipped = more;
                    }
                }
                Err(MissingBlob(section)) => skipped.missing_section = Some(section),
            }
            return Ok(skipped);
        }
        Ok(blocks.tail().and_then(|tail| skipped.and(tail.live.into(), tail.last, unread)).unwrap_or(skipped))
    }

    /// A full tail goes into the last section, and a deleted one is replaced from there.
    fn tail(&mut self, stream: &Stream, access: &Access<'_>) -> Result<(), Unpredictable> {
        let tail = stream.entries.blocks.tail().ok_or(Unpredictable)?;
        let changes_tail = access.changes_tail || access.last_id.is_some_and(|id| id < tail.last);
        if access.deleted > 0 {
            let depth = if changes_tail { Depth::Blocks } else { Depth::Sections };
            return self.span(stream, Span { count: access.deleted.saturating_add(1), ..Span::LAST }, depth);
        }
        if !changes_tail {
            return Ok(());
        }
        let has_room = |block: &_| {
            Block::has_room_for(block, access.appended, access.appended_bytes, self.view.settings)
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
    ) -> Result<(), Unpredictable> {
        let widened = |count: u64| usize::try_from(count.saturating_add(displaced)).unwrap_or(usize::MAX);
        match *read {
            PendingRead::OfGroup { from, count } => self.ids(
                stream,
                group.pending.range(&from, &EntryId::MAX).take(widened(count)).map(|(id, _)| *id),
            ),
            PendingRead::OfConsumer { consumer, from, count } => {
                let Some(consumer) = group.consumers.id(consumer) else { return Ok(()) };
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
                if idle.len() > IDLE_MAX {
                    return Err(Unpredictable);
                }
                self.ids(stream, idle.into_iter())
            }
        }
    }

    /// The first `count` ready entries that a read delivers, and those that it skips on the way. An entry whose block is missing may
    /// turn out to be gone, and the search after the fetch then goes further.
    fn ready(&mut self, stream: &Stream, group: &Group, mut count: usize) -> Result<(), Unpredictable> {
        let mut finder = Finder::new(&stream.entries, self.view.blobs);
        let mut reached = Vec::new();
        for (id, record) in group.pending.by_claim_order() {
            if count == 0 || !record.is_ready() {
                break;
            }
            if reached.len() == IDLE_MAX {
                return Err(Unpredictable);
            }
            reached.push(id);
            let is_gone = matches!(group.jobs.entry(id, &mut finder), Ok(None));
            if !is_gone && !group.is_exhausted(id, record.delivery_count) {
                count -= 1;
            }
        }
        self.ids(stream, reached.into_iter())
    }

    fn ids(&mut self, stream: &Stream, ids: impl Iterator<Item = EntryId>) -> Result<(), Unpredictable> {
        let mut cursor = stream.entries.blocks.cursor(self.view.blobs);
        let mut last = None::<Row>;
        for id in ids {
            self.step()?;
            if last.as_ref().is_some_and(|row| row.overlaps(id, id)) {
                continue;
            }
            match cursor.find(id) {
                Ok(Some(row)) => {
                    self.block(&row)?;
                    last = Some(row);
                }
                Ok(None) => {}
                Err(MissingBlob(section)) => self.section(section)?,
            }
        }
        Ok(())
    }

    /// Includes the section of the row after the span, at which a trim looks, and into which a tail goes.
    fn span(&mut self, stream: &Stream, span: Span, depth: Depth) -> Result<(), Unpredictable> {
        let mut left = span.count;
        let mut ahead = 0u64;
        for row in stream.entries.blocks.rows(span.from, span.to, span.direction, self.view.blobs) {
            self.step()?;
            let row = match row {
                Ok(_) if left == 0 && ahead == 0 => break,
                Ok(row) => row,
                Err(MissingBlob(section)) => return self.section(section),
            };
            let is_missing = depth != Depth::Sections && self.block(&row)?;
            if left == 0 {
                ahead = ahead.saturating_sub(row.bytes.into());
            } else if is_missing && depth == Depth::BlocksAndMore {
                ahead = READ_AHEAD_BYTES;
            }
            // How many entries of a block at the beginning belong to the span is not known.
            let is_whole = match span.direction {
                Direction::Forward => span.from <= row.first_live,
                Direction::Backward => row.last_live <= span.to,
            };
            if is_whole {
                left = left.saturating_sub(row.live.into());
            }
        }
        Ok(())
    }

    /// Returns whether the block is missing.
    fn block(&mut self, row: &Row) -> Result<bool, Unpredictable> {
        if row.block.fresh().is_some() {
            return Ok(false);
        }
        let blob = row.block.reference();
        let is_missing = self.view.blobs.cached(blob).is_none();
        if is_missing {
            self.missing.insert(blob);
        }
        self.count_bytes(row.bytes.into())?;
        Ok(is_missing)
    }

    fn section(&mut self, section: BlobRef) -> Result<(), Unpredictable> {
        if self.missing.insert(section) {
            self.count_bytes((SECTION_BLOCKS_MAX * ROW_BYTES) as u64)?;
        }
        Ok(())
    }

    fn count_bytes(&mut self, bytes: u64) -> Result<(), Unpredictable> {
        self.bytes += bytes;
        if self.bytes > LIGHT_FETCH_BYTES_MAX {
            return Err(Unpredictable);
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Unpredictable> {
        self.steps += 1;
        if self.steps > LIGHT_STEPS_MAX {
            return Err(Unpredictable);
        }
        Ok(())
    }
}

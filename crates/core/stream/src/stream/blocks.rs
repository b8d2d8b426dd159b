//! A stream's blocks in order: the last one is the tail, and the others are listed in sections.
//!
//! Invariants: there are sections only if there is a tail; a section's key is above every id of the previous section, and
//! not above any of its own. After a [`MissingBlob`](rivermark_commands::MissingBlob), they may not hold.

mod replacing;

use std::io;
use std::sync::Arc;

use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Blobs, FreshBlob};
use rivermark_types::{BlobId, EntryId};

use crate::chunk_map::ChunkMap;
use crate::stream::blob::BlobContext;
use crate::stream::row::{Row, Totals};
use crate::stream::section::{RowChange, Section, Summary};

#[derive(Clone, Debug, Default)]
pub(crate) struct Blocks {
    tail: Option<Row>,
    /// Apart, so that a short stream stays small, and a copy of a long one is cheap.
    sections: Option<Arc<Sections>>,
}

#[derive(Clone, Debug, Default)]
struct Sections {
    summaries: ChunkMap<EntryId, Summary>,
    totals: Totals,
}

impl Blocks {
    /// Each XADD asks several times, mostly for one field. Inlined, only that one is computed.
    #[inline(always)]
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        if let Some(tail) = &self.tail {
            totals = tail.totals();
        }
        if let Some(sections) = &self.sections {
            totals += sections.totals;
        }
        totals
    }

    pub fn tail(&self) -> Option<&Row> {
        self.tail.as_ref()
    }

    /// The row must stay that of a block with a live entry.
    pub fn tail_mut(&mut self) -> Option<&mut Row> {
        self.tail.as_mut()
    }

    /// Each with its key.
    pub fn summaries(&self) -> impl DoubleEndedIterator<Item = &(EntryId, Summary)> {
        self.sections.iter().flat_map(|sections| sections.summaries.iter())
    }

    /// The summaries from the one that may hold `id` on.
    pub fn summaries_from<'a>(&'a self, id: &'a EntryId) -> impl Iterator<Item = &'a Summary> {
        let from = |summaries: &'a ChunkMap<EntryId, Summary>| {
            summaries.range_from(summaries.floor(id).map_or(id, |(key, _)| key))
        };
        self.sections.iter().flat_map(move |sections| from(&sections.summaries)).map(|(_, summary)| summary)
    }

    pub fn first_summary(&self) -> Option<&Summary> {
        self.sections.as_ref()?.summaries.first().map(|(_, summary)| summary)
    }

    pub fn first_live(&self) -> Option<EntryId> {
        self.first_summary()
            .map(|summary| summary.first_live)
            .or(self.tail.as_ref().map(|tail| tail.first_live))
    }

    /// Appends a block, whose ids must be above all others.
    pub fn push(&mut self, row: Row, context: &BlobContext<'_>) -> BlobResult<()> {
        debug_assert!(self.tail.as_ref().is_none_or(|tail| tail.last < row.last));
        let Some(full) = self.tail.replace(row) else { return Ok(()) };
        match self.last_summary().filter(|(_, last)| last.totals().blocks < context.section_blocks_max as u64)
        {
            Some(&(key, _)) => self.edit_section(key, context, |rows| {
                let added = Some((full.totals(), full.block.id()));
                rows.push_back(full);
                RowChange { added, ..RowChange::default() }
            }),
            None => {
                self.add_section(full.first, Summary::new(full, context));
                Ok(())
            }
        }
    }

    /// Puts blocks in front, whose ids must be below all others.
    pub fn prepend(&mut self, mut front: Self, context: &BlobContext<'_>) -> BlobResult<()> {
        let Some(first) = self.cursor(context.blobs).first_in(EntryId::MIN, EntryId::MAX)? else {
            *self = front;
            return Ok(());
        };
        if let Some(row) = front.tail.take() {
            front.add_section(row.first, Summary::new(row, context));
        }
        // The key of the first section may be that of a block that was trimmed.
        for (key, summary) in self.summaries() {
            front.add_section(first.first.max(*key), summary.clone());
        }
        self.sections = front.sections;
        Ok(())
    }

    /// Changes the row of the block that begins with `first`. If no live entry is left, the block is removed.
    pub fn edit_row(
        &mut self,
        first: EntryId,
        context: &BlobContext<'_>,
        change: impl FnOnce(&mut Row) -> BlobResult<()>,
    ) -> BlobResult<()> {
        if let Some(tail) = self.tail.as_mut().filter(|tail| tail.first == first) {
            change(tail)?;
            return if tail.live == 0 { self.replace_tail(context) } else { Ok(()) };
        }
        let sections = self.sections.as_ref().expect("the caller found the row");
        let &(key, _) = sections.summaries.floor(&first).expect("the caller found the row");
        let mut result = Ok(());
        self.edit_section(key, context, |rows| {
            let at = rows.partition_point(|row| row.first < first);
            let row = &mut rows[at];
            let removed = row.totals();
            result = change(row);
            let added = (row.live > 0).then(|| (row.totals(), row.block.id()));
            if added.is_none() {
                rows.remove(at);
            }
            RowChange { removed, added }
        })?;
        result
    }

    /// Removes the block that begins with `first`, without reading it.
    pub fn remove_block(&mut self, first: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        self.edit_row(first, context, |row| {
            row.live = 0;
            Ok(())
        })
    }

    /// Removes the sections and blocks whose live entries all lie from `first` to `last`, without reading them. Returns how many
    /// entries they had.
    pub fn remove_between(
        &mut self,
        first: EntryId,
        last: EntryId,
        context: &BlobContext<'_>,
    ) -> BlobResult<u64> {
        let before = self.totals().live;
        let is_within = |from, to| first <= from && to <= last;
        let within = self.summaries().filter(|(_, summary)| is_within(summary.first_live, summary.last_live));
        // The sections go first, so that a tail is replaced from one that can be read.
        for key in within.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove_section(key);
        }
        let rows =
            self.rows(first, last, Direction::Forward, context.blobs).collect::<BlobResult<Vec<_>>>()?;
        for row in rows.iter().filter(|row| is_within(row.first_live, row.last_live)) {
            self.remove_block(row.first, context)?;
        }
        Ok(before - self.totals().live)
    }

    /// No blob has a higher one.
    pub fn highest_id(&self) -> BlobId {
        let sections = self.summaries().map(|(_, summary)| summary.section.id());
        sections.chain(self.tail().map(|tail| tail.block.id())).max().unwrap_or_default()
    }

    /// Removes the first section without reading it.
    pub fn remove_first_section(&mut self) {
        if let Some(&(key, _)) = self.sections.as_ref().and_then(|sections| sections.summaries.first()) {
            self.remove_section(key);
        }
    }

    /// Removes a section without reading it.
    pub fn remove_section(&mut self, key: EntryId) {
        let Some(sections) = self.sections.as_mut().map(Arc::make_mut) else { return };
        sections.totals -=
            sections.summaries.remove(&key).map(|summary| summary.totals()).unwrap_or_default();
        self.sections.take_if(|sections| sections.summaries.is_empty());
    }

    /// Adds a section from a snapshot; false if it does not follow the last one.
    pub fn restore_section(&mut self, key: EntryId, summary: Summary) -> bool {
        let fits = self.tail.is_none() && self.ends_below(key) && key <= summary.first_live;
        if fits {
            self.add_section(key, summary);
        }
        fits
    }

    /// Adds the tail from a snapshot; false if it does not follow the last section.
    pub fn restore_tail(&mut self, tail: Row) -> bool {
        self.ends_below(tail.first) && self.tail.replace(tail).is_none()
    }

    /// Makes the blobs up to an id cold.
    pub fn release(&mut self, upto: BlobId) {
        if let Some(tail) = &mut self.tail {
            tail.block.release(upto);
        }
        let Some(sections) = self.sections.as_mut().filter(|sections| sections.totals.fresh_bytes > 0) else {
            return;
        };
        let Sections { summaries, totals } = Arc::make_mut(sections);
        let is_fresh = |summary: &Summary| summary.section.fresh().is_some();
        summaries.change_where(is_fresh, |summary| {
            *totals -= summary.totals();
            summary.release(upto);
            *totals += summary.totals();
        });
    }

    /// See [`rivermark_commands::Tiered::fresh_blobs`].
    pub fn fresh_blobs(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        for (_, summary) in self.summaries() {
            let Some(section) = summary.section.fresh() else { continue };
            let mut follows = false;
            for row in &section.rows {
                let block = row.block.to_fresh_blob(follows);
                follows = block.is_some();
                block.map_or(Ok(()), &mut *take)?;
            }
            summary.section.to_fresh_blob(false).map_or(Ok(()), &mut *take)?;
        }
        self.tail.as_ref().and_then(|tail| tail.block.to_fresh_blob(false)).map_or(Ok(()), take)
    }

    /// Whether the invariants hold, and all rows and summaries are true.
    pub fn is_valid(&self, blobs: &dyn Blobs) -> BlobResult<bool> {
        let mut is_valid = self.sections.is_none() || self.tail.is_some();
        let mut previous = None;
        let mut check_row = |row: &Row, key: Option<EntryId>| {
            let block = row.block.get(blobs)?;
            let start = key.unwrap_or(row.first);
            let follows = previous.replace(row.last) < Some(start) && start <= row.first;
            BlobResult::Ok(follows && block.is_valid() && row.matches(&block))
        };
        for (key, summary) in self.summaries() {
            let section = summary.section.get(blobs)?;
            is_valid &= summary.matches(&section);
            for (at, row) in section.rows.iter().enumerate() {
                is_valid &= check_row(row, (at == 0).then_some(*key))?;
            }
        }
        is_valid &= self.tail.as_ref().map_or(Ok(true), |tail| check_row(tail, None))?;
        let totals: Totals = self.summaries().map(|(_, summary)| summary.totals()).sum();
        Ok(is_valid && self.sections.iter().all(|own| own.totals == totals && own.summaries.is_valid()))
    }

    fn last_summary(&self) -> Option<&(EntryId, Summary)> {
        self.sections.as_ref()?.summaries.last()
    }

    fn ends_below(&self, id: EntryId) -> bool {
        self.last_summary().is_none_or(|(_, last)| last.last < id)
    }

    /// As in Redis, entries are appended to whichever block is the last.
    fn replace_tail(&mut self, context: &BlobContext<'_>) -> BlobResult<()> {
        let mut tail = None;
        if let Some(&(key, _)) = self.last_summary() {
            self.edit_section(key, context, |rows| {
                tail = rows.pop_back();
                RowChange { removed: tail.as_ref().map(Row::totals).unwrap_or_default(), added: None }
            })?;
        }
        self.tail = tail;
        Ok(())
    }

    fn add_section(&mut self, key: EntryId, summary: Summary) {
        let sections = Arc::make_mut(self.sections.get_or_insert_default());
        sections.totals += summary.totals();
        sections.summaries.insert(key, summary);
    }

    fn edit_section(
        &mut self,
        key: EntryId,
        context: &BlobContext<'_>,
        change: impl FnOnce(&mut std::collections::VecDeque<Row>) -> RowChange,
    ) -> BlobResult<()> {
        let Sections { summaries, totals } =
            Arc::make_mut(self.sections.as_mut().expect("the caller found it"));
        let summary = summaries.get_mut(&key).expect("the caller found it");
        let before = summary.totals();
        summary.edit(context, change)?;
        *totals += summary.totals();
        *totals -= before;
        if summary.totals().blocks == 0 {
            self.remove_section(key);
        }
        Ok(())
    }
}

/// Finds the rows of blocks by the ids of their entries.
impl Blocks {
    /// The rows of the blocks that may hold ids from `from` to `to`. A section is fetched only when its first row is taken.
    pub fn rows<'a>(
        &'a self,
        from: EntryId,
        to: EntryId,
        direction: Direction,
        blobs: &'a dyn Blobs,
    ) -> Rows<'a> {
        Rows { cursor: self.cursor(blobs), range: Some((from, to)), direction }
    }

    pub fn cursor<'a>(&'a self, blobs: &'a dyn Blobs) -> Cursor<'a> {
        Cursor { blocks: self, blobs, section: None }
    }
}

/// Finds rows. It keeps the section that it has used last, because the next row is usually there too.
pub(crate) struct Cursor<'a> {
    blocks: &'a Blocks,
    blobs: &'a dyn Blobs,
    /// With its first live id.
    section: Option<(EntryId, Arc<Section>)>,
}

impl Cursor<'_> {
    /// The first block that has an entry, live or deleted, at or after `from`, unless its live entries begin after `to`.
    pub fn first_in(&mut self, from: EntryId, to: EntryId) -> BlobResult<Option<Row>> {
        let Some(tail) = self.blocks.tail().filter(|tail| from <= tail.last) else { return Ok(None) };
        let summaries = self.blocks.sections.as_ref().filter(|_| from < tail.first).map(|all| &all.summaries);
        let found = summaries.and_then(|summaries| {
            summaries
                .floor(&from)
                .filter(|(_, summary)| from <= summary.last)
                .or_else(|| summaries.above(&from))
        });
        let row = match found {
            Some((_, summary)) if summary.first_live > to => return Ok(None),
            Some((_, summary)) => {
                let rows = &self.section(summary)?.rows;
                &rows[rows.partition_point(|row| row.last < from)]
            }
            None => tail,
        };
        Ok((row.first_live <= to).then(|| row.clone()))
    }

    /// The last block that has a live entry at or before `to`, unless its live entries end before `from`.
    fn last_in(&mut self, from: EntryId, to: EntryId) -> BlobResult<Option<Row>> {
        let row = match (self.blocks.tail(), &self.blocks.sections) {
            (Some(tail), _) if tail.first_live <= to => tail,
            (_, Some(sections)) => {
                let mut earlier = sections.summaries.range(&EntryId::MIN, &to).rev();
                let found = earlier.find(|(_, summary)| summary.first_live <= to);
                let Some((_, summary)) = found.filter(|(_, summary)| from <= summary.last_live) else {
                    return Ok(None);
                };
                let rows = &self.section(summary)?.rows;
                &rows[rows.partition_point(|row| row.first_live <= to) - 1]
            }
            _ => return Ok(None),
        };
        Ok((from <= row.last_live).then(|| row.clone()))
    }

    /// The block that may have a live entry with this id.
    pub fn find(&mut self, id: EntryId) -> BlobResult<Option<Row>> {
        Ok(self.first_in(id, id)?.filter(|row| id <= row.last_live))
    }

    fn section(&mut self, summary: &Summary) -> BlobResult<&Section> {
        let id = summary.first_live;
        let kept = match self.section.take() {
            Some(kept) if kept.0 == id => kept,
            _ => (id, summary.section.get(self.blobs)?),
        };
        Ok(&self.section.insert(kept).1)
    }
}

/// Ends after an error.
pub(crate) struct Rows<'a> {
    cursor: Cursor<'a>,
    range: Option<(EntryId, EntryId)>,
    direction: Direction,
}

impl Iterator for Rows<'_> {
    type Item = BlobResult<Row>;

    fn next(&mut self) -> Option<BlobResult<Row>> {
        let (from, to) = self.range.take().filter(|(from, to)| from <= to)?;
        let found = match self.direction {
            Direction::Forward => self.cursor.first_in(from, to),
            Direction::Backward => self.cursor.last_in(from, to),
        };
        if let Ok(Some(row)) = &found {
            self.range = match self.direction {
                Direction::Forward => row.last.successor().map(|from| (from, to)),
                Direction::Backward => row.first.predecessor().map(|to| (from, to)),
            };
        }
        found.transpose()
    }
}

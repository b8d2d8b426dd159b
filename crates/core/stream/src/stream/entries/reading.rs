//! Reads entries by their ids. A block is fetched only when an entry may be taken from it.

use std::sync::Arc;

use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::query::{Direction, ReadFrom, XInfoStreamFull, XRange};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::EntryId;

use super::EntryLog;
use crate::stream::block::{Block, BlockEntry};
use crate::stream::blocks::Cursor;
use crate::stream::row::Row;

/// At most `count` live entries with `from <= id <= to`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub from: EntryId,
    pub to: EntryId,
    pub count: u64,
    pub direction: Direction,
}

impl Span {
    pub const ALL: Self = Self::starting_at(EntryId::MIN, u64::MAX);
    pub const FIRST: Self = Self::starting_at(EntryId::MIN, 1);
    pub const LAST: Self = Self { direction: Direction::Backward, ..Self::FIRST };

    /// What an XREAD may return from one stream.
    pub fn of_read(from: ReadFrom, count: Option<u64>) -> Option<Self> {
        match from {
            ReadFrom::After(id) => Some(Self::starting_at(id.successor()?, count.unwrap_or(u64::MAX))),
            ReadFrom::LastEntry => Some(Self::LAST),
            ReadFrom::Last => None,
        }
    }

    pub const fn starting_at(from: EntryId, count: u64) -> Self {
        Self { from, to: EntryId::MAX, count, direction: Direction::Forward }
    }
}

impl From<&XRange> for Span {
    fn from(range: &XRange) -> Self {
        Self {
            from: range.start,
            to: range.end,
            count: range.count.unwrap_or(u64::MAX),
            direction: range.direction,
        }
    }
}

impl From<&XInfoStreamFull> for Span {
    fn from(info: &XInfoStreamFull) -> Self {
        Self::starting_at(EntryId::MIN, if info.count == 0 { u64::MAX } else { info.count })
    }
}

impl EntryLog {
    /// Calls `visit` for each entry of a span, until it returns false.
    pub fn visit(
        &self,
        span: Span,
        blobs: &dyn Blobs,
        mut visit: impl FnMut(&BlockEntry<'_>) -> bool,
    ) -> BlobResult<()> {
        let Span { from, to, count: mut left, direction } = span;
        let mut rows = self.blocks.rows(from, to, direction, blobs);
        while left > 0
            && let Some(row) = rows.next().transpose()?
        {
            if !row.overlaps(from, to) {
                continue;
            }
            let block = row.block.get(blobs)?;
            let mut entries =
                block.iter().skip_while(|entry| entry.id < from).take_while(|entry| entry.id <= to);
            let mut take = |entry: BlockEntry<'_>| {
                left -= 1;
                visit(&entry) && left > 0
            };
            let goes_on = match direction {
                Direction::Forward => entries.all(&mut take),
                Direction::Backward => entries.collect::<Vec<_>>().into_iter().rev().all(&mut take),
            };
            if !goes_on {
                break;
            }
        }
        Ok(())
    }

    /// Copies the entries of a span. Returns `None` if they take more than `bytes_max`.
    pub fn read(&self, span: Span, bytes_max: usize, blobs: &dyn Blobs) -> BlobResult<Option<Entries>> {
        let mut out = EntriesBuilder::default();
        self.visit(span, blobs, |entry| {
            entry.copy_to(&mut out);
            out.bytes() <= bytes_max
        })?;
        Ok((out.bytes() <= bytes_max).then(|| out.finish()))
    }

    pub fn contains(&self, id: EntryId, blobs: &dyn Blobs) -> BlobResult<bool> {
        let Some(row) = self.blocks.cursor(blobs).find(id)? else { return Ok(false) };
        Ok(row.block.get(blobs)?.iter().find(|entry| entry.id >= id).is_some_and(|entry| entry.id == id))
    }

    /// The number of live entries above `id`. See [`Self::count_between`]. It is zero only if there are none.
    pub fn count_after(&self, id: EntryId, enough: u64, blobs: &dyn Blobs) -> u64 {
        id.successor().map_or(0, |from| self.count_between(from, EntryId::MAX, enough, blobs))
    }

    /// Like [`Self::count_after`], for results that replicas must agree on.
    pub fn count_after_exactly(&self, id: EntryId, blobs: &dyn Blobs) -> BlobResult<u64> {
        let of_row = |row: &Row| match id {
            _ if row.last_live <= id => Ok(0),
            _ if id < row.first_live => Ok(u64::from(row.live)),
            _ => Ok(row.block.get(blobs)?.iter().filter(|entry| entry.id > id).count() as u64),
        };
        let mut count = self.blocks.tail().map_or(Ok(0), of_row)?;
        for summary in self.blocks.summaries_from(&id).filter(|summary| summary.last_live > id) {
            count += match id < summary.first_live {
                true => summary.totals().live,
                false => summary.section.get(blobs)?.rows.iter().map(of_row).sum::<BlobResult<u64>>()?,
            };
        }
        Ok(count)
    }

    /// The number of live entries below `id`. See [`Self::count_between`].
    pub fn count_before(&self, id: EntryId, enough: u64, blobs: &dyn Blobs) -> u64 {
        id.predecessor().map_or(0, |to| self.count_between(EntryId::MIN, to, enough, blobs))
    }

    /// The number of live entries with `from <= id <= to`, counted only up to `enough`. A blob at either end that cannot be
    /// fetched counts as a whole.
    pub fn count_between(&self, from: EntryId, to: EntryId, enough: u64, blobs: &dyn Blobs) -> u64 {
        let is_within = |first, last| from <= first && last <= to;
        let of_row = |row: &Row| match row.overlaps(from, to) {
            false => 0,
            true if is_within(row.first_live, row.last_live) => u64::from(row.live),
            true => row.block.get(blobs).map_or(row.live.into(), |block| {
                block.iter().filter(|entry| is_within(entry.id, entry.id)).count() as u64
            }),
        };
        let Some(tail) = self.blocks.tail() else { return 0 };
        let mut count = of_row(tail);
        if from >= tail.first {
            return count.min(enough);
        }
        for summary in self.blocks.summaries_from(&from).skip_while(|summary| summary.last_live < from) {
            if summary.first_live > to || count >= enough {
                break;
            }
            let section =
                (!is_within(summary.first_live, summary.last_live)).then(|| summary.section.get(blobs).ok());
            count += section
                .flatten()
                .map_or(summary.totals().live, |section| section.rows.iter().map(of_row).sum());
        }
        count.min(enough)
    }
}

/// Looks up entries whose ids are close to each other. A block can only be read from its beginning, so the places of the
/// entries in the last one are kept.
pub(crate) struct Finder<'a> {
    cursor: Cursor<'a>,
    blobs: &'a dyn Blobs,
    block: Option<Arc<Block>>,
    offsets: Vec<(EntryId, usize)>,
}

impl<'a> Finder<'a> {
    pub fn new(log: &'a EntryLog, blobs: &'a dyn Blobs) -> Self {
        Self { cursor: log.blocks.cursor(blobs), blobs, block: None, offsets: Vec::new() }
    }

    pub fn get(&mut self, id: EntryId) -> BlobResult<Option<BlockEntry<'_>>> {
        Ok(self.locate(id)?.and_then(|(block, offset)| block.entry_at(offset)))
    }

    /// The block of a live entry, and the entry's offset there.
    pub fn locate(&mut self, id: EntryId) -> BlobResult<Option<(&Arc<Block>, usize)>> {
        if !self.block.as_ref().is_some_and(|block| (block.first()..=block.last()).contains(&id)) {
            let Some(row) = self.cursor.find(id)? else { return Ok(None) };
            let block = self.block.insert(row.block.get(self.blobs)?);
            self.offsets.clear();
            self.offsets.extend(block.offsets());
        }
        let found = self.offsets.binary_search_by_key(&id, |(id, _)| *id).ok();
        Ok(self.block.as_ref().zip(found.map(|at| self.offsets[at].1)))
    }
}

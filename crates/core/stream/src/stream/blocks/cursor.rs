//! Finds the rows of blocks by the ids of their entries.

use std::sync::Arc;

use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::EntryId;

use super::Blocks;
use crate::stream::row::Row;
use crate::stream::section::{Section, Summary};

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

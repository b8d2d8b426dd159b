//! Finds the ranges of ids in which two streams may have different blocks, and replaces blocks anywhere in a stream.

use rivermark_commands::BlobResult;
use rivermark_types::EntryId;

use super::Blocks;
use crate::chunk_map::ChunkMap;
use crate::stream::blob::BlobContext;
use crate::stream::row::Row;
use crate::stream::section::{RowChange, Summary};

impl Blocks {
    /// Ascending ranges that do not overlap. A block outside them is the same in both, and no block crosses their ends. No blob is read.
    pub fn changed_ranges(&self, old: &Self) -> Vec<(EntryId, EntryId)> {
        let none = ChunkMap::default();
        let [old_summaries, new_summaries] =
            [old, self].map(|blocks| blocks.sections.as_ref().map_or(&none, |sections| &sections.summaries));
        let fingerprint = |summary: &Summary| summary.section.reference().fingerprint;
        let mut ranges = Vec::new();
        for (key, old, new) in new_summaries.changes_since(old_summaries) {
            if old.map(fingerprint) != new.map(fingerprint) {
                ranges.extend(old.into_iter().chain(new).map(|summary| (*key, summary.last)));
            }
        }
        ranges.extend(old.tail.iter().chain(&self.tail).map(|tail| (tail.first, tail.last)));
        ranges.sort_unstable();
        let mut joined: Vec<(EntryId, EntryId)> = Vec::new();
        for (first, last) in ranges {
            match joined.last_mut() {
                Some((_, end)) if first <= *end => *end = last.max(*end),
                _ => joined.push((first, last)),
            }
        }
        joined
    }

    /// Removes every block that has an entry, live or deleted, between two ids, or on both sides of them.
    pub fn clear(&mut self, from: EntryId, to: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        self.remove_between(from, to, context)?;
        self.remove_overlapping(from, to, context)
    }

    /// Adds a block in place of those that it overlaps.
    pub fn put(&mut self, row: Row, context: &BlobContext<'_>) -> BlobResult<()> {
        if let Some(tail) = self.tail.as_mut().filter(|tail| tail.first == row.first) {
            *tail = row;
            return Ok(());
        }
        self.remove_overlapping(row.first, row.last, context)?;
        if self.tail.as_ref().is_none_or(|tail| tail.last < row.first) {
            return self.push(row, context);
        }
        self.raise_next_key(&row, context)?;
        self.insert(row, context)
    }

    fn remove_overlapping(
        &mut self,
        from: EntryId,
        to: EntryId,
        context: &BlobContext<'_>,
    ) -> BlobResult<()> {
        loop {
            let next = self.cursor(context.blobs).first_in(from, EntryId::MAX)?;
            let Some(first) = next.map(|row| row.first).filter(|first| *first <= to) else { return Ok(()) };
            self.remove_block(first, context)?;
        }
    }

    /// The key of the section behind a new block may be that of a block that was removed.
    fn raise_next_key(&mut self, row: &Row, context: &BlobContext<'_>) -> BlobResult<()> {
        let next = self.sections.as_ref().and_then(|sections| sections.summaries.above(&row.first));
        let Some((key, summary)) = next.filter(|(key, _)| *key <= row.last).cloned() else { return Ok(()) };
        let first = summary.section.get(context.blobs)?.rows[0].first;
        self.remove_section(key);
        self.add_section(first, summary);
        Ok(())
    }

    /// For a block that overlaps no other, and comes before the tail.
    fn insert(&mut self, row: Row, context: &BlobContext<'_>) -> BlobResult<()> {
        let has_room = |summary: &Summary| summary.totals().blocks < context.section_blocks_max as u64;
        match self.sections.as_ref().and_then(|sections| sections.summaries.floor(&row.first)) {
            Some((key, summary)) if has_room(summary) => self.edit_section(*key, context, |rows| {
                let added = Some((row.totals(), row.block.id()));
                rows.insert(rows.partition_point(|other| other.first < row.first), row);
                RowChange { added, ..RowChange::default() }
            }),
            Some((key, summary)) if summary.last > row.first => {
                self.split_section(*key, row.first, context)?;
                self.insert(row, context)
            }
            _ => {
                self.add_section(row.first, Summary::new(row, context));
                Ok(())
            }
        }
    }

    /// Moves the blocks behind an id to a section of their own.
    fn split_section(&mut self, key: EntryId, id: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        let mut upper = Vec::new();
        self.edit_section(key, context, |rows| {
            upper = rows.split_off(rows.partition_point(|row| row.first < id)).into();
            RowChange { removed: upper.iter().map(Row::totals).sum(), added: None }
        })?;
        let mut upper = upper.into_iter();
        let Some(first) = upper.next() else { return Ok(()) };
        self.add_section(first.first, Summary::new(first, context));
        upper.try_for_each(|row| self.insert(row, context))
    }
}

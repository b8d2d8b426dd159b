//! A stream's entries: how they are added and deleted. `entries/reading.rs` reads them, and `entries/scores.rs` reads them
//! by the value of a field.
//!
//! Invariants: every block has a live entry; each of `indexes` has every live entry that has its field.

mod reading;
mod scores;

use std::sync::Arc;

use rivermark_commands::command::Settings;
use rivermark_commands::fields::Fields;
use rivermark_commands::query::Direction;
use rivermark_commands::{BlobResult, Blobs, NoBlobs};
use rivermark_types::EntryId;

pub(crate) use self::reading::{Finder, Span};
pub(crate) use self::scores::ScoreRead;
use crate::stream::blob::BlobContext;
use crate::stream::block::{Action, Block, BlockEntry};
use crate::stream::blocks::Blocks;
use crate::stream::field_index::FieldIndexes;
use crate::stream::row::Row;

/// The live entries of one stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryLog {
    /// Entries must be added and removed through the log, which keeps the indexes up to date.
    pub blocks: Blocks,
    indexes: FieldIndexes,
}

impl EntryLog {
    /// The number of live entries.
    pub fn length(&self) -> u64 {
        self.blocks.totals().live
    }

    pub fn block_count(&self) -> usize {
        self.blocks.totals().blocks as usize
    }

    /// The accounted size, wherever the blocks lie. Does not include the indexes.
    pub fn memory_bytes(&self) -> usize {
        self.blocks.totals().bytes as usize
    }

    pub fn last_live(&self) -> Option<EntryId> {
        self.blocks.tail().map(|tail| tail.last_live)
    }

    pub fn all_rows<'a>(&'a self, blobs: &'a dyn Blobs) -> impl Iterator<Item = BlobResult<Row>> + 'a {
        self.blocks.rows(EntryId::MIN, EntryId::MAX, Direction::Forward, blobs)
    }

    /// Appends an entry. Its id must be above every id ever appended.
    pub fn append(
        &mut self,
        id: EntryId,
        fields: &Fields,
        settings: &Settings,
        context: &BlobContext<'_>,
    ) -> BlobResult<()> {
        self.indexes.added(id, fields);
        let mut expected_bytes = 0;
        if let Some(tail) = self.blocks.tail_mut() {
            let next_bytes = |block: &Block| block.is_full_for(fields, settings).then(|| block.next_bytes());
            let next_bytes = match tail.block.fresh() {
                Some(block) => next_bytes(block),
                // A stream whose tail has gone cold is slow, and would not use the capacity.
                None => next_bytes(&*tail.block.get(context.blobs)?).map(|_| 0),
            };
            let Some(next_bytes) = next_bytes else {
                let block = tail.block.edit(context)?;
                block.push(id, fields);
                (tail.live, tail.bytes) = (block.live(), block.memory_bytes() as u32);
                (tail.last, tail.last_live) = (id, id);
                return Ok(());
            };
            expected_bytes = next_bytes;
            tail.block.note_use(context.blobs);
            // If a snapshot shares the block, sealing it would only cause a copy.
            if let Some(block) = tail.block.fresh_mut().and_then(Arc::get_mut) {
                block.seal();
            }
        }
        self.blocks.push(Row::new(Arc::new(Block::new(id, fields, expected_bytes)), context), context)
    }

    /// Deletes an entry; false if there is none with this id.
    pub fn delete(&mut self, id: EntryId, context: &BlobContext<'_>) -> BlobResult<bool> {
        let Some(row) = self.blocks.cursor(context.blobs).find(id)? else { return Ok(false) };
        let action = |entry: &BlockEntry<'_>| match entry.id.cmp(&id) {
            std::cmp::Ordering::Less => Action::Keep,
            std::cmp::Ordering::Equal => Action::Delete,
            std::cmp::Ordering::Greater => Action::Stop,
        };
        Ok(self.delete_from_block(row, context, action)? > 0)
    }

    /// Deletes the live entries of one block that `action` chooses, and returns how many they were.
    pub fn delete_from_block(
        &mut self,
        row: Row,
        context: &BlobContext<'_>,
        mut action: impl FnMut(&BlockEntry<'_>) -> Action,
    ) -> BlobResult<u32> {
        let deletion = row.block.get(context.blobs)?.choose(|entry| {
            let action = action(entry);
            if action == Action::Delete {
                self.indexes.removed(entry);
            }
            action
        });
        // The row shares the block, which would have to be copied.
        let (first, count) = (row.first, deletion.count());
        drop(row);
        if count > 0 {
            self.blocks.edit_row(first, context, |row| {
                row.live -= count;
                if let Some(first_live) = deletion.first_kept {
                    row.block.edit(context)?.delete(&deletion, context.zeroes_deleted.get());
                    (row.first_live, row.last_live) =
                        (first_live, deletion.last_kept.unwrap_or(row.last_live));
                }
                Ok(())
            })?;
        }
        Ok(count)
    }

    /// Removes a block without reading it. Call [`Self::sweep_indexes`] afterwards.
    pub fn remove_block(&mut self, row: &Row, context: &BlobContext<'_>) -> BlobResult<()> {
        if let Some(block) = row.block.fresh().filter(|_| !self.indexes.is_empty()) {
            block.iter().for_each(|entry| self.indexes.removed(&entry));
        }
        self.blocks.remove_block(row.first, context)
    }

    /// Must be called after blocks or sections were removed from the front without being read.
    pub fn sweep_indexes(&mut self) {
        if !self.indexes.is_empty() {
            self.indexes.sweep(self.blocks.first_live(), self.length());
        }
    }

    /// Removes the tombstones after `id`, so that entries can be appended there. `id` must not be below a live entry.
    pub fn drop_tombstones_after(&mut self, id: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        let Some(tail) = self.blocks.tail_mut().filter(|tail| tail.last > id) else { return Ok(()) };
        let block = tail.block.edit(context)?;
        block.truncate_after(id);
        (tail.last, tail.bytes) = (block.last(), block.memory_bytes() as u32);
        Ok(())
    }

    /// Removes all entries from an id on, and leaves no tombstones of them.
    pub fn truncate(&mut self, from: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        self.indexes = FieldIndexes::default();
        self.blocks.remove_between(from, EntryId::MAX, context)?;
        if let Some(tail) = self.blocks.tail().filter(|tail| tail.last_live >= from).cloned() {
            let action = |entry: &BlockEntry<'_>| if entry.id < from { Action::Keep } else { Action::Delete };
            self.delete_from_block(tail, context, action)?;
        }
        self.last_live().map_or(Ok(()), |last| self.drop_tombstones_after(last, context))
    }

    /// Puts entries before the first live one. Only the two blocks that meet are read.
    pub fn prepend(
        &mut self,
        mut front: Self,
        settings: &Settings,
        context: &BlobContext<'_>,
    ) -> BlobResult<()> {
        (self.indexes, front.indexes) = Default::default();
        // The first block may begin with tombstones of the entries that return.
        let first = self.all_rows(context.blobs).next().transpose()?;
        if let Some(row) = first {
            for entry in row.block.get(context.blobs)?.iter() {
                let fields = Fields::from_pairs(entry.fields().collect::<Vec<_>>());
                front.append(entry.id, &fields, settings, context)?;
            }
            self.blocks.remove_block(row.first, context)?;
        }
        self.blocks.prepend(front.blocks, context)
    }

    /// Adds a block from a snapshot, a dump or a backup; false if it does not follow the last one.
    pub fn restore_block(&mut self, mut block: Block, context: &BlobContext<'_>) -> BlobResult<bool> {
        if self.blocks.tail().is_some_and(|tail| tail.last >= block.first()) {
            return Ok(false);
        }
        if context.zeroes_deleted.get() {
            block.zero_deleted();
        }
        self.blocks.push(Row::new(Arc::new(block), context), context).map(|()| true)
    }

    /// Overwrites the values of the deleted entries in the block that may have this live one.
    pub fn zero_deleted(&mut self, id: EntryId, context: &BlobContext<'_>) -> BlobResult<()> {
        let Some(row) = self.blocks.cursor(context.blobs).find(id)? else { return Ok(()) };
        if !row.block.get(context.blobs)?.has_deleted_values() {
            return Ok(());
        }
        self.blocks.edit_row(row.first, context, |row| row.block.edit(context).map(Block::zero_deleted))
    }

    /// Gives all blobs new ids, and cuts the sections again. All must be fresh.
    pub fn renumber(&mut self, context: &BlobContext<'_>) -> BlobResult<()> {
        let former = std::mem::take(&mut self.blocks);
        for row in former.rows(EntryId::MIN, EntryId::MAX, Direction::Forward, &NoBlobs) {
            self.blocks.push(row?.renumbered(context)?, context)?;
        }
        Ok(())
    }

    /// Whether the invariants hold.
    pub fn is_valid(&self, blobs: &dyn Blobs) -> BlobResult<bool> {
        Ok(self.blocks.is_valid(blobs)? && self.indexes_are_valid(blobs)?)
    }
}

//! A stream's entries: blocks in order, each stored under the id of its first entry.
//!
//! Invariants: every block has a live entry; `length` and `bytes` are the sums over all blocks; each of
//! `indexes` agrees with the live entries.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rivermark_commands::command::Settings;
use rivermark_commands::fields::{Entries, EntriesBuilder, Fields};
use rivermark_commands::query::Direction;
use rivermark_types::{EntryId, Score};

use crate::chunk_map::ChunkMap;
use crate::stream::block::{Block, BlockEntry};
use crate::stream::field_index::{FieldIndex, FieldIndexes, InvalidTimes};

/// The live entries of one stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryLog {
    blocks: ChunkMap<EntryId, Arc<Block>>,
    length: u64,
    bytes: usize,
    indexes: FieldIndexes,
}

impl EntryLog {
    /// The number of live entries.
    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn block_count(&self) -> usize {
        self.blocks.len()
    }

    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.blocks.iter().map(|(_, block)| &**block)
    }

    /// Appends an entry. Its id must be above every id ever appended.
    pub fn append(&mut self, id: EntryId, fields: &Fields, settings: &Settings) {
        self.length += 1;
        self.indexes.added(id, fields);
        let mut expected_bytes = 0;
        if let Some(open) = self.blocks.last_mut() {
            if !open.is_full_for(fields, settings) {
                let before = open.memory_bytes();
                Arc::make_mut(open).push(id, fields);
                self.bytes += open.memory_bytes() - before;
                return;
            }
            expected_bytes = open.next_bytes();
            // If a snapshot shares the block, sealing it would only cause a copy.
            if let Some(open) = Arc::get_mut(open) {
                open.seal();
            }
        }
        self.add_block(Block::new(id, fields, expected_bytes));
    }

    /// Deletes an entry; false if there is none with this id.
    pub fn delete(&mut self, id: EntryId) -> bool {
        let Some((first, block)) = self.blocks.floor(&id) else { return false };
        let Some(entry) = block.find(id) else { return false };
        self.indexes.removed(&entry);
        let first = *first;
        if block.live() == 1 {
            self.remove_block(first);
        } else {
            let block = self.blocks.get_mut(&first).expect("the block was just found");
            Arc::make_mut(block).delete(id);
        }
        self.length -= 1;
        true
    }

    /// Removes the tombstones after `id`, so that entries can be appended there. `id` must not be below a live entry.
    pub fn drop_tombstones_after(&mut self, id: EntryId) {
        let Some(open) = self.blocks.last_mut().filter(|open| open.last() > id) else { return };
        let before = open.memory_bytes();
        Arc::make_mut(open).truncate_after(id);
        self.bytes -= before - open.memory_bytes();
    }

    pub fn contains(&self, id: EntryId) -> bool {
        self.block_of(id).is_some_and(|block| block.contains(id))
    }

    /// Copies the entry with this id to `out`; false if there is none.
    pub fn copy(&self, id: EntryId, out: &mut EntriesBuilder) -> bool {
        self.get(id).inspect(|entry| entry.copy_to(out)).is_some()
    }

    pub fn first(&self) -> Option<BlockEntry<'_>> {
        self.first_block().and_then(|block| block.iter().next())
    }

    pub fn last(&self) -> Option<BlockEntry<'_>> {
        self.blocks.last().and_then(|(_, block)| block.iter().last())
    }

    pub fn first_block(&self) -> Option<&Block> {
        self.blocks.first().map(|(_, block)| &**block)
    }

    /// Removes the first block and returns how many live entries it had.
    pub fn remove_first_block(&mut self) -> u32 {
        let Some((_, block)) = self.blocks.pop_first() else { return 0 };
        self.bytes -= block.memory_bytes();
        if !self.indexes.is_empty() {
            block.iter().for_each(|entry| self.indexes.removed(&entry));
        }
        self.length -= u64::from(block.live());
        block.live()
    }

    /// Deletes live entries from the front of the first block until `should_delete` returns false. It gets the entry's
    /// id and the stream's length before the deletion. Returns how many entries were deleted.
    pub fn delete_from_first_block(&mut self, mut should_delete: impl FnMut(EntryId, u64) -> bool) -> u32 {
        let mut length = self.length;
        let Some(block) = self.blocks.first_mut() else { return 0 };
        let count = Arc::make_mut(block).delete_front(|entry| {
            let gone = should_delete(entry.id, length);
            if gone {
                length -= 1;
                self.indexes.removed(entry);
            }
            gone
        });
        let emptied = block.live() == 0;
        self.length = length;
        if emptied {
            self.remove_first_block();
        }
        count
    }

    /// The first block that has an entry, live or deleted, at or after `id`.
    pub fn block_from(&self, id: EntryId) -> Option<&Block> {
        match self.block_of(id) {
            Some(block) if block.last() >= id => Some(block),
            _ => self.blocks.above(&id).map(|(_, block)| &**block),
        }
    }

    /// Deletes the listed entries that are live from one block, the one whose first id is `first`. `ids` must
    /// be sorted.
    pub fn delete_from_block(&mut self, first: EntryId, ids: &[EntryId]) {
        let Some(block) = self.blocks.get_mut(&first) else { return };
        let block = Arc::make_mut(block);
        let count = block.delete_listed(ids, |entry| self.indexes.removed(entry));
        let emptied = block.live() == 0;
        self.length -= u64::from(count);
        if emptied {
            self.remove_block(first);
        }
    }

    pub fn get(&self, id: EntryId) -> Option<BlockEntry<'_>> {
        self.block_of(id).and_then(|block| block.find(id))
    }

    /// Live entries with `start <= id <= end`, oldest first.
    pub fn range<'a>(
        &'a self,
        start: &'a EntryId,
        end: &'a EntryId,
    ) -> impl Iterator<Item = BlockEntry<'a>> + 'a {
        self.blocks_of(start, end)
            .flat_map(|block| block.iter())
            .filter(move |entry| entry.id >= *start)
            .take_while(move |entry| entry.id <= *end)
    }

    /// Copies at most `count` entries with `start <= id <= end`. Returns `None` if they take more than
    /// `bytes_max`.
    pub fn read(
        &self,
        start: EntryId,
        end: EntryId,
        count: u64,
        direction: Direction,
        bytes_max: usize,
    ) -> Option<Entries> {
        let mut out = EntriesBuilder::default();
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        match direction {
            Direction::Forward => {
                for entry in self.range(&start, &end).take(count) {
                    entry.copy_to(&mut out);
                    if out.bytes() > bytes_max {
                        return None;
                    }
                }
            }
            Direction::Backward => {
                let mut newest_first = Vec::new();
                for block in self.blocks_of(&start, &end).rev() {
                    newest_first.clear();
                    newest_first.extend(block.iter().filter(|entry| start <= entry.id && entry.id <= end));
                    let left = count - out.len();
                    newest_first.iter().rev().take(left).for_each(|entry| entry.copy_to(&mut out));
                    if out.bytes() > bytes_max {
                        return None;
                    }
                    if out.len() >= count {
                        break;
                    }
                }
            }
        }
        Some(out.finish())
    }

    /// Copies at most `count` entries whose `field` has one of the scores, ordered by
    /// score, then id. Returns `None` if they take more than `bytes_max`. Values that `only` rejects are skipped.
    pub fn read_by_score(
        &self,
        field: &[u8],
        scores: RangeInclusive<Score>,
        only: Option<fn(&[u8]) -> bool>,
        count: u64,
        bytes_max: usize,
    ) -> Option<Entries> {
        let all = || self.blocks().flat_map(|block| block.iter());
        let index = self.indexes.get(field, || FieldIndex::of(all(), field));
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut out = EntriesBuilder::default();
        let value = |id| self.get(id).and_then(|entry| entry.value(field));
        index.visit(*scores.start(), *scores.end(), |id| {
            let wanted = out.len() < count;
            if wanted && only.is_none_or(|only| value(id).is_some_and(only)) {
                let found = self.copy(id, &mut out);
                assert!(found, "an index holds live entries only");
            }
            wanted && out.bytes() <= bytes_max
        });
        (out.bytes() <= bytes_max).then(|| out.finish())
    }

    /// The index of a field, if a read has built it.
    pub fn index(&self, field: &[u8]) -> Option<Arc<FieldIndex>> {
        self.indexes.find(field)
    }

    pub fn invalid_times(&self) -> Option<InvalidTimes> {
        self.indexes.invalid_times()
    }

    /// Adopts an index that was built on an earlier copy. The cost is proportional to the blocks that have changed
    /// since, so it is skipped if they are most of the stream.
    pub fn adopt_index(&self, copy: &Self, field: &[u8]) {
        let (None, Some(index)) = (self.index(field), copy.index(field)) else { return };
        let (old, new) = (copy.blocks_not_in(self), self.blocks_not_in(copy));
        if old.len() + new.len() <= self.block_count() / 2 {
            self.indexes.get(field, || index.with_blocks_replaced(field, &old, &new));
        }
    }

    /// A shared block is copied before it is changed, so the same address means the same entries.
    fn blocks_not_in(&self, other: &Self) -> Vec<&Block> {
        let is_shared =
            |first, block| other.blocks.get(first).is_some_and(|theirs| Arc::ptr_eq(block, theirs));
        self.blocks
            .iter()
            .filter(|(first, block)| !is_shared(first, block))
            .map(|(_, block)| &**block)
            .collect()
    }

    /// Takes the indexes out. The next read would build them again.
    pub fn take_indexes(&self) -> FieldIndexes {
        self.indexes.take()
    }

    /// Puts back indexes that were taken from the same entries.
    pub fn put_indexes(&mut self, indexes: FieldIndexes) {
        self.indexes = indexes;
    }

    /// The number of live entries above `id`, counted only up to `enough`.
    pub fn count_after(&self, id: EntryId, enough: u64) -> u64 {
        let mut count = 0;
        for (_, block) in self.blocks.iter().rev() {
            if block.last() <= id || count >= enough {
                break;
            }
            count += if block.first() > id {
                u64::from(block.live())
            } else {
                block.iter().filter(|entry| entry.id > id).count() as u64
            };
        }
        count.min(enough)
    }

    /// Adds a block from a snapshot; false if it does not follow the last one.
    pub fn restore_block(&mut self, block: Block) -> bool {
        if self.blocks.last().is_some_and(|(_, last)| last.last() >= block.first()) {
            return false;
        }
        self.length += u64::from(block.live());
        self.add_block(block);
        true
    }

    pub fn index_bytes(&self) -> usize {
        self.indexes.memory_bytes()
    }

    /// Does not include the indexes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the invariants hold.
    pub fn is_valid(&self) -> bool {
        let live: u64 = self.blocks().map(|block| u64::from(block.live())).sum();
        let apart = self.blocks().zip(self.blocks().skip(1)).all(|(one, next)| one.last() < next.first());
        let keyed = self.blocks.iter().all(|(first, block)| *first == block.first() && block.is_valid());
        let indexed = self.indexes.are_valid(|| self.blocks().flat_map(|block| block.iter()));
        let bytes: usize = self.blocks().map(Block::memory_bytes).sum();
        (live, bytes) == (self.length, self.bytes) && apart && keyed && self.blocks.is_valid() && indexed
    }

    fn add_block(&mut self, block: Block) {
        self.bytes += block.memory_bytes();
        self.blocks.insert(block.first(), Arc::new(block));
    }

    fn remove_block(&mut self, first: EntryId) {
        self.bytes -= self.blocks.remove(&first).map_or(0, |block| block.memory_bytes());
    }

    fn block_of(&self, id: EntryId) -> Option<&Block> {
        self.blocks.floor(&id).map(|(_, block)| &**block)
    }

    /// Blocks that may hold ids from `start` to `end`.
    pub fn blocks_of<'a>(
        &'a self,
        start: &'a EntryId,
        end: &'a EntryId,
    ) -> impl DoubleEndedIterator<Item = &'a Block> + 'a {
        let from = self.blocks.floor(start).map_or(start, |(first, _)| first);
        self.blocks.range(from, end).map(|(_, block)| &**block)
    }
}

/// Looks up entries whose ids are close to each other. A block can only be read from its beginning, so the last one is kept
/// unpacked.
pub(crate) struct Finder<'a> {
    log: &'a EntryLog,
    unpacked: Vec<BlockEntry<'a>>,
}

impl<'a> Finder<'a> {
    pub fn new(log: &'a EntryLog) -> Self {
        Self { log, unpacked: Vec::new() }
    }

    pub fn get(&mut self, id: EntryId) -> Option<BlockEntry<'a>> {
        let edges = self.unpacked.first().zip(self.unpacked.last());
        if !edges.is_some_and(|(first, last)| (first.id..=last.id).contains(&id)) {
            self.unpacked.clear();
            self.unpacked.extend(self.log.block_of(id).filter(|block| id <= block.last())?.iter());
        }
        self.unpacked.binary_search_by_key(&id, |entry| entry.id).ok().map(|at| self.unpacked[at])
    }
}

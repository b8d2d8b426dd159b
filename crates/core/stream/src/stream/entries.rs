//! A stream's entries: how they are added, deleted and read, by id or by the value of a field.
//!
//! Invariants: every block has a live entry; each of `indexes` has every live entry that has its field.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rivermark_commands::command::Settings;
use rivermark_commands::fields::{Entries, EntriesBuilder, Fields};
use rivermark_commands::query::{Direction, ReadFrom, XInfoStreamFull, XRange};
use rivermark_commands::{BlobResult, Blobs, NoBlobs};
use rivermark_types::limits::FIELD_INDEX_ENTRIES_MIN;
use rivermark_types::{BlobRef, EntryId, Score};

use crate::stream::blob::BlobContext;
use crate::stream::block::{Action, Block, BlockEntry};
use crate::stream::blocks::{Blocks, Cursor};
use crate::stream::field_index::{FieldIndex, FieldIndexes, InvalidTimes, PLACE_BYTES};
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
                tail.live = block.live();
                tail.bytes = block.memory_bytes() as u32;
                tail.last = id;
                tail.last_live = id;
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
        let first = row.first;
        let count = deletion.count();
        drop(row);
        if count > 0 {
            self.blocks.edit_row(first, context, |row| {
                row.live -= count;
                if let Some(first_live) = deletion.first_kept {
                    row.block.edit(context)?.delete(&deletion, context.zeroes_deleted.get());
                    row.first_live = first_live;
                    row.last_live = deletion.last_kept.unwrap_or(row.last_live);
                }
                Ok(())
            })?;
        }
        Ok(count)
    }

    /// Removes a block without reading it. Call [`Self::sweep_indexes`] afterwards.
    pub fn remove_block(&mut self, row: &Row, context: &BlobContext<'_>) -> BlobResult<()> {
        if let Some(block) = row.block.fresh().filter(|_| !self.indexes.is_empty()) {
            for entry in block.iter() {
                self.indexes.removed(&entry);
            }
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
        tail.last = block.last();
        tail.bytes = block.memory_bytes() as u32;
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

/// Reads entries by their ids. A block is fetched only when an entry may be taken from it.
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

/// Reads entries in the order of the value of one field, with the help of [indexes](crate::stream::field_index).
impl EntryLog {
    /// Returns `None` if the entries take more than `bytes_max`.
    pub fn read_by_score(&self, read: &ScoreRead<'_>, blobs: &dyn Blobs) -> BlobResult<Option<Entries>> {
        // Building an index takes twice its size.
        let places_max = (blobs.index_bytes_max() / PLACE_BYTES as u64 / 2).max(FIELD_INDEX_ENTRIES_MIN);
        self.indexes.drop_larger_than(places_max);
        let index = match self.indexes.find(read.field) {
            Some(index) => Some(index),
            None => self.build_index(read.field, places_max, blobs)?.map(Arc::new),
        };
        match index {
            Some(index) => {
                self.indexes.keep(read.field, &index);
                self.copy_places(index.range(read.scores.clone()), read, blobs)
            }
            None => match self.scan(read, blobs)? {
                Some(places) => self.copy_places(places.into_iter(), read, blobs),
                None => Ok(None),
            },
        }
    }

    /// `None` if it would have more than `places_max` entries.
    fn build_index(
        &self,
        field: &[u8],
        places_max: u64,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<FieldIndex>> {
        let mut places = Vec::new();
        self.visit(Span::ALL, blobs, |entry| {
            places.extend(entry.value(field).map(|value| (Score::parse(value), entry.id)));
            places.len() as u64 <= places_max
        })?;
        Ok((places.len() as u64 <= places_max).then(|| FieldIndex::of(places)))
    }

    /// Finds the entries of a read without an index. `None` if they certainly take more than `bytes_max`.
    fn scan(
        &self,
        read: &ScoreRead<'_>,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<BTreeSet<(Score, EntryId)>>> {
        let mut places = BTreeSet::new();
        let mut bytes = 0;
        let is_unlimited = read.count >= self.length();
        self.visit(Span::ALL, blobs, |entry| {
            let score = entry
                .value(read.field)
                .and_then(|value| Score::parse(value).filter(|score| read.wants(value, *score)));
            if let Some(score) = score {
                places.insert((score, entry.id));
                if is_unlimited {
                    bytes += entry.fields().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                } else if places.len() as u64 > read.count {
                    places.pop_last();
                }
            }
            bytes <= read.bytes_max
        })?;
        Ok((bytes <= read.bytes_max).then_some(places))
    }

    /// Skips the places of entries that are gone, or whose id now belongs to another entry.
    fn copy_places(
        &self,
        places: impl Iterator<Item = (Score, EntryId)>,
        read: &ScoreRead<'_>,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Entries>> {
        let mut out = EntriesBuilder::default();
        let mut finder = Finder::new(self, blobs);
        let first = self.blocks.first_live().unwrap_or(EntryId::MAX);
        for (score, id) in places.filter(|(_, id)| *id >= first) {
            let is_wanted = |value: &[u8]| Score::parse(value) == Some(score) && read.wants(value, score);
            if let Some(entry) =
                finder.get(id)?.filter(|entry| entry.value(read.field).is_some_and(is_wanted))
            {
                entry.copy_to(&mut out);
            }
            if out.len() as u64 >= read.count || out.bytes() > read.bytes_max {
                break;
            }
        }
        Ok((out.bytes() <= read.bytes_max).then(|| out.finish()))
    }

    /// The index of a field, if a read has built it.
    pub fn index(&self, field: &[u8]) -> Option<Arc<FieldIndex>> {
        self.indexes.find(field)
    }

    pub fn invalid_times(&self) -> Option<InvalidTimes> {
        self.indexes.invalid_times()
    }

    /// Adopts an index that was built on an earlier copy. The cost is proportional to the blocks that have changed
    /// since, so it is skipped if they are most of the stream, or if a new one cannot be fetched.
    pub fn adopt_index(&self, copy: &Self, field: &[u8], blobs: &dyn Blobs) -> BlobResult<()> {
        let (None, Some(index)) = (self.index(field), copy.index(field)) else { return Ok(()) };
        let first = self.blocks.first_live();
        let mut old = rows_apart(&copy.blocks, &self.blocks, first, blobs)?;
        let mut new = rows_apart(&self.blocks, &copy.blocks, None, blobs)?;
        // Ids alone would not do: the key may now hold a stream whose blobs were numbered by another shard.
        let blocks = |rows: &[Row]| rows.iter().map(|row| row.block.reference()).collect::<BTreeSet<_>>();
        let old_blocks = blocks(&old);
        let new_blocks = blocks(&new);
        old.retain(|row| !new_blocks.contains(&row.block.reference()));
        new.retain(|row| !old_blocks.contains(&row.block.reference()));
        if old.len() + new.len() > self.block_count() / 2 {
            return Ok(());
        }
        let mut index = FieldIndex::clone(&index);
        for block in old.iter().filter_map(|row| row.block.get(blobs).ok()) {
            for entry in block.iter() {
                index.remove(field, &entry);
            }
        }
        for row in &new {
            for entry in row.block.get(blobs)?.iter() {
                index.add(entry.value(field), entry.id);
            }
        }
        index.sweep(first, self.length());
        self.indexes.keep(field, &Arc::new(index));
        Ok(())
    }

    /// Takes the indexes out. The next read would build them again.
    pub fn take_indexes(&self) -> FieldIndexes {
        self.indexes.take()
    }

    /// Puts back indexes that were taken from the same entries.
    pub fn put_indexes(&mut self, indexes: FieldIndexes) {
        self.indexes = indexes;
    }

    pub fn index_bytes(&self) -> usize {
        self.indexes.memory_bytes()
    }

    fn indexes_are_valid(&self, blobs: &dyn Blobs) -> BlobResult<bool> {
        let mut is_valid = true;
        for (field, index) in self.indexes.all() {
            is_valid &=
                self.build_index(&field, u64::MAX, blobs)?.is_some_and(|exact| index.includes(&exact));
        }
        Ok(is_valid)
    }
}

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

/// At most `count` entries whose `field` has one of the scores, ordered by score, then id.
pub(crate) struct ScoreRead<'a> {
    pub field: &'a [u8],
    pub scores: RangeInclusive<Score>,
    /// Values that this rejects are skipped.
    pub only: Option<fn(&[u8]) -> bool>,
    pub count: u64,
    pub bytes_max: usize,
}

impl ScoreRead<'_> {
    fn wants(&self, value: &[u8], score: Score) -> bool {
        self.scores.contains(&score) && self.only.is_none_or(|only| only(value))
    }
}

/// The tail, and the rows of the sections that `other` does not have and that do not end before `first`.
fn rows_apart(
    own: &Blocks,
    other: &Blocks,
    first: Option<EntryId>,
    blobs: &dyn Blobs,
) -> BlobResult<Vec<Row>> {
    let shared: BTreeSet<BlobRef> =
        other.summaries().map(|(_, summary)| summary.section.reference()).collect();
    let mut rows = Vec::from_iter(own.tail().cloned());
    for (_, summary) in own.summaries() {
        if !shared.contains(&summary.section.reference()) && Some(summary.last_live) >= first {
            rows.extend(summary.section.get(blobs)?.rows.iter().cloned());
        }
    }
    Ok(rows)
}

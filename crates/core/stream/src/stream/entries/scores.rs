//! Reads entries in the order of the value of one field, with the help of [indexes](crate::stream::field_index).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rivermark_commands::fields::{Entries, EntriesBuilder};
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::limits::FIELD_INDEX_ENTRIES_MIN;
use rivermark_types::{BlobRef, EntryId, Score};

use super::{EntryLog, Finder, Span};
use crate::stream::blocks::Blocks;
use crate::stream::field_index::{FieldIndex, FieldIndexes, InvalidTimes, PLACE_BYTES};
use crate::stream::row::Row;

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
        let (mut places, mut bytes) = (BTreeSet::new(), 0);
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
        let (mut out, mut finder) = (EntriesBuilder::default(), Finder::new(self, blobs));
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
        let (mut old, mut new) = (
            rows_apart(&copy.blocks, &self.blocks, first, blobs)?,
            rows_apart(&self.blocks, &copy.blocks, None, blobs)?,
        );
        // Ids alone would not do: the key may now hold a stream whose blobs were numbered by another shard.
        let blocks = |rows: &[Row]| rows.iter().map(|row| row.block.reference()).collect::<BTreeSet<_>>();
        let (old_blocks, new_blocks) = (blocks(&old), blocks(&new));
        old.retain(|row| !new_blocks.contains(&row.block.reference()));
        new.retain(|row| !old_blocks.contains(&row.block.reference()));
        if old.len() + new.len() > self.block_count() / 2 {
            return Ok(());
        }
        let mut index = FieldIndex::clone(&index);
        for block in old.iter().filter_map(|row| row.block.get(blobs).ok()) {
            block.iter().for_each(|entry| index.remove(field, &entry));
        }
        for row in &new {
            row.block.get(blobs)?.iter().for_each(|entry| index.add(entry.value(field), entry.id));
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

    pub(super) fn indexes_are_valid(&self, blobs: &dyn Blobs) -> BlobResult<bool> {
        let mut is_valid = true;
        for (field, index) in self.indexes.all() {
            is_valid &=
                self.build_index(&field, u64::MAX, blobs)?.is_some_and(|exact| index.includes(&exact));
        }
        Ok(is_valid)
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

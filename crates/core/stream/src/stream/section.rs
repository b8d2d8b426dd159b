//! A section lists the rows of consecutive blocks. It is a blob itself, so a long stream keeps only a summary of each
//! section in memory.
//!
//! Invariants: a section has a row; its id is above those of its blocks, so a cold section has only cold blocks.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use rivermark_commands::BlobResult;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::limits::SECTION_BLOCKS_MAX;
use rivermark_types::{BlobId, BlobRef, EntryId, SectionRef};

use crate::digest::Digest;
use crate::stream::blob::{Blob, BlobContext, Content};
use crate::stream::row::{Row, Totals};

/// A row in a section's blob is this many little-endian words. A fixed width is quick to decode, and compresses well.
const ROW_WORDS: usize = 11;
pub(crate) const ROW_BYTES: usize = ROW_WORDS * 8;
/// More than one block can have. The limit keeps the sums of a damaged snapshot from overflowing.
const BLOCK_SIZE_MAX: u64 = u32::MAX as u64;

#[derive(Clone, Debug)]
pub(crate) struct Section {
    pub rows: VecDeque<Row>,
    fingerprint: OnceLock<u64>,
}

/// What is known about a section without reading it.
#[derive(Clone, Debug)]
pub(crate) struct Summary {
    pub first_live: EntryId,
    pub last_live: EntryId,
    /// The id of the last entry, deleted or not.
    pub last: EntryId,
    /// The totals of the blocks alone.
    blocks: Totals,
    /// Bounds of the ids of the blocks. They never narrow.
    lowest: BlobId,
    highest: BlobId,
    pub section: Blob<Section>,
}

/// What an edit did to the rows of a section.
#[derive(Default)]
pub(crate) struct RowChange {
    pub removed: Totals,
    /// The totals and the id of the row that was added, or that replaced the removed one.
    pub added: Option<(Totals, BlobId)>,
}

impl Summary {
    pub fn new(row: Row, context: &BlobContext<'_>) -> Self {
        let Row { first_live, last_live, last, .. } = row;
        let blocks = row.totals();
        let id = row.block.id();
        let section = Section { rows: VecDeque::from([row]), fingerprint: OnceLock::new() };
        let section = Blob::new(Arc::new(section), context);
        Self { first_live, last_live, last, blocks, lowest: id, highest: id, section }
    }

    /// Includes the section itself among the fresh or the cold bytes.
    pub fn totals(&self) -> Totals {
        let mut totals = self.blocks;
        let own = self.blocks.blocks * ROW_BYTES as u64;
        *(if self.section.fresh().is_some() { &mut totals.fresh_bytes } else { &mut totals.cold_bytes }) +=
            own;
        totals
    }

    pub fn reference(&self) -> SectionRef {
        SectionRef { blob: self.section.reference(), lowest: self.lowest, highest: self.highest }
    }

    /// Bounds of the ids of its blocks.
    pub fn block_ids(&self) -> (BlobId, BlobId) {
        (self.lowest, self.highest)
    }

    fn may_list(&self, block: BlobId) -> bool {
        (self.lowest..=self.highest).contains(&block)
    }

    /// Changes the rows. The caller drops the summary if none is left.
    pub fn edit(
        &mut self,
        context: &BlobContext<'_>,
        change: impl FnOnce(&mut VecDeque<Row>) -> RowChange,
    ) -> BlobResult<()> {
        let RowChange { removed, added } = self.section.edit_with(context, |section| {
            let section = Arc::make_mut(section);
            section.fingerprint.take();
            change(&mut section.rows)
        })?;
        self.blocks -= removed;
        if let Some((totals, id)) = added {
            self.blocks += totals;
            self.lowest = self.lowest.min(id);
            self.highest = self.highest.max(id);
        }
        if let Some((first, last)) =
            self.section.fresh().and_then(|Section { rows, .. }| rows.front().zip(rows.back()))
        {
            self.first_live = first.first_live;
            self.last_live = last.last_live;
            self.last = last.last;
        }
        Ok(())
    }

    /// Makes the blobs up to an id cold.
    pub fn release(&mut self, upto: BlobId) {
        if self.section.id() <= upto {
            self.section.release(upto);
            self.blocks = Totals { fresh_bytes: 0, cold_bytes: self.blocks.bytes, ..self.blocks };
        } else if let Some(section) = self.section.fresh_mut() {
            let rows = &mut Arc::make_mut(section).rows;
            for row in rows.iter_mut() {
                row.block.release(upto);
            }
            self.blocks = rows.iter().map(Row::totals).sum();
        }
    }

    /// Whether it describes this section, and the section is in order.
    pub fn matches(&self, section: &Section) -> bool {
        let rows = &section.rows;
        let edges =
            rows.front().zip(rows.back()).map(|(first, last)| (first.first_live, last.last_live, last.last));
        edges == Some((self.first_live, self.last_live, self.last))
            && rows.iter().map(Row::totals).sum::<Totals>() == self.blocks
            && rows.iter().all(|row| self.may_list(row.block.id()))
            && self.highest < self.section.id()
    }
}

/// The form in a snapshot. A decoded summary is cold.
impl WireValue for Summary {
    fn encode(&self, out: &mut Vec<u8>) {
        for id in [self.first_live, self.last_live, self.last] {
            id.encode(out);
        }
        for count in
            [self.blocks.live, self.blocks.blocks, self.blocks.bytes, self.lowest.get(), self.highest.get()]
        {
            count.encode(out);
        }
        self.section.reference().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let ((first_live, last_live), last) = WireValue::decode(reader)?;
        let ((live, count), bytes): ((u64, u64), u64) = WireValue::decode(reader)?;
        let lowest = BlobId::new(u64::decode(reader)?);
        let highest = BlobId::new(u64::decode(reader)?);
        let section = Blob::cold(BlobRef::decode(reader)?);
        let is_valid = [first_live, last_live, last].is_sorted()
            && (1..=SECTION_BLOCKS_MAX as u64).contains(&count)
            && (count..=count * BLOCK_SIZE_MAX).contains(&live)
            && bytes <= count * BLOCK_SIZE_MAX
            && lowest <= highest
            && highest < section.id();
        let blocks = Totals { live, blocks: count, bytes, fresh_bytes: 0, cold_bytes: bytes };
        let summary = Self { first_live, last_live, last, blocks, lowest, highest, section };
        is_valid.then_some(summary).ok_or(DecodeError::Invalid("summary"))
    }
}

impl Content for Section {
    fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| {
            let mut digest = Digest::default();
            digest.update(&self.to_blob());
            digest.value()
        })
    }

    fn to_blob(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.rows.len() * ROW_BYTES);
        for row in &self.rows {
            let Row { first, last, first_live, last_live, live, bytes, block } = row;
            let BlobRef { id, fingerprint } = block.reference();
            // Differences are small, and so compress better than ids.
            let after_first = |id: &EntryId| [id.ms - first.ms, id.seq];
            let counts = u64::from(*live) << 32 | u64::from(*bytes);
            let ids =
                [[first.ms, first.seq], after_first(last), after_first(first_live), after_first(last_live)];
            for word in ids.into_iter().flatten().chain([counts, id.get(), fingerprint]) {
                out.extend_from_slice(&word.to_le_bytes());
            }
        }
        out.into()
    }

    fn from_blob(bytes: &Bytes) -> Option<Self> {
        let (rows @ [_, ..], []) = bytes.as_chunks::<ROW_BYTES>() else { return None };
        let decode = |row: &[u8; ROW_BYTES]| {
            let words: [u64; ROW_WORDS] = std::array::from_fn(|at| u64::from_le_bytes(row.as_chunks().0[at]));
            let after_first = |at: usize| EntryId::new(words[0].wrapping_add(words[at]), words[at + 1]);
            Row {
                first: EntryId::new(words[0], words[1]),
                last: after_first(2),
                first_live: after_first(4),
                last_live: after_first(6),
                live: (words[8] >> 32) as u32,
                bytes: words[8] as u32,
                block: Blob::cold(BlobRef { id: BlobId::new(words[9]), fingerprint: words[10] }),
            }
        };
        Some(Self { rows: rows.iter().map(decode).collect(), fingerprint: OnceLock::new() })
    }
}

/// The blocks that a section's blob lists.
pub(crate) fn blocks_of(section: &Bytes) -> Option<Vec<BlobRef>> {
    Section::from_blob(section).map(|section| section.rows.iter().map(|row| row.block.reference()).collect())
}

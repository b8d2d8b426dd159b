//! A row: what is known about a block without reading it.

use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use rivermark_commands::BlobResult;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::{BlobRef, EntryId};

use crate::stream::blob::{Blob, BlobContext};
use crate::stream::block::Block;

#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The ids of the block's first and last entries, deleted or not.
    pub first: EntryId,
    pub last: EntryId,
    pub first_live: EntryId,
    pub last_live: EntryId,
    pub live: u32,
    /// See [`Block::memory_bytes`].
    pub bytes: u32,
    pub block: Blob<Block>,
}

/// Sums over blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub live: u64,
    pub blocks: u64,
    /// The accounted size, which is the same on all replicas.
    pub bytes: u64,
    /// The memory that fresh blobs take.
    pub fresh_bytes: u64,
    pub cold_bytes: u64,
}

impl Row {
    pub fn new(block: Arc<Block>, context: &BlobContext<'_>) -> Self {
        let (first_live, last_live) = block.live_range();
        let first = block.first();
        let last = block.last();
        let live = block.live();
        let bytes = block.memory_bytes() as u32;
        Self { first, last, first_live, last_live, live, bytes, block: Blob::new(block, context) }
    }

    pub fn renumbered(self, context: &BlobContext<'_>) -> BlobResult<Self> {
        Ok(Self { block: Blob::new(self.block.get(context.blobs)?, context), ..self })
    }

    /// Whether it may have a live entry with `from <= id <= to`.
    pub fn overlaps(&self, from: EntryId, to: EntryId) -> bool {
        self.first_live <= to && from <= self.last_live
    }

    #[inline(always)]
    pub fn totals(&self) -> Totals {
        let bytes = u64::from(self.bytes);
        let (fresh_bytes, cold_bytes) =
            self.block.fresh().map_or((0, bytes), |block| (block.allocated_bytes() as u64, 0));
        Totals { live: self.live.into(), blocks: 1, bytes, fresh_bytes, cold_bytes }
    }

    /// Whether it describes this block.
    pub fn matches(&self, block: &Block) -> bool {
        (self.first, self.last, self.live) == (block.first(), block.last(), block.live())
            && (self.first_live, self.last_live) == block.live_range()
            && self.bytes as usize == block.memory_bytes()
    }
}

/// The form of a tail in a snapshot. A decoded row is cold.
impl WireValue for Row {
    fn encode(&self, out: &mut Vec<u8>) {
        for id in [self.first, self.last, self.first_live, self.last_live] {
            id.encode(out);
        }
        (self.live, self.bytes).encode(out);
        self.block.reference().encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let ((first, last), (first_live, last_live)) = WireValue::decode(reader)?;
        let (live, bytes) = WireValue::decode(reader)?;
        let block = Blob::cold(BlobRef::decode(reader)?);
        let is_valid = [first, first_live, last_live, last].is_sorted() && live > 0;
        is_valid
            .then_some(Self { first, last, first_live, last_live, live, bytes, block })
            .ok_or(DecodeError::Invalid("row"))
    }
}

impl AddAssign for Totals {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.live += other.live;
        self.blocks += other.blocks;
        self.bytes += other.bytes;
        self.fresh_bytes += other.fresh_bytes;
        self.cold_bytes += other.cold_bytes;
    }
}

impl SubAssign for Totals {
    fn sub_assign(&mut self, other: Self) {
        self.live -= other.live;
        self.blocks -= other.blocks;
        self.bytes -= other.bytes;
        self.fresh_bytes -= other.fresh_bytes;
        self.cold_bytes -= other.cold_bytes;
    }
}

impl std::iter::Sum for Totals {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |mut sum, one| {
            sum += one;
            sum
        })
    }
}

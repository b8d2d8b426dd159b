//! Builds a block, string by string, from entries that another server packed.

use rivermark_commands::varint::put_varint;
use rivermark_types::EntryId;

use super::{Block, DELETED, SAME_FIELDS};
use crate::stream::listpack;

/// A block under construction. Its input may be invalid: [`Self::finish`] checks it.
#[derive(Debug)]
pub(crate) struct BlockBuilder(Block);

impl BlockBuilder {
    /// A block whose first entry will have this id.
    pub fn new(first: EntryId) -> Self {
        Self(Block::empty(first, 0))
    }

    /// Begins an entry, whose strings follow: this many pairs, or only values if it has the first entry's fields.
    pub fn begin(&mut self, id: EntryId, is_deleted: bool, pairs: Option<u32>) {
        let Block { first, last, live, deleted, packed, .. } = &mut self.0;
        let count = if is_deleted { deleted } else { live };
        *count += 1;
        *last = id;
        packed.push(if is_deleted { DELETED } else { 0 } | if pairs.is_none() { SAME_FIELDS } else { 0 });
        put_varint(packed, id.ms.wrapping_sub(first.ms));
        put_varint(packed, if id.ms == first.ms { id.seq.wrapping_sub(first.seq) } else { id.seq });
        if let Some(pairs) = pairs {
            put_varint(packed, pairs.into());
        }
    }

    /// Adds a string to the entry begun last.
    pub fn text(&mut self, text: &[u8]) {
        put_varint(&mut self.0.packed, text.len() as u64);
        self.0.packed.extend_from_slice(text);
    }

    /// Live entries so far.
    pub fn live(&self) -> u32 {
        self.0.live
    }

    /// Returns the block, given its size as a listpack; `None` if its entries are out of order, or one lacks a string.
    pub fn finish(self, listpack_bytes: usize) -> Option<Block> {
        let Self(mut block) = self;
        let counters =
            listpack::integer_bytes(block.live.into()) + listpack::integer_bytes(block.deleted.into());
        block.listpack_bytes = u32::try_from(listpack_bytes).ok()?.saturating_sub(counters);
        block.is_valid().then_some(block)
    }
}

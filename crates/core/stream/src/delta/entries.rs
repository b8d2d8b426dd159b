//! The edits of a stream's blocks, a step at a time.

use std::collections::VecDeque;

use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::EntryId;

use super::edit::{Edit, EditWriter, StreamEdit};
use super::summary::add_to_span;
use crate::digest::Digest;
use crate::stream::blob::Content;
use crate::stream::blocks::Blocks;
use crate::stream::row::Row;

/// The ranges of ids in which blocks may differ, and that have no edits yet.
pub(super) struct BlockEdits {
    /// Empty unless the receiver has exactly these.
    old: Blocks,
    ranges: VecDeque<IdRange>,
    /// Every block that begins below this is done. `None` once a block has ended with the greatest id.
    next: Option<EntryId>,
}

struct IdRange {
    from: EntryId,
    to: EntryId,
    /// The fingerprint of the receiver's blocks that begin in the range, if that is all that is known of them.
    listed: Option<u64>,
}

impl BlockEdits {
    pub fn since(old: &Blocks, new: &Blocks) -> Self {
        let ranges = new.changed_ranges(old).into_iter().map(|(from, to)| IdRange { from, to, listed: None });
        Self { old: old.clone(), ranges: ranges.collect(), next: Some(EntryId::MIN) }
    }

    /// For a receiver that has these spans, or no blocks.
    pub fn from_spans(spans: &[(EntryId, u64)]) -> Self {
        let mut ranges = VecDeque::from([IdRange { from: EntryId::MIN, to: EntryId::MAX, listed: None }]);
        for (first, fingerprint) in spans {
            if let Some((before, to)) = ranges.back_mut().zip(first.predecessor()) {
                before.to = to;
            } else {
                ranges.clear();
            }
            ranges.push_back(IdRange { from: *first, to: EntryId::MAX, listed: Some(*fingerprint) });
        }
        Self { old: Blocks::default(), ranges, next: Some(EntryId::MIN) }
    }

    /// Writes edits until `out` has so many bytes. Returns whether all are written.
    pub fn write(
        &mut self,
        new: &Blocks,
        out: &mut EditWriter,
        bytes: usize,
        blobs: &dyn Blobs,
    ) -> BlobResult<bool> {
        let (mut old_rows, mut new_rows) = (self.old.cursor(blobs), new.cursor(blobs));
        while let Some((range, next)) = self.ranges.front_mut().zip(self.next) {
            if out.bytes.len() >= bytes {
                return Ok(false);
            }
            let (from, to) = (next.max(range.from), range.to);
            let begins_in_range = |row: &Row| row.first <= to;
            if from > to {
                self.ranges.pop_front();
                continue;
            }
            if let Some(listed) = range.listed.take() {
                let mut span = Digest::default();
                let mut at = Some(from);
                while let Some(row) =
                    at.map_or(Ok(None), |at| new_rows.first_in(at, EntryId::MAX))?.filter(begins_in_range)
                {
                    add_to_span(&mut span, &row);
                    at = row.last.successor();
                }
                if span.value() == listed {
                    self.ranges.pop_front();
                } else {
                    out.push(Edit::Stream(StreamEdit::ClearBlocks(from, to)));
                }
                continue;
            }
            let old = old_rows.first_in(from, EntryId::MAX)?.filter(begins_in_range);
            let Some(row) = new_rows.first_in(from, EntryId::MAX)?.filter(begins_in_range) else {
                if old.is_some() {
                    out.push(Edit::Stream(StreamEdit::ClearBlocks(from, to)));
                }
                self.ranges.pop_front();
                continue;
            };
            if let Some(before) = row.first.predecessor().filter(|before| *before >= from)
                && old.as_ref().is_some_and(|old| old.first < row.first)
            {
                out.push(Edit::Stream(StreamEdit::ClearBlocks(from, before)));
            }
            // Only a block that the receiver still has can grow.
            let old = if old.is_some() { old_rows.first_in(row.first, EntryId::MAX)? } else { None };
            if let Some(edit) = block_edit(old.filter(|old| old.first == row.first), &row, blobs)? {
                out.push(Edit::Stream(edit));
            }
            self.next = row.last.successor();
        }
        Ok(true)
    }
}

/// `old` begins with the same id as `new`.
fn block_edit(old: Option<Row>, new: &Row, blobs: &dyn Blobs) -> BlobResult<Option<StreamEdit>> {
    let fingerprint = old.as_ref().map(|old| old.block.reference().fingerprint);
    if fingerprint == Some(new.block.reference().fingerprint) {
        return Ok(None);
    }
    let block = new.block.get(blobs)?;
    let shorter = old.filter(|old| old.last < new.last).and_then(|old| old.block.get(blobs).ok());
    Ok(Some(match fingerprint.zip(shorter.and_then(|old| block.encode_growth(&old))) {
        Some((fingerprint, growth)) => StreamEdit::GrowBlock { first: new.first, fingerprint, growth },
        None => StreamEdit::Block(block.to_blob()),
    }))
}

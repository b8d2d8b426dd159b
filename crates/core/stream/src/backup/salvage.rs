//! Drops the entries that no replica can read, so that a backup can save the rest.

use rivermark_commands::{BlobLocation, BlobResult, Blobs};
use rivermark_types::{EntryId, StreamKey};

use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::account::End;
use crate::stream::blob::BlobContext;
use crate::stream::row::Row;

impl Machine {
    /// Reads every cold blob, and removes the entries of those that are missing, as XDEL would. Returns the gaps.
    ///
    /// # Errors
    /// A blob could be read only once.
    pub fn drop_missing_entries(&mut self, blobs: &dyn Blobs) -> BlobResult<Vec<BlobLocation>> {
        let mut gaps = Vec::new();
        let all = self.keyspace.iter().chain(self.cross_shard.streams());
        for (key, stream) in all {
            gaps.extend(gaps_of(key, stream, blobs));
        }
        self.change(self.last_stamp, blobs, |change, _| {
            let context = change.context;
            let mut result = Ok(());
            let has_gaps = |stream: &Stream| !missing(stream, blobs).is_empty();
            let mut salvage = |stream: &mut Stream| result = result.and(salvage(stream, context));
            for gap in gaps.chunk_by(|one, next| one.key == next.key).map(|same| &same[0]) {
                if let Some(stream) = &mut change.keyspace.get_mut(&gap.key) {
                    salvage(stream);
                }
            }
            change.cross_shard.change_blobs(has_gaps, salvage);
            result
        })?;
        Ok(gaps)
    }
}

/// A section or a block that cannot be read.
struct Missing {
    /// The section's key, or the block's first id.
    key: EntryId,
    is_section: bool,
    first: EntryId,
    last: EntryId,
}

fn gaps_of(key: &StreamKey, stream: &Stream, blobs: &dyn Blobs) -> impl Iterator<Item = BlobLocation> {
    missing(stream, blobs).into_iter().map(|Missing { first, last, .. }| BlobLocation {
        key: key.clone(),
        first,
        last,
    })
}

fn missing(stream: &Stream, blobs: &dyn Blobs) -> Vec<Missing> {
    let of_row = |row: &Row| {
        let missing =
            Missing { key: row.first, is_section: false, first: row.first_live, last: row.last_live };
        row.block.get(blobs).is_err().then_some(missing)
    };
    let blocks = &stream.entries.blocks;
    let mut found = Vec::new();
    for (key, summary) in blocks.summaries() {
        match summary.section.get(blobs) {
            Ok(section) => found.extend(section.rows.iter().filter_map(of_row)),
            Err(_) => found.push(Missing {
                key: *key,
                is_section: true,
                first: summary.first_live,
                last: summary.last_live,
            }),
        }
    }
    found.extend(blocks.tail().and_then(of_row));
    found
}

/// In order, so that a missing tail is replaced from a section that can be read.
fn salvage(stream: &mut Stream, context: &BlobContext<'_>) -> BlobResult<()> {
    for Missing { key, is_section, last, .. } in missing(stream, context.blobs) {
        stream.max_deleted_id = stream.max_deleted_id.max(last);
        if is_section {
            stream.entries.blocks.remove_section(key);
        } else {
            stream.entries.blocks.remove_block(key, context)?;
        }
    }
    let names: Vec<_> = stream.groups.keys().cloned().collect();
    names.iter().try_for_each(|name| stream.recount(name, End::Lost, context.blobs))
}

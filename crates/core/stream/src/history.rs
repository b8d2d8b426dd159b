//! The machine's side of history: which blobs it holds, which it needs, and what they contain.

use std::collections::BTreeSet;

use rivermark_commands::{BlobLocation, Blobs};
use rivermark_types::{BlobRef, StreamKey};

use crate::stream::Stream;
use crate::stream::blob::Blob;
use crate::stream::block::Block;

/// See [`crate::damage::locate_around`].
pub(crate) fn locate_around_in(
    key: &StreamKey,
    stream: &Stream,
    blob: BlobRef,
    others: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Option<BlobLocation> {
    let own = locate_in(key, stream, &BTreeSet::from([blob]), blobs).into_iter().next()?;
    let mut runs = locate_in(key, stream, others, blobs).into_iter();
    runs.find(|run| run.first <= own.first && own.last <= run.last).or(Some(own))
}

/// See [`rivermark_commands::Tiered::locate_all`].
pub(crate) fn locate_in(
    key: &StreamKey,
    stream: &Stream,
    wanted: &BTreeSet<BlobRef>,
    blobs: &dyn Blobs,
) -> Vec<BlobLocation> {
    let has_any = |lowest, highest| {
        wanted.range(BlobRef { id: lowest, fingerprint: 0 }..).next().is_some_and(|blob| blob.id <= highest)
    };
    let mut found: Vec<BlobLocation> = Vec::new();
    let mut follows = false;
    let mut visit =
        |is_wanted: bool, first, last| match (std::mem::replace(&mut follows, is_wanted), found.last_mut()) {
            (true, Some(previous)) if is_wanted => previous.last = last,
            _ => {
                if is_wanted {
                    found.push(BlobLocation { key: key.clone(), first, last });
                }
            }
        };
    // Blobs from different shards may have the same id. It is compared first, because a fresh blob would have to be hashed.
    let is_wanted =
        |block: &Blob<Block>| has_any(block.id(), block.id()) && wanted.contains(&block.reference());
    for (_, summary) in stream.entries.blocks.summaries() {
        let id = summary.section.id();
        let (lowest, highest) = summary.block_ids();
        let is_itself_wanted = has_any(id, id) && wanted.contains(&summary.section.reference());
        match (!is_itself_wanted && has_any(lowest, highest))
            .then(|| summary.section.get(blobs).ok())
            .flatten()
        {
            Some(section) => {
                for row in &section.rows {
                    visit(is_wanted(&row.block), row.first_live, row.last);
                }
            }
            None => visit(is_itself_wanted, summary.first_live, summary.last),
        }
    }
    if let Some(tail) = stream.entries.blocks.tail() {
        visit(is_wanted(&tail.block), tail.first_live, tail.last);
    }
    found
}

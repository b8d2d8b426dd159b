//! The machine's side of history: which blobs it holds, which it needs, and what they contain.

use std::io;

use rivermark_commands::{BlobLocation, Blobs, Footprint, FreshBlob};
use rivermark_types::{BlobId, BlobRef, Roots, StreamKey};

use crate::machine::Machine;
use crate::stream::Stream;
use crate::stream::row::Row;
use crate::usage::Usage;

/// How many streams one step of a release looks at.
const RELEASED_STREAMS_MAX: usize = 1024;

/// Each of these is described in [`rivermark_commands::StateMachine`].
impl Machine {
    pub(crate) fn measure_footprint(&self) -> Footprint {
        let (mut usage, has_history) = (self.keyspace.usage(), self.version.has_history());
        usage += self.cross_shard.inbox.streams().map(|(_, stream)| Usage::of(stream)).sum();
        Footprint {
            stored: self.memory_bytes() as u64,
            fresh: if has_history { usage.fresh_bytes } else { 0 },
            cold: usage.cold_bytes,
            garbage: self.keyspace.garbage(),
            has_history,
        }
    }

    pub(crate) fn visit_fresh(&self, take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        let mut streams = self.streams_with_history().filter(|(_, stream)| has_fresh(stream));
        streams.try_for_each(|(_, stream)| stream.entries.blocks.fresh_blobs(take))
    }

    pub(crate) fn release(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        if !self.version.has_history() {
            return None;
        }
        let release = |stream: &mut Stream| stream.entries.blocks.release(upto);
        if from.is_none() {
            self.cross_shard.change_blobs(has_fresh, release);
        }
        self.keyspace.change_blobs(from, RELEASED_STREAMS_MAX, has_fresh, release)
    }

    pub(crate) fn collect_roots(&self) -> Roots {
        let mut roots = Roots { last_id: self.last_shared_blob(), ..Roots::default() };
        for (_, stream) in self.streams_with_history() {
            let blocks = &stream.entries.blocks;
            roots.tails.extend(blocks.tail().map(|tail| tail.block.reference()));
            roots.sections.extend(blocks.summaries().map(|(_, summary)| summary.reference()));
        }
        roots
    }

    /// Without history, the ids mean nothing to the host.
    pub(crate) fn last_shared_blob(&self) -> BlobId {
        if self.version.has_history() { self.last_blob } else { BlobId::default() }
    }

    pub(crate) fn locate_blob(&self, blob: BlobRef, blobs: &dyn Blobs) -> Option<BlobLocation> {
        self.streams_with_history().find_map(|(key, stream)| locate_in(key, stream, blob, blobs))
    }

    fn streams_with_history(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        let all = self.keyspace.iter().chain(self.cross_shard.streams());
        all.take(if self.version.has_history() { usize::MAX } else { 0 })
    }
}

pub(crate) fn locate_in(
    key: &StreamKey,
    stream: &Stream,
    blob: BlobRef,
    blobs: &dyn Blobs,
) -> Option<BlobLocation> {
    let of_row = |row: &Row| (row.block.id() == blob.id).then_some((row.first_live, row.last));
    let blocks = &stream.entries.blocks;
    let in_sections = || {
        blocks.summaries().find_map(|(_, summary)| match summary.section.id() == blob.id {
            true => Some((summary.first_live, summary.last)),
            false if summary.may_list(blob.id) => {
                summary.section.get(blobs).ok()?.rows.iter().find_map(of_row)
            }
            false => None,
        })
    };
    let (first, last) = blocks.tail().and_then(of_row).or_else(in_sections)?;
    Some(BlobLocation { key: key.clone(), first, last })
}

fn has_fresh(stream: &Stream) -> bool {
    stream.entries.blocks.totals().fresh_bytes > 0
}

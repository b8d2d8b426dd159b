//! Lists the blobs that a machine needs. Each section is read once, and memory does not grow with the size of the history.

mod runs;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, Roots, SectionRef};

use self::runs::Runs;
use crate::shard::ShardHistory;

/// The blocks that a section lists; `None` if the blob is no section.
pub type BlocksOf = fn(&Bytes) -> Option<Vec<BlobRef>>;

/// Lists the roots first, so that the caller can fetch missing sections before they are read. Then it lists their blocks, in
/// the order of ids.
pub struct Marker {
    /// The roots not listed yet, highest first.
    roots: Vec<BlobRef>,
    blocks: SortedBlobs,
}

impl Marker {
    /// Leaves out the blobs up to `after`, and those of provisional streams.
    pub fn new(roots: Roots, after: BlobId, blocks_of: BlocksOf) -> Self {
        let Roots { tails: mut roots, mut sections, .. } = roots;
        roots.extend(sections.iter().map(|section| section.blob));
        roots.retain(|blob| blob.id > after);
        roots.sort_unstable_by(|one, other| other.cmp(one));
        roots.dedup();
        sections.retain(|section| section.highest > after);
        let listed = BlobRef { id: after, fingerprint: u64::MAX };
        Self { roots, blocks: SortedBlobs { listed, ..SortedBlobs::new(Vec::new(), sections, blocks_of) } }
    }

    /// The sections whose blocks could not be listed.
    pub fn unreadable_sections(&self) -> impl Iterator<Item = BlobRef> {
        self.unreadable().iter().map(|section| section.blob)
    }

    pub(crate) fn unreadable(&self) -> &[SectionRef] {
        &self.blocks.unreadable
    }

    /// The next blobs, sorted; `None` after the last.
    pub fn next_window(&mut self, history: &ShardHistory) -> Option<Vec<BlobRef>> {
        let size = history.shared.options.window_blobs.max(1);
        let window: Vec<_> = match self.roots.len() {
            0 => std::iter::from_fn(|| self.blocks.next(history)).take(size).collect(),
            left => self.roots.drain(left.saturating_sub(size)..).rev().collect(),
        };
        (!window.is_empty()).then_some(window)
    }
}

/// Some blobs, and the blocks of some sections, in order and each once.
///
/// Streams that grew side by side have sections that all overlap, so this is an external sort.
pub(crate) struct SortedBlobs {
    /// The blobs not listed yet, highest first.
    others: Vec<BlobRef>,
    /// Ordered by their lowest block.
    sections: Vec<SectionRef>,
    /// How many of them have been read.
    read: usize,
    blocks_of: BlocksOf,
    /// The blocks of those sections that are not listed yet are here, or in `runs`.
    pending: BinaryHeap<Reverse<BlobRef>>,
    runs: Runs,
    listed: BlobRef,
    /// Sections that could not be read. Any blob in their range may be needed.
    pub unreadable: Vec<SectionRef>,
}

impl SortedBlobs {
    pub fn new(mut others: Vec<BlobRef>, mut sections: Vec<SectionRef>, blocks_of: BlocksOf) -> Self {
        others.sort_unstable_by(|one, other| other.cmp(one));
        sections.sort_unstable_by_key(|section| (section.lowest, section.blob));
        sections.dedup();
        Self {
            others,
            sections,
            read: 0,
            blocks_of,
            pending: Default::default(),
            runs: Default::default(),
            listed: Default::default(),
            unreadable: Default::default(),
        }
    }

    pub fn next(&mut self, history: &ShardHistory) -> Option<BlobRef> {
        loop {
            let pending = self.pending.peek().map(|Reverse(blob)| *blob);
            let lowest = [pending, self.runs.peek(), self.others.last().copied()].into_iter().flatten().min();
            let unread = self.sections.get(self.read).copied();
            if let Some(section) =
                unread.filter(|section| lowest.is_none_or(|blob| section.lowest <= blob.id))
            {
                self.read_section(section, history);
                continue;
            }
            if lowest == pending {
                self.pending.pop();
            } else if lowest == self.others.last().copied() {
                self.others.pop();
            } else if self.runs.pop().is_none() {
                self.read = 0;
                self.pending = BinaryHeap::new();
                self.runs = Runs::disabled();
            }
            if lowest? > self.listed {
                self.listed = lowest?;
                return lowest;
            }
        }
    }

    fn read_section(&mut self, section: SectionRef, history: &ShardHistory) {
        self.read += 1;
        match history.read_past_cache(section.blob).as_ref().and_then(self.blocks_of) {
            Some(blocks) => {
                self.pending.extend(blocks.into_iter().filter(|blob| *blob > self.listed).map(Reverse))
            }
            None => self.unreadable.push(section),
        }
        if self.pending.len() >= history.shared.options.window_blobs && self.runs.is_enabled() {
            let mut run: Vec<_> = self.pending.drain().map(|Reverse(blob)| blob).collect();
            run.sort_unstable();
            if self.runs.push(&run, history).is_none() {
                self.pending.extend(run.into_iter().map(Reverse));
            }
        }
    }
}

//! Lists the blobs that a machine needs, a window at a time, so that memory does not grow with the size of the history.

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, Roots, SectionRef};

use crate::shard::ShardHistory;

/// The blocks that a section lists; `None` if the blob is no section.
pub type BlocksOf = fn(&Bytes) -> Option<Vec<BlobRef>>;

/// Lists the roots first, so that the caller can fetch missing sections before they are read. Then it lists their blocks, in
/// the order of ids.
pub struct Marker {
    /// Those not listed yet, highest first.
    roots: Vec<BlobRef>,
    /// Those with blocks that are not listed yet, ordered by their lowest.
    sections: Vec<SectionRef>,
    /// Blocks up to this id are listed.
    listed: BlobId,
    blocks_of: BlocksOf,
    /// Sections that could not be read. Any blob in their range may be needed.
    pub(crate) unreadable: Vec<SectionRef>,
}

impl Marker {
    /// Leaves out the blobs up to `after`.
    pub fn new(roots: Roots, after: BlobId, blocks_of: BlocksOf) -> Self {
        let Roots { tails: mut roots, mut sections, .. } = roots;
        roots.extend(sections.iter().map(|section| section.blob));
        roots.retain(|blob| blob.id > after);
        roots.sort_unstable_by(|one, other| other.cmp(one));
        roots.dedup();
        sections.retain(|section| section.highest > after);
        sections.sort_unstable_by_key(|section| (section.lowest, section.blob));
        sections.dedup();
        Self { roots, sections, listed: after, blocks_of, unreadable: Vec::new() }
    }

    /// The sections whose blocks could not be listed.
    pub fn unreadable_sections(&self) -> impl Iterator<Item = BlobRef> {
        self.unreadable.iter().map(|section| section.blob)
    }

    /// The next blobs, sorted; `None` after the last.
    pub fn next_window(&mut self, history: &ShardHistory) -> Option<Vec<BlobRef>> {
        let window = history.shared.options.window_blobs.max(1);
        if !self.roots.is_empty() {
            return Some(self.roots.drain(self.roots.len().saturating_sub(window)..).rev().collect());
        }
        self.sections.first()?;
        let (mut blocks, mut end) = (Vec::new(), BlobId::new(u64::MAX));
        for section in &self.sections {
            if section.lowest > end {
                break;
            }
            match history.read_past_cache(section.blob).as_ref().and_then(self.blocks_of) {
                Some(listed) => {
                    blocks.extend(listed.into_iter().filter(|blob| self.listed < blob.id && blob.id <= end))
                }
                None => self.unreadable.push(*section),
            }
            if blocks.len() >= 2 * window {
                end = blocks.select_nth_unstable(window - 1).1.id;
                blocks.retain(|blob| blob.id <= end);
            }
        }
        self.listed = end;
        self.unreadable.sort_unstable_by_key(|section| section.blob);
        let is_unreadable = |section: &SectionRef| {
            self.unreadable.binary_search_by_key(&section.blob, |other| other.blob).is_ok()
        };
        self.sections.retain(|section| section.highest > end && !is_unreadable(section));
        blocks.sort_unstable();
        blocks.dedup();
        Some(blocks)
    }
}

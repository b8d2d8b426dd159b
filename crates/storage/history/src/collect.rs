//! Garbage collection: removes the files that a snapshot does not need, and rewrites those that it needs only in part.
//!
//! A full collection reads all sections. An incremental one reads only those that differ from the last snapshot's, so its cost follows
//! what was added and removed. It may miss garbage, such as that in files which were merged meanwhile, but never takes a live blob for
//! dead.

mod difference;
mod liveness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivermark_store::StoreError;
use rivermark_types::{BlobId, BlobRef, Roots};

use self::difference::Difference;
use self::liveness::Liveness;
use crate::file::{FileKey, HistoryFile};
use crate::file_set::FileSet;
use crate::mark::{BlocksOf, Marker, SortedBlobs};
use crate::shard::{ShardHistory, covering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The collection is full if the collector cannot build on the last one.
    Incremental,
    Full,
}

/// How much of a file must be dead for it to be rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    Half,
    Tenth,
    /// Any blob. This reads the header of every frame.
    Any,
}

pub struct Collection {
    /// The roots of a durable snapshot, which is not older than that of the collector's last collection.
    pub roots: Roots,
    pub extent: Extent,
    pub threshold: Threshold,
    /// Whether there is space for rewriting a file that another shard has too, which frees nothing by itself.
    pub may_grow: Box<dyn Fn() -> bool + Send>,
}

/// Collects the garbage of one replica. Only one collection or merge of a shard may run at a time.
pub struct Collector {
    history: Arc<ShardHistory>,
    blocks_of: BlocksOf,
    /// The roots of the last collection, sorted. All their sections are still in files.
    previous: Option<Roots>,
    /// The files that have dead blobs. All others count as live.
    marks: BTreeMap<FileKey, Liveness>,
}

/// The files in which blobs were marked dead, or may have been.
type Touched = BTreeSet<FileKey>;

impl Collector {
    pub fn new(history: Arc<ShardHistory>, blocks_of: BlocksOf) -> Self {
        Self { history, blocks_of, previous: None, marks: BTreeMap::new() }
    }

    /// Takes the place of a collection if there is no new garbage, so that the next one need not look at what was added.
    pub fn skip(&mut self, roots: Roots) {
        if self.previous.as_ref().is_none_or(|previous| previous.last_attach != roots.last_attach) {
            self.marks.clear();
        }
        self.previous = Some(difference::sorted(roots));
    }

    /// The collection ends early once `goes_on` returns false. If that happens before files are borrowed, it leaves those alone. Returns whether
    /// it got to the end.
    ///
    /// # Errors
    /// A file cannot be written or removed. Nothing is lost.
    pub fn collect(
        &mut self,
        collection: Collection,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        let Collection { roots, extent, threshold, may_grow } = collection;
        let roots = difference::sorted(roots);
        let previous = self.previous.take().filter(|previous| {
            extent == Extent::Incremental
                && previous.last_attach == roots.last_attach
                && !self.history.has_damaged_files()
        });
        let touched = previous.and_then(|previous| self.mark_difference(&previous, &roots, goes_on));
        let touched = touched.or_else(|| self.mark_all(&roots, goes_on));
        let Some(touched) = touched.filter(|_| goes_on()) else {
            self.marks.clear();
            return Ok(false);
        };
        self.previous = Some(roots);
        self.sweep(touched, threshold, &may_grow, goes_on)?;
        Ok(goes_on())
    }

    /// `None` if it is called off.
    fn mark_all(&mut self, roots: &Roots, goes_on: &dyn Fn() -> bool) -> Option<Touched> {
        let files = self.history.files();
        let mut marker = Marker::new(roots.clone(), BlobId::default(), self.blocks_of);
        self.marks.clear();
        let touched = self.mark_dead_between(&files, BlobId::default(), roots.last_id);
        while let Some(blobs) = marker.next_window(&self.history) {
            if !goes_on() {
                return None;
            }
            for absent in self.mark_live(&files, &blobs) {
                // A damaged file may hide the blob.
                let damaged =
                    files.overlapping(absent.id, absent.id).into_iter().filter(|file| file.is_damaged());
                for file in damaged {
                    self.marks.remove(&file.key());
                }
            }
        }
        for section in marker.unreadable() {
            for file in &files.overlapping(section.lowest, section.highest) {
                self.marks.remove(&file.key());
            }
        }
        Some(touched)
    }

    /// `None` if it is called off, or meets damage.
    fn mark_difference(
        &mut self,
        previous: &Roots,
        roots: &Roots,
        goes_on: &dyn Fn() -> bool,
    ) -> Option<Touched> {
        let history = Arc::clone(&self.history);
        let files = self.history.files();
        let Difference { removed, current } = Difference::between(previous, roots);
        let [mut candidates, mut live] = [removed, current].map(|Roots { mut tails, sections, .. }| {
            tails.extend(sections.iter().map(|section| section.blob));
            SortedBlobs::new(tails, sections, self.blocks_of)
        });
        let mut live_blobs = std::iter::from_fn(|| live.next(&history)).peekable();
        let mut touched = self.mark_dead_between(&files, previous.last_id, roots.last_id);
        let mut dead = std::iter::from_fn(|| candidates.next(&history)).filter(|blob| {
            while live_blobs.next_if(|live| live < blob).is_some() {}
            live_blobs.peek() != Some(blob)
        });
        let size = history.shared.options.window_blobs.max(1);
        while let window @ [_, ..] = &Vec::from_iter(dead.by_ref().take(size))[..] {
            if !goes_on() {
                return None;
            }
            for file in covering(&files, window).into_iter().filter(|file| !file.is_borrowed()) {
                history.list_in(file, window, &mut vec![false; window.len()], |open, position, entry| {
                    touched.insert(file.key());
                    self.marks
                        .entry(file.key())
                        .or_insert_with(|| Liveness::all(open))
                        .set(open, position, entry, false)
                });
            }
        }
        let mut added = live_blobs.filter(|blob| blob.id > previous.last_id);
        while let window @ [_, ..] = &Vec::from_iter(added.by_ref().take(size))[..] {
            if !goes_on() || !self.mark_live(&files, window).is_empty() {
                return None;
            }
        }
        (live.unreadable.is_empty() && !history.has_damaged_files()).then_some(touched)
    }

    /// Marks the blobs as dead whose ids are above `after`, and not above `last`. A snapshot says nothing about later ones.
    fn mark_dead_between(&mut self, files: &FileSet, after: BlobId, last: BlobId) -> Touched {
        let mut files = files.overlapping(BlobId::new(after.get() + 1), last);
        files.retain(|file| !file.is_borrowed());
        for file in &files {
            if after < file.name.first && file.name.last <= last {
                self.marks.insert(file.key(), Liveness::default());
                continue;
            }
            let read = || self.history.open(file).and_then(|open| Ok((open.entries()?, open)));
            let Some((entries, open)) = self.history.guarded(file, read) else { continue };
            let liveness = self.marks.entry(file.key()).or_insert_with(|| Liveness::all(&open));
            for (position, entry) in entries.into_iter().enumerate() {
                if after < entry.blob.id && entry.blob.id <= last {
                    liveness.set(&open, position, entry, false);
                }
            }
        }
        files.iter().map(|file| file.key()).collect()
    }

    /// A blob that is in several files is live in one: the newest that is intact and durable. Returns those that are in none.
    fn mark_live(&mut self, files: &FileSet, blobs: &[BlobRef]) -> Vec<BlobRef> {
        let mut files = covering(files, blobs);
        let mut is_found = vec![false; blobs.len()];
        files.retain(|file| !file.is_borrowed());
        files.sort_by_key(|file| file.is_damaged());
        for file in files {
            let mut liveness = self.marks.get_mut(&file.key());
            self.history.list_in(file, blobs, &mut is_found, |open, position, entry| {
                liveness.as_mut().is_none_or(|liveness| liveness.set(open, position, entry, true))
            });
        }
        blobs.iter().zip(is_found).filter(|(_, is_found)| !is_found).map(|(blob, _)| *blob).collect()
    }

    fn sweep(
        &mut self,
        touched: Touched,
        threshold: Threshold,
        may_grow: &dyn Fn() -> bool,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<(), StoreError> {
        let history = &self.history;
        // Removing comes first, because it makes room for the rest.
        let (dead, partly_live): (Vec<_>, Vec<_>) =
            touched.into_iter().partition(|key| self.marks.get(key).is_some_and(Liveness::is_empty));
        for key in dead.iter().take_while(|_| goes_on()) {
            if let Some(file) = history.files().get(key).cloned() {
                history.evict(&file, |_| false);
            }
        }
        history.retire(dead);
        history.remove_retired()?;
        for key in partly_live.iter().take_while(|_| goes_on()) {
            let (Some(file), Some(liveness)) = (history.files().get(key).cloned(), self.marks.get(key))
            else {
                continue;
            };
            if self.is_worth_rewriting(&file, liveness, threshold) && (!file.is_shared() || may_grow()) {
                history.rewrite(&[file], |position| liveness.has(position))?;
                history.remove_retired()?;
            }
        }
        let files = history.files();
        self.marks.retain(|key, liveness| liveness.dead_bytes() > 0 && files.get(key).is_some());
        Ok(())
    }

    fn is_worth_rewriting(&self, file: &HistoryFile, liveness: &Liveness, threshold: Threshold) -> bool {
        let has_unlisted_blobs =
            || self.history.guarded(file, || self.history.open(file)?.has_unlisted_blobs());
        file.is_damaged()
            || match threshold {
                Threshold::Half => liveness.dead_bytes() * 2 >= liveness.all_bytes,
                Threshold::Tenth => liveness.dead_bytes() * 10 >= liveness.all_bytes,
                Threshold::Any => liveness.dead_bytes() > 0 || has_unlisted_blobs() == Some(true),
            }
    }
}

//! The interface between a state machine and the history files that hold a part of its entries.

use std::any::Any;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, Roots, StreamKey};

use crate::blobs::{BlobLocation, BlobResult, Blobs, Footprint, FreshBlob};
use crate::command::Amend;
use crate::preflight::{InFlight, PrefetchPlan, Substitute, Unreadable};

/// The defaults are those of a machine that keeps everything in memory.
pub trait Tiered {
    /// What a leader must read before it proposes a payload behind others. It does not block. The summary is set by this call.
    fn plan_prefetch(&self, _next: &mut InFlight, _earlier: &[InFlight], _blobs: &dyn Blobs) -> PrefetchPlan {
        PrefetchPlan::Blobs(Vec::new())
    }

    /// Tries a payload on a copy, behind others. `None` if it can be proposed as it is.
    ///
    /// # Errors
    /// The payload needs a blob that is missing, and not known to be unreadable.
    fn dry_run(
        &self,
        _payload: &Bytes,
        _earlier: &[InFlight],
        _unreadable: &Unreadable,
        _blobs: &dyn Blobs,
    ) -> BlobResult<Option<Substitute>> {
        Ok(None)
    }

    /// The amendment that lets the log entry at `index`, which is the next one, do without a blob. It gives up the lost neighbours
    /// of that blob too. `None` if there is no such amendment yet.
    fn plan_amendment(
        &self,
        _index: u64,
        _blob: BlobRef,
        _lost: &BTreeSet<BlobRef>,
        _blobs: &dyn Blobs,
    ) -> Option<Amend> {
        None
    }

    /// Whether a payload, from the amended one on, may be replayed without those entries although it was once applied with them.
    /// That must change no other stream, and nothing that another shard has seen.
    fn is_safe_to_replay(&self, _amendment: &Amend, _payload: &Bytes) -> bool {
        false
    }

    /// Removes the entries that a committed amendment gives up. Must be called just before the amended log entry is applied.
    ///
    /// # Errors
    /// A blob is missing, and the machine must be dropped.
    fn amend(&mut self, _amendment: &Amend, _blobs: &dyn Blobs) -> BlobResult<()> {
        Ok(())
    }

    fn footprint(&self) -> Footprint {
        Footprint::default()
    }

    /// The id that was issued last.
    fn last_blob(&self) -> BlobId {
        BlobId::default()
    }

    /// Passes every fresh blob to `take`, stream by stream. A blob that streams share is passed once for each.
    ///
    /// # Errors
    /// The first of `take`.
    fn fresh_blobs(&self, _take: &mut dyn FnMut(FreshBlob) -> io::Result<()>) -> io::Result<()> {
        Ok(())
    }

    /// Drops fresh blobs up to an id, which the host must have written out. It takes a short time: if there may be more, it
    /// returns the key to continue from. It does nothing if the machine has attached a slot image since that id was its last.
    fn release_blobs(&mut self, _upto: BlobId, _from: Option<&StreamKey>) -> Option<StreamKey> {
        None
    }

    fn roots(&self) -> Roots {
        Roots::default()
    }

    /// Finds the entries that a blob holds. `None` if the machine does not need the blob.
    fn locate(&self, blob: BlobRef, blobs: &dyn Blobs) -> Option<BlobLocation> {
        self.locate_all(&BTreeSet::from([blob]), blobs).into_iter().next()
    }

    /// The entries of those blobs that the machine needs. Neighbours are joined.
    fn locate_all(&self, _wanted: &BTreeSet<BlobRef>, _blobs: &dyn Blobs) -> Vec<BlobLocation> {
        Vec::new()
    }

    /// The keys that this machine has detached for a migration.
    fn slot_image(&self, _id: u64) -> ImageLookup {
        ImageLookup::NotYet
    }

    /// Provides the image that `ApplyError::NeedsImage` asked for. It is not replicated state until it is attached. A fork
    /// keeps it.
    fn offer_image(&mut self, _image: SlotImage) {}

    /// Increases whenever the machine takes over blobs of another shard, with a slot image or a provisional stream.
    fn last_attach(&self) -> u64 {
        0
    }

    /// What [`Self::last_attach`] will be once the image of this migration is attached.
    fn attach_of(&self, migration: u64) -> u64 {
        migration
    }

    /// The blobs of the stream that this attempt has attached, unless it is no longer provisional.
    fn provisional_roots(&self, _attempt: u64) -> Option<Roots> {
        None
    }

    /// The attempts whose provisional streams a payload commits. The host must have their blobs first.
    fn committed_by(&self, _payload: &Bytes) -> Vec<u64> {
        Vec::new()
    }
}

/// The keys of a migration, as the source's machine hands them to the target's on the same node.
#[derive(Clone, Debug)]
pub struct SlotImage(pub Arc<dyn Any + Send + Sync>);

#[derive(Clone, Debug)]
pub enum ImageLookup {
    Found(SlotImage),
    /// The machine has not detached the keys yet.
    NotYet,
    /// The migration has ended, so the target's log no longer has the entry that needs the image.
    Released,
}

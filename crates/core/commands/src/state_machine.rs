//! The interface between replication and a shard's state machine. The stream machine and the metadata machine implement
//! it, and replication depends on neither.

use std::any::Any;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, Roots, StreamKey, UnixMillis};

use crate::batch::PartOutcome;
use crate::blobs::{BlobLocation, Blobs, Footprint, FreshBlob, MissingBlob};
use crate::codec::DecodeError;
use crate::effect::Effect;
use crate::tally::Tally;

/// A deterministic machine: replicas that applied the same log entries hold the same state.
pub trait StateMachine: Any + Send + Sync {
    /// Applies the payload of a log entry.
    ///
    /// # Errors
    /// See [`ApplyError`].
    fn apply_payload(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Applied, ApplyError>;

    /// Applies a payload, unless that would block the thread and the machine's readers for long. `blobs` must keep what it
    /// has once returned as cached.
    ///
    /// # Errors
    /// Those of [`Self::apply_payload`].
    fn apply_if_light(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Attempt, ApplyError> {
        self.apply_payload(payload, blobs).map(|applied| Attempt::Applied { applied, steps: 1 })
    }

    /// Applies the blank log entry with which a leader begins its term.
    fn begin_term(&mut self) {}

    /// A copy that shares memory with the machine until either changes.
    fn fork(&self) -> Box<dyn StateMachine>;

    /// Values that the last payload removed and that are expensive to drop.
    fn take_discarded(&mut self) -> Vec<DeferredDrop> {
        Vec::new()
    }

    /// The current state. Later changes of the machine do not affect the image.
    fn image(&self) -> Box<dyn Image>;

    /// The greatest stamp applied; zero if payloads have none.
    fn greatest_stamp(&self) -> UnixMillis {
        UnixMillis::default()
    }

    /// When the machine next changes without a command. A batch stamped at or after that time triggers the change.
    fn next_change_at(&self) -> Option<UnixMillis> {
        None
    }

    /// Increases whenever a key is changed or removed. Only differences are meaningful.
    fn changes(&self) -> u64 {
        0
    }

    fn key_count(&self) -> usize {
        0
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
    /// returns the key to continue from.
    fn release_blobs(&mut self, _upto: BlobId, _from: Option<&StreamKey>) -> Option<StreamKey> {
        None
    }

    fn roots(&self) -> Roots {
        Roots::default()
    }

    /// `None` if the machine does not need the blob.
    fn locate(&self, blob: BlobRef, blobs: &dyn Blobs) -> Option<BlobLocation> {
        self.locate_all(&BTreeSet::from([blob]), blobs).into_iter().next()
    }

    /// The entries of those blobs that the machine needs. Neighbours are joined.
    fn locate_all(&self, _wanted: &BTreeSet<BlobRef>, _blobs: &dyn Blobs) -> Vec<BlobLocation> {
        Vec::new()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// This build does not know the payload. The replica must stop, because applying anything else would make it diverge.
    #[error(transparent)]
    Unknown(#[from] DecodeError),
    /// A part of the payload may have been applied, so the machine must be dropped.
    #[error(transparent)]
    Missing(#[from] MissingBlob),
}

pub enum Attempt {
    /// It took about this many steps.
    Applied { applied: Applied, steps: u64 },
    /// Nothing was applied. The host should fetch these blobs and try again.
    Needs(Vec<BlobRef>),
    /// Nothing was applied. The payload can be applied to a fork in the background, which then replaces the machine.
    Heavy,
}

/// A removed value that the host should drop off the apply path.
pub type DeferredDrop = Arc<dyn Any + Send + Sync>;

/// A machine's state at one moment.
pub trait Image: Send + Sync {
    /// Equal for equal states.
    fn digest(&self) -> u64;

    /// The state in pieces that fit the chunks of a snapshot.
    fn pieces(&self) -> Box<dyn Iterator<Item = Bytes> + '_>;
}

/// The result of applying a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub answer: Answer,
    /// For the leader's host.
    pub effects: Vec<Effect>,
    /// For the host of the replica that proposed the entry.
    pub tally: Tally,
    /// Whether the entry is a no-op. It then marks a position in the log at which replicas can be compared.
    pub is_checkpoint: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// One outcome per part of a batch.
    Parts(Vec<PartOutcome>),
    /// An outcome in the machine's own encoding.
    Encoded(Bytes),
}

/// The pieces of an [`Image`], as they are read from a snapshot.
pub type Pieces<'a> = dyn Iterator<Item = io::Result<Bytes>> + 'a;

/// The constructors of one kind of state machine.
#[derive(Clone, Copy)]
pub struct MachineKind {
    /// Creates the machine of a new shard.
    pub empty: fn() -> Box<dyn StateMachine>,
    /// Restores a machine from its image; fails if a piece cannot be read, or if the pieces are not a valid image.
    pub restore: fn(&mut Pieces<'_>) -> io::Result<Box<dyn StateMachine>>,
    /// The blocks that a section lists; `None` if the blob is no section.
    pub blocks_of: fn(&Bytes) -> Option<Vec<BlobRef>>,
}

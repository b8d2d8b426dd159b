//! The interface between replication and a shard's state machine. The stream machine and the metadata machine implement
//! it, and replication depends on neither.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use rivermark_types::{BlobId, BlobRef, Roots, ShardId, Stamp, StreamKey, UnixMillis};

use crate::batch::PartOutcome;
use crate::blobs::{BlobLocation, BlobResult, Blobs, Footprint, FreshBlob, MissingBlob};
use crate::codec::DecodeError;
use crate::command::Amend;
use crate::effect::Effect;
use crate::preflight::{InFlight, Needs, Screened, Unreadable};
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

    /// What a leader must read before it proposes a payload behind others. It does not block. The summary is set by this call.
    fn foresee(&self, _next: &mut InFlight, _earlier: &[InFlight], _blobs: &dyn Blobs) -> Needs {
        Needs::Blobs(Vec::new())
    }

    /// Tries a payload on a copy, behind others. `None` if it can be proposed as it is.
    ///
    /// # Errors
    /// It needs a blob that is missing, and not known to be unreadable.
    fn dry_run(
        &self,
        _payload: &Bytes,
        _earlier: &[InFlight],
        _unreadable: &Unreadable,
        _blobs: &dyn Blobs,
    ) -> BlobResult<Option<Screened>> {
        Ok(None)
    }

    /// The amendment that lets the log entry at `index`, which is the next one, do without a blob. It gives up the lost neighbours
    /// of that blob too. `None` if there is no such amendment yet.
    fn amendment(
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
    fn confines(&self, _amendment: &Amend, _payload: &Bytes) -> bool {
        false
    }

    /// Removes the entries that a committed amendment gives up. Must be called just before the amended log entry is applied.
    ///
    /// # Errors
    /// A blob is missing, and the machine must be dropped.
    fn amend(&mut self, _amendment: &Amend, _blobs: &dyn Blobs) -> BlobResult<()> {
        Ok(())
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
    fn greatest_stamp(&self) -> Stamp {
        Stamp::default()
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
    /// returns the key to continue from. It does nothing if the machine has attached a slot image since that id was its last.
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

    /// The keys that this machine has detached for a migration.
    fn slot_image(&self, _id: u64) -> ImageLookup {
        ImageLookup::NotYet
    }

    /// Provides the image that [`ApplyError::NeedsImage`] asked for. It is not replicated state until it is attached. A fork
    /// keeps it.
    fn offer_image(&mut self, _image: SlotImage) {}

    /// Increases whenever the machine takes over blobs of another shard, with a slot image or a staged stream.
    fn last_attach(&self) -> u64 {
        0
    }

    /// What [`Self::last_attach`] will be once the image of this migration is attached.
    fn attach_of(&self, migration: u64) -> u64 {
        migration
    }

    /// The blobs of the stream that this attempt has staged, unless it is no longer staged.
    fn staged_roots(&self, _attempt: u64) -> Option<Roots> {
        None
    }

    /// The attempts whose staged streams a payload commits. The host must have their blobs first.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyError {
    /// This build does not know the payload. The replica must stop, because applying anything else would make it diverge.
    Unknown(DecodeError),
    /// A part of the payload may have been applied, so the machine must be dropped.
    Missing(MissingBlob),
    /// Nothing was applied. The host must call [`StateMachine::offer_image`] and try again.
    NeedsImage { source: ShardId, id: u64 },
}

// Not derived, because `thiserror` takes a field named `source` for the cause of the error.
impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(error) => error.fmt(f),
            Self::Missing(error) => error.fmt(f),
            Self::NeedsImage { source, id } => {
                write!(f, "migration {id} needs the slot image of shard {source}")
            }
        }
    }
}

impl std::error::Error for ApplyError {}

impl From<DecodeError> for ApplyError {
    fn from(error: DecodeError) -> Self {
        Self::Unknown(error)
    }
}

impl From<MissingBlob> for ApplyError {
    fn from(error: MissingBlob) -> Self {
        Self::Missing(error)
    }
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

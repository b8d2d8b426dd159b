//! The interface between replication and a shard's state machine. The stream machine and the metadata machine implement
//! it, and replication depends on neither.

use std::any::Any;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use crate::preflight::InFlight;
use rivermark_types::{BlobRef, Roots, ShardId, Stamp, UnixMillis};

use crate::batch::PartOutcome;
use crate::blobs::{BlobResult, Blobs, MissingBlob};
use crate::codec::DecodeError;
use crate::effect::Effect;
use crate::preflight::Unreadable;
use crate::script::KillSwitch;
use crate::tally::Tally;
use crate::tiered::Tiered;

/// A deterministic machine: replicas that applied the same log entries hold the same state.
pub trait StateMachine: Tiered + Any + Send + Sync {
    /// Applies the payload of a log entry.
    ///
    /// # Errors
    /// See [`ApplyError`].
    fn apply_payload(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Applied, ApplyError>;

    /// Applies a payload, unless that would block the thread and the machine's readers for long. `blobs` must keep what it
    /// has once returned as cached.
    ///
    /// # Errors
    /// The errors of [`Self::apply_payload`].
    fn apply_if_light(&mut self, payload: &Bytes, blobs: &dyn Blobs) -> Result<Attempt, ApplyError> {
        self.apply_payload(payload, blobs).map(|applied| Attempt::Applied { applied, steps: 1 })
    }

    /// Applies the blank log entry with which a leader begins its term.
    fn begin_term(&mut self) {}

    /// Tells the machine the index of the log entry that it has just applied. The replicated state must not depend on it.
    fn note_applied(&mut self, _index: u64) {}

    /// A copy that shares memory with the machine until either changes.
    fn fork(&self) -> Box<dyn StateMachine>;

    /// Takes the keys out of a machine that a snapshot is about to replace, so that both need not fit into memory. Until it is
    /// replaced, it must apply nothing and answer no query.
    fn unload(&mut self) -> Option<DeferredDrop> {
        None
    }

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

    /// Stands for the payloads and terms since the machine was first sent a script, and is 0 before that.
    fn position(&self) -> u64 {
        0
    }

    /// Whether scripts may run behind payloads that are not committed, because the position tells whether those were.
    fn can_run_ahead(&self) -> bool {
        false
    }

    /// A copy as it will be once these payloads are applied, of which it may show the first already. `None` if that would take long.
    /// If `kept` is the state behind one of them, only the later ones are applied, to that.
    fn fork_behind(
        &self,
        _earlier: &[InFlight],
        _kept: Option<Box<dyn StateMachine>>,
        _blobs: &dyn Blobs,
    ) -> Option<Box<dyn StateMachine>> {
        None
    }

    /// How many messages the log has had. It is the number of the next one.
    fn published(&self) -> u64 {
        0
    }

    /// Increases whenever a key is changed or removed. Only differences are meaningful.
    fn changes(&self) -> u64 {
        0
    }

    /// At most about how much memory only `earlier` keeps alive, which is a fork of this machine. Zero unless a key has changed.
    fn bytes_kept_by(&self, _earlier: &dyn StateMachine) -> u64 {
        0
    }

    fn key_count(&self) -> usize {
        0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyError {
    /// This build does not know the payload. The replica must stop, because applying anything else would make it diverge.
    Unknown(DecodeError),
    /// A part of the payload may have been applied, so the machine must be dropped.
    Missing(MissingBlob),
    /// Nothing was applied. The host must call [`Tiered::offer_image`] and try again.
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
    /// The payload took about this many steps.
    Applied { applied: Applied, steps: u64 },
    /// Nothing was applied. The host should fetch these blobs and try again.
    PrefetchPlan(Vec<BlobRef>),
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
    /// Returns the roots of the machine in an image, and keeps none of its keys in memory. It fails if the image is damaged.
    pub scan: fn(&mut Pieces<'_>) -> io::Result<Roots>,
    /// The blocks that a section lists; `None` if the blob is no section.
    pub blocks_of: fn(&Bytes) -> Option<Vec<BlobRef>>,
}

/// Runs the scripts of one shard for its leader, which proposes their writes in their place.
pub trait ScriptRunner: Send + Sync {
    /// Whether the payload needs [`Self::evaluate`].
    fn has_scripts(&self, payload: &Bytes) -> bool;

    /// Returns a payload that is valid only as the next one of this machine. It may block for as long as a script may run.
    ///
    /// # Errors
    /// A blob is missing that is not known to be unreadable.
    fn evaluate(
        &self,
        machine: &dyn StateMachine,
        payload: &Bytes,
        unreadable: &Unreadable,
        blobs: &dyn Blobs,
        kill_switch: &Arc<KillSwitch>,
    ) -> BlobResult<EvaluatedBatch>;
}

pub struct EvaluatedBatch {
    pub payload: Bytes,
    /// The machine as it will be after the payload, if that is known.
    pub after: Option<Box<dyn StateMachine>>,
}

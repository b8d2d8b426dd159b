//! What a leader checks before it proposes a payload. Once that is committed, every replica must be able to apply it, and none may
//! decide its outcome by what its own disk returns.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_types::{BlobRef, Stamp};

use crate::batch::Part;
use crate::blobs::{BlobResult, MissingBlob};

/// The cold blobs that a payload may read.
#[derive(Debug, PartialEq, Eq)]
pub enum PrefetchPlan {
    /// The blobs that are not in memory. Sections among them may list more.
    Blobs(Vec<BlobRef>),
    /// The blobs are too many, or cannot be predicted.
    Unknown,
}

/// A payload that is proposed, and not applied yet.
#[derive(Clone)]
pub struct InFlight {
    pub payload: Bytes,
    /// The machine's summary of how it changes what later payloads read.
    pub summary: Option<Arc<dyn Any + Send + Sync>>,
}

/// The blobs that a replica can neither read nor fetch.
#[derive(Clone, Debug, Default)]
pub struct Unreadable {
    /// The blobs that no replica has.
    pub lost: Arc<BTreeSet<BlobRef>>,
    /// The blobs that a replica which does not answer may have.
    pub suspected: Arc<BTreeSet<BlobRef>>,
}

impl Unreadable {
    /// False for a blob that is only suspected.
    ///
    /// # Errors
    /// The blob is neither.
    pub fn is_lost(&self, missing: MissingBlob) -> BlobResult<bool> {
        let is_lost = self.lost.contains(&missing.0);
        if is_lost || self.suspected.contains(&missing.0) { Ok(is_lost) } else { Err(missing) }
    }
}

/// What to propose in place of a payload that needs unreadable blobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Substitute {
    /// A payload to propose first. It records the damage, and so suspends the timers that would need the blobs.
    pub record: Option<Bytes>,
    pub stamp: Stamp,
    /// One for each part of the payload, in which commands that need lost blobs are replaced by their refusal. `None` for a part that
    /// needs a suspected blob, and must be sent again later.
    pub parts: Vec<Option<Part>>,
}

//! Blocks and sections as blobs: each version has an id, and is either held here or fetched from the host.
//!
//! Ids are replicated state, so an id must be taken for every change and for nothing else, wherever the blob lies.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs, FreshBlob, MissingBlob, NoBlobs};
use rivermark_types::limits::SECTION_BLOCKS_MAX;
use rivermark_types::{BlobId, BlobRef};

/// What a change of entries needs from the machine and its host.
#[derive(Clone)]
pub(crate) struct BlobContext<'a> {
    pub blobs: &'a dyn Blobs,
    pub last_id: Cell<BlobId>,
    pub section_blocks_max: usize,
    /// Whether the values of deleted entries are overwritten. It depends on the version, because it changes fingerprints.
    pub zeroes_deleted: Cell<bool>,
    /// Filled in as a [`MissingBlob`] is passed up.
    pub failed_at: Cell<Position>,
}

/// The numbers of a command in its batch, and of a step in its transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub command: Option<usize>,
    pub step: Option<usize>,
}

impl BlobContext<'_> {
    /// For a stream that is built outside a machine, or before its blobs are numbered.
    pub fn detached() -> Self {
        Self {
            blobs: &NoBlobs,
            last_id: Default::default(),
            section_blocks_max: SECTION_BLOCKS_MAX,
            zeroes_deleted: Default::default(),
            failed_at: Default::default(),
        }
    }

    #[cold]
    pub fn note_failed_step(&self, step: Option<usize>) {
        self.failed_at.set(Position { command: None, step });
    }

    #[cold]
    pub fn note_failed_command(&self, command: usize) {
        self.failed_at.set(Position { command: Some(command), ..self.failed_at.get() });
    }

    fn next_id(&self) -> BlobId {
        self.last_id.set(BlobId::new(self.last_id.get().get() + 1));
        self.last_id.get()
    }
}

/// A block or a section.
pub(crate) trait Content: Clone {
    fn fingerprint(&self) -> u64;

    fn to_blob(&self) -> Bytes;

    /// The host has verified the bytes, so they are not validated again.
    fn from_blob(bytes: &Bytes) -> Option<Self>;
}

#[derive(Clone, Debug)]
pub(crate) struct Blob<T> {
    id: BlobId,
    place: Place<T>,
}

#[derive(Clone, Debug)]
enum Place<T> {
    Fresh(Arc<T>),
    Cold { fingerprint: u64 },
}

impl<T: Content> Blob<T> {
    pub fn new(content: Arc<T>, context: &BlobContext<'_>) -> Self {
        Self { id: context.next_id(), place: Place::Fresh(content) }
    }

    pub fn cold(BlobRef { id, fingerprint }: BlobRef) -> Self {
        Self { id, place: Place::Cold { fingerprint } }
    }

    pub fn id(&self) -> BlobId {
        self.id
    }

    /// Hashes a fresh blob, once for each version.
    pub fn reference(&self) -> BlobRef {
        let fingerprint = match &self.place {
            Place::Fresh(content) => content.fingerprint(),
            Place::Cold { fingerprint } => *fingerprint,
        };
        BlobRef { id: self.id, fingerprint }
    }

    pub fn fresh(&self) -> Option<&T> {
        match &self.place {
            Place::Fresh(content) => Some(content),
            Place::Cold { .. } => None,
        }
    }

    /// For changes that leave the bytes of the blob as they are.
    pub fn fresh_mut(&mut self) -> Option<&mut Arc<T>> {
        match &mut self.place {
            Place::Fresh(content) => Some(content),
            Place::Cold { .. } => None,
        }
    }

    /// Must be called wherever a cold blob would be read, and a fresh one is used without [`Self::get`].
    pub fn note_use(&self, blobs: &dyn Blobs) {
        if let Some(content) = self.fresh()
            && self.id <= blobs.last_in_snapshot()
        {
            blobs.note_fresh_use(self.reference(), &|| content.to_blob());
        }
    }

    pub fn get(&self, blobs: &dyn Blobs) -> BlobResult<Arc<T>> {
        self.note_use(blobs);
        match &self.place {
            Place::Fresh(content) => Ok(Arc::clone(content)),
            Place::Cold { .. } => {
                let blob = self.reference();
                T::from_blob(&blobs.get(blob)?).map(Arc::new).ok_or(MissingBlob(blob))
            }
        }
    }

    /// Begins the next version.
    pub fn edit(&mut self, context: &BlobContext<'_>) -> BlobResult<&mut T> {
        self.edit_with(context, |_| ())?;
        Ok(Arc::make_mut(self.fresh_mut().expect("it was just fetched")))
    }

    /// Makes the next version. Its id is above all that `change` takes.
    pub fn edit_with<R>(
        &mut self,
        context: &BlobContext<'_>,
        change: impl FnOnce(&mut Arc<T>) -> R,
    ) -> BlobResult<R> {
        self.note_use(context.blobs);
        if self.fresh().is_none() {
            self.place = Place::Fresh(self.get(context.blobs)?);
        }
        let result = change(self.fresh_mut().expect("it was just fetched"));
        self.id = context.next_id();
        Ok(result)
    }

    /// Makes it cold if its id is not above `upto`.
    pub fn release(&mut self, upto: BlobId) {
        if self.id <= upto {
            *self = Self::cold(self.reference());
        }
    }

    pub fn to_fresh_blob(&self, follows: bool) -> Option<FreshBlob> {
        self.fresh().map(|content| FreshBlob { blob: self.reference(), bytes: content.to_blob(), follows })
    }
}

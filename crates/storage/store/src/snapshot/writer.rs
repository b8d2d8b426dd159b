//! Writes a snapshot under a temporary name until everything is durable and verified.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

use rivermark_fs::{File, IncrementalSync, SpaceBudget};
use rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX;

use super::directory::SnapshotStore;
use super::format::{CHUNK_PREFIX_LENGTH, FileIdentity, Footer, encode_chunk_prefix, fold_crc};
use super::reader::{Chunks, Snapshot};
use crate::error::{Corruption, StorageError, StoreError};

/// A snapshot that is being written. If it is dropped before it is finished, its file is removed.
#[derive(Debug)]
pub struct SnapshotWriter {
    store: SnapshotStore,
    file: Arc<dyn File>,
    temporary: PathBuf,
    identity: FileIdentity,
    /// Offset of the next chunk.
    offset: u64,
    footer: Footer,
    syncer: IncrementalSync,
    budget: SpaceBudget,
    progress: Progress,
}

/// A complete and durable snapshot without a name. If it is dropped, its file is removed.
#[derive(Debug)]
pub struct VerifiedSnapshot {
    writer: SnapshotWriter,
    snapshot: Snapshot,
}

impl VerifiedSnapshot {
    /// Does the rest of [`SnapshotWriter::finish`].
    ///
    /// # Errors
    /// The file cannot be named.
    pub fn publish(self) -> Result<Snapshot, StoreError> {
        let Self { mut writer, snapshot } = self;
        debug_assert!(writer.progress == Progress::Writing, "only a completely written snapshot is named");
        let SnapshotWriter { store, identity, temporary, progress, .. } = &mut writer;
        Ok(match store.publish(*identity, temporary, || *progress = Progress::Renamed)? {
            Some(path) => snapshot.renamed(path),
            None => snapshot,
        })
    }
}

/// Whether the file can still become a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Writing,
    /// A write failed, so the file's content is unknown.
    Failed,
    /// The file has its final name.
    Renamed,
}

impl SnapshotWriter {
    pub(super) fn new(
        store: SnapshotStore,
        file: Arc<dyn File>,
        temporary: PathBuf,
        identity: FileIdentity,
        meta: &[u8],
    ) -> Result<Self, StoreError> {
        let footer = Footer { chunk_count: 0, content_bytes: 0, chunks_crc: 0 };
        let header = identity.encode_header(meta);
        let offset = header.len() as u64;
        let syncer = IncrementalSync::default();
        let progress = Progress::Writing;
        let budget = SpaceBudget::for_snapshot(&**store.fs(), &temporary);
        let mut writer = Self { store, file, temporary, identity, offset, footer, syncer, budget, progress };
        writer.write(&mut [IoSlice::new(&header)], 0)?;
        Ok(writer)
    }

    /// Appends a chunk. [`Snapshot::chunks`] returns exactly the same chunks, including empty ones.
    ///
    /// # Errors
    /// If the chunk is larger than [`SNAPSHOT_CHUNK_BYTES_MAX`], the writer is unchanged. After a failed
    /// write, the snapshot cannot be finished.
    pub fn push_chunk(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        check_size("a snapshot chunk", chunk.len(), SNAPSHOT_CHUNK_BYTES_MAX)?;
        let crc = self.identity.chunk_crc(self.footer.chunk_count, chunk);
        let prefix = encode_chunk_prefix(chunk.len(), crc);
        self.write(&mut [IoSlice::new(&prefix), IoSlice::new(chunk)], self.offset)?;
        self.offset += (CHUNK_PREFIX_LENGTH + chunk.len()) as u64;
        self.footer.chunk_count += 1;
        self.store.count_unfinished(self.bytes(), self.bytes() + chunk.len() as u64);
        self.footer.content_bytes += chunk.len() as u64;
        self.footer.chunks_crc = fold_crc(self.footer.chunks_crc, crc);
        Ok(())
    }

    /// Total size of the chunks pushed so far.
    pub fn bytes(&self) -> u64 {
        self.footer.content_bytes
    }

    /// Completes the snapshot: syncs it, reads back and verifies every byte, gives the file its durable name
    /// and removes the snapshots it replaces. If the shard already has a snapshot that covers more, that one
    /// stays the latest, and this one exists only until the returned handle is dropped.
    ///
    /// # Errors
    /// An operation failed, or the bytes read back differ from those written ([`Corruption`]). The older
    /// snapshot then remains, and the log after it must be kept.
    pub fn finish(self) -> Result<Snapshot, StoreError> {
        self.verify(|chunks| chunks.try_for_each(|chunk| chunk.map(drop)))?.0.publish()
    }

    /// Like [`Self::finish`], but does not name the file yet. `take` gets the chunks as they are read back, so that they are
    /// read only once.
    ///
    /// # Errors
    /// The errors of [`Self::finish`], and any error from `take`.
    pub fn verify<T, E: From<StoreError>>(
        mut self,
        take: impl FnOnce(&mut Chunks) -> Result<T, E>,
    ) -> Result<(VerifiedSnapshot, T), E> {
        let footer = self.footer.encode(self.identity);
        self.write(&mut [IoSlice::new(&footer)], self.offset)?;
        self.file.sync_data().map_err(StorageError::at("sync", &self.temporary)).map_err(StoreError::from)?;
        // Open the file again, to make sure that its name leads to these bytes too.
        let snapshot = Snapshot::open(&**self.store.fs(), &self.temporary, self.identity)?;
        snapshot.drop_cached().map_err(StoreError::from)?;
        if snapshot.footer() != self.footer {
            let differs = Corruption::new(
                &self.temporary,
                self.offset,
                "the footer read back differs from the one written",
            );
            return Err(StoreError::from(differs).into());
        }
        let mut chunks = snapshot.chunks();
        let taken = take(&mut chunks)?;
        chunks.verify_rest()?;
        Ok((VerifiedSnapshot { writer: self, snapshot }, taken))
    }

    fn write(&mut self, parts: &mut [IoSlice<'_>], offset: u64) -> Result<(), StoreError> {
        if self.progress == Progress::Failed {
            let source = std::io::Error::other("an earlier write of this snapshot failed");
            return Err(StorageError { operation: "write", path: self.temporary.clone(), source }.into());
        }
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let written = self.budget.spend(bytes).and_then(|()| self.file.write_all_vectored_at(parts, offset));
        written.and_then(|()| self.syncer.record_write(&*self.file, bytes)).map_err(|error| {
            self.progress = Progress::Failed;
            StorageError::at("write", &self.temporary)(error).into()
        })
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if self.progress != Progress::Renamed
            && let Err(error) = self.store.fs().remove(&self.temporary)
        {
            tracing::warn!(path = %self.temporary.display(), %error, "could not remove an unfinished snapshot");
        }
        self.store.count_unfinished(self.bytes(), 0);
    }
}

pub(super) fn check_size(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), StoreError> {
    if bytes > bytes_max { Err(StoreError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
}

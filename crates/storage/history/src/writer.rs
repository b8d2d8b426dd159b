//! Writes history files. Each is synced, read back and verified under a temporary name, and only then named and used.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rivermark_fs::{File, IncrementalSync, SharedFileSystem, SpaceBudget, create_durably};
use rivermark_store::{StorageError, StoreError};
use rivermark_types::BlobRef;

use crate::file::{FileName, OpenFile, TEMPORARY_EXTENSION};
use crate::frame::{Frame, FrameBuilder};
use crate::shard::ShardHistory;
use crate::table::{self, TableEntry};

const WRITE_BYTES_TARGET: usize = 256 * 1024;
/// Bounds the memory for the table of a file of tiny blobs.
const FILE_BLOBS_MAX: usize = 128 * 1024;

/// Adds files to a shard as they become full. If it is dropped or fails, the unfinished one is removed.
pub struct HistoryWriter {
    history: Arc<ShardHistory>,
    frame: FrameBuilder,
    file: Option<UnfinishedFile>,
}

struct UnfinishedFile {
    fs: SharedFileSystem,
    file: Arc<dyn File>,
    /// `None` once it is renamed.
    temporary: Option<PathBuf>,
    sequence: u64,
    written: u64,
    buffer: Vec<u8>,
    entries: Vec<TableEntry>,
    syncer: IncrementalSync,
    budget: SpaceBudget,
}

impl HistoryWriter {
    pub fn new(history: Arc<ShardHistory>) -> Self {
        Self { history, frame: FrameBuilder::default(), file: None }
    }

    /// Adds a blob. If it `follows` the previous one, they may share a frame.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn push(&mut self, blob: BlobRef, bytes: &[u8], follows: bool) -> Result<(), StoreError> {
        if !follows || self.frame.bytes() + bytes.len() > self.history.shared.options.frame_bytes {
            self.finish_frame(follows)?;
        }
        self.frame.push(blob, bytes);
        Ok(())
    }

    /// Adds a frame as it is. Only the blobs that `is_wanted` accepts can be found in it later.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn push_frame(
        &mut self,
        frame: &Frame,
        mut is_wanted: impl FnMut(BlobRef) -> bool,
    ) -> Result<(), StoreError> {
        let labels: Vec<_> = frame.labels().filter(|(blob, _)| is_wanted(*blob)).collect();
        if labels.is_empty() {
            return Ok(());
        }
        let mut file = self.file.take().map_or_else(|| UnfinishedFile::create(&self.history), Ok)?;
        let frame_offset = file.length() as u32;
        let frame_bytes = frame.bytes().len() as u32;
        file.entries.extend(labels.into_iter().map(|(blob, blob_bytes)| TableEntry {
            blob,
            frame_offset,
            frame_bytes,
            blob_bytes,
        }));
        file.buffer.extend_from_slice(frame.bytes());
        if file.length() >= self.history.shared.options.file_bytes || file.entries.len() >= FILE_BLOBS_MAX {
            return file.finish(&self.history);
        }
        if file.buffer.len() >= WRITE_BYTES_TARGET {
            file.flush()?;
        }
        self.file = Some(file);
        Ok(())
    }

    /// Returns once all blobs are durable.
    ///
    /// # Errors
    /// A file cannot be written, or reads back differently.
    pub fn finish(mut self) -> Result<(), StoreError> {
        self.finish_frame(false)?;
        self.file.take().map_or(Ok(()), |file| file.finish(&self.history))
    }

    fn finish_frame(&mut self, is_continued: bool) -> Result<(), StoreError> {
        self.frame.finish(is_continued).map_or(Ok(()), |frame| self.push_frame(&frame, |_| true))
    }
}

pub(crate) fn create_directory(history: &ShardHistory) -> Result<(), StorageError> {
    let mut directories = history.directory.parent().into_iter().chain([history.directory.as_path()]);
    directories.try_for_each(|directory| {
        create_durably(&*history.shared.fs, directory)
            .map_err(StorageError::at("create directory", directory))
    })
}

/// Creates a file that the next start removes. Also returns its sequence.
pub(crate) fn create_temporary(
    history: &ShardHistory,
) -> Result<(u64, PathBuf, Arc<dyn File>), StorageError> {
    let fs = &*history.shared.fs;
    let directory = &history.directory;
    if history.files().is_empty() {
        create_directory(history)?;
    }
    let sequence = history.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
    let path = directory.join(format!("{sequence}.{TEMPORARY_EXTENSION}"));
    // An operator may have removed the directory.
    let file = fs.create(&path).or_else(|_| create_durably(fs, directory).and_then(|()| fs.create(&path)));
    let file = file.map_err(StorageError::at("create", &path))?;
    Ok((sequence, path, file))
}

impl UnfinishedFile {
    fn create(history: &ShardHistory) -> Result<Self, StorageError> {
        let fs = Arc::clone(&history.shared.fs);
        let (sequence, path, file) = create_temporary(history)?;
        let budget = SpaceBudget::for_history(&*fs, &path);
        Ok(Self {
            fs,
            file,
            temporary: Some(path),
            sequence,
            written: 0,
            buffer: Default::default(),
            entries: Default::default(),
            syncer: Default::default(),
            budget,
        })
    }

    fn length(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let bytes = self.buffer.len() as u64;
        let path = self.temporary.as_ref().expect("it is not renamed yet");
        let written =
            self.budget.spend(bytes).and_then(|()| self.file.write_all_at(&self.buffer, self.written));
        written
            .and_then(|()| self.syncer.record_write(&*self.file, bytes))
            .map_err(StorageError::at("write", path))?;
        self.written += bytes;
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self, history: &ShardHistory) -> Result<(), StoreError> {
        debug_assert!(!self.entries.is_empty(), "a file is only begun for a blob");
        self.entries.sort_unstable();
        self.entries.dedup_by_key(|entry| entry.blob);
        let table = table::encode(&self.entries, self.length());
        self.buffer.extend_from_slice(&table);
        self.flush()?;
        let temporary = self.temporary.clone().expect("it is not renamed yet");
        self.file.sync_data().map_err(StorageError::at("sync", &temporary))?;
        OpenFile::open_uncached(&*self.fs, &temporary)?.verify(&mut |_| true)?;
        let first = self.entries[0].blob.id;
        let last = self.entries[self.entries.len() - 1].blob.id;
        let name = FileName { first, last, sequence: self.sequence };
        let path = history.directory.join(name.to_string());
        self.fs.rename(&temporary, &path).map_err(StorageError::at("rename", &path))?;
        self.temporary = None;
        self.fs
            .sync_directory(&history.directory)
            .map_err(StorageError::at("sync directory", &history.directory))?;
        history.shared.counters.written_bytes.fetch_add(self.written, Ordering::Relaxed);
        history.add(name, path, self.written);
        Ok(history.save_inventory()?)
    }
}

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        if let Some(path) = &self.temporary
            && let Err(error) = self.fs.remove(path)
        {
            tracing::warn!(path = %path.display(), %error, "could not remove an unfinished history file");
        }
    }
}

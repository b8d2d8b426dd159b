//! Second copies of the blobs that log entries have read since the last snapshot, like PostgreSQL's full-page writes. The replay
//! after a restart reads those blobs again, and its results must not change because a history file has decayed meanwhile.
//!
//! They are not synced. Most are removed before the kernel writes them, and a power failure only leaves the originals alone.

pub(crate) mod state;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rivermark_fs::{File, SpaceBudget};
use rivermark_store::StorageError;
use rivermark_types::BlobRef;

use self::state::CopyFile;
use crate::frame::{self, Frame, FrameBuilder, HEADER_BYTES};
use crate::shard::ShardHistory;

const EXTENSION: &str = "replay";
/// Consecutive log entries mostly read the same blobs. A copy that is made twice only costs space.
const RECENT_MAX: usize = 4096;

impl ShardHistory {
    pub(crate) fn adopt_replay_copies(&self, listed: &[PathBuf]) {
        for path in listed.iter().filter(|path| path.extension().is_some_and(|it| it == EXTENSION)) {
            let Some(sequence) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()) else {
                continue;
            };
            let bytes = self.shared.fs.open(path).and_then(|file| file.length()).unwrap_or(0);
            let mut file = self.describe_copies(path.clone());
            self.count_copies(&mut file, bytes);
            self.replay_copies.lock().0.insert(sequence, file);
        }
    }

    /// Says how far the log went when the replica started, and so how long the copies of an earlier process are needed.
    pub fn keep_replay_copies_until(&self, last_index: u64) {
        self.replay_copies
            .lock()
            .0
            .values_mut()
            .for_each(|file| _ = file.last_index.get_or_insert(last_index));
    }

    /// Must be called when a snapshot begins. Later copies go to a file that will outlast it. Does not block.
    pub fn rotate_replay_copies(&self) {
        let mut recent = self.recent_copies.lock();
        recent.generation += 1;
        recent.blobs.clear();
    }

    /// Whether a blob has no recent copy. The caller must then make one. Does not block.
    pub fn claim_replay_copy(&self, blob: BlobRef) -> bool {
        let mut recent = self.recent_copies.lock();
        if recent.blobs.len() >= RECENT_MAX {
            recent.blobs.clear();
        }
        recent.blobs.insert(blob)
    }

    /// Copies blobs that the log entry at `index` has read.
    ///
    /// # Errors
    /// The file cannot be written, or would take the last of the disk.
    pub fn copy_for_replay(&self, index: u64, blobs: &[(BlobRef, Bytes)]) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        for (blob, content) in blobs {
            bytes.extend_from_slice(FrameBuilder::stored(*blob, content).bytes());
        }
        let (fs, generation) = (&*self.shared.fs, self.recent_copies.lock().generation);
        let mut copies = self.replay_copies.lock();
        let is_open = |file: &CopyFile| file.open.as_ref().is_some_and(|(follows, _)| *follows == generation);
        if !copies.0.values().next_back().is_some_and(is_open) {
            let sequence = copies.0.keys().next_back().map_or(1, |last| last + 1);
            let path = self.directory.join(format!("{sequence}.{EXTENSION}"));
            let created = fs.create_directory(&self.directory).and_then(|()| fs.create(&path));
            created.map_err(StorageError::at("create", &path))?;
            let open = Some((generation, SpaceBudget::measure(fs, &path)));
            copies
                .0
                .insert(sequence, CopyFile { open, last_index: Some(index), ..self.describe_copies(path) });
        }
        let file = copies.0.values_mut().next_back().expect("there is an open one");
        let (offset, length) = (file.space.bytes(), bytes.len() as u64);
        let budget = file.open.as_mut().map_or(Ok(()), |(_, budget)| budget.spend(length));
        let written = budget.and_then(|()| fs.open(&file.path)?.write_all_at(&bytes, offset));
        written.map_err(StorageError::at("write", &file.path))?;
        (file.last_index, file.offsets) = (Some(index), None);
        self.count_copies(file, length);
        Ok(())
    }

    /// Removes the copies that no replay from a durable snapshot at `covered` needs.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_replay_copies(&self, covered: u64) -> Result<(), StorageError> {
        let mut copies = self.replay_copies.lock();
        let is_covered = |_: &u64, file: &mut CopyFile| file.last_index.unwrap_or(u64::MAX) <= covered;
        copies.0.extract_if(.., is_covered).try_for_each(|(_, file)| {
            self.replay_copy_bytes.fetch_sub(file.space.bytes(), Ordering::Relaxed);
            match self.shared.fs.remove(&file.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.map_err(StorageError::at("remove", &file.path)),
            }
        })
    }

    /// Does not block.
    pub fn replay_copy_bytes(&self) -> u64 {
        self.replay_copy_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn copied_frame_with(&self, blob: BlobRef) -> Option<Frame> {
        self.replay_copies.lock().0.values_mut().find_map(|copies| {
            let file = self.shared.fs.open(&copies.path).ok()?;
            let offset = *copies.offsets.get_or_insert_with(|| list_frames(&*file)).get(&blob)?;
            Frame::verify(read_frame(&*file, offset).ok()?)
        })
    }

    fn describe_copies(&self, path: PathBuf) -> CopyFile {
        CopyFile {
            path,
            space: self.shared.usage.add_auxiliary(),
            last_index: None,
            open: None,
            offsets: None,
        }
    }

    fn count_copies(&self, file: &mut CopyFile, bytes: u64) {
        file.space.grow(bytes);
        self.replay_copy_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// It ends where a frame is torn.
fn list_frames(file: &dyn File) -> BTreeMap<BlobRef, u64> {
    let (mut offsets, mut offset) = (BTreeMap::new(), 0);
    while let Ok(bytes) = read_frame(file, offset) {
        let length = bytes.len() as u64;
        offsets.extend(Frame::verify(bytes).iter().flat_map(Frame::labels).map(|(blob, _)| (blob, offset)));
        offset += length;
    }
    offsets
}

fn read_frame(file: &dyn File, offset: u64) -> io::Result<Bytes> {
    let (mut header, left) = ([0; HEADER_BYTES], file.length()?.saturating_sub(offset));
    file.read_exact_at(&mut header, offset)?;
    let length = frame::length_of(&header).filter(|length| *length as u64 <= left);
    let mut bytes = vec![0; length.ok_or(ErrorKind::UnexpectedEof)?];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes.into())
}

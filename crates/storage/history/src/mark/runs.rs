//! Sorted runs of blob names in a temporary file, and their merge.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use rivermark_fs::{File, SharedFileSystem, SpaceBudget};
use rivermark_types::BlobRef;

use crate::shard::ShardHistory;
use crate::table::{NAME_BYTES, put_name, seal, take_name, unsealed};
use crate::writer::create_temporary;

/// How many names of each run are in memory. Each such chunk has a checksum, because a wrong name would get a blob removed.
const CHUNK_NAMES: usize = 256;
const CHUNK_BYTES: u64 = (CHUNK_NAMES * NAME_BYTES + size_of::<u32>()) as u64;

#[derive(Default)]
pub(super) struct Runs {
    file: Option<RunFile>,
    runs: Vec<SortedRun>,
    /// The next name of each run that has one, with the run's number.
    heads: BinaryHeap<Reverse<(BlobRef, usize)>>,
    /// After a failure the caller sorts in memory: a full disk must not prevent a collection.
    has_failed: bool,
}

struct SortedRun {
    /// Highest first.
    buffered: Vec<BlobRef>,
    unread: Range<u64>,
}

struct RunFile {
    fs: SharedFileSystem,
    path: PathBuf,
    file: Arc<dyn File>,
    budget: SpaceBudget,
    length: u64,
}

impl Runs {
    pub fn disabled() -> Self {
        Self { has_failed: true, ..Self::default() }
    }

    pub fn is_enabled(&self) -> bool {
        !self.has_failed
    }

    pub fn peek(&self) -> Option<BlobRef> {
        self.heads.peek().map(|Reverse((blob, _))| *blob)
    }

    /// Adds a sorted run. `None` if it cannot be written.
    pub fn push(&mut self, run: &[BlobRef], history: &ShardHistory) -> Option<()> {
        debug_assert!(run.is_sorted());
        let Some((head, rest)) = run.split_first() else { return Some(()) };
        let unread = self.write(rest, history);
        self.has_failed = unread.is_none();
        self.runs.push(SortedRun { buffered: Vec::new(), unread: unread? });
        self.heads.push(Reverse((*head, self.runs.len() - 1)));
        Some(())
    }

    /// Removes the lowest name. `None` if the rest of its run cannot be read.
    pub fn pop(&mut self) -> Option<()> {
        let Reverse((_, number)) = self.heads.pop()?;
        let SortedRun { buffered, unread } = &mut self.runs[number];
        if buffered.is_empty() && !unread.is_empty() {
            let mut chunk = vec![0; CHUNK_BYTES.min(unread.end - unread.start) as usize];
            self.file.as_ref()?.file.read_exact_at(&mut chunk, unread.start).ok()?;
            buffered.extend(
                unsealed(&chunk)?.as_chunks::<NAME_BYTES>().0.iter().rev().map(|name| take_name(name)),
            );
            unread.start += chunk.len() as u64;
        }
        self.heads.extend(buffered.pop().map(|next| Reverse((next, number))));
        Some(())
    }

    fn write(&mut self, names: &[BlobRef], history: &ShardHistory) -> Option<Range<u64>> {
        if self.file.is_none() {
            let fs = Arc::clone(&history.shared.fs);
            let (_, path, file) = create_temporary(history).ok()?;
            self.file =
                Some(RunFile { budget: SpaceBudget::for_history(&*fs, &path), fs, path, file, length: 0 });
        }
        let RunFile { file, budget, length, .. } = self.file.as_mut()?;
        let mut bytes = Vec::new();
        for chunk in names.chunks(CHUNK_NAMES) {
            let start = bytes.len();
            for name in chunk {
                put_name(&mut bytes, *name);
            }
            seal(&mut bytes, start);
        }
        budget.spend(bytes.len() as u64).and_then(|()| file.write_all_at(&bytes, *length)).ok()?;
        let start = std::mem::replace(length, *length + bytes.len() as u64);
        Some(start..*length)
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        // Otherwise the next start removes it.
        let _ = self.fs.remove(&self.path);
    }
}

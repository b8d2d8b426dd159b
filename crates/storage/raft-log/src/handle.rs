//! The state behind all handles to an open log, which closes when the last handle is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;

use crate::error::Corruption;
use crate::options::WriterMode;
use crate::shared::Shared;
use crate::writer::Writer;

/// The shared state, together with the writer or the threads that run it.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    /// `None` if the writer has a thread of its own.
    pub(crate) writer: Mutex<Option<Writer>>,
    /// While this is set, [`WriterMode::Inline`] acts as [`WriterMode::Manual`].
    pub(crate) is_paused: AtomicBool,
    pub(crate) threads: Mutex<Vec<JoinHandle<()>>>,
    /// Set if recovery lost frames that may belong to shards of which the log holds no other trace.
    pub(crate) unattributed_damage: Option<Corruption>,
}

impl Handle {
    /// Commits what is queued, but only in [`WriterMode::Inline`].
    pub(crate) fn commit_inline(&self) {
        if self.shared.options.writer == WriterMode::Inline && !self.is_paused.load(Ordering::Relaxed) {
            self.commit_waiting();
        }
    }

    pub(crate) fn commit_waiting(&self) {
        // If the writer is busy, the job can be left to it: its holder checks the queue again after releasing it.
        while self.shared.queue.has_jobs() {
            let Some(mut writer) = self.writer.try_lock() else { return };
            match writer.as_mut() {
                Some(writer) => writer.commit(),
                None => return,
            }
        }
    }

    pub(crate) fn close(&self) {
        match self.shared.options.writer {
            WriterMode::Thread => self.shared.queue.close(),
            WriterMode::Inline | WriterMode::Manual => {
                if let Some(mut writer) = self.writer.lock().take() {
                    writer.close();
                }
            }
        }
        self.shared.pool.close();
        for thread in self.threads.lock().drain(..) {
            // The last handle may be dropped inside a callback, which runs on the writer's own thread.
            if thread.thread().id() != thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

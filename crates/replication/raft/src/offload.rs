//! Runs file I/O and other long work on blocking threads, so that it does not stall async tasks.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_fs::spawn_in_background;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

static INLINE: AtomicBool = AtomicBool::new(false);

/// From now on, all nodes in this process run file I/O inline on the calling task. A simulation must run nothing in
/// parallel, so that the seed determines the order of all events.
pub fn run_file_work_inline() {
    INLINE.store(true, Ordering::Relaxed);
}

/// See [`run_file_work_inline`].
pub fn is_file_work_inline() -> bool {
    INLINE.load(Ordering::Relaxed)
}

/// Runs work that may block.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub async fn file_work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if INLINE.load(Ordering::Relaxed) { Ok(work()) } else { spawn_blocking(work).await }
}

/// Drops a large value on a blocking thread.
pub(crate) fn drop_in_background(large: impl Send + 'static) {
    if !INLINE.load(Ordering::Relaxed) {
        spawn_blocking(move || drop(large));
    }
}

/// Like [`file_work`], but for long background work. It runs at a low priority.
///
/// # Errors
/// No thread could be started, or the work panicked.
pub(crate) async fn background_work<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if INLINE.load(Ordering::Relaxed) {
        return Ok(work());
    }
    let (sender, done) = oneshot::channel();
    // Sending fails if the caller has stopped waiting.
    spawn_in_background(name, move || drop(sender.send(work())))?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} panicked")))
}

//! Runs file I/O and other long work on blocking threads, so that it does not stall async tasks.

#![expect(clippy::disallowed_methods, reason = "this is the replacement")]

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_fs::spawn_in_background;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

static INLINE: AtomicBool = AtomicBool::new(false);

/// From now on, all nodes in this process run such work inline on the calling task. A simulation must run nothing in
/// parallel, so that the seed determines the order of all events.
pub fn disable_offloading() {
    INLINE.store(true, Ordering::Relaxed);
}

/// See [`disable_offloading`].
pub fn is_offloading_disabled() -> bool {
    INLINE.load(Ordering::Relaxed)
}

/// Runs work that may block.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if is_offloading_disabled() { Ok(work()) } else { spawn_blocking(work).await }
}

/// Like [`offload`], without waiting for the work.
pub fn offload_detached(work: impl FnOnce() + Send + 'static) {
    if is_offloading_disabled() { work() } else { drop(spawn_blocking(work)) }
}

/// Drops a large value on a blocking thread.
pub fn drop_in_background(large: impl Send + 'static) {
    offload_detached(move || drop(large));
}

/// Like [`offload`], but for long background work. It runs at a low priority.
///
/// # Errors
/// No thread could be started, or the work panicked.
pub(crate) async fn offload_low_priority<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_offloading_disabled() {
        return Ok(work());
    }
    let (sender, done) = oneshot::channel();
    // Sending fails if the caller has stopped waiting.
    spawn_in_background(name, move || drop(sender.send(work())))?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} panicked")))
}

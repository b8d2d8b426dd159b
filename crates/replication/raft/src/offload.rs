//! Runs work on files, and other long work, on threads that may block, so that tasks do not have to wait for it.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use rivermark_fs::spawn_in_background;
use tokio::sync::oneshot;
use tokio::task::{JoinError, spawn_blocking};

static IN_TURN: AtomicBool = AtomicBool::new(false);

/// Makes all nodes of this process do work on files on the calling task, from now on. In a simulation nothing may run in
/// parallel, so that the seed determines the order of everything.
pub fn do_file_work_in_turn() {
    IN_TURN.store(true, Ordering::Relaxed);
}

/// See [`do_file_work_in_turn`].
pub fn is_file_work_in_turn() -> bool {
    IN_TURN.load(Ordering::Relaxed)
}

/// Runs work that may block.
///
/// # Errors
/// The work panicked, or the runtime is going down.
pub async fn file_work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if IN_TURN.load(Ordering::Relaxed) { Ok(work()) } else { spawn_blocking(work).await }
}

/// Drops something large without making the caller wait.
pub(crate) fn free_elsewhere(large: impl Send + 'static) {
    if !IN_TURN.load(Ordering::Relaxed) {
        spawn_blocking(move || drop(large));
    }
}

/// Like [`file_work`], but for long work that nobody waits for. It runs at a low priority.
///
/// # Errors
/// No thread could be started, or the work panicked.
pub(crate) async fn background_work<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if IN_TURN.load(Ordering::Relaxed) {
        return Ok(work());
    }
    let (sender, done) = oneshot::channel();
    // Sending fails if the caller does not wait any more.
    spawn_in_background(name, move || drop(sender.send(work())))?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} panicked")))
}

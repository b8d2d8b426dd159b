//! Runs file I/O and other long work on blocking threads, so that it does not stall async tasks.

#![expect(clippy::disallowed_methods, reason = "this is the replacement")]

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use rivermark_fs::spawn_in_background;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::task::{JoinError, spawn_blocking};

static INLINE: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Present while work runs inline, see [`delay_inline_work`].
    static DELAYS: RefCell<Option<Vec<BoxFuture<'static, ()>>>> = const { RefCell::new(None) };
}

/// From now on, all nodes in this process run such work inline on the calling task. A simulation must run nothing in
/// parallel, so that the seed determines the order of all events.
pub fn disable_offloading() {
    INLINE.store(true, Ordering::Relaxed);
}

/// See [`disable_offloading`].
pub fn is_offloading_disabled() -> bool {
    INLINE.load(Ordering::Relaxed)
}

/// Makes the work that is running inline return its result only after `delay`. A simulated disk cannot block, so this is how it is
/// slow. Does nothing outside such work.
pub fn delay_inline_work(delay: BoxFuture<'static, ()>) {
    DELAYS.with_borrow_mut(|delays| delays.as_mut().map(|delays| delays.push(delay)));
}

async fn run_inline<T>(work: impl FnOnce() -> T) -> T {
    let outer = DELAYS.replace(Some(Vec::new()));
    let result = work();
    if let Some(delays) = DELAYS.replace(outer).filter(|delays| !delays.is_empty()) {
        // Like a thread, the task goes on if the caller stops waiting.
        let _ = spawn(futures_util::stream::iter(delays).for_each(|delay| delay)).await;
    }
    result
}

/// Runs work that may block.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if is_offloading_disabled() { Ok(run_inline(work).await) } else { spawn_blocking(work).await }
}

/// Like [`offload`], without waiting for the work. A thread outside the runtime does the work itself.
pub fn offload_detached(work: impl FnOnce() + Send + 'static) {
    if is_offloading_disabled() || Handle::try_current().is_err() {
        work()
    } else {
        drop(spawn_blocking(work))
    }
}

/// Drops a large value on a blocking thread.
pub fn drop_in_background(large: impl Send + 'static) {
    offload_detached(move || drop(large));
}

/// Like [`offload`], but for long background work. It runs at a low priority.
///
/// # Errors
/// No thread could be started, or the work panicked.
pub async fn offload_low_priority<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_offloading_disabled() {
        return Ok(run_inline(work).await);
    }
    let (sender, done) = oneshot::channel();
    // Sending fails if the caller has stopped waiting.
    spawn_in_background(name, move || drop(sender.send(work())))?;
    done.await.map_err(|_| io::Error::other(format!("the thread {name} panicked")))
}

/// Starts a task. Its future is boxed, because tokio's code around a task is compiled once for each type of future, which took a
/// twelfth of the time to compile `rivermark_raft`.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(future);
    tokio::spawn(future)
}

//! The runtime of all requests to buckets. The command's own runtime has one thread, which blocks while it reads or writes
//! a backup.

use std::sync::{LazyLock, mpsc};

use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

/// One can hash a part while the other sends.
const THREADS: usize = 2;

pub(super) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(THREADS)
        .thread_name("bucket")
        .enable_all()
        .build()
        .expect("threads can be started")
});

/// Work that is cancelled when this is dropped.
pub(super) struct Task<T> {
    result: mpsc::Receiver<T>,
    handle: AbortHandle,
}

impl<T: Send + 'static> Task<T> {
    pub fn spawn(work: impl Future<Output = T> + Send + 'static) -> Self {
        let (done, result) = mpsc::channel();
        Self { result, handle: RUNTIME.spawn(async move { drop(done.send(work.await)) }).abort_handle() }
    }

    /// Blocks the thread. Unlike `block_on`, it may be called inside another runtime.
    pub fn wait(self) -> T {
        self.result.recv().expect("requests do not panic")
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

//! Runs a CPU-heavy future without blocking the runtime's worker threads.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rivermark_raft::offload;
use tokio::sync::Notify;

#[derive(Default)]
struct NotifyWaker(Notify);

impl Wake for NotifyWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls the future on the blocking thread pool. Unlike `block_on`, it occupies no thread while the future is pending,
/// which a client could prolong forever. Returns `None` if the runtime is shutting down.
pub async fn poll_offloaded<T: Send + 'static>(mut future: BoxFuture<'static, T>) -> Option<T> {
    let woken = Arc::new(NotifyWaker::default());
    loop {
        let waker = Waker::from(Arc::clone(&woken));
        let poll = move || (future.poll_unpin(&mut Context::from_waker(&waker)), future);
        match offload(poll).await.ok()? {
            (Poll::Ready(output), _) => return Some(output),
            (Poll::Pending, rest) => future = rest,
        }
        woken.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_runtime_makes_progress_while_the_future_blocks_its_thread() {
        let (began, has_begun) = oneshot::channel();
        let (release, released) = std::sync::mpsc::channel();
        let work = tokio::spawn(poll_offloaded(Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokio::task::yield_now().await;
            began.send(()).unwrap();
            released.recv_timeout(Duration::from_secs(60))
        })));
        has_begun.await.unwrap();
        release.send(7).unwrap();
        assert_eq!(work.await.unwrap(), Some(Ok(7)));
    }
}

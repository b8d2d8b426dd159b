//! The streams of a connection that may have something to send.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct ReadyQueue(Mutex<State>);

#[derive(Default)]
struct State {
    streams: VecDeque<u32>,
    /// `None` while the connection's task runs, which therefore never wakes itself.
    task: Option<Waker>,
}

impl ReadyQueue {
    pub(crate) fn pop(&self) -> Option<u32> {
        self.0.lock().streams.pop_front()
    }

    pub(crate) fn unpark(&self) {
        self.0.lock().task = None;
    }

    /// Has the task woken by the next stream that becomes ready. Returns false if one is ready already.
    pub(crate) fn park(&self, task: &Waker) -> bool {
        let mut state = self.0.lock();
        state.task = state.streams.is_empty().then(|| task.clone());
        state.task.is_some()
    }
}

/// Puts one stream into the queue.
pub(crate) struct StreamWaker {
    queue: Arc<ReadyQueue>,
    stream: u32,
    is_queued: AtomicBool,
}

impl StreamWaker {
    pub(crate) fn new(queue: Arc<ReadyQueue>, stream: u32) -> Arc<Self> {
        Arc::new(Self { queue, stream, is_queued: AtomicBool::new(false) })
    }

    /// Must be called before the stream is polled, so that no wake-up during the poll is lost.
    pub(crate) fn dequeued(&self) {
        self.is_queued.swap(false, Ordering::AcqRel);
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut state = self.queue.0.lock();
        state.streams.push_back(self.stream);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}

//! Withdraws the commands that would consume something for a client that has left.
//!
//! Such a command reaches its session on many ways: in a run, as the attempt of a blocking read, in a slice, in a transaction, or after a
//! new plan. All of them are in the task of the client's connection, so the session takes the cancellation from the task that submits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;

tokio::task_local! {
    static CURRENT: Cancellation;
}

/// Once it is cancelled, its commands that [consume](rivermark_commands::Command::consumes) are not sent, unless a leader may have them
/// already. They are answered as skipped, and so is what their origin has submitted behind them.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<State>);

#[derive(Debug, Default)]
struct State {
    cancelled_from: OnceLock<Instant>,
    has_withdrawn: AtomicBool,
}

impl Cancellation {
    /// Returns that of the running task, if it has one.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Makes it apply to everything that `work` submits.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Cancels from this instant on. Only the first call counts.
    pub fn cancel_at(&self, instant: Instant) {
        self.0.cancelled_from.get_or_init(|| instant);
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.cancelled_from.get().is_some_and(|from| Instant::now() >= *from)
    }

    pub fn has_withdrawn(&self) -> bool {
        self.0.has_withdrawn.load(Ordering::Acquire)
    }

    pub(super) fn note_withdrawn(&self) {
        self.0.has_withdrawn.store(true, Ordering::Release);
    }
}

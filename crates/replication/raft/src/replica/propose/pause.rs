//! Keeps a leader from proposing for a moment, so that a backup or a standby can read all shards at one instant.
//!
//! Parts wait in the queue meanwhile, in their order. Nothing relies on the pause having held: `Replica::is_unchanged_since`
//! finds out.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::replica::propose::queue::ProposeQueue;

/// Proposals resume when this is dropped, or at its deadline.
pub struct WritePause {
    pub(crate) queue: Arc<ProposeQueue>,
    pub(crate) until: Instant,
}

/// How many log entries a replica had applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedCount(pub(crate) u64);

impl WritePause {
    /// Whether nothing has been proposed since the pause began.
    pub fn holds(&self) -> bool {
        Instant::now() < self.until
    }

    /// Lets it end this long from now, unless it has ended.
    pub fn extend(&mut self, limit: Duration) {
        let pauses = &mut self.queue.state.lock().pauses;
        if self.holds()
            && let Some(own) = pauses.iter_mut().find(|until| **until == self.until)
        {
            self.until = Instant::now() + limit;
            *own = self.until;
        }
    }
}

impl Drop for WritePause {
    fn drop(&mut self) {
        let pauses = &mut self.queue.state.lock().pauses;
        if let Some(own) = pauses.iter().position(|until| *until == self.until) {
            pauses.swap_remove(own);
        }
        self.queue.wake.notify_one();
    }
}

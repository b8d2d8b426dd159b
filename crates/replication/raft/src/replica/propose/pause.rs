//! Keeps a leader from proposing for a moment, so that a backup can read all shards at one instant.
//!
//! Parts wait in the queue meanwhile, in their order. Nothing relies on the pause having held: [`Replica::is_unchanged_since`]
//! finds out.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::ReadError;
use crate::replica::Replica;
use crate::replica::propose::queue::ProposeQueue;

/// Polled, so that the write path needs no signal for it.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Proposals resume when this is dropped, or at its deadline.
pub struct WritePause {
    queue: Arc<ProposeQueue>,
    until: Instant,
}

/// How many log entries a replica had applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedCount(u64);

impl Replica {
    /// Pauses proposals for at most `limit`, and returns once the machine shows those that were in flight.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn pause_writes(&self, limit: Duration) -> Result<(WritePause, AppliedCount), ReadError> {
        let (queue, until) = (&self.proposals, Instant::now() + limit);
        queue.state.lock().pauses.push(until);
        let pause = WritePause { queue: Arc::clone(queue), until };
        while (queue.load().1 > 0 || queue.is_expiring.load(Ordering::Acquire)) && Instant::now() < until {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.read_barrier().await?;
        Ok((pause, self.applied_count()))
    }

    /// If true, no later log entry was committed before the call.
    ///
    /// # Errors
    /// This replica does not lead.
    pub async fn is_unchanged_since(&self, applied: AppliedCount) -> Result<bool, ReadError> {
        self.read_barrier().await?;
        Ok(self.applied_count() == applied)
    }

    fn applied_count(&self) -> AppliedCount {
        AppliedCount(*self.cell.applied_next().borrow())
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

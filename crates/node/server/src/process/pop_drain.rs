//! Ends blocking pops shortly before a stopping node closes its connections.
//!
//! A pop removes its job. Celery's worker then records the job on another connection, and drops it if that fails.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long a worker has to record its job.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

pub struct PopDrain {
    /// Cancelled when no pop may begin or wait any longer.
    pub draining: CancellationToken,
    running: TaskTracker,
    last_taken_at: Mutex<Option<Instant>>,
}

/// A drain waits until this is dropped.
#[derive(Debug)]
pub struct RunningPop {
    _token: TaskTrackerToken,
}

impl PopDrain {
    pub(super) fn new(stopping: &CancellationToken) -> Self {
        Self {
            draining: stopping.child_token(),
            running: TaskTracker::new(),
            last_taken_at: Mutex::default(),
        }
    }

    /// Must be called before the pop checks [`Self::draining`], or a drain could miss its job.
    pub(crate) fn begin(&self) -> RunningPop {
        RunningPop { _token: self.running.token() }
    }

    pub(crate) fn finish(&self, _pop: RunningPop, has_job: bool) {
        if has_job {
            *self.last_taken_at.lock() = Some(Instant::now());
        }
    }

    /// Ends the pops, and waits until the grace period of the last job is over.
    pub async fn drain(&self) {
        self.draining.cancel();
        self.running.close();
        self.running.wait().await;
        let last_taken_at = *self.last_taken_at.lock();
        if let Some(taken_at) = last_taken_at {
            sleep_until(taken_at + GRACE_PERIOD).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// How long a drain takes that begins 500 ms after a pop.
    async fn drain_ms(pop_ms: u64, has_job: bool) -> u128 {
        let pops = PopDrain::new(&CancellationToken::new());
        let pop = async {
            let running = pops.begin();
            sleep(Duration::from_millis(pop_ms)).await;
            pops.finish(running, has_job);
        };
        let drain = async {
            sleep(Duration::from_millis(500)).await;
            let began = Instant::now();
            pops.drain().await;
            began.elapsed().as_millis()
        };
        tokio::join!(pop, drain).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_waits_for_running_pops_and_for_a_second_after_the_last_job() {
        assert_eq!(drain_ms(100, false).await, 0);
        assert_eq!(drain_ms(700, false).await, 200);
        assert_eq!(drain_ms(100, true).await, 600);
        assert_eq!(drain_ms(700, true).await, 1200);
    }
}

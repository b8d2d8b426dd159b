//! Ends blocking pops before a stopping node closes its connections, and waits for the workers that have just got a job.
//!
//! A pop removes its job. Celery's worker then records the job on another connection, and drops it if that fails. It sends its next
//! pop only after that. So a request on the connection that got the job shows that the worker is done, which no timeout can.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The least time that a worker gets, because one that pipelines may send its next request before it records its job.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

pub struct PopDrain {
    /// Cancelled when no pop may begin or wait any longer.
    pub draining: CancellationToken,
    running: TaskTracker,
    delivered: TaskTracker,
    last_taken_at: Mutex<Option<Instant>>,
}

/// [`PopDrain::end_pops`] waits until this is dropped.
#[derive(Debug)]
pub struct RunningPop {
    _token: TaskTrackerToken,
}

/// A connection keeps this from a pop's reply until its client sends anything, or leaves.
#[derive(Debug)]
pub struct DeliveredJob {
    _token: TaskTrackerToken,
}

impl PopDrain {
    pub(super) fn new(stopping: &CancellationToken) -> Self {
        Self {
            draining: stopping.child_token(),
            running: TaskTracker::new(),
            delivered: TaskTracker::new(),
            last_taken_at: Mutex::default(),
        }
    }

    /// Must be called before the pop checks [`Self::draining`], or a drain could miss its job.
    pub(crate) fn begin(&self) -> RunningPop {
        RunningPop { _token: self.running.token() }
    }

    /// Ends a pop that has taken a job.
    pub(crate) fn deliver(&self, _pop: RunningPop) -> DeliveredJob {
        *self.last_taken_at.lock() = Some(Instant::now());
        DeliveredJob { _token: self.delivered.token() }
    }

    /// Lets no further pop take a job, and waits for those that are running.
    pub async fn end_pops(&self) {
        self.draining.cancel();
        self.running.close();
        self.running.wait().await;
    }

    /// Waits until each worker has sent another request, but no longer than `limit` after the last job was taken. A connection in a
    /// pool may stay idle for good.
    pub async fn wait_for_workers(&self, limit: Duration) {
        let Some(taken_at) = *self.last_taken_at.lock() else { return };
        sleep_until(taken_at + GRACE_PERIOD).await;
        self.delivered.close();
        let _ = timeout_at(taken_at + limit, self.delivered.wait()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// How long a drain takes that begins 500 ms after a pop. If the pop takes a job, its worker is silent for `worker_ms`.
    async fn drain_ms(pop_ms: u64, worker_ms: Option<u64>) -> u128 {
        let pops = PopDrain::new(&CancellationToken::new());
        let pop = async {
            let running = pops.begin();
            sleep(Duration::from_millis(pop_ms)).await;
            if let Some(worker_ms) = worker_ms {
                let _job = pops.deliver(running);
                sleep(Duration::from_millis(worker_ms)).await;
            }
        };
        let drain = async {
            sleep(Duration::from_millis(500)).await;
            let began = Instant::now();
            pops.end_pops().await;
            pops.wait_for_workers(Duration::from_secs(5)).await;
            began.elapsed().as_millis()
        };
        tokio::join!(pop, drain).1
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_waits_for_running_pops_and_for_a_second_after_the_last_job() {
        assert_eq!(drain_ms(100, None).await, 0);
        assert_eq!(drain_ms(700, None).await, 200);
        assert_eq!(drain_ms(100, Some(0)).await, 600);
        assert_eq!(drain_ms(700, Some(0)).await, 1200);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_waits_for_a_silent_worker_up_to_the_limit() {
        assert_eq!(drain_ms(100, Some(3000)).await, 2600);
        assert_eq!(drain_ms(100, Some(60_000)).await, 4600);
    }
}

//! Polls with backoff for the completion of work on another shard.

use std::time::Duration;

use rivermark_commands::Outcome;
use tokio::time::{Instant, sleep};

use super::submitted::Unavailable;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The pause before the next attempt. It adds about a quarter to a short wait, and keeps a long one cheap.
pub fn pause_after(waited: Duration) -> Duration {
    (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Calls `attempt` until the outcome is not `Waiting`, or until there has been no progress for `timeout`. `attempt` receives
/// the time waited so far.
///
/// # Errors
/// The errors of `attempt`.
pub async fn poll<F>(
    timeout: Duration,
    mut attempt: impl FnMut(Duration) -> F,
) -> Result<Outcome, Unavailable>
where
    F: Future<Output = Result<Outcome, Unavailable>>,
{
    let began = Instant::now();
    let mut last_progress = 0;
    let mut deadline = began + timeout;
    loop {
        match attempt(began.elapsed()).await? {
            Outcome::Waiting { progress } if progress != last_progress => {
                last_progress = progress;
                deadline = Instant::now() + timeout;
            }
            Outcome::Waiting { .. } if Instant::now() < deadline => {}
            outcome => return Ok(outcome),
        }
        sleep(pause_after(began.elapsed())).await;
    }
}

//! Waits for something that another shard does, by asking again and again.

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

/// Asks until the outcome is not `Waiting`, or until there was no progress for `timeout`. `ask` is told how long the wait has
/// lasted.
///
/// # Errors
/// Those of `ask`.
pub async fn poll<F>(timeout: Duration, mut ask: impl FnMut(Duration) -> F) -> Result<Outcome, Unavailable>
where
    F: Future<Output = Result<Outcome, Unavailable>>,
{
    let began = Instant::now();
    let (mut last_progress, mut deadline) = (0, began + timeout);
    loop {
        match ask(began.elapsed()).await? {
            Outcome::Waiting { progress } if progress != last_progress => {
                (last_progress, deadline) = (progress, Instant::now() + timeout);
            }
            Outcome::Waiting { .. } if Instant::now() < deadline => {}
            outcome => return Ok(outcome),
        }
        sleep(pause_after(began.elapsed())).await;
    }
}

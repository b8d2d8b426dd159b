//! CLIENT PAUSE: holds back commands on this node for a while.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_protocol::commands::parsed::PauseScope;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

#[derive(Debug, Default)]
pub struct Pauses {
    active: Mutex<Option<ActivePause>>,
    ended: Arc<Notify>,
}

#[derive(Clone, Copy, Debug)]
struct ActivePause {
    until: Instant,
    scope: PauseScope,
}

impl Pauses {
    /// Starts a pause, or extends the current one in time and scope.
    pub fn pause(&self, time: Duration, scope: PauseScope) {
        let until = Instant::now() + time;
        let mut active = self.active.lock();
        *active = Some(match *active {
            Some(ActivePause { until: known, scope: PauseScope::All }) if known > Instant::now() => {
                ActivePause { until: known.max(until), scope: PauseScope::All }
            }
            Some(ActivePause { until: known, .. }) => ActivePause { until: known.max(until), scope },
            None => ActivePause { until, scope },
        });
    }

    /// Ends the pause.
    pub fn end(&self) {
        *self.active.lock() = None;
        self.ended.notify_waiters();
    }

    /// Returns a future that resolves when the request may proceed, or `None` if it may proceed immediately.
    pub fn holds(&self, writes: bool) -> Option<BoxFuture<'static, ()>> {
        let mut active = self.active.lock();
        let ActivePause { until, scope } = (*active)?;
        if until <= Instant::now() {
            *active = None;
            return None;
        }
        if scope == PauseScope::Writes && !writes {
            return None;
        }
        // Created while the lock is held, so that it cannot miss the end of the pause.
        let ended = Arc::clone(&self.ended).notified_owned();
        Some(Box::pin(async move {
            tokio::select! { () = sleep_until(until) => {}, () = ended => {} }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_writes_lets_reads_through() {
        let pauses = Pauses::default();
        assert!(pauses.holds(true).is_none());
        pauses.pause(Duration::from_secs(5), PauseScope::Writes);
        assert!(pauses.holds(false).is_none());
        let began = Instant::now();
        pauses.holds(true).expect("writes are held").await;
        assert_eq!(began.elapsed(), Duration::from_secs(5));
        assert!(pauses.holds(true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn unpause_ends_it_at_once() {
        let pauses = Pauses::default();
        pauses.pause(Duration::from_secs(3600), PauseScope::All);
        let began = Instant::now();
        let held = pauses.holds(false).expect("all are held");
        pauses.end();
        held.await;
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}

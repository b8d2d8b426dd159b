//! What the clients of one user do at this node, and the limits on that.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rivermark_commands::limit::{Limit, Limits};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// A user that was idle may use this much of its rate or share at once.
const BURST: Duration = Duration::from_secs(1);
/// A slowed connection waits this much longer than it must. Its writes then share a commit, instead of taking one each.
const BATCHING: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub struct Meter {
    /// Those that have logged in or run a command, which is when the limit applies.
    pub(super) connections: AtomicU64,
    pub(super) subscriptions: AtomicU64,
    pub(super) commands: AtomicU64,
    pub(super) written_bytes: AtomicU64,
    script_micros: AtomicU64,
    /// Spares users without limits the lock.
    is_limited: AtomicBool,
    limits: Mutex<LimitState>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct LimitState {
    limits: Option<Limits>,
    /// Counts the changes of `limits`.
    generation: u64,
    /// When the writes so far would have ended at the limited rate.
    writes_end: Option<Instant>,
    /// The same for scripts.
    scripts_end: Option<Instant>,
}

/// Since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub connections: u64,
    pub subscriptions: u64,
    pub commands: u64,
    pub written_bytes: u64,
    pub script_micros: u64,
}

/// When a request may begin.
#[derive(Clone, Copy, Debug)]
pub struct Delay {
    pub limit: Limit,
    until: Instant,
    generation: u64,
}

impl Meter {
    pub fn read(&self) -> Reading {
        Reading {
            connections: self.connections.load(Relaxed),
            subscriptions: self.subscriptions.load(Relaxed),
            commands: self.commands.load(Relaxed),
            written_bytes: self.written_bytes.load(Relaxed),
            script_micros: self.script_micros.load(Relaxed),
        }
    }

    /// A change ends all delays, so that a mistyped rate can be corrected.
    pub(super) fn set_limits(&self, limits: Option<&Limits>) {
        let mut state = self.limits.lock();
        if state.limits.as_ref() != limits {
            *state = LimitState {
                limits: limits.cloned(),
                generation: state.generation + 1,
                ..LimitState::default()
            };
            self.is_limited.store(limits.is_some(), Relaxed);
            self.changed.notify_waiters();
        }
    }

    #[inline]
    pub fn is_limited(&self) -> bool {
        self.is_limited.load(Relaxed)
    }

    pub fn limit(&self, limit: Limit) -> Option<u64> {
        if self.is_limited() { self.limits.lock().get(limit) } else { None }
    }

    /// Gives a write or a script its turn behind the earlier ones of all the user's connections.
    pub fn schedule(&self, written_bytes: u64, is_script: bool) -> Option<Delay> {
        let now = Instant::now();
        let mut state = self.limits.lock();
        let mut latest = state.scripts_end.filter(|_| is_script).map(|end| (end, Limit::ScriptShare));
        if let Some(rate) = state.get(Limit::WriteRate) {
            let start = state.writes_end.map_or(now, |end| end.max(now));
            state.writes_end = Some(start + Duration::from_secs_f64(written_bytes as f64 / rate as f64));
            latest = latest.max(Some((start, Limit::WriteRate)));
        }
        let (end, limit) = latest.filter(|(end, _)| *end > now + BURST)?;
        Some(Delay { limit, until: end - BURST, generation: state.generation })
    }

    /// The time of a script is known only once it has run, so later scripts pay for it.
    pub fn add_script(&self, took: Duration) {
        self.script_micros.fetch_add(took.as_micros() as u64, Relaxed);
        if !self.is_limited() {
            return;
        }
        let now = Instant::now();
        let mut state = self.limits.lock();
        if let Some(percent) = state.get(Limit::ScriptShare) {
            let start = state.scripts_end.map_or(now, |end| end.max(now));
            state.scripts_end = Some(start + took.mul_f64(100.0 / percent as f64));
        }
    }

    /// Whether requests are being delayed for this limit.
    pub fn is_slowing(&self, limit: Limit) -> bool {
        let state = self.limits.lock();
        let end = if limit == Limit::ScriptShare { state.scripts_end } else { state.writes_end };
        end.is_some_and(|end| end > Instant::now() + BURST)
    }

    /// `None` if the delay is over.
    pub fn wait(&self, delay: Delay) -> Option<BoxFuture<'static, ()>> {
        let state = self.limits.lock();
        if state.generation != delay.generation || delay.until <= Instant::now() {
            return None;
        }
        // Created while the lock is held, so that it cannot miss a change.
        let changed = Arc::clone(&self.changed).notified_owned();
        Some(Box::pin(async move {
            tokio::select! { biased; () = changed => {}, () = sleep_until(delay.until + BATCHING) => {} }
        }))
    }

    /// For a write that arrives without a connection, as over HTTP.
    pub async fn admit_write(&self, bytes: u64) {
        self.commands.fetch_add(1, Relaxed);
        self.written_bytes.fetch_add(bytes, Relaxed);
        if let Some(wait) = self.schedule(bytes, false).and_then(|delay| self.wait(delay)) {
            wait.await;
        }
    }
}

impl LimitState {
    fn get(&self, limit: Limit) -> Option<u64> {
        self.limits.as_ref()?.get(limit)
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::limit::Owner;

    use super::*;

    fn limited(limit: Limit, value: u64) -> Meter {
        let meter = Meter::default();
        meter.set_limits(Some(&Limits { owner: Owner::User("ann".into()), values: vec![(limit, value)] }));
        meter
    }

    #[tokio::test(start_paused = true)]
    async fn writes_keep_to_their_rate_after_a_burst() {
        let meter = limited(Limit::WriteRate, 1000);
        let began = Instant::now();
        for _ in 0..11 {
            meter.admit_write(100).await;
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        for _ in 0..100 {
            meter.admit_write(100).await;
        }
        assert!(began.elapsed().abs_diff(Duration::from_secs(10)) <= 2 * BATCHING, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_script_delays_only_later_scripts() {
        let meter = limited(Limit::ScriptShare, 10);
        meter.add_script(Duration::from_millis(500));
        assert!(meter.schedule(100, false).is_none());
        let began = Instant::now();
        meter.wait(meter.schedule(100, true).expect("a delay")).expect("it is not over").await;
        assert_eq!(began.elapsed(), Duration::from_secs(4) + BATCHING);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_limit_ends_the_delays_of_the_old_one() {
        let meter = limited(Limit::WriteRate, 1);
        meter.admit_write(1_000_000).await;
        let delay = meter.schedule(1, false).expect("a delay");
        let (began, waiting) = (Instant::now(), meter.wait(delay).expect("it is not over"));
        meter.set_limits(None);
        waiting.await;
        assert!(began.elapsed().is_zero() && meter.wait(delay).is_none());
    }
}

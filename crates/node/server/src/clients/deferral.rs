//! Predicts that a connection's next blocking read will have to wait.
//!
//! The first attempt of such a read would be a log entry that finds nothing, and the next write would wait behind its sync. So a
//! read of a group registers its wait first, and makes the attempt when the leader wakes it, or after [`DELAY_MAX`]. A pop asks with a
//! query whether its keys exist.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rivermark_types::limits::FIRST_ATTEMPT_DELAY_MS_MAX;
use tokio::time::Instant;

pub const DELAY_MAX: Duration = Duration::from_millis(FIRST_ATTEMPT_DELAY_MS_MAX);

#[derive(Debug, Default)]
pub struct Deferral {
    /// The [`ReadId`] of the connection's last blocking read if that had to wait, and otherwise zero.
    last_waited: AtomicU64,
    is_pending: AtomicBool,
}

/// A hash of what a read waits for. A collision only delays an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadId(NonZeroU64);

impl ReadId {
    pub fn of(waits_for: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        waits_for.hash(&mut hasher);
        Self(NonZeroU64::MIN | hasher.finish())
    }
}

/// A first attempt that has been deferred, and not made yet.
pub struct DeferredAttempt<'a> {
    deferral: &'a Deferral,
    pub due: Instant,
}

impl Deferral {
    /// Forgets the last read, and returns whether it had to wait for the same thing as this one. A read with a short timeout is not
    /// worth deferring, because the attempt would then come on top of that timeout.
    pub fn expects_wait(&self, read: impl FnOnce() -> ReadId, deadline: Option<Instant>) -> bool {
        let last = self.last_waited.swap(0, Ordering::Relaxed);
        last != 0 && last == read().0.get() && deadline.is_none_or(|at| at > Instant::now() + DELAY_MAX)
    }

    pub fn note_wait(&self, read: ReadId) {
        self.last_waited.store(read.0.get(), Ordering::Relaxed);
    }

    pub fn begin(&self) -> DeferredAttempt<'_> {
        self.is_pending.store(true, Ordering::Relaxed);
        DeferredAttempt { deferral: self, due: Instant::now() + DELAY_MAX }
    }

    /// Whether a [`DeferredAttempt`] exists.
    pub fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Relaxed)
    }
}

impl Drop for DeferredAttempt<'_> {
    fn drop(&mut self) {
        self.deferral.is_pending.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_read_after_an_equal_one_that_waited_expects_to_wait() {
        let deferral = Deferral::default();
        let after = |ms| Some(Instant::now() + Duration::from_millis(ms));
        for (waited, read, deadline, expected) in [
            (None, "a", None, false),
            (Some("a"), "a", None, true),
            (None, "a", None, false),
            (Some("a"), "b", None, false),
            (Some("a"), "a", after(FIRST_ATTEMPT_DELAY_MS_MAX), false),
            (Some("a"), "a", after(FIRST_ATTEMPT_DELAY_MS_MAX + 1), true),
        ] {
            if let Some(waited) = waited {
                deferral.note_wait(ReadId::of(waited));
            }
            assert_eq!(deferral.expects_wait(|| ReadId::of(read), deadline), expected, "{waited:?}, {read}");
        }
    }
}

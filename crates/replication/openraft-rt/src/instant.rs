//! The engine's clock.

use std::fmt::Debug;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

pub trait Instant:
    Copy
    + Ord
    + Debug
    + Send
    + Sync
    + Unpin
    + UnwindSafe
    + RefUnwindSafe
    + Add<Duration, Output = Self>
    + AddAssign<Duration>
    + Sub<Duration, Output = Self>
    + SubAssign<Duration>
    + Sub<Self, Output = Duration>
    + 'static
{
    fn now() -> Self;

    fn elapsed(&self) -> Duration {
        Self::now().saturating_duration_since(*self)
    }

    fn saturating_duration_since(&self, earlier: Self) -> Duration {
        (*self).max(earlier) - earlier
    }
}

impl Instant for tokio::time::Instant {
    fn now() -> Self {
        Self::now()
    }
}

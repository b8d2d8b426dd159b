//! The wall clock of the machine. DEBUG SET-CLOCK-SKEW shifts it for this process.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rivermark_types::{Clock, UnixMillis};

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> UnixMillis {
        UnixMillis::new(unix_ms().saturating_add_signed(SKEW_MS.load(Ordering::Relaxed)))
    }
}

/// A process has one clock, so there is one skew.
static SKEW_MS: AtomicI64 = AtomicI64::new(0);

/// Shifts the clock, like that of a machine without time synchronisation.
pub fn set_skew_ms(skew_ms: i64) {
    SKEW_MS.store(skew_ms, Ordering::Relaxed);
}

/// The time in Unix milliseconds.
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The time in Unix seconds, and the microseconds within the current second.
pub fn unix_time() -> (u64, u32) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (now.as_secs(), now.subsec_micros())
}

//! The one clock of a run.

use std::time::{Duration, Instant};

pub const SECOND_NS: u64 = 1_000_000_000;

#[derive(Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn origin(self) -> Instant {
        self.0
    }

    pub fn now_ns(self) -> u64 {
        nanoseconds(self.0.elapsed())
    }
}

pub fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub fn seconds(ns: u64) -> f64 {
    Duration::from_nanos(ns).as_secs_f64()
}

/// `45 ms` or `3.2 s`.
pub fn human_time(ns: u64) -> String {
    match ns / 1_000_000 {
        ms @ ..1000 => format!("{ms} ms"),
        _ => format!("{:.1} s", seconds(ns)),
    }
}

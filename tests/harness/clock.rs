//! The wall clock, for tests that run nodes in their own process.

use std::time::{SystemTime, UNIX_EPOCH};

use rivermark_types::{Clock, UnixMillis};

pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> UnixMillis {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
        UnixMillis::new(since.as_millis() as u64)
    }
}

//! Limits how often a repeated event is logged.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(60);

/// Admits one log line per key and minute. Keys are never removed, so remote clients must not be able to choose them.
pub struct LogThrottle<K> {
    /// When each key was last admitted, and how many events were suppressed since.
    keys: Mutex<BTreeMap<K, (Instant, u64)>>,
}

impl<K> Default for LogThrottle<K> {
    fn default() -> Self {
        Self { keys: Mutex::default() }
    }
}

impl<K: Ord> LogThrottle<K> {
    /// If this event is to be logged, returns how many with its key were suppressed since the last one that was.
    pub fn admit(&self, key: K, now: Instant) -> Option<u64> {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        match keys.get_mut(&key) {
            Some((admitted, suppressed)) if now.duration_since(*admitted) < INTERVAL => {
                *suppressed += 1;
                None
            }
            _ => Some(keys.insert(key, (now, 0)).map_or(0, |(_, suppressed)| suppressed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_admitted_once_a_minute() {
        let throttle = LogThrottle::default();
        let start = Instant::now();
        for (key, second, expected) in [
            ('a', 0, Some(0)),
            ('a', 1, None),
            ('b', 1, Some(0)),
            ('a', 59, None),
            ('a', 60, Some(2)),
            ('b', 60, None),
            ('a', 120, Some(0)),
        ] {
            assert_eq!(
                throttle.admit(key, start + Duration::from_secs(second)),
                expected,
                "{key} at {second}"
            );
        }
    }
}

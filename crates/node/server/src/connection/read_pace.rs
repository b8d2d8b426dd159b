//! How many reads of a connection may be under way at once.
//!
//! Answers stay in memory until the connection writes them, and their size is only known then. So a connection
//! learns from its last answers: small ones may be asked for by the thousand, large ones one at a time.

use rivermark_types::limits::{CONNECTION_OUTPUT_BYTES_MAX, CONNECTION_REQUESTS_IN_FLIGHT_MAX};

/// The pace before there were any answers.
const REQUESTS_AT_FIRST: usize = 16;
/// By how much the pace may rise from one run to the next.
const GROWTH_MAX: usize = 4;

#[derive(Debug)]
pub struct ReadPace {
    requests_at_once: usize,
}

impl Default for ReadPace {
    fn default() -> Self {
        Self { requests_at_once: REQUESTS_AT_FIRST }
    }
}

impl ReadPace {
    /// At least one.
    pub fn requests_at_once(&self) -> usize {
        self.requests_at_once
    }

    /// Adapts the pace to the size of answers.
    pub fn learn(&mut self, requests: usize, bytes: usize) {
        let bytes_each = bytes / requests.max(1) + 1;
        let fitting = (CONNECTION_OUTPUT_BYTES_MAX / bytes_each).max(1);
        let growing = self.requests_at_once.saturating_mul(GROWTH_MAX);
        self.requests_at_once = fitting.min(growing).min(CONNECTION_REQUESTS_IN_FLIGHT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_answers_quicken_and_large_ones_slow_down() {
        let mut pace = ReadPace::default();
        for _ in 0..10 {
            pace.learn(pace.requests_at_once(), pace.requests_at_once() * 20);
        }
        assert_eq!(pace.requests_at_once(), CONNECTION_REQUESTS_IN_FLIGHT_MAX);
        pace.learn(10, 10 * CONNECTION_OUTPUT_BYTES_MAX);
        assert_eq!(pace.requests_at_once(), 1);
        pace.learn(1, 100);
        assert_eq!(pace.requests_at_once(), GROWTH_MAX);
        pace.learn(0, 0);
        assert!(pace.requests_at_once() >= 1);
    }
}

//! How many reads of a connection, and how many of its writes that return data, may be in flight at once.
//!
//! Answers stay in memory until the connection writes them, and their size is only known then. So a connection adapts
//! to its recent answers: small ones may be requested by the thousand, large ones one at a time.

use rivermark_types::limits::{CONNECTION_OUTPUT_BYTES_MAX, CONNECTION_REQUESTS_IN_FLIGHT_MAX};

/// The limit before the first answer.
const INITIAL_REQUESTS: usize = 16;
/// The factor by which the limit may grow from one run to the next.
const GROWTH_MAX: usize = 4;
/// How many logged reads may be in flight whose size this node can only guess. Every replica holds their replies, and earlier small
/// replies prove nothing about them.
pub const GUESSED_REPLIES_MAX: usize = 16;

#[derive(Debug)]
pub struct ReadPace {
    requests_at_once: usize,
    /// The average size of the last answers.
    pub bytes_each: usize,
}

impl Default for ReadPace {
    fn default() -> Self {
        Self { requests_at_once: INITIAL_REQUESTS, bytes_each: 0 }
    }
}

impl ReadPace {
    /// At least one.
    pub fn requests_at_once(&self) -> usize {
        self.requests_at_once
    }

    /// Adapts the pace to the size of answers.
    pub fn learn(&mut self, requests: usize, bytes: usize) {
        self.bytes_each = bytes / requests.max(1) + 1;
        let fitting = (CONNECTION_OUTPUT_BYTES_MAX / self.bytes_each).max(1);
        let growing = self.requests_at_once.saturating_mul(GROWTH_MAX);
        self.requests_at_once = fitting.min(growing).min(CONNECTION_REQUESTS_IN_FLIGHT_MAX);
    }
}

/// A leader cannot put off the reply to a write, so the limit starts lower, and grows only while it is reached.
#[derive(Debug, Default)]
pub struct DataWritePace {
    /// Since all requests were last answered: how many such writes there were, and the size of all replies.
    started: usize,
    reply_bytes: usize,
    guessed: usize,
    /// Zero before the first reply.
    at_once: usize,
    /// The average size of the last replies.
    pub bytes_each: usize,
}

impl DataWritePace {
    const AT_ONCE_MAX: usize = 256;

    pub fn is_reached(&self) -> bool {
        self.started >= self.at_once.max(1) || self.guessed >= GUESSED_REPLIES_MAX
    }

    pub fn note_write(&mut self) {
        self.started += 1;
    }

    pub fn note_guess(&mut self) {
        self.guessed += 1;
    }

    pub fn note_replies(&mut self, bytes: usize) {
        self.reply_bytes += bytes;
    }

    /// Adapts the pace when all requests are answered.
    pub fn learn(&mut self) {
        self.guessed = 0;
        let started = std::mem::take(&mut self.started);
        let bytes = std::mem::take(&mut self.reply_bytes);
        if let Some(bytes_each) = bytes.checked_div(started) {
            let fitting = CONNECTION_OUTPUT_BYTES_MAX / (bytes_each + 1);
            self.at_once = self.at_once.max(started * GROWTH_MAX).min(fitting).min(Self::AT_ONCE_MAX);
            self.bytes_each = bytes_each;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_answers_raise_the_limit_and_large_ones_lower_it() {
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

//! Tells a client that reads slowly from one that has stopped. A full socket becomes writable only when megabytes have left it, so
//! the connection tries it again from time to time.

use std::time::Duration;

use tokio::time::Instant;

const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(1);
const ALLOWANCE_MAX: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(super) struct Stall {
    /// When the socket first and last refused bytes, unless it has accepted some since.
    refused: Option<(Instant, Instant)>,
    /// How many bytes were in the socket when it last refused more.
    undelivered: usize,
    /// A client that has gone on after a pause may take a longer one.
    allowance: Duration,
    /// When requests were last spooled. A client that is still sending its pipeline has not stopped.
    sent_at: Option<Instant>,
}

impl Stall {
    /// On a slow link, bytes leave the socket long before it has room for more. That is progress too.
    pub(super) fn note_refused(&mut self, now: Instant, undelivered: usize) {
        if std::mem::replace(&mut self.undelivered, undelivered) != undelivered {
            self.note_accepted();
        }
        self.refused = Some((self.refused.map_or(now, |(first, _)| first), now));
    }

    pub(super) fn note_accepted(&mut self) {
        if let Some((first, last)) = self.refused.take() {
            self.allowance = self.allowance.max((last - first) * 3).min(ALLOWANCE_MAX);
        }
    }

    pub(super) fn note_sending(&mut self, now: Instant) {
        self.sent_at = Some(now);
    }

    /// For how long the socket has neither accepted nor delivered anything.
    pub(super) fn full_for(&self) -> Duration {
        self.refused.map_or(Duration::ZERO, |(first, last)| last - first)
    }

    /// A stall ends with the last attempt, so a node that was too busy to try blames no client.
    pub(super) fn duration(&self) -> Duration {
        let Some((first, last)) = self.refused else { return Duration::ZERO };
        last.saturating_duration_since(self.sent_at.map_or(first, |at| at.max(first)))
            .saturating_sub(self.allowance)
    }

    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.refused
            .map(|(first, last)| last + ((last - first) / 8).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_gone_on_after_a_pause_gets_more_time() {
        let mut stall = Stall::default();
        let now = Instant::now();
        for (pause_s, stalled_s) in [(1, 1), (3, 0), (20, 12), (20, 12)] {
            stall.note_refused(now, 0);
            stall.note_refused(now + Duration::from_secs(pause_s), 0);
            assert_eq!(stall.duration(), Duration::from_secs(stalled_s));
            stall.note_accepted();
            assert_eq!((stall.duration(), stall.next_probe()), (Duration::ZERO, None));
        }
    }

    #[test]
    fn a_client_that_is_sending_has_not_stopped() {
        let mut stall = Stall::default();
        let now = Instant::now();
        stall.note_refused(now, 0);
        stall.note_sending(now + Duration::from_secs(9));
        stall.note_refused(now + Duration::from_secs(10), 0);
        assert_eq!((stall.duration(), stall.full_for()), (Duration::from_secs(1), Duration::from_secs(10)));
    }

    #[test]
    fn a_client_has_not_stopped_while_bytes_leave_its_full_socket() {
        let mut stall = Stall::default();
        let now = Instant::now();
        for (second, undelivered, full_s) in [(0, 9000, 0), (5, 9000, 5), (6, 7500, 0), (8, 7500, 2)] {
            stall.note_refused(now + Duration::from_secs(second), undelivered);
            assert_eq!(stall.full_for(), Duration::from_secs(full_s), "{second}");
        }
    }
}

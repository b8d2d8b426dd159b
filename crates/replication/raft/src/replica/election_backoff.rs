//! Lengthens a replica's election timeout while elections fail.
//!
//! An election stores three votes, one after another. On slow disks that takes longer than the engine's fixed timeout, and each
//! election would be cut short by the next one.

use rivermark_types::Term;

/// A single term without a leader is normal: a leader that steps down causes one.
const FAILURES_TOLERATED: u32 = 1;
/// The timeout doubles so many times at most, because it also delays the first election after the fault has ended.
const DOUBLINGS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    term: Term,
    /// Whether the replica has neither led nor heard from a leader in this term.
    is_leaderless: bool,
    ticks_in_term: u32,
    /// How many terms in a row have ended without a leader.
    failures: u32,
}

impl ElectionBackoff {
    /// Counts a tick, and returns whether the replica must not campaign yet. `timeout_ticks` is the usual election timeout.
    pub(crate) fn count_tick(&mut self, term: Term, has_leader: bool, timeout_ticks: u32) -> bool {
        if term > self.term {
            let failures = self.failures.saturating_add(self.is_leaderless.into());
            *self = Self { term, is_leaderless: true, ticks_in_term: 0, failures };
        }
        self.ticks_in_term = self.ticks_in_term.saturating_add(1);
        if has_leader {
            self.is_leaderless = false;
        }
        let doublings = self.failures.saturating_sub(FAILURES_TOLERATED).min(DOUBLINGS_MAX);
        if doublings > 0 && self.ticks_in_term <= timeout_ticks.saturating_mul(1 << doublings) {
            // A new leader gets this time too, because its followers store one more vote before they answer it.
            return true;
        }
        if !self.is_leaderless {
            self.failures = 0;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For how many ticks a replica waits in each of these terms, which are given by whether they have a leader.
    fn waits(terms: &[bool]) -> Vec<usize> {
        let mut backoff = ElectionBackoff::default();
        let wait = |(term, has_leader): (u64, &bool)| {
            (0..100).filter(|_| backoff.count_tick(Term::new(term), *has_leader, 6)).count()
        };
        (1..).zip(terms).map(wait).collect()
    }

    #[test]
    fn the_timeout_doubles_from_the_second_failure_up_to_a_cap() {
        assert_eq!(waits(&[false; 7]), [0, 0, 12, 24, 48, 48, 48]);
    }

    #[test]
    fn a_leader_that_lasts_ends_the_backoff() {
        assert_eq!(waits(&[false, false, false, true, false, true]), [0, 0, 12, 24, 0, 0]);
    }

    #[test]
    fn failovers_and_single_failures_cause_no_backoff() {
        assert_eq!(waits(&[true, true, false, true, false, true, true]), [0; 7]);
    }
}

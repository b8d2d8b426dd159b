//! The record of a node's recent failures, which decides whether it is passed over as a leader.
//!
//! Each node keeps its own record, and tells its peers the result. That is only a preference: the balancer and both kinds of
//! election choose such a node if no other can lead.

use std::time::Duration;

use rivermark_tasks::mutants::{self, Mutant};
use tokio::time::Instant;

/// A single failure may be an accident.
const FIRST_HOLD: Duration = Duration::from_secs(10);
/// After a repeat. At whatever interval a node fails, it then causes at most three elections in two minutes: it loses its shard,
/// gets it back, and loses it again.
const REPEAT_HOLD: Duration = Duration::from_secs(60);
/// After repeated restarts. It does not grow, because people who test failovers kill the same node again and again, and wait for it to lead.
const RESTART_HOLD: Duration = Duration::from_secs(45);
const HOLD_MAX: Duration = Duration::from_secs(8 * 60);
/// A failure is a repeat if it begins within this time after the last hold.
pub(crate) const REPEAT_WITHIN: Duration = Duration::from_secs(2 * 60);
/// Reports that follow each other more closely are about the same failure. The slowest source reports every four seconds.
const SAME_FAILURE_WITHIN: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Deposed,
    Absent,
    Restarted,
    Stalled,
    Unreachable,
    Relayed,
    WrongClock,
    HungDisk,
    Overloaded,
}

impl Failure {
    /// For people.
    pub fn description(self) -> &'static str {
        match self {
            Self::Deposed => "it lost a shard in an election",
            Self::Absent => "it did not hear from a leader",
            Self::Restarted => "it restarted",
            Self::Stalled => "it made no progress as a leader",
            Self::Unreachable => "the other nodes could not forward commands to it",
            Self::Relayed => "it reached another node only through a relay",
            Self::WrongClock => "its clock was wrong",
            Self::HungDisk => "its disk hung",
            Self::Overloaded => "its machine was too slow or too full",
        }
    }

    /// How long a node is passed over after this many failures in a row, of which this is the last.
    fn hold(self, count: u32) -> Duration {
        if count > 1 && !mutants::is_on(Mutant::ForgetFailures) {
            let hold_max = if self == Self::Restarted { RESTART_HOLD } else { HOLD_MAX };
            return REPEAT_HOLD.saturating_mul(2_u32.saturating_pow(count - 2)).min(hold_max);
        }
        match self {
            // Such a node often recovers only because it has stopped leading.
            Self::Overloaded => REPEAT_HOLD,
            _ => FIRST_HOLD,
        }
    }
}

/// A node that is passed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// How many failures it has had in a row.
    pub failures: u32,
    pub last: Failure,
    pub remaining: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct FailureRecord {
    streak: Option<Streak>,
    /// The most restarts in a row that a peer has reported.
    restarts: u32,
}

#[derive(Clone, Copy, Debug)]
struct Streak {
    count: u32,
    last: Failure,
    last_at: Instant,
    held_until: Instant,
}

impl FailureRecord {
    /// A failure that lasts must be reported again and again. The hold begins when it is over.
    pub(crate) fn note(&mut self, failure: Failure, now: Instant) {
        let count = match self.streak.filter(|streak| streak.last != Failure::Restarted) {
            Some(streak) if now < streak.last_at + SAME_FAILURE_WITHIN => streak.count,
            Some(streak) if now < streak.held_until + REPEAT_WITHIN => streak.count.saturating_add(1),
            _ => 1,
        };
        self.set(count, failure, now);
    }

    /// For what is a sign of a failure only on a node that is known to be failing. It never moves a leader.
    pub(crate) fn note_if_held(&mut self, failure: Failure, now: Instant) {
        if self.hold(now).is_some() {
            self.note(failure, now);
        }
    }

    /// Takes the count of a peer, because the record does not survive a restart. A single restart is no failure.
    pub(crate) fn note_restarts(&mut self, restarts: u32, now: Instant) {
        if restarts > self.restarts.max(1) {
            self.restarts = restarts;
            self.set(restarts.max(self.streak.map_or(0, |streak| streak.count)), Failure::Restarted, now);
        }
    }

    fn set(&mut self, count: u32, last: Failure, now: Instant) {
        let held_until = (now + last.hold(count)).max(self.streak.map_or(now, |streak| streak.held_until));
        self.streak = Some(Streak { count, last, last_at: now, held_until });
    }

    /// `None` if the node may lead like any other.
    pub(crate) fn hold(&self, now: Instant) -> Option<Hold> {
        let streak = self.streak.filter(|streak| now < streak.held_until)?;
        Some(Hold { failures: streak.count, last: streak.last, remaining: streak.held_until - now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hold in seconds after each of these failures, which are given by their times.
    fn holds(failure: Failure, times: &[u64]) -> Vec<u64> {
        let start = Instant::now();
        let mut record = FailureRecord::default();
        let note = |seconds: &u64| {
            let now = start + Duration::from_secs(*seconds);
            record.note(failure, now);
            record.hold(now).expect("it has just failed").remaining.as_secs()
        };
        times.iter().map(note).collect()
    }

    #[test]
    fn the_hold_doubles_with_each_repeat_up_to_a_cap() {
        assert_eq!(holds(Failure::Deposed, &[0, 10, 20, 30, 40, 50]), [10, 60, 120, 240, 480, 480]);
    }

    #[test]
    fn a_failure_that_lasts_counts_once() {
        assert_eq!(holds(Failure::WrongClock, &[0, 4, 8, 12, 16]), [10; 5]);
        assert_eq!(holds(Failure::Overloaded, &[0, 4]), [60; 2]);
    }

    #[test]
    fn old_failures_are_forgotten() {
        assert_eq!(holds(Failure::Deposed, &[0, 129, 129 + 60 + 120]), [10, 60, 10]);
    }

    #[test]
    fn only_repeated_restarts_count() {
        let now = Instant::now();
        let mut record = FailureRecord::default();
        let mut after = |restarts, seconds| {
            let now = now + Duration::from_secs(seconds);
            record.note_restarts(restarts, now);
            record.hold(now).map(|hold| hold.remaining.as_secs())
        };
        assert_eq!(
            [after(1, 0), after(2, 0), after(2, 5), after(3, 5)],
            [None, Some(45), Some(40), Some(45)]
        );
    }

    #[test]
    fn a_node_that_fails_at_any_interval_causes_three_elections_in_two_minutes() {
        for interval in 1..120 {
            let start = Instant::now();
            let mut record = FailureRecord::default();
            let mut leads = true;
            let mut elections = 0;
            for second in 0..120 {
                let now = start + Duration::from_secs(second);
                match (second % interval == 0, leads) {
                    (true, true) => record.note(Failure::Deposed, now),
                    (true, false) => record.note_if_held(Failure::Absent, now),
                    (false, _) => {}
                }
                let may_lead = record.hold(now).is_none();
                elections += u32::from(std::mem::replace(&mut leads, may_lead) != may_lead);
            }
            assert!(elections <= 3, "{elections} elections at an interval of {interval} s");
        }
    }
}

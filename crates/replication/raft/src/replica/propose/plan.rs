//! Decides what the proposer does next. Nothing here waits, locks or sends.

use std::time::Duration;

use rivermark_types::limits::{BATCH_BYTES_TARGET, BATCH_COMMANDS_MAX, BATCHES_IN_FLIGHT_MAX};
use tokio::time::Instant;

/// How long a leader that may not propose yet waits before it tries again.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The inputs of the next decision, apart from the state in [`Plan`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Situation {
    pub(crate) now: Instant,
    pub(crate) leads: bool,
    /// Whether a deadline of the machine has passed. Only checked at a heartbeat, and when one is expected.
    pub(crate) deadline_passed: bool,
    /// Whether an empty batch that makes deadlines take effect is in flight.
    pub(crate) is_expiring: bool,
    /// Whether parts wait to be proposed.
    pub(crate) has_waiting: bool,
    /// Set if they should wait for more, until this time at most.
    pub(crate) linger_until: Option<Instant>,
    /// How many batches were proposed and are not decided yet.
    pub(crate) in_flight: usize,
    pub(crate) refusals: Option<Refusals>,
    /// The greatest number of a batch that the engine accepted.
    pub(crate) accepted_up_to: Option<u64>,
}

/// The batches that the engine refused and that are not settled yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusals {
    /// The greatest number among them.
    pub(crate) last: u64,
    /// Whether the expired lease of this leader was the only reason.
    pub(crate) only_for_lease: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Propose an empty batch, whose timestamp makes the machine's deadlines take effect.
    Expire,
    /// Propose the waiting parts, up to a full batch, under this number.
    Propose(u64),
    /// Put the refused batches from this number on back at the front of the queue, and return the earlier ones to their
    /// submitters.
    Retry { from: u64 },
    /// Return all refused batches to their submitters.
    GiveBack,
    /// Answer all submitters, because this node no longer leads.
    Abandon,
    /// Wait until something changes, or at most until this time.
    Wait(Option<Instant>),
}

/// The proposer's state between decisions.
#[derive(Debug)]
pub(crate) struct Plan {
    /// How long a leader that may not propose keeps trying.
    retry_max: Duration,
    next_number: u64,
    /// Until a batch with this number or a later one is accepted, only one batch may be in flight.
    steady_from: u64,
    /// When the first of a series of refusals was settled.
    refused_since: Option<Instant>,
    paused_until: Option<Instant>,
    /// Lower while batches have scripts. The next one is likely to have some too, so it grows meanwhile.
    pub(crate) in_flight_max: usize,
}

impl Plan {
    pub(crate) fn new(retry_max: Duration) -> Self {
        Self {
            retry_max,
            next_number: 0,
            steady_from: 0,
            refused_since: None,
            paused_until: None,
            in_flight_max: BATCHES_IN_FLIGHT_MAX,
        }
    }

    /// A new term begins as if nothing had been proposed before.
    pub(crate) fn leadership_changed(&mut self) {
        self.steady_from = self.next_number;
        self.refused_since = None;
        self.paused_until = None;
    }

    pub(crate) fn next(&mut self, at: &Situation) -> Step {
        if !at.leads {
            let is_idle = !at.has_waiting && at.in_flight == 0 && at.refusals.is_none();
            return if is_idle { Step::Wait(None) } else { Step::Abandon };
        }
        if at.deadline_passed && !at.is_expiring {
            return Step::Expire;
        }
        if let Some(refusals) = at.refusals {
            // The engine may still accept a later batch, and then the refused ones cannot be proposed again.
            return if at.in_flight > 0 { Step::Wait(None) } else { self.settle(refusals, at) };
        }
        if let Some(until) = self.paused_until.filter(|until| *until > at.now) {
            return Step::Wait(Some(until));
        }
        let is_steady = at.accepted_up_to >= Some(self.steady_from);
        if is_steady {
            self.refused_since = None;
        }
        let in_flight_max = if is_steady { self.in_flight_max } else { 1 };
        if !at.has_waiting || at.in_flight >= in_flight_max {
            return Step::Wait(None);
        }
        if at.linger_until.is_some() {
            return Step::Wait(at.linger_until);
        }
        self.next_number += 1;
        Step::Propose(self.next_number - 1)
    }

    /// Decides on the refused batches once no other one is in flight.
    fn settle(&mut self, refusals: Refusals, at: &Situation) -> Step {
        self.steady_from = refusals.last + 1;
        let since = *self.refused_since.get_or_insert(at.now);
        if !refusals.only_for_lease || at.now - since >= self.retry_max {
            self.refused_since = None;
            self.paused_until = None;
            return Step::GiveBack;
        }
        self.paused_until = Some(at.now + RETRY_INTERVAL);
        Step::Retry { from: at.accepted_up_to.map_or(0, |accepted| accepted + 1) }
    }
}

/// How much a batch holds while it is being filled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchSize {
    bytes: usize,
    commands: usize,
}

impl BatchSize {
    /// Adds a part of this size, unless the batch is full. An empty batch takes any part.
    pub(crate) fn add(&mut self, bytes: usize, commands: usize) -> bool {
        let is_full = self.bytes >= BATCH_BYTES_TARGET || self.commands + commands > BATCH_COMMANDS_MAX;
        if is_full && *self != Self::default() {
            return false;
        }
        self.bytes += bytes;
        self.commands += commands;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY_MAX: Duration = Duration::from_millis(100);

    /// Runs a new leader's plan through a series of decisions. Each row has a time in milliseconds, the situation, and
    /// the expected step, in the notation of [`situation`] and [`describe`].
    fn check(rows: &[(u64, &str, &str)]) {
        let start = Instant::now();
        let mut plan = Plan::new(RETRY_MAX);
        for (ms, words, expected) in rows {
            if *words == "new term" {
                plan.leadership_changed();
                continue;
            }
            let step = plan.next(&situation(start + Duration::from_millis(*ms), words));
            assert_eq!(describe(step, start), *expected, "{ms} ms, {words}: {plan:?}");
        }
    }

    /// `waiting`, `2 in flight`, `3 accepted` (the greatest such number), `4 refused` (for the lease), `4 rejected` (for
    /// another reason), `deadline`, `expiring`, `follower`, `gathering`.
    fn situation(now: Instant, words: &str) -> Situation {
        let has = |word: &str| words.split(", ").any(|given| given == word);
        let number =
            |word: &str| words.split(", ").find_map(|given| given.strip_suffix(word)?.parse::<u64>().ok());
        let refusals = |word, only_for_lease| number(word).map(|last| Refusals { last, only_for_lease });
        Situation {
            now,
            leads: !has("follower"),
            deadline_passed: has("deadline"),
            is_expiring: has("expiring"),
            has_waiting: has("waiting"),
            linger_until: has("gathering").then(|| now + Duration::from_millis(2)),
            in_flight: number(" in flight").unwrap_or_default() as usize,
            refusals: refusals(" refused", true).or_else(|| refusals(" rejected", false)),
            accepted_up_to: number(" accepted"),
        }
    }

    fn describe(step: Step, start: Instant) -> String {
        match step {
            Step::Expire => "expire".to_owned(),
            Step::Propose(number) => format!("propose {number}"),
            Step::Retry { from } => format!("retry from {from}"),
            Step::GiveBack => "give back".to_owned(),
            Step::Abandon => "abandon".to_owned(),
            Step::Wait(None) => "wait".to_owned(),
            Step::Wait(Some(until)) => format!("wait until {}", (until - start).as_millis()),
        }
    }

    #[test]
    fn a_steady_leader_keeps_several_batches_in_flight() {
        check(&[
            (0, "", "wait"),
            (0, "waiting", "propose 0"),
            (0, "waiting, 1 in flight", "wait"),
            (1, "waiting, 0 accepted", "propose 1"),
            (1, "waiting, 1 in flight, 0 accepted", "propose 2"),
            (1, "2 in flight, 0 accepted", "wait"),
            (1, "waiting, 7 in flight, 0 accepted", "propose 3"),
            (1, "waiting, 8 in flight, 0 accepted", "wait"),
        ]);
    }

    #[test]
    fn a_new_leader_tries_one_batch_until_a_quorum_has_answered() {
        check(&[
            (0, "waiting", "propose 0"),
            (1, "waiting, 0 refused", "retry from 0"),
            (1, "waiting", "wait until 11"),
            (11, "waiting", "propose 1"),
            (11, "waiting, 1 in flight", "wait"),
            (12, "waiting, 1 refused", "retry from 0"),
            (22, "waiting", "propose 2"),
            (23, "waiting, 2 accepted", "propose 3"),
            (23, "waiting, 1 in flight, 2 accepted", "propose 4"),
        ]);
    }

    #[test]
    fn a_leader_that_no_quorum_answers_gives_up_after_a_while() {
        check(&[
            (0, "waiting", "propose 0"),
            (1, "0 refused", "retry from 0"),
            (11, "waiting", "propose 1"),
            (100, "1 refused", "retry from 0"),
            (110, "waiting", "propose 2"),
            (111, "2 refused", "give back"),
            // The next batch gets the whole retry period again.
            (111, "waiting", "propose 3"),
            (112, "3 refused", "retry from 0"),
        ]);
    }

    #[test]
    fn a_success_ends_a_series_of_refusals() {
        check(&[
            (0, "waiting", "propose 0"),
            (1, "0 refused", "retry from 0"),
            (11, "waiting", "propose 1"),
            (12, "waiting, 1 accepted", "propose 2"),
            (200, "2 refused, 1 accepted", "retry from 2"),
        ]);
    }

    #[test]
    fn refused_batches_are_settled_once_all_are_decided() {
        let steady = [
            (0, "waiting", "propose 0"),
            (1, "waiting, 0 accepted", "propose 1"),
            (1, "waiting, 1 in flight, 0 accepted", "propose 2"),
            (1, "waiting, 2 in flight, 0 accepted", "propose 3"),
        ];
        let then = |rows: &[_]| check(&[&steady[..], rows].concat());
        // All of them can follow the last accepted one. The first shows whether the quorum is back.
        then(&[
            (2, "waiting, 2 in flight, 0 accepted, 1 refused", "wait"),
            (3, "waiting, 0 accepted, 3 refused", "retry from 1"),
            (12, "waiting, 0 accepted", "wait until 13"),
            (13, "waiting, 0 accepted", "propose 4"),
            (13, "waiting, 1 in flight, 0 accepted", "wait"),
        ]);
        // A later batch was accepted, so nothing can be proposed again, and the quorum is back already.
        then(&[
            (2, "waiting, 1 in flight, 2 accepted, 1 refused", "wait"),
            (3, "waiting, 3 accepted, 1 refused", "retry from 4"),
            (13, "waiting, 3 accepted", "propose 4"),
            (13, "waiting, 1 in flight, 3 accepted", "propose 5"),
        ]);
        // For any other reason it does not help to try again.
        then(&[(2, "0 accepted, 3 rejected", "give back"), (2, "waiting, 0 accepted", "propose 4")]);
    }

    #[test]
    fn lost_leadership_answers_everyone() {
        for held in ["waiting", "1 in flight", "0 refused"] {
            check(&[(0, &format!("follower, {held}"), "abandon")]);
        }
        check(&[
            (0, "waiting", "propose 0"),
            (1, "waiting, 0 accepted", "propose 1"),
            (2, "follower, 0 accepted", "wait"),
            (2, "follower, 0 accepted, deadline", "wait"),
            (3, "new term", ""),
            (3, "waiting, 0 accepted", "propose 2"),
            // What was accepted in an earlier term does not count.
            (3, "waiting, 1 in flight, 0 accepted", "wait"),
            (4, "waiting, 2 accepted", "propose 3"),
        ]);
    }

    #[test]
    fn a_new_term_does_not_wait_for_the_last_ones_pause() {
        check(&[
            (0, "waiting", "propose 0"),
            (1, "0 refused", "retry from 0"),
            (2, "waiting", "wait until 11"),
            (3, "new term", ""),
            (3, "waiting", "propose 1"),
        ]);
    }

    #[test]
    fn an_expiry_batch_waits_only_for_the_previous_one() {
        check(&[
            (0, "deadline", "expire"),
            (0, "deadline, expiring", "wait"),
            (0, "deadline, expiring, waiting", "propose 0"),
            (1, "deadline, waiting, 1 in flight", "expire"),
            (1, "deadline, 0 refused", "expire"),
            (1, "0 refused", "retry from 0"),
            (2, "deadline, waiting", "expire"),
        ]);
    }

    #[test]
    fn batches_end_at_their_limits() {
        // Sizes of parts in bytes and commands, and how many of them the batch takes.
        for (case, parts, taken) in [
            ("small ones", &[(100, 1), (100, 1), (100, 1)][..], 3),
            ("one large part", &[(3 * BATCH_BYTES_TARGET, 1), (100, 1)], 1),
            ("it passes the target once", &[(100, 1), (3 * BATCH_BYTES_TARGET, 1), (100, 1)], 2),
            ("just below the target", &[(BATCH_BYTES_TARGET - 1, 1), (100, 1), (100, 1)], 2),
            ("as many commands as allowed", &[(100, 1), (100, BATCH_COMMANDS_MAX - 1), (100, 1)], 2),
            ("one command too many", &[(100, 1), (100, BATCH_COMMANDS_MAX)], 1),
            ("more in one part", &[(100, BATCH_COMMANDS_MAX + 1), (100, 1)], 1),
        ] {
            let mut size = BatchSize::default();
            let found = parts.iter().take_while(|(bytes, commands)| size.add(*bytes, *commands)).count();
            assert_eq!(found, taken, "{case}");
        }
    }

    #[test]
    fn lingering_delays_only_the_next_batch() {
        check(&[
            (0, "waiting, gathering", "wait until 2"),
            (0, "waiting, gathering, deadline", "expire"),
            (0, "waiting, gathering, follower", "abandon"),
            (2, "waiting", "propose 0"),
        ]);
    }
}

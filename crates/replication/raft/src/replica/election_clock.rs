//! Lets the engine's clock run only where an election may be due.
//!
//! For each replica, the engine checks its clock about 17 times a second. The only purpose is to campaign once the
//! leader has been silent for an election timeout. A leader does not need that, and neither does a follower that has
//! just heard from its leader. So on each tick, the node stops the clocks of those replicas and lets the others run. A
//! follower's clock starts at most two ticks after the follower last heard from its leader, which is earlier than the
//! shortest election timeout.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use rivermark_types::Term;

/// After this many ticks without a majority, a leader counts as cut off.
const NO_QUORUM_TICKS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct ElectionClock {
    /// Whether the replica has heard from its leader since the last tick.
    heard_leader: AtomicBool,
    /// The number of ticks since it last heard from a leader.
    silent_ticks: AtomicU32,
    /// The number of ticks since this leader last heard from a majority.
    no_quorum_ticks: AtomicU32,
    /// The last term in which this replica began a leadership transfer, and the number of ticks since.
    transfer: Mutex<Option<(Term, u32)>>,
    /// Locked while the leader steps down, which takes as long as its log needs to store a vote.
    pub(crate) stepping_down: tokio::sync::Mutex<()>,
}

impl ElectionClock {
    /// Must be called whenever the replica has accepted a message from its leader.
    pub(crate) fn heard_leader(&self) {
        self.heard_leader.store(true, Ordering::Relaxed);
    }

    /// Must be called once per tick. Returns whether the clock must run until the next one.
    pub(crate) fn is_needed(&self, leads: bool) -> bool {
        let is_silent = !self.heard_leader.swap(false, Ordering::Relaxed) && !leads;
        let ticks = if is_silent { self.silent_ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.silent_ticks.store(ticks, Ordering::Relaxed);
        is_silent
    }

    /// Whether this is a leader that has lost its quorum, and so cannot know whether another one has been elected. A
    /// new leader has some time to hear from a majority.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.no_quorum_ticks.load(Ordering::Relaxed) >= NO_QUORUM_TICKS_MAX
    }

    /// Whether this leader has just been cut off, or has been for a multiple of `ticks`.
    pub(crate) fn has_been_cut_off_for(&self, ticks: u32) -> bool {
        let since = self.no_quorum_ticks.load(Ordering::Relaxed).checked_sub(NO_QUORUM_TICKS_MAX);
        since.is_some_and(|since| since.is_multiple_of(ticks))
    }

    /// Must be called once per tick. `lacks_quorum` is true for a leader that has not heard from a majority recently.
    pub(crate) fn note_majority(&self, lacks_quorum: bool) {
        let ticks =
            if lacks_quorum { self.no_quorum_ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.no_quorum_ticks.store(ticks, Ordering::Relaxed);
    }

    /// Another attempt in the same term does not extend the deadline.
    pub(crate) fn note_transfer(&self, term: Term) {
        let mut transfer = self.transfer.lock();
        *transfer = transfer.filter(|(began_in, _)| *began_in == term).or(Some((term, 0)));
    }

    pub(crate) fn is_transferring(&self, term: Term) -> bool {
        self.transfer.lock().is_some_and(|(began_in, _)| began_in == term)
    }

    /// A leader must call this once per tick. Returns whether its leadership transfer began more than `ticks_max` ticks
    /// ago.
    pub(crate) fn has_transfer_failed(&self, term: Term, ticks_max: u32) -> bool {
        let mut transfer = self.transfer.lock();
        let Some((_, ticks)) = transfer.as_mut().filter(|(began_in, _)| *began_in == term) else {
            return false;
        };
        *ticks = ticks.saturating_add(1);
        *ticks > ticks_max
    }

    pub(crate) fn silent_ticks(&self) -> u32 {
        self.silent_ticks.load(Ordering::Relaxed)
    }

    /// Whether the number of ticks without a leader is now a multiple of `ticks`.
    pub(crate) fn has_been_silent_for(&self, ticks: u32) -> bool {
        let silent = self.silent_ticks();
        silent > 0 && silent.is_multiple_of(ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_a_quorum_for_a_while_is_cut_off() {
        let clock = ElectionClock::default();
        for _ in 1..NO_QUORUM_TICKS_MAX {
            clock.note_majority(true);
        }
        assert!(!clock.is_cut_off());
        clock.note_majority(true);
        assert!(clock.is_cut_off() && clock.has_been_cut_off_for(2));
        clock.note_majority(true);
        assert!(clock.is_cut_off() && !clock.has_been_cut_off_for(2));
        clock.note_majority(false);
        assert!(!clock.is_cut_off());
    }

    #[test]
    fn a_leadership_transfer_has_one_deadline_per_term() {
        let clock = ElectionClock::default();
        let term = Term::new(4);
        let attempts = [(); 3].map(|()| {
            clock.note_transfer(term);
            clock.has_transfer_failed(term, 2)
        });
        assert_eq!(attempts, [false, false, true]);
        assert!(!clock.has_transfer_failed(Term::new(5), 2));
    }

    #[test]
    fn the_clock_runs_only_if_no_leader_was_heard_since_the_last_tick() {
        let clock = ElectionClock::default();
        assert!(clock.is_needed(false), "nobody leads yet");
        clock.heard_leader();
        assert!(!clock.is_needed(false));
        assert!(clock.is_needed(false), "the leader fell silent");
        assert!(clock.is_needed(false));
        assert!(clock.has_been_silent_for(2) && !clock.has_been_silent_for(3));
        assert!(!clock.is_needed(true) && !clock.has_been_silent_for(1));
    }
}

//! Lets the engine's clock run only where an election may be due.
//!
//! For each replica, the engine checks its clock about 17 times a second. The only purpose is to campaign once the leader has
//! been silent for an election timeout. A leader does not need that, and neither does a follower that has just heard from its
//! leader. So at each beat, the node stops the clocks of those replicas and lets the others run. A follower's clock starts at
//! most two beats after the follower last heard from its leader, which is earlier than the shortest election timeout.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use rivermark_types::Term;

/// After this many beats without a majority, a leader counts as cut off.
const ALONE_BEATS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct ElectionClock {
    /// Whether the replica has heard from its leader since the last beat.
    heard_leader: AtomicBool,
    /// The number of beats since it last heard from a leader.
    silent_beats: AtomicU32,
    /// The number of beats since this leader last heard from a majority.
    alone_beats: AtomicU32,
    /// The last term in which this replica began to hand over, and the number of beats since.
    handover: Mutex<Option<(Term, u32)>>,
}

impl ElectionClock {
    /// Must be called whenever the replica has accepted a message from its leader.
    pub(crate) fn heard_leader(&self) {
        self.heard_leader.store(true, Ordering::Relaxed);
    }

    /// Must be called once at each beat. Returns whether the clock must run until the next one.
    pub(crate) fn is_needed(&self, leads: bool) -> bool {
        let is_silent = !self.heard_leader.swap(false, Ordering::Relaxed) && !leads;
        let beats = if is_silent { self.silent_beats.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.silent_beats.store(beats, Ordering::Relaxed);
        is_silent
    }

    /// Whether this is a leader that no majority answers, so that it cannot know whether another one has been elected. A new
    /// leader has some time to hear from a majority.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.alone_beats.load(Ordering::Relaxed) >= ALONE_BEATS_MAX
    }

    /// Whether this leader has just been cut off, or has been for a multiple of `beats`.
    pub(crate) fn has_been_cut_off_for(&self, beats: u32) -> bool {
        let since = self.alone_beats.load(Ordering::Relaxed).checked_sub(ALONE_BEATS_MAX);
        since.is_some_and(|since| since.is_multiple_of(beats))
    }

    /// Must be called once at each beat. `is_alone` says whether this is a leader that has not heard from a majority lately.
    pub(crate) fn note_majority(&self, is_alone: bool) {
        let beats = if is_alone { self.alone_beats.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.alone_beats.store(beats, Ordering::Relaxed);
    }

    /// A further attempt in the same term does not extend the time.
    pub(crate) fn note_handover(&self, term: Term) {
        let mut handover = self.handover.lock();
        *handover = handover.filter(|(began_in, _)| *began_in == term).or(Some((term, 0)));
    }

    /// A leader must call this once at each beat. Returns whether it began to hand over more than `beats_max` beats ago.
    pub(crate) fn has_handover_failed(&self, term: Term, beats_max: u32) -> bool {
        let mut handover = self.handover.lock();
        let Some((_, beats)) = handover.as_mut().filter(|(began_in, _)| *began_in == term) else {
            return false;
        };
        *beats = beats.saturating_add(1);
        *beats > beats_max
    }

    /// Whether the number of beats without a leader is now a multiple of `beats`.
    pub(crate) fn has_been_silent_for(&self, beats: u32) -> bool {
        let silent = self.silent_beats.load(Ordering::Relaxed);
        silent > 0 && silent.is_multiple_of(beats)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_hears_nobody_for_a_while_is_cut_off() {
        let clock = ElectionClock::default();
        (1..ALONE_BEATS_MAX).for_each(|_| clock.note_majority(true));
        assert!(!clock.is_cut_off());
        clock.note_majority(true);
        assert!(clock.is_cut_off() && clock.has_been_cut_off_for(2));
        clock.note_majority(true);
        assert!(clock.is_cut_off() && !clock.has_been_cut_off_for(2));
        clock.note_majority(false);
        assert!(!clock.is_cut_off());
    }

    #[test]
    fn a_handover_has_one_deadline_for_its_term() {
        let (clock, term) = (ElectionClock::default(), Term::new(4));
        let attempts = [(); 3].map(|()| {
            clock.note_handover(term);
            clock.has_handover_failed(term, 2)
        });
        assert_eq!(attempts, [false, false, true]);
        assert!(!clock.has_handover_failed(Term::new(5), 2));
    }

    #[test]
    fn the_clock_runs_where_no_leader_was_heard_since_the_last_beat() {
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

//! Counts the node's ticks for one replica: since it heard from a leader or a majority, and since it began a leadership transfer.
//! It also holds the reasons for which the replica does not campaign.
//!
//! The engine has timers of its own for elections.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::Term;
use tokio::time::Instant;

use crate::replica::election_backoff::ElectionBackoff;

/// After this many ticks without a majority, a leader counts as cut off.
const NO_QUORUM_TICKS_MAX: u32 = 5;

/// Why a replica does not campaign when its election timeout expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suspension {
    /// Its node is about to stop.
    Draining,
    /// It is about to be removed and rebuilt.
    Rebuilding,
    /// It is stalled, or its node has failed recently, so it lets the others campaign first.
    Unfit,
    /// Several elections have failed, so the current one gets more time.
    Backoff,
}

/// A tick at which a replica led, or had heard from its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    pub(crate) at: Instant,
    pub(crate) term: Term,
    pub(crate) leads: bool,
}

/// What has happened to a replica between two contacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lapse {
    /// The others have elected a new leader without being asked to.
    Deposed,
    /// It has not heard from a leader that the others have kept. As the leader, it would have been deposed.
    Absent,
}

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
    last_contact: Mutex<Option<Contact>>,
    /// The last term that this replica has ended because it could not serve.
    given_up: Mutex<Option<Term>>,
    pub(crate) backoff: Mutex<ElectionBackoff>,
    pub(crate) suspensions: Mutex<BTreeSet<Suspension>>,
    /// Locked while the leader steps down, which takes as long as its log needs to store a vote.
    pub(crate) stepping_down: tokio::sync::Mutex<()>,
}

impl ElectionClock {
    /// Records that the replica has accepted a message from its leader.
    pub(crate) fn heard_leader(&self) {
        self.heard_leader.store(true, Ordering::Relaxed);
    }

    /// Counts a tick, and returns the number of ticks since the replica last led or heard from a leader.
    pub(crate) fn count_silent_tick(&self, leads: bool) -> u32 {
        let is_silent = !self.heard_leader.swap(false, Ordering::Relaxed) && !leads;
        let ticks = if is_silent { self.silent_ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.silent_ticks.store(ticks, Ordering::Relaxed);
        ticks
    }

    pub(crate) fn note_contact(&self, contact: Contact, election_timeout: Duration) -> Option<Lapse> {
        let last = self.last_contact.lock().replace(contact)?;
        if contact.leads {
            None
        } else if last.leads {
            (!self.is_transferring(last.term)).then_some(Lapse::Deposed)
        } else {
            (last.term == contact.term && contact.at - last.at >= election_timeout).then_some(Lapse::Absent)
        }
    }

    pub(crate) fn note_giving_up(&self, term: Term) {
        *self.given_up.lock() = Some(term);
    }

    /// Whether the replica has given up its shard, and has not heard from another leader since.
    pub(crate) fn has_given_up(&self) -> bool {
        self.last_contact.lock().is_some_and(|last| last.leads && Some(last.term) == *self.given_up.lock())
    }

    /// Whether this is a leader that has lost its quorum, and so cannot know whether another one has been elected. A
    /// new leader has some time to hear from a majority.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.no_quorum_ticks.load(Ordering::Relaxed) >= NO_QUORUM_TICKS_MAX
    }

    /// Whether the replica is a leader that is cut off, or has not heard from one for this many ticks.
    pub(crate) fn is_leaderless(&self, ticks: u32) -> bool {
        self.is_cut_off() || self.silent_ticks.load(Ordering::Relaxed) >= ticks
    }

    /// Whether this leader has just been cut off, or has been for a multiple of `ticks`.
    pub(crate) fn has_been_cut_off_for(&self, ticks: u32) -> bool {
        let since = self.no_quorum_ticks.load(Ordering::Relaxed).checked_sub(NO_QUORUM_TICKS_MAX);
        since.is_some_and(|since| since.is_multiple_of(ticks))
    }

    /// Counts a tick. `lacks_quorum` is true for a leader that has not heard from a majority recently.
    pub(crate) fn note_majority(&self, lacks_quorum: bool) {
        let ticks =
            if lacks_quorum { self.no_quorum_ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.no_quorum_ticks.store(ticks, Ordering::Relaxed);
    }

    /// Records that a leadership transfer has begun. Another attempt in the same term does not extend the deadline.
    pub(crate) fn note_transfer(&self, term: Term) {
        let mut transfer = self.transfer.lock();
        *transfer = transfer.filter(|(began_in, _)| *began_in == term).or(Some((term, 0)));
    }

    pub(crate) fn is_transferring(&self, term: Term) -> bool {
        self.transfer.lock().is_some_and(|(began_in, _)| began_in == term)
    }

    /// Counts a tick of a leader, and returns whether its leadership transfer began more than `ticks_max` ticks ago.
    pub(crate) fn has_transfer_failed(&self, term: Term, ticks_max: u32) -> bool {
        let mut transfer = self.transfer.lock();
        let Some((_, ticks)) = transfer.as_mut().filter(|(began_in, _)| *began_in == term) else {
            return false;
        };
        *ticks = ticks.saturating_add(1);
        *ticks > ticks_max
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
    fn a_replica_is_blamed_only_for_what_the_others_did_not_share() {
        let clock = ElectionClock::default();
        let start = Instant::now();
        clock.note_transfer(Term::new(5));
        for (case, second, term, leads, expected) in [
            ("it starts", 0, 1, true, None),
            ("it loses an election", 1, 2, false, Some(Lapse::Deposed)),
            ("it follows", 2, 2, false, None),
            ("it is frozen", 5, 2, false, Some(Lapse::Absent)),
            ("its leader has died", 9, 3, false, None),
            ("it wins", 12, 5, true, None),
            ("it transfers its leadership", 13, 6, false, None),
        ] {
            let contact = Contact { at: start + Duration::from_secs(second), term: Term::new(term), leads };
            assert_eq!(clock.note_contact(contact, Duration::from_secs(2)), expected, "{case}");
        }
    }

    #[test]
    fn silent_ticks_are_counted_until_a_leader_is_heard() {
        let clock = ElectionClock::default();
        assert_eq!(clock.count_silent_tick(false), 1, "nobody leads yet");
        clock.heard_leader();
        assert_eq!([false, false, false, true].map(|leads| clock.count_silent_tick(leads)), [0, 1, 2, 0]);
    }
}

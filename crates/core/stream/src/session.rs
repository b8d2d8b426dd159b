//! Sessions make sure that each command of a router is applied once, however often it arrives.
//!
//! A session takes commands in the order of their numbers and remembers each outcome until the router
//! acknowledges it. Repeated commands are answered from memory; commands that arrive too early are sent back
//! ([`Admission::Gap`]). A session that sends nothing for [`SESSION_IDLE_MS_MAX`] of stamped time is
//! forgotten. Its router then gets [`Admission::Unknown`] and must not blindly retry.
//!
//! A command for a reserved key is refused, and its router sends it again later. A long trim stops early, and its router sends the
//! rest in slices. Commands that were sent behind such a one must not overtake it, and only the router knows which of them belong
//! to the same client. So it suspends the session: all later commands are skipped, until the router has acknowledged every outcome.

use std::collections::{BTreeMap, VecDeque};

use rivermark_commands::batch::Part;
use rivermark_commands::outcome::Outcome;
use rivermark_types::limits::SESSION_IDLE_MS_MAX;
use rivermark_types::{SessionId, UnixMillis};

#[derive(Clone, Debug)]
pub(crate) struct Session {
    /// The number of the next command to apply.
    pub next: u64,
    /// Outcomes not yet acknowledged, oldest first. They belong to the commands just before `next`.
    pub outcomes: VecDeque<Outcome>,
    /// Stamp of the session's last part.
    pub last_seen: UnixMillis,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    by_id: BTreeMap<SessionId, Session>,
}

/// What to do with a part.
pub(crate) enum Admission<'a> {
    /// The part's first commands were applied before, with the `remembered` outcomes. The others are to be applied.
    Take {
        /// At most as many as the part has commands.
        remembered: Vec<Outcome>,
        /// Records the outcomes of the other commands.
        session: &'a mut Session,
    },
    /// Commands before it are missing.
    Gap {
        /// The number of the command expected next.
        expected: u64,
    },
    /// There is no such session, or the part repeats commands whose outcomes the router has acknowledged.
    Unknown,
}

impl Session {
    pub fn first_remembered(&self) -> u64 {
        self.next - self.outcomes.len() as u64
    }

    fn forget_below(&mut self, sequence: u64) {
        while self.first_remembered() < sequence && self.outcomes.pop_front().is_some() {}
    }

    pub fn is_suspended(&self) -> bool {
        self.outcomes.back().is_some_and(Outcome::suspends_session)
    }

    /// Records the outcome of command `next`.
    pub fn remember(&mut self, outcome: Outcome) {
        self.outcomes.push_back(outcome);
        self.next += 1;
    }
}

impl Sessions {
    /// Decides what to do with a part. Its session must not be [`SessionId::NONE`].
    pub fn admit(&mut self, part: &Part, stamp: UnixMillis) -> Admission<'_> {
        debug_assert!(part.session != SessionId::NONE);
        if part.first_sequence == 1 {
            self.by_id.entry(part.session).or_insert_with(|| Session {
                next: 1,
                outcomes: VecDeque::new(),
                last_seen: stamp,
            });
        }
        let Some(session) = self.by_id.get_mut(&part.session) else { return Admission::Unknown };
        session.last_seen = stamp;
        session.forget_below(part.acknowledged_below);
        if part.first_sequence > session.next {
            return Admission::Gap { expected: session.next };
        }
        let repeated = (session.next - part.first_sequence).min(u64::from(part.count)) as usize;
        if repeated == 0 {
            return Admission::Take { remembered: Vec::new(), session };
        }
        match part.first_sequence.checked_sub(session.first_remembered()) {
            None => Admission::Unknown,
            Some(skipped) => {
                let remembered = session.outcomes.iter().skip(skipped as usize).take(repeated);
                Admission::Take { remembered: remembered.cloned().collect(), session }
            }
        }
    }

    /// Does what the session's router would with its next part. A repeat of those commands gets [`Admission::Unknown`].
    pub fn forget_below(&mut self, id: SessionId, sequence: u64) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.forget_below(sequence);
        }
    }

    pub fn forget_idle(&mut self, stamp: UnixMillis) {
        self.by_id.retain(|_, session| stamp.since_ms(session.last_seen) <= SESSION_IDLE_MS_MAX);
    }

    /// After the shard's time was set back, no session was last seen in its future.
    pub fn reset_time(&mut self, now: UnixMillis) {
        for session in self.by_id.values_mut() {
            session.last_seen = session.last_seen.min(now);
        }
    }

    /// In id order.
    pub fn iter(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    /// Adds a session from a snapshot; false if there already is one with this id.
    pub fn restore(&mut self, id: SessionId, session: Session) -> bool {
        self.by_id.insert(id, session).is_none()
    }
}

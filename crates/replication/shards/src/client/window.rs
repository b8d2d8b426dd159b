//! The unanswered parts of a session in the order of their sequence numbers, and what to do about each answer.
//! This code is pure: `session` sends, sleeps and replies.
//!
//! Parts are sent in order, several at a time. When one is not applied, it is sent again together with all
//! parts after it (go-back-N).
//!
//! Invariants:
//!
//! - A sequence number that was sent and may have been applied belongs to its command for the rest of the
//!   session. The machine may still meet the old copy, and applies only the first one that it sees.
//! - Numbers are only reassigned in a new session, and only to commands of which no copy can be applied.
//! - `acknowledged_below` never passes a part whose callers wait.
//! - Nor does it pass a deferred command before all parts are answered. Until then the shard skips them, so none overtakes it.

use std::collections::VecDeque;

use bytes::Bytes;
use rivermark_commands::batch::{Part, PartOutcome};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::SessionId;
use rivermark_types::limits::BATCH_COMMANDS_MAX;
use tokio::time::Instant;

use crate::endpoint::{ProposeAnswer, Refusal};

/// Outcomes that are smaller together stay in the session until its next part.
const RELEASED_BYTES_MIN: usize = 1024 * 1024;

/// One transmission of one part. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt(u64);

/// Commands that were submitted together, and are answered together.
#[derive(Debug)]
pub(super) struct Submission<R> {
    pub(super) commands: Vec<u8>,
    pub(super) count: u32,
    pub(super) caller: R,
    pub(super) since: Instant,
}

impl<R> Submission<R> {
    /// In commands and in bytes.
    pub(super) fn size(&self) -> (u32, u64) {
        (self.count, self.commands.len() as u64)
    }
}

/// A caller, and how many outcomes it must get.
#[derive(Debug)]
pub(super) struct Caller<R> {
    pub(super) count: u32,
    pub(super) bytes: u64,
    pub(super) reply: R,
}

impl<R> Caller<R> {
    pub(super) fn size(&self) -> (u32, u64) {
        (self.count, self.bytes)
    }
}

#[derive(Debug)]
struct Pending<R> {
    first_sequence: u64,
    count: u32,
    commands: Bytes,
    /// Empty when the callers were told that the outcome is unknown. The part then only keeps its place in the sequence.
    callers: Vec<Caller<R>>,
    since: Instant,
    /// Set while the part is in flight.
    attempt: Option<Attempt>,
    /// Set if an earlier attempt was, or may still be, applied.
    in_doubt: bool,
    sent_before: bool,
}

/// The action that `session` must take for an answer.
#[derive(Debug)]
pub(super) enum Step<R> {
    /// Nothing, because the attempt was abandoned before.
    Ignore,
    Deliver(Vec<Caller<R>>, Vec<Outcome>),
    /// The shard has refused commands of the part that begins at this number, and they are needed again. If it has deferred the
    /// last ones, it has also suspended the session.
    Deferred(u64, Vec<Submission<R>>, Vec<Outcome>),
    /// Send again when a node is found that takes the part.
    Retry(Refusal),
    /// The leader missed parts. Send again to the same node.
    Resend,
    /// The session is lost. Call [`Window::renew`].
    Renew,
}

#[derive(Debug)]
pub(super) struct Window<R> {
    session: SessionId,
    next_sequence: u64,
    parts: VecDeque<Pending<R>>,
    next_attempt: u64,
    /// While the session is suspended, the number of a part with a deferred command.
    suspended_at: Option<u64>,
    /// The size of the outcomes that have arrived since the last part was made.
    unreleased_bytes: usize,
}

impl<R> Window<R> {
    pub(super) fn new(session: SessionId) -> Self {
        Self {
            session,
            next_sequence: 1,
            parts: VecDeque::new(),
            next_attempt: 1,
            suspended_at: None,
            unreleased_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.parts.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the machine may know a part of the session.
    pub(super) fn is_begun(&self) -> bool {
        self.next_sequence > 1
    }

    pub(super) fn session(&self) -> SessionId {
        self.session
    }

    /// A suspended session takes no submissions.
    pub(super) fn is_suspended(&self) -> bool {
        self.suspended_at.is_some()
    }

    /// Ends a suspension if all parts are answered, and returns whether it did.
    pub(super) fn resume(&mut self) -> bool {
        self.parts.is_empty() && self.suspended_at.take().is_some()
    }

    /// Takes all parts out of a session that has just begun.
    pub(super) fn withdraw(&mut self) -> Vec<Submission<R>> {
        debug_assert!(!self.parts.iter().any(Pending::may_be_applied), "a new session has sent nothing");
        self.next_sequence = 1;
        self.parts.drain(..).flat_map(Pending::into_submissions).collect()
    }

    /// Whether the next part to send has such a caller, and no leader can have received it.
    pub(super) fn is_next_unreceived(&self, is_wanted: impl Fn(&R) -> bool) -> bool {
        let next = self.parts.iter().find(|part| part.attempt.is_none());
        next.is_some_and(|part| !part.in_doubt && part.has_caller(&is_wanted))
    }

    /// Takes all parts out and begins a new session, if one has such a caller and none can be applied. That is so if no leader can have
    /// received the first command, because the machine applies nothing behind a gap.
    pub(super) fn restart_for(
        &mut self,
        is_wanted: impl Fn(&R) -> bool,
        new_session: impl FnOnce() -> SessionId,
    ) -> Option<Vec<Submission<R>>> {
        let first = self.parts.iter().find(|part| part.count > 0)?;
        if first.may_be_applied() || !self.parts.iter().any(|part| part.has_caller(&is_wanted)) {
            return None;
        }
        let submissions = self.parts.drain(..).flat_map(Pending::into_submissions).collect();
        self.renumber(new_session());
        Some(submissions)
    }

    /// Puts a part without commands before all others, to find out whether a node leads without giving it any command.
    pub(super) fn push_probe(&mut self) {
        let Some(first) = self.parts.front() else { return };
        self.parts.push_front(Pending {
            first_sequence: first.first_sequence,
            count: 0,
            commands: Bytes::new(),
            callers: Vec::new(),
            since: first.since,
            attempt: None,
            in_doubt: false,
            sent_before: false,
        });
    }

    /// The number of parts in flight.
    pub(super) fn outstanding(&self) -> usize {
        self.parts.iter().filter(|part| part.attempt.is_some()).count()
    }

    /// When the oldest caller began to wait.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.parts.iter().find(|part| !part.callers.is_empty()).map(|part| part.since)
    }

    /// Makes the commands of the submissions one part and numbers them. A part without submissions refreshes the session.
    pub(super) fn push(&mut self, submissions: Vec<Submission<R>>, now: Instant) {
        debug_assert!(
            submissions.is_empty() || !self.is_suspended(),
            "a suspended session takes no submissions"
        );
        let since = submissions.first().map_or(now, |first| first.since);
        let count = submissions.iter().map(|submission| submission.count).sum();
        let bytes: usize = submissions.iter().map(|submission| submission.commands.len()).sum();
        let mut commands = Vec::new();
        let mut callers = Vec::with_capacity(submissions.len());
        for Submission { commands: own, count, caller, .. } in submissions {
            callers.push(Caller { count, bytes: own.len() as u64, reply: caller });
            // The bytes of a sole submission need no copy.
            if own.len() == bytes {
                commands = own;
            } else {
                commands.reserve_exact(bytes - commands.len());
                commands.extend_from_slice(&own);
            }
        }
        debug_assert!(
            self.parts
                .back()
                .is_none_or(|last| last.first_sequence + u64::from(last.count) <= self.next_sequence),
            "parts are in the order of their sequence numbers"
        );
        self.parts.push_back(Pending {
            first_sequence: self.next_sequence,
            count,
            commands: commands.into(),
            callers,
            since,
            attempt: None,
            in_doubt: false,
            sent_before: false,
        });
        self.next_sequence += u64::from(count);
        self.unreleased_bytes = 0;
    }

    /// The machine remembers outcomes until a later part acknowledges them. If these are large or many, and no part is on its way, adds
    /// one without submissions.
    pub(super) fn release(&mut self, outcomes: &[Outcome], now: Instant) {
        self.unreleased_bytes += outcomes.iter().map(Outcome::bulk_bytes).sum::<usize>();
        let is_long = |outcome: &Outcome| matches!(outcome, Outcome::Transaction(steps) if steps.len() > BATCH_COMMANDS_MAX);
        if self.parts.is_empty()
            && (self.unreleased_bytes >= RELEASED_BYTES_MIN || outcomes.iter().any(is_long))
        {
            self.push(Vec::new(), now);
        }
    }

    /// Returns the next part to send, and whether it was sent before. `None` if `outstanding_max` parts are in flight.
    pub(super) fn send_next(&mut self, outstanding_max: usize) -> Option<(Attempt, Part, bool)> {
        if self.outstanding() >= outstanding_max {
            return None;
        }
        let acknowledged_below = self.parts.front().map_or(self.next_sequence, |part| part.first_sequence);
        let acknowledged_below =
            self.suspended_at.map_or(acknowledged_below, |at| at.min(acknowledged_below));
        let part = self.parts.iter_mut().find(|part| part.attempt.is_none())?;
        debug_assert!(acknowledged_below <= part.first_sequence, "an unanswered part is not acknowledged");
        debug_assert!(
            self.suspended_at.is_none_or(|at| acknowledged_below <= at),
            "a deferred command is not acknowledged"
        );
        let attempt = Attempt(self.next_attempt);
        self.next_attempt += 1;
        part.attempt = Some(attempt);
        let again = std::mem::replace(&mut part.sent_before, true);
        let encoded = Part {
            session: self.session,
            first_sequence: part.first_sequence,
            acknowledged_below,
            count: part.count,
            commands: part.commands.clone(),
        };
        Some((attempt, encoded, again))
    }

    /// Handles the answer to an attempt.
    pub(super) fn answered(&mut self, attempt: Attempt, answer: ProposeAnswer) -> Step<R> {
        let Some(at) = self.parts.iter().position(|part| part.attempt == Some(attempt)) else {
            return Step::Ignore;
        };
        match answer {
            Ok(PartOutcome::Applied(outcomes)) if outcomes.len() == self.parts[at].count as usize => {
                let part = self.parts.remove(at).expect("position found it");
                let first = part.first_sequence;
                if outcomes.last().is_some_and(Outcome::suspends_session) {
                    self.suspended_at = Some(self.suspended_at.map_or(first, |at| at.min(first)));
                } else if !outcomes.iter().any(returns_command) {
                    return Step::Deliver(part.callers, outcomes);
                }
                Step::Deferred(first, part.into_submissions().collect(), outcomes)
            }
            // No machine answers like this. The part was applied, and sending it again is safe.
            Ok(PartOutcome::Applied(_)) => {
                self.abandon_from(at);
                Step::Retry(Refusal::OutcomeUnknown)
            }
            Ok(PartOutcome::Gap { expected }) => self.missed(at, expected),
            Ok(PartOutcome::SessionUnknown) if at == 0 => {
                self.parts[at].attempt = None;
                Step::Renew
            }
            // The part that begins the session is still in flight, or must be sent again.
            Ok(PartOutcome::SessionUnknown) => self.missed(at, self.parts[0].first_sequence),
            Err(refusal) => {
                self.parts[at].attempt = None;
                self.parts[at].in_doubt |= refusal.is_in_doubt();
                self.abandon_from(at + 1);
                Step::Retry(refusal)
            }
        }
    }

    /// The part at `at` was refused because `expected` is missing before it.
    fn missed(&mut self, at: usize, expected: u64) -> Step<R> {
        if expected < self.parts[0].first_sequence {
            self.parts[at].attempt = None;
            return Step::Renew;
        }
        self.parts[at].attempt = None;
        // The part with `expected` was sent before the part at `at`, and was refused or lost. It may also have
        // gone to another node in the meantime. Then the machine has two copies to choose from.
        let from = self.parts.iter().position(|part| part.first_sequence + u64::from(part.count) > expected);
        self.abandon_from(from.unwrap_or(at).min(at));
        Step::Resend
    }

    /// Abandons the parts in flight.
    pub(super) fn abandon(&mut self) {
        self.abandon_from(0);
    }

    fn abandon_from(&mut self, at: usize) {
        for part in self.parts.range_mut(at.min(self.parts.len())..) {
            part.in_doubt |= part.attempt.take().is_some();
        }
    }

    /// Goes on in a new session, because the machine does not know this one. Returns the callers whose commands
    /// may have been applied in the old session. The other commands keep their order.
    ///
    /// Parts in flight in the old session are lost with it. Of a session that it does not know, the machine
    /// only takes the first command, and that one is not in flight.
    pub(super) fn renew(&mut self, session: SessionId) -> Vec<Caller<R>> {
        let mut unknown = Vec::new();
        for mut part in std::mem::take(&mut self.parts) {
            if part.in_doubt {
                unknown.append(&mut part.callers);
            } else if !part.callers.is_empty() {
                self.parts.push_back(part);
            }
        }
        self.renumber(session);
        unknown
    }

    /// Returns the callers of parts that have waited since `limit` or longer: first those whose commands were
    /// certainly not applied, then those whose outcome is unknown. Calls `new_session` if the session must end.
    pub(super) fn expire(
        &mut self,
        limit: Instant,
        new_session: impl FnOnce() -> SessionId,
    ) -> (Vec<Caller<R>>, Vec<Caller<R>>) {
        let mut not_applied = Vec::new();
        let mut unknown = Vec::new();
        let expired =
            self.parts.iter().take_while(|part| part.callers.is_empty() || part.since <= limit).count();
        // A later part that may be applied needs the numbers before it, so they stay with their commands.
        let later_needs = self.parts.range(expired..).any(Pending::may_be_applied);
        for part in self.parts.range_mut(..expired) {
            let certain = !later_needs && !part.may_be_applied();
            let failed = if certain { &mut not_applied } else { &mut unknown };
            failed.append(&mut part.callers);
        }
        if expired > 0 && !later_needs {
            self.parts.drain(..expired);
            self.renumber(new_session());
        }
        (not_applied, unknown)
    }

    /// Ends the session. Returns the submissions that were certainly not applied, and the other callers.
    pub(super) fn close(&mut self) -> (Vec<Submission<R>>, Vec<Caller<R>>) {
        let mut unknown = std::mem::take(&mut self.parts);
        // The machine applies nothing behind a gap, and this one is never filled.
        let gap = unknown.iter().position(|part| part.count > 0 && !part.may_be_applied());
        let not_applied = unknown.split_off(gap.unwrap_or(unknown.len()));
        (
            not_applied.into_iter().flat_map(Pending::into_submissions).collect(),
            unknown.into_iter().flat_map(|part| part.callers).collect(),
        )
    }

    fn renumber(&mut self, session: SessionId) {
        self.session = session;
        self.next_sequence = 1;
        self.suspended_at = None;
        for part in &mut self.parts {
            // Under a new number, the machine would apply such a command a second time.
            assert!(!part.in_doubt, "a command that may have been applied keeps its number");
            part.first_sequence = self.next_sequence;
            part.attempt = None;
            self.next_sequence += u64::from(part.count);
        }
    }
}

/// Whether the caller gets the command back with this outcome.
pub(super) fn returns_command(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Rejected(Rejection::Resharded)) || outcome.is_refused_for_load()
}

impl<R> Pending<R> {
    fn into_submissions(self) -> impl Iterator<Item = Submission<R>> {
        let Self { mut commands, callers, since, .. } = self;
        callers.into_iter().map(move |Caller { count, bytes, reply }| {
            let own = commands.split_to(usize::try_from(bytes).expect("they are in memory"));
            Submission { commands: own.to_vec(), count, caller: reply, since }
        })
    }

    fn has_caller(&self, is_wanted: impl Fn(&R) -> bool) -> bool {
        self.callers.iter().any(|caller| is_wanted(&caller.reply))
    }

    fn may_be_applied(&self) -> bool {
        self.in_doubt || self.attempt.is_some()
    }
}

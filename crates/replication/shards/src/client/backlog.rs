//! Answers the callers of a session, and keeps the submissions that its shard has deferred.
//!
//! A shard rejects a command for a reserved key, or stops a long trim, and skips the rest of the session until the router
//! has acknowledged that. So the session drains, and all deferred submissions return here. Those of other origins go back
//! to the front of the intake. Those of the command's origin are parked until the stream has arrived or the trim is
//! finished, together with all that follow them. A script whose source the leader lacks gets it here, and goes back too.
//!
//! A leader postpones the scripts for which its batch has no time left. The origins then take turns, so that one client's scripts do not
//! hold up all others.
//!
//! Invariant: the submissions of an origin enter the window in their order.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;

use rivermark_commands::command::Fence;
use rivermark_commands::command::MessageId;
use rivermark_commands::outcome::PartialTrim;
use rivermark_commands::{Outcome, Rejection};
use tokio::time::Instant;

use super::encoded::{FindSource, decode, skip, with_sources};
use super::intake::Intake;
use super::origin::Origin;
use super::submitted::{Reply, Unavailable};
use super::window::{Caller, Submission, returns_command};

/// Resolves when a move has no reservation any more, or with false if it makes no progress.
pub(super) type WatchReservation = Box<dyn Fn(MessageId) -> BoxFuture<'static, bool> + Send>;

/// Executes the rest of a trim, wherever its stream is by then. Resolves to the outcome of the command, if that is known.
pub type FinishTrim = Box<dyn Fn(PartialTrim) -> BoxFuture<'static, Option<Outcome>> + Send + Sync>;

/// What the node supplies for deferred commands. Each is set once, after the clients were made.
#[derive(Default)]
pub(super) struct Helpers {
    pub finish_trim: OnceLock<FinishTrim>,
    pub find_source: OnceLock<FindSource>,
}

/// What the first command of a submission waits for.
enum Blocker {
    Move(MessageId),
    Trim(Box<PartialTrim>),
    Source,
}

enum Unblocked {
    /// With false if the move makes no progress.
    Move(MessageId, bool),
    Trim(Origin, Option<Outcome>),
}

pub(super) struct Backlog {
    intake: Arc<Intake>,
    /// The submissions that were returned while the session drains, by sequence number.
    returned: BTreeMap<u64, (Submission<Reply>, Option<Blocker>)>,
    /// For each waiting origin, the move or `None` for a trim, and at least one submission. They do not count against the
    /// intake's capacity, or they could crowd out other keys; each connection has its own limit.
    parked: Vec<(Option<MessageId>, Vec<Submission<Reply>>)>,
    /// Whether the leader has postponed one of the returned submissions.
    is_postponed: bool,
    watch: WatchReservation,
    helpers: Arc<Helpers>,
    watches: FuturesUnordered<BoxFuture<'static, Unblocked>>,
}

impl Backlog {
    pub(super) fn new(intake: Arc<Intake>, watch: WatchReservation, helpers: Arc<Helpers>) -> Self {
        Self {
            intake,
            returned: BTreeMap::new(),
            parked: Vec::new(),
            is_postponed: false,
            watch,
            helpers,
            watches: FuturesUnordered::new(),
        }
    }

    /// The submissions for the next part; empty if there are none.
    pub(super) fn take_part(&mut self) -> Vec<Submission<Reply>> {
        loop {
            let taken = self.intake.take_part();
            let is_skipped =
                |one: &Submission<Reply>| one.caller.origin.has_failed() || one.caller.is_cancelled();
            if self.parked.is_empty() && !taken.iter().any(is_skipped) {
                return taken;
            }
            if taken.is_empty() {
                return taken;
            }
            self.intake.settle(taken.iter().map(Submission::size));
            let free: Vec<_> = taken.into_iter().filter_map(|one| self.skip_or_park(one, None)).collect();
            if !free.is_empty() {
                self.intake.count(&free);
                return free;
            }
        }
    }

    pub(super) fn deliver(&self, callers: Vec<Caller<Reply>>, mut outcomes: Vec<Outcome>) {
        self.intake.settle(callers.iter().map(Caller::size));
        let mut callers = callers.into_iter();
        let last = callers.next_back();
        let mut rest = outcomes.drain(..);
        for caller in callers {
            caller.reply.succeed(rest.by_ref().take(caller.count as usize).collect());
        }
        if let Some(caller) = last {
            caller.reply.succeed(rest.collect());
        }
    }

    pub(super) fn fail(&self, callers: Vec<Caller<Reply>>, error: &Unavailable) {
        self.intake.settle(callers.iter().map(Caller::size));
        for caller in callers {
            caller.reply.fail(caller.count, error.clone());
        }
    }

    /// Takes the submissions of a part that begins at `sequence`. Those without a deferred outcome are answered.
    pub(super) fn take_back(
        &mut self,
        mut sequence: u64,
        submissions: Vec<Submission<Reply>>,
        outcomes: Vec<Outcome>,
    ) {
        self.intake.settle(submissions.iter().map(Submission::size));
        let mut outcomes = outcomes.into_iter();
        for mut submission in submissions {
            let mut own: Vec<_> = outcomes.by_ref().take(submission.count as usize).collect();
            sequence += u64::from(submission.count);
            if own.iter().any(returns_command) {
                let commands = decode(Bytes::copy_from_slice(&submission.commands), submission.count);
                let refused = commands.into_iter().zip(&own).filter(|(_, outcome)| returns_command(outcome));
                submission.caller.refused.extend(refused.map(|(command, _)| command));
            }
            let Some(applied) = own.iter().position(Outcome::suspends_session) else {
                submission.caller.succeed(own);
                continue;
            };
            self.is_postponed |= own[applied] == Outcome::Rejected(Rejection::Postponed);
            if applied > 0 {
                submission.caller.note_served();
            }
            let blocker = match own.drain(applied..).next() {
                Some(Outcome::Rejected(Rejection::Reserved(message_id))) => Some(Blocker::Move(message_id)),
                Some(Outcome::PartialTrim(partial)) => Some(Blocker::Trim(partial)),
                Some(Outcome::Rejected(Rejection::SourceMissing)) => Some(Blocker::Source),
                _ => None,
            };
            submission.caller.applied.append(&mut own);
            drop_commands(&mut submission, applied);
            let replaced = self.returned.insert(sequence, (submission, blocker));
            debug_assert!(replaced.is_none(), "the returned submissions keep their order");
        }
    }

    /// Continues after the session has drained or ended. `withdrawn` was in its window behind the returned submissions.
    pub(super) fn resume(&mut self, withdrawn: Vec<Submission<Reply>>) {
        self.intake.settle(withdrawn.iter().map(Submission::size));
        let returned = std::mem::take(&mut self.returned).into_values();
        let all = returned.chain(withdrawn.into_iter().map(|submission| (submission, None)));
        let free = all.filter_map(|(submission, blocker)| self.skip_or_park(submission, blocker)).collect();
        self.intake.put_back(free);
        if std::mem::take(&mut self.is_postponed) {
            self.intake.take_turns();
        }
    }

    /// Skips or parks a submission. Returns it if it may be sent.
    fn skip_or_park(
        &mut self,
        mut submission: Submission<Reply>,
        blocker: Option<Blocker>,
    ) -> Option<Submission<Reply>> {
        let origin = &submission.caller.origin;
        let parked = self.parked.iter_mut().find(|(_, of)| of[0].caller.origin == *origin);
        match (blocker, parked) {
            // The command has begun, so it cannot be skipped.
            (Some(Blocker::Trim(partial)), parked) => {
                debug_assert!(parked.is_none(), "nothing of a parked origin is in the window");
                let origin = origin.clone();
                let finished = self.helpers.finish_trim.get().map(|finish| finish(*partial));
                self.watches.push(Box::pin(async move {
                    Unblocked::Trim(origin, OptionFuture::from(finished).await.flatten())
                }));
                self.parked.push((None, vec![submission]));
            }
            _ if origin.has_failed() => submission.caller.refuse(submission.count, Rejection::Skipped),
            _ if submission.caller.is_cancelled() => submission.caller.withdraw(submission.count),
            (_, Some((_, parked))) => parked.push(submission),
            (Some(Blocker::Move(message_id)), None) => {
                if self.parked.iter().all(|(watched, _)| *watched != Some(message_id)) {
                    let ended = (self.watch)(message_id);
                    self.watches.push(Box::pin(async move { Unblocked::Move(message_id, ended.await) }));
                }
                self.parked.push((Some(message_id), vec![submission]));
            }
            (Some(Blocker::Source), None) => {
                let find = self.helpers.find_source.get();
                match find.and_then(|find| with_sources(&submission.commands, submission.count, find)) {
                    Some(commands) => {
                        submission.commands = commands;
                        return Some(submission);
                    }
                    None => submission.caller.refuse(submission.count, Rejection::SourceMissing),
                }
            }
            (None, None) => return Some(submission),
        }
        None
    }

    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Resolves when parked submissions have gone back to the intake, or were answered.
    pub(super) async fn unpark(&mut self) -> Option<()> {
        let mut woken = match self.watches.next().await? {
            Unblocked::Move(message_id, has_ended) => {
                let woken = self
                    .parked
                    .extract_if(.., |(watched, _)| *watched == Some(message_id))
                    .flat_map(|(_, of)| of);
                if !has_ended {
                    for one in woken {
                        one.caller.refuse(one.count, Rejection::Reserved(message_id));
                    }
                    return Some(());
                }
                woken.collect()
            }
            Unblocked::Trim(origin, outcome) => self.end_trim(&origin, outcome),
        };
        // The timeout for finding a leader restarts.
        for submission in &mut woken {
            submission.since = Instant::now();
        }
        self.intake.put_back(woken);
        Some(())
    }

    /// Gives the first parked command of an origin its outcome. Returns the submissions that remain.
    fn end_trim(&mut self, origin: &Origin, outcome: Option<Outcome>) -> Vec<Submission<Reply>> {
        let at = self.parked.iter().position(|(_, of)| of[0].caller.origin == *origin);
        let (_, mut parked) = self.parked.remove(at.expect("a trim parks its origin"));
        let mut first = parked.remove(0);
        match outcome {
            None => first.caller.fail(first.count, Unavailable::OutcomeUnknown),
            Some(outcome) if first.count == 1 => first.caller.succeed(vec![outcome]),
            Some(outcome) => {
                first.caller.applied.push(outcome);
                drop_commands(&mut first, 1);
                parked.insert(0, first);
            }
        }
        parked
    }

    /// Answers the submissions from the window, and all that wait. If their shard was removed, those that it would have refused as a
    /// retired shard get that refusal, so that they are planned again, and trims are finished at the new owners of their streams.
    pub(super) async fn close(
        &mut self,
        from_window: Vec<Submission<Reply>>,
        is_removed: bool,
        error: &Unavailable,
    ) {
        self.refuse_unsent(from_window, is_removed, error);
        self.resume(Vec::new());
        while is_removed && self.parked.iter().any(|(watched, _)| watched.is_none()) {
            self.unpark().await;
        }
        self.refuse_unsent(Vec::new(), is_removed, error);
        for (watched, parked) in self.parked.drain(..) {
            let error = if watched.is_some() { error } else { &Unavailable::OutcomeUnknown };
            for submission in parked {
                submission.caller.fail(submission.count, error.clone());
            }
        }
    }

    fn refuse_unsent(&mut self, from_window: Vec<Submission<Reply>>, is_removed: bool, error: &Unavailable) {
        for submission in from_window.into_iter().chain(self.intake.take_all()) {
            let commands = || decode(Bytes::copy_from_slice(&submission.commands), submission.count);
            if is_removed && commands().iter().all(|command| command.fence() != Fence::Exempt) {
                let refusals = vec![Outcome::Rejected(Rejection::Resharded); submission.count as usize];
                self.take_back(0, vec![submission], refusals);
            } else {
                self.fail(vec![submission.into()], error);
            }
        }
    }
}

fn drop_commands(submission: &mut Submission<Reply>, count: usize) {
    if count == 0 {
        return;
    }
    let rest = skip(std::mem::take(&mut submission.commands).into(), submission.count, count);
    submission.commands = rest.commands.to_vec();
    submission.count = rest.count;
}

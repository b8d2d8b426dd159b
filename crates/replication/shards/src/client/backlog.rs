//! Answers the callers of a session, and keeps the submissions that its shard has deferred.
//!
//! A shard rejects a command for a reserved key, and skips the rest of the session until the router has acknowledged
//! that. So the session drains, and all deferred submissions return here. Those of other origins go back to the front
//! of the intake. Those of the command's origin are parked until the stream has arrived, together with all that follow
//! them.
//!
//! Invariant: the submissions of an origin enter the window in their order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use rivermark_commands::command::Fence;
use rivermark_commands::command::MessageId;
use rivermark_commands::{Outcome, Rejection};
use tokio::time::Instant;

use super::encoded::{decode, skip};
use super::intake::Intake;
use super::submitted::{Reply, Unavailable};
use super::window::{Caller, Submission, is_resharded};

/// Resolves when a move has no reservation any more, or with false if it makes no progress.
pub(super) type WatchReservation = Box<dyn Fn(MessageId) -> BoxFuture<'static, bool> + Send>;

pub(super) struct Backlog {
    intake: Arc<Intake>,
    /// The submissions that were returned while the session drains, by sequence number, each with the move that it
    /// waits for.
    returned: BTreeMap<u64, (Submission<Reply>, Option<MessageId>)>,
    /// For each waiting origin, the move and at least one submission. They do not count against the intake's capacity,
    /// or they could crowd out other keys; each connection has its own limit.
    parked: Vec<(MessageId, Vec<Submission<Reply>>)>,
    watch: WatchReservation,
    watches: FuturesUnordered<BoxFuture<'static, (MessageId, bool)>>,
}

impl Backlog {
    pub(super) fn new(intake: Arc<Intake>, watch: WatchReservation) -> Self {
        Self {
            intake,
            returned: BTreeMap::new(),
            parked: Vec::new(),
            watch,
            watches: FuturesUnordered::new(),
        }
    }

    /// The submissions for the next part; empty if there are none.
    pub(super) fn take_part(&mut self) -> Vec<Submission<Reply>> {
        loop {
            let taken = self.intake.take_part();
            if self.parked.is_empty() && !taken.iter().any(|one| one.caller.origin.has_failed()) {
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
            if own.iter().any(is_resharded) {
                let commands = decode(Bytes::copy_from_slice(&submission.commands), submission.count);
                let refused = commands.into_iter().zip(&own).filter(|(_, outcome)| is_resharded(outcome));
                submission.caller.resharded.extend(refused.map(|(command, _)| command));
            }
            let Some(applied) = own.iter().position(Outcome::is_deferred) else {
                submission.caller.succeed(own);
                continue;
            };
            let blocker = match own[applied] {
                Outcome::Rejected(Rejection::Reserved(message_id)) => Some(message_id),
                _ => None,
            };
            own.truncate(applied);
            submission.caller.applied.append(&mut own);
            drop_commands(&mut submission, applied);
            self.returned.insert(sequence, (submission, blocker));
        }
    }

    /// Continues after the session has drained or ended. `withdrawn` was in its window behind the returned submissions.
    pub(super) fn resume(&mut self, withdrawn: Vec<Submission<Reply>>) {
        self.intake.settle(withdrawn.iter().map(Submission::size));
        let returned = std::mem::take(&mut self.returned).into_values();
        let all = returned.chain(withdrawn.into_iter().map(|submission| (submission, None)));
        let free = all.filter_map(|(submission, blocker)| self.skip_or_park(submission, blocker)).collect();
        self.intake.put_back(free);
    }

    /// Skips or parks a submission. Returns it if it may be sent.
    fn skip_or_park(
        &mut self,
        submission: Submission<Reply>,
        blocker: Option<MessageId>,
    ) -> Option<Submission<Reply>> {
        let origin = &submission.caller.origin;
        if origin.has_failed() {
            submission.caller.refuse(submission.count, Rejection::Skipped);
        } else if let Some((_, parked)) =
            self.parked.iter_mut().find(|(_, of)| of[0].caller.origin == *origin)
        {
            parked.push(submission);
        } else if let Some(message_id) = blocker {
            if self.parked.iter().all(|(watched, _)| *watched != message_id) {
                let ended = (self.watch)(message_id);
                self.watches.push(Box::pin(async move { (message_id, ended.await) }));
            }
            self.parked.push((message_id, vec![submission]));
        } else {
            return Some(submission);
        }
        None
    }

    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    /// Resolves when parked submissions have gone back to the intake, or were refused.
    pub(super) async fn unpark(&mut self) -> Option<()> {
        let (message_id, has_ended) = self.watches.next().await?;
        let mut woken: Vec<_> = self
            .parked
            .extract_if(.., |(watched, _)| *watched == message_id)
            .flat_map(|(_, of)| of)
            .collect();
        if has_ended {
            // The timeout for finding a leader restarts.
            woken.iter_mut().for_each(|submission| submission.since = Instant::now());
            self.intake.put_back(woken);
        } else {
            woken.into_iter().for_each(|one| one.caller.refuse(one.count, Rejection::Reserved(message_id)));
        }
        Some(())
    }

    /// Answers the submissions from the window, and all that wait. None of them was applied. If their shard was removed, those
    /// that it would have refused as a retired shard get that refusal, so that they are planned again.
    pub(super) fn close(
        &mut self,
        from_window: Vec<Submission<Reply>>,
        is_removed: bool,
        error: &Unavailable,
    ) {
        for submission in from_window.into_iter().chain(self.intake.take_all()) {
            let commands = || decode(Bytes::copy_from_slice(&submission.commands), submission.count);
            if is_removed && commands().iter().all(|command| command.fence() != Fence::Exempt) {
                let refusals = vec![Outcome::Rejected(Rejection::Resharded); submission.count as usize];
                self.take_back(0, vec![submission], refusals);
            } else {
                self.fail(vec![submission.into()], error);
            }
        }
        let returned = std::mem::take(&mut self.returned).into_values().map(|(submission, _)| submission);
        for submission in returned.chain(self.parked.drain(..).flat_map(|(_, of)| of)) {
            submission.caller.fail(submission.count, error.clone());
        }
    }
}

fn drop_commands(submission: &mut Submission<Reply>, count: usize) {
    if count == 0 {
        return;
    }
    let rest = skip(std::mem::take(&mut submission.commands).into(), submission.count, count);
    (submission.commands, submission.count) = (rest.commands.to_vec(), rest.count);
}

//! The loop of a blocked read: it waits for a reason to run its command again, and runs it.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use rivermark_cluster::Topology;
use rivermark_commands::command::XReadGroup;
use rivermark_commands::query::GroupsExist;
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_protocol::commands::parsed::UnblockReason;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_shards::{LocalWaiter, Unavailable, Wait, Wake, Wakeup};
use rivermark_types::limits::GRANT_MS_MAX;
use rivermark_types::{GroupName, StreamKey};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Conditions, Reader, attempt_read_group, empty_answer, is_empty};
use crate::clients::deferral::{DeferredAttempt, ReadId};
use crate::cluster::handle::WRITE_REPLY_COPIES;
use crate::cluster::reply::Answer;
use crate::cluster::shards::Shards;

/// An older pop may belong to a connection that is stuck. By then, the leader has given its element to others.
const OLDER_POP_TIMEOUT: Duration = Duration::from_millis(GRANT_MS_MAX);

/// The result of one wait.
enum WaitResult {
    /// The reader was woken: retry, and keep waiting if there is still nothing.
    Woken(Wakeup),
    /// The deferred attempt is due, or CLIENT UNBLOCK has ended the wait before it with this answer.
    AttemptDue(Option<Answer>),
    /// A newer reader yields to this one: retry, and keep waiting if there is nothing or no leader.
    YieldedTo,
    /// The deadline passed while a shard elected its leader, or before any leader had confirmed the wait. So it is not known
    /// whether there is anything to read. One more attempt waits for the leader, and its result is the answer.
    FinalAttempt,
    GroupRemoved(StreamKey, GroupName),
    /// Slots have other owners, which may include those of the reader's keys.
    Resharded,
    /// The node is stopping. As in Redis, the connection closes without a reply, because workers take an error for fatal.
    Stopping,
    Ended(Answer),
}

/// A blocked read.
pub(super) struct BlockedRead<'a, 'r> {
    shards: &'a Shards,
    reader: &'a mut Reader<'r>,
    deadline: Option<Instant>,
    /// The reader's position among this node's waiters, if it reads a group or pops.
    waiter: Option<&'a LocalWaiter<'a>>,
    /// Set until the read makes its first attempt.
    deferred: Option<(DeferredAttempt<'r>, ReadId, &'a XReadGroup)>,
    /// Whether a confirmed leader has had nothing for the read. Until then, its wait may be at a leader that has been replaced.
    has_found_nothing: bool,
}

impl<'a, 'r> BlockedRead<'a, 'r> {
    pub(super) fn new(shards: &'a Shards, reader: &'a mut Reader<'r>, deadline: Option<Instant>) -> Self {
        Self { shards, reader, deadline, waiter: None, deferred: None, has_found_nothing: true }
    }

    /// For a pop or a read of a group, whose first attempt has found nothing unless it is `deferred`.
    pub(super) fn competing(
        self,
        waiter: &'a LocalWaiter<'a>,
        id: ReadId,
        deferred: Option<&'a XReadGroup>,
    ) -> Self {
        let deferral = &self.reader.client.deferral;
        if deferred.is_none() {
            deferral.note_wait(id);
        }
        let has_found_nothing = deferred.is_none();
        Self {
            waiter: Some(waiter),
            deferred: deferred.map(|read| (deferral.begin(), id, read)),
            has_found_nothing,
            ..self
        }
    }

    /// Repeats the read whenever it may find something, until it does or the wait is over. `None` if the client is gone, or
    /// the node is stopping.
    pub(super) async fn until_answered<F>(
        mut self,
        conditions: impl Fn(&Topology) -> Conditions,
        attempt: impl Fn() -> F,
    ) -> Option<Answer>
    where
        F: Future<Output = Result<Outcome, ReplyError>>,
    {
        let shards = self.shards;
        let deadline = self.deadline;
        // A wait goes to its leader when it is first polled.
        let new_wait =
            |topology: &Topology| conditions(topology).map(|all| shards.clients.wait(all, deadline));
        let mut planned = shards.topology();
        let mut wait = new_wait(&planned);
        // The connection cancels a wait when its client disconnects, but not an attempt. If the client disconnected during one,
        // nothing else would end the wait.
        while !self.reader.client.is_gone() {
            let current = match &mut wait {
                Ok(wait) => wait,
                Err(error) => return Some(error.clone().into()),
            };
            match self.wait_once(current, &planned).await {
                WaitResult::Ended(answer) => return Some(answer),
                WaitResult::GroupRemoved(key, group) => {
                    return Some(Box::pin(group_removed(shards, key, group)).await);
                }
                WaitResult::Stopping => return None,
                WaitResult::Resharded => {}
                WaitResult::AttemptDue(ended) => {
                    if let Some(answer) = Box::pin(self.attempt_without_taking(current)).await.or(ended) {
                        return Some(answer);
                    }
                }
                waited => {
                    if !self.end_deferral(&waited) {
                        return None;
                    }
                    let result = self.submit(attempt()).await;
                    self.has_found_nothing |= result.is_ok();
                    if let Some(answer) = answer_after(waited, result) {
                        return Some(answer);
                    }
                }
            }
            let latest = shards.topology();
            // A reader whose keys have stayed keeps its position in the queues.
            if latest.slot_map_epoch() != planned.slot_map_epoch()
                && conditions(&latest) != conditions(&planned)
            {
                wait = new_wait(&latest);
            }
            planned = latest;
            if let Some(waiter) = &self.waiter {
                waiter.rearm();
            }
        }
        None
    }

    /// The deferred attempt of a reader that the leader has not woken. It counts the consumer as seen, and takes no entry, because
    /// any that are there belong to older readers. Returns the answer if it fails.
    async fn attempt_without_taking(&mut self, wait: &Wait) -> Option<Answer> {
        let (_, id, read) = self.deferred.take()?;
        self.reader.client.deferral.note_wait(id);
        let result = attempt_read_group(self.shards, XReadGroup { count: Some(0), ..read.clone() }).await;
        self.has_found_nothing = wait.is_at_presumed_leaders();
        (!result.as_ref().is_ok_and(is_empty)).then(|| result.map_or_else(Answer::from, Answer::Outcome))
    }

    /// Call this before an attempt. False if the client has gone while the read was deferred, and the read would have blocked.
    fn end_deferral(&mut self, waited: &WaitResult) -> bool {
        let Some((_, read, _)) = self.deferred.take() else { return true };
        if let WaitResult::Woken(Wakeup { had_to_wait: false, .. }) = waited {
            return true;
        }
        self.reader.client.deferral.note_wait(read);
        !self.reader.client.is_gone() || mutants::is_on(Mutant::AttemptForGoneClient)
    }

    /// Runs an attempt. Newer readers of this node proceed as soon as its command is submitted.
    async fn submit<T>(&self, attempt: impl Future<Output = T>) -> T {
        let mut attempt = pin!(attempt);
        // The first poll submits the command, unless the group must first be checked on several shards.
        let answer = attempt.as_mut().now_or_never();
        if let Some(waiter) = &self.waiter {
            waiter.submitted();
        }
        match answer {
            Some(answer) => answer,
            None => attempt.await,
        }
    }

    async fn wait_once(&mut self, wait: &mut Wait, planned: &Topology) -> WaitResult {
        let Self {
            shards,
            reader: Reader { client, permit, access, stopping, .. },
            waiter,
            deferred,
            has_found_nothing,
            ..
        } = self;
        let due = deferred.as_ref().map(|(attempt, ..)| attempt.due);
        let due = due.filter(|_| !mutants::is_on(Mutant::SkipDeferredAttempt));
        let ended = |answer| {
            if due.is_some() { WaitResult::AttemptDue(Some(answer)) } else { WaitResult::Ended(answer) }
        };
        let blocked = client.block();
        let ready = async {
            let waited = tokio::select! {
                // A wakeup says more than the others.
                biased;
                wake = wait.woken() => match wake {
                    Wake::Woken(wakeup) => WaitResult::Woken(wakeup),
                    Wake::GroupRemoved(key, group) => WaitResult::GroupRemoved(key, group),
                    Wake::TimedOut if *has_found_nothing => WaitResult::Ended(empty_answer()),
                    Wake::TimedOut | Wake::NoLeader => WaitResult::FinalAttempt,
                    Wake::NotUnderstood(shard) => WaitResult::Ended(Unavailable::NotUnderstood(shard).into()),
                },
                () = called(*waiter) => WaitResult::YieldedTo,
                () = reached(due) => WaitResult::AttemptDue(None),
            };
            let reserved = client.budget.reserve(WRITE_REPLY_COPIES * wait.reply_bytes()).await;
            *client.reserved.lock() = reserved;
            detect_disconnect().await;
            if let (Some(waiter), WaitResult::Woken(Wakeup { pop_key: Some(key), .. })) = (waiter, &waited) {
                if mutants::is_on(Mutant::RaceWokenPops) {
                    // The simulation's one thread would run the pops in order. Several threads do not.
                    tokio::time::sleep(Duration::from_millis(rand::random_range(0..5))).await;
                } else {
                    let _ = timeout(OLDER_POP_TIMEOUT, waiter.wait_for_older(*key as usize)).await;
                }
            }
            waited
        };
        let next = tokio::select! {
            waited = ready => waited,
            () = shards.next_slot_map(planned) => WaitResult::Resharded,
            reason = blocked.unblocked() => ended(match reason {
                UnblockReason::Timeout => empty_answer(),
                UnblockReason::Error => ReplyError::Unblocked.into(),
            }),
            // The connection ends after this reply, because the user was deleted or the node is cut off.
            () = client.killed() => WaitResult::Ended(match access.accounts().current(&client.account()) {
                Some(_) => ReplyError::UnblockedByFailover.into(),
                None => ReplyError::AuthenticationRequired.into(),
            }),
            () = stopping.cancelled() => WaitResult::Stopping,
        };
        if let WaitResult::Ended(_) | WaitResult::Stopping = next {
            return next;
        }
        // The user's permissions may have changed during the wait.
        if let Err(error) = permit.renew(access, client) {
            return WaitResult::Ended(error.into());
        }
        next
    }
}

/// The answer that an attempt produces, or `None` if the reader keeps waiting.
fn answer_after(waited: WaitResult, result: Result<Outcome, ReplyError>) -> Option<Answer> {
    match (waited, result) {
        (WaitResult::Woken(_), Ok(outcome)) if mutants::is_on(Mutant::TrustEarlyWakeup) => {
            Some(Answer::Outcome(outcome))
        }
        (WaitResult::Woken(_) | WaitResult::YieldedTo, Ok(outcome)) if is_empty(&outcome) => None,
        // Without the new reader, this one would have waited for the next leader.
        (WaitResult::YieldedTo, Err(ReplyError::ShardDown(..))) => None,
        (_, Ok(outcome)) => Some(Answer::Outcome(outcome)),
        (_, Err(error)) => Some(error.into()),
    }
}

/// The reply that the read would have got right after its group was removed.
async fn group_removed(shards: &Shards, key: StreamKey, group: GroupName) -> Answer {
    // A value may have replaced the stream.
    let check = Query::GroupsExist(GroupsExist { group: group.clone(), keys: vec![key.clone()] });
    Answer::Outcome(match shards.query(check).await {
        Ok(refusal @ Outcome::Rejected(Rejection::WrongType(_))) => refusal,
        _ => Outcome::Rejected(Rejection::NoKeyOrGroupToRead(key, group)),
    })
}

async fn called(waiter: Option<&LocalWaiter<'_>>) {
    match waiter {
        Some(waiter) => waiter.called().await,
        None => std::future::pending().await,
    }
}

async fn reached(instant: Option<Instant>) {
    match instant {
        Some(instant) => sleep_until(instant).await,
        None => std::future::pending().await,
    }
}

/// Lets the connection poll its socket before entries are consumed for a client that has disconnected. The runtime
/// detects the disconnect during the first yield, and the connection during the second, which drops the read.
async fn detect_disconnect() {
    for _ in 0..2 {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::outcome::StreamsRead;

    use super::*;

    #[test]
    fn a_reader_keeps_waiting_after_an_empty_attempt() {
        let empty = || Ok(Outcome::Streams(StreamsRead::default()));
        let down = || Err(ReplyError::ShardDown("1".into(), "no quorum".into()));
        for (waited, result, keeps_waiting) in [
            (WaitResult::Woken(Wakeup::default()), empty(), true),
            (WaitResult::YieldedTo, empty(), true),
            (WaitResult::FinalAttempt, empty(), false),
            (WaitResult::Woken(Wakeup::default()), down(), false),
            (WaitResult::YieldedTo, down(), true),
            (WaitResult::FinalAttempt, down(), false),
            (WaitResult::YieldedTo, Err(ReplyError::OutcomeUnknown), false),
            (WaitResult::YieldedTo, Ok(Outcome::StreamsClaimed(Vec::new())), false),
        ] {
            let case = format!("{result:?}");
            assert_eq!(answer_after(waited, result).is_none(), keeps_waiting, "{case}");
        }
    }
}

//! Executes the steps that [`crate::replica::propose::plan`] chooses.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use rivermark_commands::{Batch, BatchBuilder, PartBuilder, Substitute};
use rivermark_types::limits::{BATCHES_IN_FLIGHT_MAX, SCRIPT_BATCHES_IN_FLIGHT_MAX};
use rivermark_types::{SessionId, ShardId};
use tokio::sync::watch;
use tokio::time::{Instant, Interval};
use tokio_util::sync::CancellationToken;

use super::queue::Flag;
use crate::error::ProposeError;
use crate::replica::apply::Raft;
use crate::replica::leadership::Leadership;
use crate::replica::propose::plan::{Plan, Step};
use crate::replica::propose::preflight::{BatchNumber, Preflight, Scripts};
use crate::replica::propose::queue::{EncodedPart, ProposeQueue};
use crate::replica::stamps::{SETTLE_POLL_INTERVAL, Stamps};
use crate::type_config::{Callback, ClientWriteResult, Payload};

/// The least time between two batches for deadlines. Each does a limited amount of work, and clients get the time in between.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(10);
/// A deadline that is further away gets no timer yet. A later heartbeat finds it.
const DEADLINE_HORIZON: Duration = Duration::from_secs(1);
/// If the clock is behind the last stamp, a deadline comes no closer, and must not be polled in a tight loop.
const DEADLINE_POLL_MIN: Duration = Duration::from_millis(2);

/// Converts waiting parts into log entries while this node leads.
pub(crate) struct Proposer {
    pub(crate) shard: ShardId,
    pub(crate) raft: Raft,
    pub(crate) queue: Arc<ProposeQueue>,
    pub(crate) stamps: Arc<Stamps>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Determines when a leader sends heartbeats and checks the machine's deadlines.
    pub(crate) heartbeats: Interval,
    pub(crate) plan: Plan,
    pub(crate) preflight: Preflight,
    pub(crate) stopping: CancellationToken,
}

enum Wake {
    Work,
    Heartbeat,
    Deadlines,
    Leadership,
}

/// A step that is not done under the queue's lock.
enum Work {
    Expire,
    Propose(u64, Vec<EncodedPart>),
    Wait(Option<Instant>),
}

/// Decides when the machine's deadlines get a batch.
struct DeadlineTimer {
    check_at: Option<Instant>,
    not_before: Instant,
}

impl DeadlineTimer {
    /// Whether to propose a batch now, with this much time `left` until the next deadline. Also sets the next check.
    fn is_due(&mut self, left: Option<Duration>, now: Instant) -> bool {
        let is_due = left == Some(Duration::ZERO) && now >= self.not_before;
        if is_due {
            self.not_before = now + EXPIRY_INTERVAL;
        }
        let near = left.filter(|left| *left <= DEADLINE_HORIZON);
        self.check_at = near.map(|left| (now + left.max(DEADLINE_POLL_MIN)).max(self.not_before));
        is_due
    }
}

impl Proposer {
    /// Runs until the replica stops.
    pub(crate) async fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        let mut wake_at = None;
        let mut timer = DeadlineTimer { check_at: None, not_before: Instant::now() };
        loop {
            let leads = self.leadership.borrow().is_local_leader;
            let wake = tokio::select! {
                _ = queue.wake.notified() => Wake::Work,
                _ = self.heartbeats.tick(), if leads => Wake::Heartbeat,
                changed = self.leadership.changed() => if changed.is_ok() { Wake::Leadership } else { break },
                _ = sleep_until(wake_at) => Wake::Work,
                _ = sleep_until(timer.check_at) => Wake::Deadlines,
                () = self.stamps.deadline_advanced() => Wake::Deadlines,
                () = self.stopping.cancelled() => break,
            };
            match wake {
                // Tasks that are ready run first, so that what they submit joins the batch.
                Wake::Work => tokio::task::yield_now().await,
                Wake::Heartbeat => {
                    self.preflight.forget_answered();
                    self.preflight.drop_kept_copy();
                    self.send_heartbeats().await;
                }
                Wake::Deadlines => timer.check_at = None,
                Wake::Leadership => {
                    self.plan.leadership_changed();
                    // The heartbeats' responses bring the other replicas' clocks.
                    if self.leadership.borrow().is_local_leader && !self.stamps.is_settled() {
                        self.send_heartbeats().await;
                    }
                    self.preflight.begin_term(self.log_next());
                }
            }
            let deadline_passed = leads
                && matches!(wake, Wake::Heartbeat | Wake::Deadlines)
                && timer.is_due(self.stamps.until_deadline(), Instant::now());
            match self.advance(deadline_passed).await {
                Ok(until) => wake_at = until,
                Err(_) => break,
            }
        }
        queue.stop();
    }

    /// Takes steps until there is nothing to do but wait. Returns how long at most, if there is a limit.
    async fn advance(&mut self, mut deadline_passed: bool) -> Result<Option<Instant>, ProposeError> {
        loop {
            match self.next_work(deadline_passed) {
                Work::Expire => {
                    deadline_passed = false;
                    self.propose_expiry().await;
                }
                Work::Propose(number, parts) => self.propose(number, &parts).await?,
                Work::Wait(until) => return Ok(until),
            }
        }
    }

    /// Decides on the next step, and takes what it needs from the queue under the same lock.
    fn next_work(&mut self, deadline_passed: bool) -> Work {
        loop {
            let leadership = *self.leadership.borrow();
            if leadership.is_local_leader && self.shard != ShardId::METADATA && !self.stamps.is_settled() {
                return Work::Wait(Some(Instant::now() + SETTLE_POLL_INTERVAL));
            }
            let mut state = self.queue.state.lock();
            let mut situation = state.situation(
                leadership.is_local_leader,
                deadline_passed,
                self.queue.is_expiring.load(Ordering::Acquire),
            );
            if let Some(&until) = state.pauses.iter().max()
                && situation.leads
                && situation.now < until
            {
                return Work::Wait(Some(until));
            }
            if self.queue.node_load.is_cpu_starved.load(Ordering::Relaxed) {
                situation.linger_until = situation.linger_until.max(state.linger_until(situation.now));
            }
            match self.plan.next(&situation) {
                Step::Expire => return Work::Expire,
                Step::Propose(number) => return Work::Propose(number, state.take_batch(number)),
                Step::Wait(until) => return Work::Wait(until),
                Step::Retry { from } => {
                    let given_back = state.settle_refused(Some(from));
                    drop(state);
                    // This leader is worth asking again.
                    for refused in given_back {
                        refused.give_back(leadership.leader);
                    }
                }
                Step::GiveBack => {
                    let given_back = state.settle_refused(None);
                    drop(state);
                    for refused in given_back {
                        refused.give_back(None);
                    }
                }
                Step::Abandon => {
                    drop(state);
                    self.queue.abandon(&ProposeError::NotLeader { leader: leadership.leader });
                }
            }
        }
    }

    async fn propose(&mut self, number: u64, parts: &[EncodedPart]) -> Result<(), ProposeError> {
        let bytes = parts.iter().map(|part| part.bytes.len()).sum();
        let mut builder = BatchBuilder::with_capacity(self.stamps.next(), bytes);
        for part in parts {
            builder.push_encoded_part(&part.bytes);
        }
        let payload = builder.finish();
        if self.preflight.must_run_scripts(&payload) {
            Box::pin(self.propose_scripts(number, payload)).await
        } else {
            self.plan.in_flight_max = BATCHES_IN_FLIGHT_MAX;
            self.write(number, payload).await
        }
    }

    async fn propose_scripts(&mut self, number: u64, payload: Bytes) -> Result<(), ProposeError> {
        let queue = Arc::clone(&self.queue);
        let can_run_ahead = self.preflight.can_run_ahead();
        self.plan.in_flight_max = if can_run_ahead { SCRIPT_BATCHES_IN_FLIGHT_MAX } else { 1 };
        let is_alone = queue.state.lock().is_alone();
        if !is_alone && !can_run_ahead {
            self.propose_later(number);
            return Ok(());
        }
        let log_next = is_alone.then(|| self.log_next());
        let term = self.term();
        let evaluated = term.run(&mut self.heartbeats, async {
            let gate = queue.checkpoint_gate.write().await;
            Some((self.preflight.run_scripts(payload, log_next).await?, gate))
        });
        match evaluated.await.flatten() {
            Some((Scripts::Ran(payload), _gate)) => return self.write(number, payload).await,
            Some((Scripts::MustWait, _)) => self.propose_later(number),
            None => self.give_back(Some(number)),
        }
        Ok(())
    }

    /// Puts a batch back into the queue. The parts of the batch are proposed again once nothing is in flight.
    fn propose_later(&mut self, number: u64) {
        self.plan.in_flight_max = 1;
        self.queue.state.lock().put_back(number);
    }

    async fn write(&mut self, number: u64, payload: Bytes) -> Result<(), ProposeError> {
        let Some(payload) = self.check(Some(number), payload).await else { return Ok(()) };
        let queue = Arc::clone(&self.queue);
        let proposed = Instant::now();
        let callback = BatchCallback { queue, number: Some(number), proposed };
        let callback = Callback::new(move |result| callback.complete(result));
        let request = self.raft.write(Payload(payload)).responder(callback);
        // If the Raft engine has stopped, it drops the callback, which answers all submitters.
        request.await.map(drop).map_err(|_| ProposeError::ShuttingDown)
    }

    /// Returns what to propose for a batch. The parts that this leaves out have been answered.
    async fn check(&mut self, number: BatchNumber, payload: Bytes) -> Option<Bytes> {
        if self.preflight.admit(number, &payload) {
            return Some(payload);
        }
        Box::pin(self.prefetch_or_dry_run(number, payload)).await
    }

    async fn prefetch_or_dry_run(&mut self, number: BatchNumber, payload: Bytes) -> Option<Bytes> {
        let term = self.term();
        let checked = term.run(&mut self.heartbeats, self.preflight.prefetch_or_dry_run(&payload));
        let Some(substitute) = checked.await else {
            self.give_back(number);
            return None;
        };
        let payload = match substitute {
            None => payload,
            Some(Substitute { record, stamp, parts }) => {
                if let Some(record) = record {
                    self.preflight.admit_checked(number, record.clone());
                    // The write of the batch notices if the engine has stopped.
                    let _ = self.raft.write(Payload(record)).await;
                }
                self.queue.withdraw(number, |part| parts[part].is_none(), &ProposeError::Overloaded);
                let parts: Vec<_> = parts.into_iter().flatten().collect();
                (!parts.is_empty()).then(|| Batch { stamp, parts }.encode())?
            }
        };
        self.preflight.admit_checked(number, payload.clone());
        Some(payload)
    }

    fn give_back(&self, number: BatchNumber) {
        let leader = self.leadership.borrow().leader;
        self.queue.withdraw(number, |_| true, &ProposeError::NotLeader { leader });
    }

    fn log_next(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.map_or(0, |index| index + 1)
    }

    fn term(&self) -> LeaderTerm {
        LeaderTerm {
            raft: self.raft.clone(),
            leadership: self.leadership.clone(),
            stopping: self.stopping.clone(),
        }
    }

    /// Tells the followers that this node leads.
    async fn send_heartbeats(&self) {
        if self.raft.trigger().heartbeat().await.is_err() {
            tracing::debug!(shard = %self.shard, "the Raft engine has stopped");
        }
    }

    async fn propose_expiry(&mut self) {
        self.preflight.forget_answered();
        let flag = Flag::raise(&self.queue.is_expiring);
        let callback = Callback::new(move |_| drop(flag));
        // Without any part it would be a checkpoint, and a hundred of those a second displace the one that a comparison needs.
        let mut batch = BatchBuilder::new(self.stamps.next());
        batch.push_part(&PartBuilder::new(SessionId::NONE, 0, 0).finish());
        let Some(payload) = self.check(None, batch.finish()).await else { return };
        if self.raft.write(Payload(payload)).responder(callback).await.is_err() {
            tracing::debug!(shard = %self.shard, "the Raft engine has stopped");
        }
    }
}

/// What a leader needs to stay one while its proposer is busy.
struct LeaderTerm {
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    stopping: CancellationToken,
}

impl LeaderTerm {
    /// Sends the heartbeats that become due while work is done. `None` if the term ends first: the disk may hang.
    async fn run<T>(self, heartbeats: &mut Interval, work: impl Future<Output = T>) -> Option<T> {
        let Self { raft, mut leadership, stopping } = self;
        let term = leadership.borrow().term;
        let mut work = pin!(work);
        let mut term_ended = pin!(async {
            drop(leadership.wait_for(|now| !now.is_local_leader || now.term != term).await);
        });
        loop {
            tokio::select! {
                biased;
                result = &mut work => return Some(result),
                () = &mut term_ended => return None,
                () = stopping.cancelled() => return None,
                _ = heartbeats.tick() => drop(raft.trigger().heartbeat().await),
            }
        }
    }
}

/// Reports a batch's result, even if the engine drops it without one.
struct BatchCallback {
    queue: Arc<ProposeQueue>,
    /// Taken once the engine has answered.
    number: Option<u64>,
    proposed: Instant,
}

impl BatchCallback {
    fn complete(mut self, result: ClientWriteResult) {
        let number = self.number.take().expect("a batch is completed once");
        if result.is_ok() {
            self.queue.note_commit(self.proposed.elapsed());
        }
        self.queue.complete(number, result);
    }
}

impl Drop for BatchCallback {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.queue.lose(number);
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

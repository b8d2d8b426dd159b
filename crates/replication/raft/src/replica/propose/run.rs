//! Carries out what [`crate::replica::propose::plan`] decides.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rivermark_commands::BatchBuilder;
use rivermark_types::ShardId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::replica::apply::Raft;
use crate::replica::leadership::Leadership;
use crate::replica::propose::plan::{Plan, Step};
use crate::replica::propose::queue::{EncodedPart, ProposeQueue};
use crate::replica::stamps::Stamps;
use crate::ticker::Beat;
use crate::type_config::{ClientWriteResult, Completion, Payload};

/// A batch removes only so many expired keys, and the rest should not wait for a beat each.
const TICK_AGAIN_AFTER: Duration = Duration::from_millis(10);

/// Turns what waits into log entries while this node leads.
pub(crate) struct Proposer {
    pub(crate) shard: ShardId,
    pub(crate) raft: Raft,
    pub(crate) queue: Arc<ProposeQueue>,
    pub(crate) stamps: Arc<Stamps>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// When a leader sends heartbeats and looks at the machine's deadlines.
    pub(crate) beat: Beat,
    pub(crate) plan: Plan,
    pub(crate) lacks_processor: Arc<AtomicBool>,
    pub(crate) stopping: watch::Receiver<bool>,
}

enum Wake {
    Work,
    Beat,
    Deadlines,
    Leadership,
}

/// A step that is not done under the queue's lock.
enum Work {
    Tick,
    Propose(u64, Vec<EncodedPart>),
    Wait(Option<Instant>),
}

impl Proposer {
    /// Runs until the replica stops.
    pub(crate) async fn run(mut self) {
        let queue = Arc::clone(&self.queue);
        let mut beats = self.beat.heartbeats();
        let (mut look_again_at, mut tick_again_at) = (None, None);
        loop {
            let leads = self.leadership.borrow().is_local_leader;
            let wake = tokio::select! {
                _ = queue.wake.notified() => Wake::Work,
                _ = beats.tick(), if leads => Wake::Beat,
                changed = self.leadership.changed() => if changed.is_ok() { Wake::Leadership } else { break },
                _ = sleep_until(look_again_at) => Wake::Work,
                _ = sleep_until(tick_again_at) => Wake::Deadlines,
                _ = self.stopping.wait_for(|stopping| *stopping) => break,
            };
            match wake {
                Wake::Work if queue.state.lock().serves_one_client() => {}
                // Tasks that are ready run first, so that what they submit joins the batch.
                Wake::Work => tokio::task::yield_now().await,
                Wake::Beat => self.send_heartbeats().await,
                Wake::Deadlines => tick_again_at = None,
                Wake::Leadership => self.plan.leadership_changed(),
            }
            let deadline_passed =
                leads && matches!(wake, Wake::Beat | Wake::Deadlines) && self.stamps.deadline_passed();
            if deadline_passed {
                tick_again_at = Some(Instant::now() + TICK_AGAIN_AFTER);
            }
            match self.advance(deadline_passed).await {
                Ok(until) => look_again_at = until,
                Err(_) => break,
            }
        }
        queue.stop();
    }

    /// Takes steps until there is nothing to do but wait. Returns how long at most, if there is a limit.
    async fn advance(&mut self, mut deadline_passed: bool) -> Result<Option<Instant>, ProposeError> {
        loop {
            match self.next_work(deadline_passed) {
                Work::Tick => {
                    deadline_passed = false;
                    self.propose_tick().await;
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
            let mut state = self.queue.state.lock();
            let mut situation = state.situation(
                leadership.is_local_leader,
                deadline_passed,
                self.queue.is_ticking.load(Ordering::Acquire),
            );
            if let Some(&until) = state.pauses.iter().max()
                && situation.leads
                && situation.now < until
            {
                return Work::Wait(Some(until));
            }
            if self.lacks_processor.load(Ordering::Relaxed) {
                situation.gathers_until = state.gathers_until(situation.now);
            }
            match self.plan.next(&situation) {
                Step::Tick => return Work::Tick,
                Step::Propose(number) => return Work::Propose(number, state.take_batch(number)),
                Step::Wait(until) => return Work::Wait(until),
                Step::Retry { from } => {
                    let given_back = state.settle_refused(Some(from));
                    drop(state);
                    // This leader is worth asking again.
                    given_back.into_iter().for_each(|refused| refused.give_back(leadership.leader));
                }
                Step::GiveBack => {
                    let given_back = state.settle_refused(None);
                    drop(state);
                    given_back.into_iter().for_each(|refused| refused.give_back(None));
                }
                Step::Abandon => {
                    drop(state);
                    self.queue.abandon(&ProposeError::NotLeader { leader: leadership.leader });
                }
            }
        }
    }

    async fn propose(&self, number: u64, parts: &[EncodedPart]) -> Result<(), ProposeError> {
        let bytes = parts.iter().map(|part| part.bytes.len()).sum();
        let mut builder = BatchBuilder::with_room(self.stamps.next(), bytes);
        parts.iter().for_each(|part| builder.push_encoded_part(&part.bytes));
        let (queue, proposed) = (Arc::clone(&self.queue), Instant::now());
        let completion = BatchCompletion { queue, number: Some(number), proposed };
        let completion = Completion::new(move |result| completion.complete(result));
        let request = self.raft.write(Payload(builder.finish())).responder(completion);
        // If the engine is gone, it drops the completion, which answers everyone.
        request.await.map(drop).map_err(|_| ProposeError::ShuttingDown)
    }

    /// Tells the followers that this node leads.
    async fn send_heartbeats(&self) {
        if self.raft.trigger().heartbeat().await.is_err() {
            tracing::debug!(shard = %self.shard, "the engine is gone");
        }
    }

    async fn propose_tick(&self) {
        self.queue.is_ticking.store(true, Ordering::Release);
        let flag = ClearOnDrop(Arc::clone(&self.queue.is_ticking));
        let completion = Completion::new(move |_| drop(flag));
        let batch = BatchBuilder::new(self.stamps.next()).finish();
        if self.raft.write(Payload(batch)).responder(completion).await.is_err() {
            tracing::debug!(shard = %self.shard, "the engine is gone");
        }
    }
}

struct ClearOnDrop(Arc<AtomicBool>);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// Reports what became of a batch, even if the engine drops it without an answer.
struct BatchCompletion {
    queue: Arc<ProposeQueue>,
    /// Taken once the engine has answered.
    number: Option<u64>,
    proposed: Instant,
}

impl BatchCompletion {
    fn complete(mut self, result: ClientWriteResult) {
        let number = self.number.take().expect("a batch is completed once");
        if result.is_ok() {
            self.queue.note_commit(self.proposed.elapsed());
        }
        self.queue.complete(number, result);
    }
}

impl Drop for BatchCompletion {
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

//! The parts that wait to be proposed and the batches in flight, shared by submitters and the proposer.
//!
//! Every submitted part is answered exactly once. A batch leaves `in_flight` when it has an outcome, when the engine
//! refuses it, or when leadership is lost, whichever comes first.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use parking_lot::Mutex;
use rivermark_commands::script::KillSwitch;
use rivermark_commands::{Answer, Part, PartOutcome};
use rivermark_raft_log::SyncTimes;
use rivermark_types::limits::{PROPOSE_QUEUE_BYTES_MAX, PROPOSE_QUEUE_COMMANDS_MAX};
use rivermark_types::{NodeId, ReplicaId};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::replica::leadership::Leadership;
use crate::replica::propose::linger::{Announced, Counted, ExpectedBatch, NodeLoad, PendingParts};
use crate::replica::propose::plan::{BatchSize, Refusals, Situation};
use crate::replica::propose::spacing::Spacing;
use crate::type_config::ClientWriteResult;

/// A part as it is stored in a batch. Clones share the bytes.
#[derive(Clone, Debug)]
pub struct EncodedPart {
    /// The output of [`Part::encode`]. Bytes from another process must be checked before they get here.
    pub bytes: bytes::Bytes,
    /// The number of commands in the part.
    pub count: u32,
}

impl EncodedPart {
    pub fn new(part: &Part) -> Self {
        let mut bytes = Vec::with_capacity(part.commands.len() + 32);
        part.encode(&mut bytes);
        Self { bytes: bytes.into(), count: part.count }
    }
}

type Reply = oneshot::Sender<Result<PartOutcome, ProposeError>>;

struct WaitingPart {
    part: EncodedPart,
    reply: Reply,
    since: Instant,
    _counted: Counted,
}

#[derive(Default)]
pub(crate) struct ProposeQueue {
    pub(crate) state: Mutex<QueueState>,
    /// Wakes the proposer.
    pub(crate) wake: Notify,
    /// See [`Self::take_longest_commit`]; in microseconds.
    longest_commit_us: AtomicU64,
    pub(crate) commit_times: Mutex<SyncTimes>,
    /// Set while the batch that makes deadlines take effect is in flight.
    pub(crate) is_expiring: Arc<AtomicBool>,
    pub(crate) node_load: Arc<NodeLoad>,
    /// The number of the check that the proposer is in, while that waits for this node's disk.
    pub(crate) preflight: Mutex<Option<u64>>,
    /// Locked for writing from before scripts run until their batch is proposed. A checkpoint in between would make them run again.
    pub(crate) checkpoint_gate: tokio::sync::RwLock<()>,
    pub(crate) running_scripts: Mutex<Option<Arc<ScriptRun>>>,
    /// The time spent on scripts, until it is taken.
    pub(crate) script_time: Mutex<Duration>,
}

/// The evaluation of a batch with scripts.
pub(crate) struct ScriptRun {
    pub(crate) since: Instant,
    pub(crate) kill_switch: Arc<KillSwitch>,
    /// False while the scripts, or other commands of their batch, wait for a thread or a blob.
    pub(crate) is_computing: AtomicBool,
}

#[derive(Default)]
pub(crate) struct QueueState {
    waiting: VecDeque<WaitingPart>,
    /// Size of all waiting parts.
    bytes: usize,
    /// Number of commands in all waiting parts.
    commands: usize,
    expected: ExpectedBatch,
    announced: Option<Announced>,
    spacing: Spacing,
    stopped: bool,
    /// The deadline of each [`super::pause::WritePause`].
    pub(crate) pauses: Vec<Instant>,
    /// By the batch's number.
    in_flight: BTreeMap<u64, Vec<WaitingPart>>,
    /// By the batch's number. They stay here until all batches in flight are decided.
    refused: BTreeMap<u64, Refused>,
    /// The greatest number of a batch that the engine accepted.
    accepted_up_to: Option<u64>,
}

/// A batch that the engine refused. It is certainly not in the log.
pub(crate) struct Refused {
    batch: Vec<WaitingPart>,
    reason: ForwardReason,
    /// The leader according to the engine.
    leader: Option<NodeId>,
}

impl ProposeQueue {
    pub(crate) fn new(node_load: Arc<NodeLoad>) -> Self {
        Self { node_load, ..Self::default() }
    }

    /// Adds a part to the queue, or refuses it at once. Never waits.
    pub(crate) fn submit(
        &self,
        part: EncodedPart,
        leadership: Leadership,
    ) -> oneshot::Receiver<Result<PartOutcome, ProposeError>> {
        let (reply, receiver) = oneshot::channel();
        let refusal = {
            let mut state = self.state.lock();
            let full = state.bytes + part.bytes.len() > PROPOSE_QUEUE_BYTES_MAX
                || state.commands + part.count as usize > PROPOSE_QUEUE_COMMANDS_MAX;
            if state.stopped {
                Some(ProposeError::ShuttingDown)
            } else if !leadership.is_local_leader {
                Some(ProposeError::NotLeader { leader: leadership.leader })
            } else if full && !state.waiting.is_empty() {
                Some(ProposeError::Overloaded)
            } else {
                let counted = self.node_load.count(part.count as usize);
                state.push_back(WaitingPart { part, reply, since: Instant::now(), _counted: counted });
                self.wake.notify_one();
                return receiver;
            }
        };
        if let Some(error) = refusal {
            // This cannot fail, because the receiver still exists.
            let _ = reply.send(Err(error));
        }
        receiver
    }

    /// Returns the size of all waiting parts and the number of batches in flight.
    pub(crate) fn load(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.bytes, state.in_flight.len())
    }

    /// The parts that wait or are in flight, or none if they have more commands or bytes than this.
    pub(crate) fn unanswered(&self, commands_max: u32, bytes_max: usize) -> Vec<EncodedPart> {
        let state = self.state.lock();
        let mut commands = 0;
        let mut bytes = 0;
        let parts =
            state.in_flight.values().flatten().chain(&state.waiting).map(|WaitingPart { part, .. }| {
                commands += part.count.max(1);
                bytes += part.bytes.len();
                (commands <= commands_max && bytes <= bytes_max).then(|| part.clone())
            });
        parts.collect::<Option<_>>().unwrap_or_default()
    }

    /// Lets the waiting parts linger for so many more commands. With a batch in flight, the next one fills up anyway.
    pub(crate) fn announce(&self, commands: usize) {
        let mut state = self.state.lock();
        let since = state.waiting.front().filter(|_| state.in_flight.is_empty()).map(|first| first.since);
        state.announced =
            since.map(|since| Announced::new(state.commands + commands, state.expected.commit_time, since));
    }

    /// Whether anything is in flight, or waits although writes are not paused.
    ///
    /// Scripts have a time limit of their own, and would compute as long on any node. So they count only while they wait.
    pub(crate) fn has_work(&self) -> bool {
        if let Some(run) = &*self.running_scripts.lock() {
            return !run.is_computing.load(Ordering::Relaxed);
        }
        let state = self.state.lock();
        !state.in_flight.is_empty()
            || self.is_expiring.load(Ordering::Acquire)
            || (!state.waiting.is_empty() && state.pauses.is_empty())
    }

    /// Records how long a batch took from its proposal to its outcome. It must still be in flight.
    pub(crate) fn note_commit(&self, took: Duration) {
        self.state.lock().expect_again(took, self.node_load.commands());
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.longest_commit_us.fetch_max(us, Ordering::Relaxed);
        self.commit_times.lock().record(took);
    }

    /// Returns the longest time recorded since the last call, or zero if there was none.
    pub(crate) fn take_longest_commit(&self) -> Duration {
        Duration::from_micros(self.longest_commit_us.swap(0, Ordering::Relaxed))
    }

    /// Handles the engine's result for a batch.
    pub(crate) fn complete(&self, number: u64, result: ClientWriteResult) {
        let mut state = self.state.lock();
        // The batch is gone if leadership was lost in the meantime. Its submitters have been answered then.
        let Some(batch) = state.in_flight.remove(&number) else { return };
        match result {
            Ok(response) => {
                state.accepted_up_to = state.accepted_up_to.max(Some(number));
                let is_idle = state.waiting.is_empty() && state.refused.is_empty();
                drop(state);
                answer(batch, response.data);
                if is_idle {
                    return;
                }
            }
            Err(ClientWriteError::ForwardToLeader(forward)) => {
                let ForwardToLeader { leader_id, reason, .. } = forward;
                let leader = leader_id.map(ReplicaId::node);
                state.refused.insert(number, Refused { batch, reason, leader });
            }
            Err(_) => {
                state.accepted_up_to = state.accepted_up_to.max(Some(number));
                drop(state);
                answer_all(batch, &ProposeError::OutcomeUnknown);
            }
        }
        self.wake.notify_one();
    }

    pub(crate) fn is_in_flight(&self, number: Option<u64>) -> bool {
        match number {
            Some(number) => self.state.lock().in_flight.contains_key(&number),
            None => self.is_expiring.load(Ordering::Acquire),
        }
    }

    /// Takes some parts, by their position, out of a batch that is not proposed yet. The batch ends with its last part.
    pub(crate) fn withdraw(&self, number: Option<u64>, is_out: impl Fn(usize) -> bool, error: &ProposeError) {
        let mut state = self.state.lock();
        let Some((number, mut batch)) = number.and_then(|number| state.in_flight.remove_entry(&number))
        else {
            return;
        };
        let mut positions = 0..;
        let withdrawn = batch.extract_if(.., |_| positions.next().is_some_and(&is_out)).collect();
        if !batch.is_empty() {
            state.in_flight.insert(number, batch);
        }
        drop(state);
        answer_all(withdrawn, error);
    }

    /// The engine dropped a batch without saying whether it was appended.
    pub(crate) fn lose(&self, number: u64) {
        let batch = self.state.lock().in_flight.remove(&number);
        answer_all(batch.unwrap_or_default(), &ProposeError::OutcomeUnknown);
        self.wake.notify_one();
    }

    /// Answers all submitters: with `error` if the part was certainly not applied, and with `OutcomeUnknown` if it is
    /// in flight.
    pub(crate) fn abandon(&self, error: &ProposeError) {
        let (in_flight, unproposed) = {
            let mut state = self.state.lock();
            (std::mem::take(&mut state.in_flight), state.take_unproposed())
        };
        for batch in in_flight.into_values() {
            answer_all(batch, &ProposeError::OutcomeUnknown);
        }
        answer_all(unproposed, error);
    }

    /// For a leader that has lost its quorum. Its batches in flight cannot commit, so the parts behind them would never be
    /// answered, and their clients would get an unknown outcome for what is certainly not in the log.
    pub(crate) fn refuse_behind_in_flight(&self) {
        let unproposed = {
            let mut state = self.state.lock();
            if state.in_flight.is_empty() {
                return;
            }
            state.take_unproposed()
        };
        answer_all(unproposed, &ProposeError::NotLeader { leader: None });
    }

    /// Answers all submitters, and refuses later submissions.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.abandon(&ProposeError::ShuttingDown);
    }
}

impl QueueState {
    /// Removes the parts that are certainly not in the log: those that the engine refused, and those that wait.
    fn take_unproposed(&mut self) -> Vec<WaitingPart> {
        self.bytes = 0;
        self.commands = 0;
        let refused = std::mem::take(&mut self.refused).into_values().flat_map(|refused| refused.batch);
        refused.chain(std::mem::take(&mut self.waiting)).collect()
    }

    pub(crate) fn situation(&self, leads: bool, deadline_passed: bool, is_expiring: bool) -> Situation {
        let now = Instant::now();
        let last_refused = self.refused.last_key_value();
        let announced = self.announced.and_then(|announced| announced.linger_until(self.commands, now));
        Situation {
            now,
            leads,
            deadline_passed,
            is_expiring,
            has_waiting: !self.waiting.is_empty(),
            linger_until: announced.max(self.spacing.wait_until(self.in_flight.len(), now)),
            in_flight: self.in_flight.len(),
            refusals: last_refused.map(|(last, _)| Refusals {
                last: *last,
                only_for_lease: self
                    .refused
                    .values()
                    .all(|refused| refused.reason == ForwardReason::LeaseExpired),
            }),
            accepted_up_to: self.accepted_up_to,
        }
    }

    /// The deadline until which the waiting parts would linger on a node that is short of CPU time.
    pub(crate) fn linger_until(&self, now: Instant) -> Option<Instant> {
        let pending =
            PendingParts { commands: self.commands, bytes: self.bytes, since: self.waiting.front()?.since };
        self.expected.linger_until(pending, now)
    }

    fn expect_again(&mut self, commit_time: Duration, on_node: usize) {
        let in_flight: usize =
            self.in_flight.values().flatten().map(|waiting| waiting.part.count as usize).sum();
        self.expected = ExpectedBatch { commands: self.commands + in_flight, on_node, commit_time };
        self.spacing.note_commit(commit_time);
    }

    /// Moves as many waiting parts as fit into one batch, and returns them.
    pub(crate) fn take_batch(&mut self, number: u64) -> Vec<EncodedPart> {
        let mut batch = Vec::new();
        let mut parts = Vec::new();
        let mut size = BatchSize::default();
        while let Some(next) = self.waiting.front()
            && size.add(next.part.bytes.len(), next.part.count as usize)
        {
            let next = self.pop_front().expect("there is a first part");
            parts.push(next.part.clone());
            batch.push(next);
        }
        debug_assert!(
            self.in_flight.keys().all(|earlier| *earlier < number),
            "batches are numbered in the order of the log"
        );
        debug_assert!(self.refused.is_empty(), "no batch overtakes a refused one that may be proposed again");
        self.in_flight.insert(number, batch);
        debug_assert!(
            !self.waiting.is_empty() || (self.bytes, self.commands) == (0, 0),
            "only waiting parts are counted"
        );
        self.announced = None;
        self.spacing.note_sent(Instant::now());
        parts
    }

    /// Whether the only batch in flight is the one that was taken last, and none was refused.
    pub(crate) fn is_alone(&self) -> bool {
        self.in_flight.len() <= 1 && self.refused.is_empty()
    }

    /// Undoes [`Self::take_batch`].
    pub(crate) fn put_back(&mut self, number: u64) {
        for waiting in self.in_flight.remove(&number).unwrap_or_default().into_iter().rev() {
            self.push_front(waiting);
        }
    }

    /// Puts the refused batches from number `retry_from` on back at the front of the queue, in their order, and returns the
    /// others.
    pub(crate) fn settle_refused(&mut self, retry_from: Option<u64>) -> Vec<Refused> {
        let retried = retry_from.map(|from| self.refused.split_off(&from)).unwrap_or_default();
        debug_assert!(
            self.in_flight.is_empty(),
            "refused batches stay until all batches in flight are decided"
        );
        debug_assert!(
            retried.keys().all(|number| Some(*number) > self.accepted_up_to),
            "a batch is never proposed again behind a later one"
        );
        for refused in retried.into_values().rev() {
            for waiting in refused.batch.into_iter().rev() {
                self.push_front(waiting);
            }
        }
        std::mem::take(&mut self.refused).into_values().collect()
    }

    fn push_back(&mut self, waiting: WaitingPart) {
        self.bytes += waiting.part.bytes.len();
        self.commands += waiting.part.count as usize;
        self.waiting.push_back(waiting);
    }

    fn push_front(&mut self, waiting: WaitingPart) {
        self.bytes += waiting.part.bytes.len();
        self.commands += waiting.part.count as usize;
        self.waiting.push_front(waiting);
    }

    fn pop_front(&mut self) -> Option<WaitingPart> {
        let waiting = self.waiting.pop_front()?;
        self.bytes -= waiting.part.bytes.len();
        self.commands -= waiting.part.count as usize;
        Some(waiting)
    }
}

impl Refused {
    /// Tells the submitters that their parts were not applied. `hint` is a leader worth asking if the engine named
    /// none.
    pub(crate) fn give_back(self, hint: Option<NodeId>) {
        answer_all(self.batch, &ProposeError::NotLeader { leader: self.leader.or(hint) });
    }
}

/// Keeps a flag set until it is dropped.
pub(super) struct Flag(Arc<AtomicBool>);

impl Flag {
    pub(super) fn raise(flag: &Arc<AtomicBool>) -> Self {
        flag.store(true, Ordering::Release);
        Self(Arc::clone(flag))
    }
}

impl Drop for Flag {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

/// A receiver may be gone, because its client has disconnected.
fn answer(batch: Vec<WaitingPart>, answer: Option<Answer>) {
    let Some(Answer::Parts(outcomes)) = answer else {
        unreachable!("applying a batch gives an outcome for each part")
    };
    assert_eq!(batch.len(), outcomes.len(), "the machine answers each part");
    for (waiting, outcome) in batch.into_iter().zip(outcomes) {
        let _ = waiting.reply.send(Ok(outcome));
    }
}

fn answer_all(batch: Vec<WaitingPart>, error: &ProposeError) {
    for waiting in batch {
        let _ = waiting.reply.send(Err(error.clone()));
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::Term;

    use super::*;

    type Reply = oneshot::Receiver<Result<PartOutcome, ProposeError>>;

    fn part(text: &'static str) -> EncodedPart {
        EncodedPart { bytes: bytes::Bytes::from_static(text.as_bytes()), count: 1 }
    }

    fn leadership(leader: u64, is_local_leader: bool) -> Leadership {
        Leadership { term: Term::new(1), leader: Some(NodeId::new(leader)), is_local_leader }
    }

    fn submit(queue: &ProposeQueue, text: &'static str) -> Reply {
        queue.submit(part(text), leadership(1, true))
    }

    fn refuse(queue: &ProposeQueue, number: u64, leader: Option<u64>) {
        let leader_id = leader.map(|leader| ReplicaId::new(NodeId::new(leader), 0));
        let refusal = ForwardToLeader { leader_id, leader_node: None, reason: ForwardReason::LeaseExpired };
        queue.complete(number, Err(ClientWriteError::ForwardToLeader(refusal)));
    }

    fn propose(queue: &ProposeQueue, number: u64) -> String {
        let parts = queue.state.lock().take_batch(number);
        parts.iter().map(|part| String::from_utf8_lossy(&part.bytes)).collect()
    }

    fn not_leader(leader: Option<u64>) -> ProposeError {
        ProposeError::NotLeader { leader: leader.map(NodeId::new) }
    }

    #[test]
    fn refused_batches_are_proposed_again_in_their_order_before_everything_else() {
        let queue = ProposeQueue::default();
        let mut answers = Vec::new();
        for (number, texts) in [["a", "b"], ["c", "d"], ["e", "f"]].into_iter().enumerate() {
            answers.extend(texts.map(|text| submit(&queue, text)));
            propose(&queue, number as u64);
        }
        answers.push(submit(&queue, "g"));
        for number in [2, 0, 1] {
            refuse(&queue, number, None);
        }
        let given_back = queue.state.lock().settle_refused(Some(1));
        for refused in given_back {
            refused.give_back(Some(NodeId::new(1)));
        }
        assert_eq!(propose(&queue, 3), "cdefg");
        let results: Vec<_> = answers.iter_mut().map(|answer| answer.try_recv().ok()).collect();
        assert_eq!(results[..2], [Some(Err(not_leader(Some(1)))), Some(Err(not_leader(Some(1))))]);
        assert!(results[2..].iter().all(Option::is_none), "the others wait for their outcome: {results:?}");
        assert_eq!(queue.load(), (0, 1));
    }

    #[test]
    fn lost_leadership_answers_each_part_with_what_is_known() {
        let queue = ProposeQueue::default();
        let mut refused = submit(&queue, "a");
        propose(&queue, 0);
        let mut in_flight = submit(&queue, "b");
        propose(&queue, 1);
        let mut waiting = submit(&queue, "c");
        refuse(&queue, 0, Some(3));
        queue.abandon(&not_leader(Some(2)));
        assert_eq!(refused.try_recv(), Ok(Err(not_leader(Some(2)))));
        assert_eq!(in_flight.try_recv(), Ok(Err(ProposeError::OutcomeUnknown)));
        assert_eq!(waiting.try_recv(), Ok(Err(not_leader(Some(2)))));
        // The engine's late answer changes nothing.
        refuse(&queue, 1, None);
        assert!(queue.state.lock().refused.is_empty());
    }

    #[test]
    fn a_lost_quorum_refuses_only_the_parts_behind_a_batch_in_flight() {
        let queue = ProposeQueue::default();
        let mut in_flight = submit(&queue, "a");
        queue.refuse_behind_in_flight();
        assert_eq!(propose(&queue, 0), "a");
        let mut refused = submit(&queue, "b");
        propose(&queue, 1);
        refuse(&queue, 1, None);
        let mut waiting = submit(&queue, "c");
        queue.refuse_behind_in_flight();
        assert_eq!(refused.try_recv(), Ok(Err(not_leader(None))));
        assert_eq!(waiting.try_recv(), Ok(Err(not_leader(None))));
        assert!(in_flight.try_recv().is_err(), "it may still commit");
        assert_eq!(queue.load(), (0, 1));
    }

    #[test]
    fn the_queue_refuses_what_it_cannot_take() {
        let queue = ProposeQueue::default();
        let mut follower = queue.submit(part("a"), leadership(2, false));
        assert_eq!(follower.try_recv(), Ok(Err(not_leader(Some(2)))));
        let all = PROPOSE_QUEUE_COMMANDS_MAX as u32;
        let mut first = queue.submit(EncodedPart { count: all + 1, ..part("a") }, leadership(1, true));
        assert!(first.try_recv().is_err(), "an empty queue takes any part");
        assert_eq!(submit(&queue, "b").try_recv(), Ok(Err(ProposeError::Overloaded)));
        queue.stop();
        assert_eq!(submit(&queue, "c").try_recv(), Ok(Err(ProposeError::ShuttingDown)));
    }
}

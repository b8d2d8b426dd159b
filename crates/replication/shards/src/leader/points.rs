//! The points that this node keeps for archivers and the followers of standbys: clones of the shards that it led when each was taken.
//!
//! A router pauses all leaders, notes the time, and then has each take its clone. So every clone has exactly the log entries that
//! were proposed before that time. Points are not replicated: after a change of leader, the follower compares the shard's keys.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use rivermark_commands::point::{
    Answer, KeyRange, PointError, PointQuery, PreviousState, ReadRequest, ReadTask, Selection, TakenShard,
};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{HeldImage, RaftNode, Replica, WritePause, drop_in_background, offload};
use rivermark_stream::delta::Delta;
use rivermark_stream::{Machine, OutboxMessage};
use rivermark_types::limits::POINT_IDLE_MS_MAX;
use rivermark_types::{ShardId, Term};
use tokio::time::{Instant, sleep};

use super::readings::{Image, Readings, Work};
use crate::endpoint::Refusal;

/// The longest that a shard's writes wait, for the other shards and for its own commits in flight.
const PAUSE_MAX: Duration = Duration::from_millis(500);
const IDLE_MAX: Duration = Duration::from_millis(POINT_IDLE_MS_MAX);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A younger point keeps little alive that the machine has dropped. An older one is given up if the node lacks memory.
const COUNTS_AS_IMAGE_AFTER: Duration = Duration::from_secs(5);

/// Points are identified by their shard and their id.
type PointKey = (ShardId, u64);

#[derive(Default)]
pub(super) struct Points {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pauses: BTreeMap<PointKey, (WritePause, Term)>,
    held: BTreeMap<PointKey, Held>,
    readings: Readings,
    is_swept: bool,
}

struct Held {
    image: Arc<Image>,
    reader: u64,
    taken_at: Instant,
    used_at: Instant,
    counted: Option<HeldImage>,
}

impl Points {
    pub(super) async fn answer(
        self: &Arc<Self>,
        node: &Arc<RaftNode>,
        replica: &Arc<Replica>,
        query: PointQuery,
    ) -> Result<Answer, Refusal> {
        if !std::mem::replace(&mut self.state.lock().is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(self), Arc::downgrade(node)));
        }
        let shard = replica.shard();
        let answer = match query {
            PointQuery::Pause { point, limit_ms } => {
                let pause = replica.pause(Duration::from_millis(limit_ms).min(PAUSE_MAX));
                self.state.lock().pauses.insert((shard, point), (pause, replica.leadership().borrow().term));
                Ok(Answer::Done)
            }
            PointQuery::Take { point, reader, previous } => {
                self.take(replica, point, reader, previous).await.map(Answer::Taken)
            }
            PointQuery::Keep { point } => self.state.lock().image((shard, point)).map(|_| Answer::Done),
            PointQuery::Complete { point, selection, incoming } => {
                let image = self.state.lock().image((shard, point));
                let complete = move || {
                    let image = image?;
                    image.machine.completion(incoming, selection, &image.blobs).map(Answer::Completion)
                };
                offload(complete).await.map_err(|_| Refusal::ShuttingDown)?
            }
            PointQuery::Read { request, slot_epoch } => {
                if matches!(request.task, Some(ReadTask::List { .. } | ReadTask::Export(_))) {
                    replica.read_barrier().await?;
                }
                self.read(replica, request, slot_epoch).await
            }
        };
        Ok(answer.unwrap_or_else(Answer::Failed))
    }

    async fn take(
        &self,
        replica: &Arc<Replica>,
        point: u64,
        reader: u64,
        previous: u64,
    ) -> Result<TakenShard, PointError> {
        let shard = replica.shard();
        let (mut pause, term) =
            self.state.lock().pauses.remove(&(shard, point)).ok_or(PointError::PauseEnded)?;
        pause.extend(PAUSE_MAX);
        if mutants::is_on(Mutant::TakePointWithoutPause) {
            drop(pause);
            sleep(Duration::from_millis(20) * shard.get()).await;
            pause = replica.pause(PAUSE_MAX);
        }
        replica.drain(&pause).await.map_err(|_| PointError::PauseEnded)?;
        let image = Image::of(replica);
        // In another term, other leaders may have written meanwhile.
        if !pause.holds() || replica.leadership().borrow().term != term {
            return Err(PointError::PauseEnded);
        }
        drop(pause);
        if image.machine.move_balance().is_none() {
            return Err(PointError::KeyInTransit);
        }
        let mut state = self.state.lock();
        state.forget(|key, held| key.0 == shard && held.reader == reader && key.1 != previous);
        let previous = match state.image((shard, previous)) {
            Ok(previous) if !image.continues(&previous) => PreviousState::Missing,
            Ok(previous) if image.machine.has_keys_of(&previous.machine) => PreviousState::Unchanged,
            Ok(_) => PreviousState::Changed,
            Err(_) => PreviousState::Missing,
        };
        let now = Instant::now();
        let held = Held { image: Arc::clone(&image), reader, taken_at: now, used_at: now, counted: None };
        state.held.insert((shard, point), held);
        drop(state);
        Ok(describe(&image.machine, previous))
    }

    async fn read(
        &self,
        replica: &Arc<Replica>,
        request: ReadRequest,
        slot_epoch: u64,
    ) -> Result<Answer, PointError> {
        let ReadRequest { reading, page, selection, task, .. } = request;
        let shard = replica.shard();
        let pending = {
            let mut state = self.state.lock();
            if let Some(task) = task.filter(|_| !state.readings.contains(reading)) {
                let (point, work) = state.work(replica, task, selection, slot_epoch)?;
                state.readings.begin(reading, point.map(|point| (shard, point)), work);
            }
            let (point, pending) = state.readings.page(reading, page).ok_or(PointError::PointGone)?;
            if let Some(point) = point {
                state.image(point)?;
            }
            pending
        };
        let (mut page, is_last) = pending.await?;
        page.next = (!is_last).then_some(shard);
        Ok(Answer::Page(page))
    }
}

impl State {
    fn image(&mut self, key: PointKey) -> Result<Arc<Image>, PointError> {
        let held = self.held.get_mut(&key).ok_or(PointError::PointGone)?;
        held.used_at = Instant::now();
        Ok(Arc::clone(&held.image))
    }

    /// Returns the work for a task, and the point that it reads.
    fn work(
        &mut self,
        replica: &Arc<Replica>,
        task: ReadTask,
        selection: Selection,
        slot_epoch: u64,
    ) -> Result<(Option<u64>, Work), PointError> {
        let shard = replica.shard();
        let present = || {
            Some(Image::of(replica))
                .filter(|it| it.machine.slot_epoch() == slot_epoch)
                .ok_or(PointError::Migrating)
        };
        Ok(match task {
            ReadTask::Changes { previous, point } => {
                let old = self.image((shard, previous))?;
                let new = self.image((shard, point))?;
                (Some(point), Work::changes(old, new, selection))
            }
            ReadTask::Compare { point, keys, listed, defers_arrivals } => {
                let image = self.image((shard, point))?;
                let delta = Delta::compared(listed, keys, &image.machine, selection)
                    .deferring_arrivals(defers_arrivals);
                (Some(point), Work::delta(delta, image))
            }
            ReadTask::List { keys, count_max } => {
                (None, Work::listing(present()?, keys, selection, count_max as usize))
            }
            ReadTask::ListPoint { point, keys, count_max } => {
                (Some(point), Work::listing(self.image((shard, point))?, keys, selection, count_max as usize))
            }
            ReadTask::Export(key) => {
                let image = present()?;
                let keys = KeyRange::One(key);
                (None, Work::delta(Delta::compared(Vec::new(), keys, &image.machine, selection), image))
            }
        })
    }

    fn forget(&mut self, is_unwanted: impl Fn(&PointKey, &Held) -> bool) {
        let gone: Vec<_> = self.held.extract_if(.., |key, held| is_unwanted(key, held)).collect();
        let readings = self.readings.end(|point| gone.iter().any(|(key, _)| key == point));
        if !gone.is_empty() {
            // What only they keep alive may take long to free.
            drop_in_background((gone, readings));
        }
    }
}

fn describe(machine: &Machine, previous: PreviousState) -> TakenShard {
    let parts = machine.pending_messages(usize::MAX).into_iter().filter_map(|(id, message)| match message {
        OutboxMessage::Part(part) => Some((id, part)),
        _ => None,
    });
    TakenShard {
        slot_epoch: machine.slot_epoch(),
        slots: machine.bounds().slots.clone(),
        previous,
        stored_bytes: machine.memory_bytes() as u64,
        outgoing: parts.collect(),
        held: machine.held_dead_letters(),
        has_queued_parts: machine.has_queued_parts(),
        losses: machine.losses().clone(),
    }
}

/// Gives up what no follower uses any more, and what the node cannot afford.
async fn sweep(points: Weak<Points>, node: Weak<RaftNode>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some((points, node)) = points.upgrade().zip(node.upgrade()) else { return };
        let lacks_memory = node.images().over_limit().now_or_never().is_some();
        let mut state = points.state.lock();
        state.pauses.retain(|_, (pause, _)| pause.holds());
        state.forget(|_, held| {
            held.used_at.elapsed() > IDLE_MAX
                || held.image.replica.strong_count() == 0
                || (lacks_memory && held.counted.is_some())
        });
        state.readings.end_idle(IDLE_MAX);
        for held in state.held.values_mut().filter(|held| held.taken_at.elapsed() > COUNTS_AS_IMAGE_AFTER) {
            held.counted.get_or_insert_with(|| node.images().hold());
        }
        if state.pauses.is_empty() && state.held.is_empty() && state.readings.is_empty() {
            state.is_swept = false;
            return;
        }
    }
}

//! The points that this node keeps for backups, archivers and the followers of standbys: clones of the shards that it led when each was taken.
//!
//! A router pauses all leaders, notes the time, and then has each take its clone. So every clone has exactly the log entries that
//! were proposed before that time. Points are not replicated: after a change of leader, the follower compares the shard's keys.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::StateMachine;
use rivermark_commands::command::{MessageId, Role};
use rivermark_commands::point::{
    Answer, CommittedPoint, FinishedShard, KeyRange, PointError, PointQuery, PreviousState, Purpose,
    ReadRequest, ReadTask, Selection, TakenShard,
};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_raft::{Holder, RaftNode, Replica, WritePause, drop_in_background, offload};
use rivermark_stream::delta::Delta;
use rivermark_stream::{Machine, OutboxMessage};
use rivermark_types::limits::{BATCH_BYTES_TARGET, POINT_IDLE_MS_MAX};
use rivermark_types::{ShardId, Stamp, Term, UnixMillis};
use tokio::time::{Instant, sleep};

use super::readings::{Image, Readings, Work};
use crate::endpoint::Refusal;

/// The longest that a shard's writes wait, for the other shards and for its own commits in flight.
const PAUSE_MAX: Duration = Duration::from_millis(500);
const IDLE_MAX: Duration = Duration::from_millis(POINT_IDLE_MS_MAX);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Points are identified by their shard and their id.
type PointKey = (ShardId, u64);

#[derive(Default)]
pub(super) struct Points {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pauses: BTreeMap<PointKey, Pause>,
    held: BTreeMap<PointKey, Held>,
    readings: Readings,
    is_swept: bool,
}

struct Pause {
    writes: WritePause,
    term: Term,
    began: Stamp,
}

struct Held {
    shard: BackupShard,
    reader: u64,
    used_at: Instant,
}

/// A shard's part of a point, with what a backup must add to it.
pub struct BackupShard {
    pub image: Arc<Image>,
    /// The image has every write that was acknowledged before this time of the shard.
    pub moment: UnixMillis,
    /// The parts of transactions that other shards have for this one.
    pub incoming: BTreeMap<MessageId, Bytes>,
    pub committed: CommittedPoint,
}

impl BackupShard {
    /// `began` is from before the read barrier that the image is behind.
    pub fn new(image: Arc<Image>, began: Stamp) -> Self {
        // At a time from before a reset, keys would count as expired.
        let machine = &image.machine;
        let moment =
            if began.epoch == machine.greatest_stamp().epoch { began.at } else { machine.last_stamp() };
        Self { image, moment, incoming: BTreeMap::new(), committed: CommittedPoint::default() }
    }

    /// What is added to the image may create its first value.
    pub fn may_have_values(&self) -> bool {
        let machine = &self.image.machine;
        machine.has_values() || !self.incoming.is_empty() || machine.role().role != Role::Primary
    }
}

impl Points {
    /// Hands a point over to the backup that reads it, so that it ends with that backup's connection.
    pub(super) fn claim(&self, shard: ShardId, point: u64) -> Option<BackupShard> {
        self.state.lock().held.remove(&(shard, point)).map(|held| held.shard)
    }

    pub(super) async fn answer(
        self: &Arc<Self>,
        node: &Arc<RaftNode>,
        replica: &Arc<Replica>,
        query: PointQuery,
    ) -> Result<Answer, Refusal> {
        if !std::mem::replace(&mut self.state.lock().is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(self)));
        }
        let shard = replica.shard();
        let answer = match query {
            PointQuery::Pause { point, limit_ms } => {
                let began = replica.stamp();
                let writes = replica.pause(Duration::from_millis(limit_ms).min(PAUSE_MAX));
                let term = replica.leadership().borrow().term;
                self.state.lock().pauses.insert((shard, point), Pause { writes, term, began });
                Ok(Answer::Done)
            }
            PointQuery::Take { point, reader, previous } => self
                .take(replica, Holder::ArchiverOrFollower, point, reader, previous)
                .await
                .map(Answer::Taken),
            PointQuery::TakeFor { purpose, point, reader, previous } => {
                let holder = match purpose {
                    Purpose::Standby => Holder::Follower,
                    Purpose::Archive => Holder::Archiver,
                    Purpose::Backup => Holder::Backup,
                };
                self.take(replica, holder, point, reader, previous).await.map(Answer::Taken)
            }
            PointQuery::InTransit { point, skipped } => {
                let image = self.state.lock().image((shard, point));
                image.map(|image| in_transit(&image.machine, skipped as usize))
            }
            PointQuery::Deliver { point, incoming } => self.state.lock().get((shard, point)).map(|held| {
                held.incoming.extend(incoming);
                Answer::Done
            }),
            PointQuery::Finish { point, committed } => self.state.lock().get((shard, point)).map(|held| {
                held.committed = committed;
                Answer::Finished(FinishedShard {
                    node: node.node_id().get(),
                    moment: held.moment,
                    may_have_values: held.may_have_values(),
                    role_epoch: held.image.machine.role().epoch,
                })
            }),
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
                if matches!(
                    request.task,
                    Some(ReadTask::List { .. } | ReadTask::ListStaged { .. } | ReadTask::Export(_))
                ) {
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
        holder: Holder,
        point: u64,
        reader: u64,
        previous: u64,
    ) -> Result<TakenShard, PointError> {
        let shard = replica.shard();
        let Pause { writes: mut pause, term, began } =
            self.state.lock().pauses.remove(&(shard, point)).ok_or(PointError::PauseEnded)?;
        pause.extend(PAUSE_MAX);
        if mutants::is_on(Mutant::TakePointWithoutPause) {
            drop(pause);
            sleep(Duration::from_millis(20) * shard.get()).await;
            pause = replica.pause(PAUSE_MAX);
        }
        replica.drain(&pause).await.map_err(|_| PointError::PauseEnded)?;
        let image = Image::of(replica, holder);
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
        let held =
            Held { shard: BackupShard::new(Arc::clone(&image), began), reader, used_at: Instant::now() };
        state.held.insert((shard, point), held);
        drop(state);
        let mut taken = describe(&image.machine, previous);
        if holder != Holder::Backup {
            taken.outgoing = outgoing(&image.machine).collect();
            taken.held = image.machine.held_dead_letters();
        }
        Ok(taken)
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
    /// Counts as a use of the point.
    fn get(&mut self, key: PointKey) -> Result<&mut BackupShard, PointError> {
        let held = self
            .held
            .get_mut(&key)
            .filter(|held| !held.shard.image.is_gone())
            .ok_or(PointError::PointGone)?;
        held.used_at = Instant::now();
        Ok(&mut held.shard)
    }

    fn image(&mut self, key: PointKey) -> Result<Arc<Image>, PointError> {
        self.get(key).map(|held| Arc::clone(&held.image))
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
            Some(Image::of(replica, Holder::Follower))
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
            ReadTask::ListStaged { point, first, last, count_max } => {
                (None, Work::staged_listing(present()?, point, (first, last), selection, count_max as usize))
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
        if !gone.is_empty() || !readings.is_empty() {
            // What only they keep alive may take long to free.
            drop_in_background((gone, readings));
        }
    }
}

fn outgoing(machine: &Machine) -> impl Iterator<Item = (MessageId, Bytes)> {
    machine.pending_messages(usize::MAX).into_iter().filter_map(|(id, message)| match message {
        OutboxMessage::Part(part) => Some((id, part)),
        _ => None,
    })
}

/// Returns about a message full of the parts of transactions and the held dead letters, which count in that order.
fn in_transit(machine: &Machine, skipped: usize) -> Answer {
    fn page<K>(all: Vec<(K, Bytes)>, skipped: usize) -> Vec<(K, Bytes)> {
        let mut bytes = 0;
        let fits = |(_, part): &(K, Bytes)| {
            let fits = bytes < BATCH_BYTES_TARGET;
            bytes += part.len();
            fits
        };
        all.into_iter().skip(skipped).take_while(fits).collect()
    }
    let parts: Vec<_> = outgoing(machine).collect();
    match skipped.checked_sub(parts.len()) {
        None => Answer::InTransit { outgoing: page(parts, skipped), held: Vec::new() },
        Some(skipped) => {
            Answer::InTransit { outgoing: Vec::new(), held: page(machine.held_dead_letters(), skipped) }
        }
    }
}

/// Leaves out the writes in transit.
fn describe(machine: &Machine, previous: PreviousState) -> TakenShard {
    TakenShard {
        slot_epoch: machine.slot_epoch(),
        slots: machine.bounds().slots.clone(),
        previous,
        stored_bytes: machine.memory_bytes() as u64,
        outgoing: Vec::new(),
        held: Vec::new(),
        has_queued_parts: machine.has_queued_parts(),
        losses: machine.losses().clone(),
    }
}

/// Drops what no reader uses any more, and what the node has revoked.
async fn sweep(points: Weak<Points>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(points) = points.upgrade() else { return };
        let mut state = points.state.lock();
        state.pauses.retain(|_, pause| pause.writes.holds());
        state.forget(|_, held| held.used_at.elapsed() > IDLE_MAX || held.shard.image.is_gone());
        state.readings.end_idle(IDLE_MAX);
        if state.pauses.is_empty() && state.held.is_empty() && state.readings.is_empty() {
            state.is_swept = false;
            return;
        }
    }
}

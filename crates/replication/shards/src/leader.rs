//! The leader half: serves what routers ask of the replicas on this node.
//!
//! While this node leads a shard, blocked readers wait in its [`WaitingRoom`].

pub(crate) mod queries;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use rivermark_commands::command::MemoryCheck;
use rivermark_commands::{Effect, Outcome, Query, Rejection, Tally};
use rivermark_raft::{EffectSink, EncodedPart, ProposeError, RaftNode, ReadError, Replica};
use rivermark_stream::Machine;
use rivermark_types::{NodeId, ShardId};
use tokio::sync::{Notify, mpsc};

use super::counters::Counters;
use super::endpoint::{
    LeaderEndpoint, Notice, Place, ProposeAnswer, QueryAnswer, Refusal, WaitCondition, WaitEvent,
};
use crate::blocking::leader_waiters::WaitingRoom;
use crate::leader::queries::answer;

pub struct ShardHost {
    /// Set when the node has started. The node needs the host before that, to send it the effects.
    node: OnceLock<Weak<RaftNode>>,
    rooms: RwLock<BTreeMap<ShardId, Arc<WaitingRoom>>>,
    counters: Arc<Counters>,
    /// Wakes the courier.
    pub stream_posted: Notify,
    /// Tells the courier not to wait for routers.
    pub parts_overdue: Notify,
    /// The setting `maxmemory` as of a moment ago.
    pub memory_max: AtomicU64,
}

impl ShardHost {
    /// The host leads nothing until [`Self::attach`].
    pub fn new(counters: Arc<Counters>) -> Arc<Self> {
        Arc::new(Self {
            node: OnceLock::new(),
            rooms: RwLock::default(),
            counters,
            stream_posted: Notify::new(),
            parts_overdue: Notify::new(),
            memory_max: AtomicU64::new(0),
        })
    }

    /// Sets the node whose replicas the host serves.
    ///
    /// # Panics
    /// The host has a node already.
    pub fn attach(&self, node: &Arc<RaftNode>) {
        assert!(self.node.set(Arc::downgrade(node)).is_ok(), "a host serves one node");
    }

    /// The number of keys with blocked readers at this node's leaders, and how many of them have readers of a group.
    pub fn blocking_keys(&self) -> (u64, u64) {
        self.rooms.read().values().fold((0, 0), |(all, groups), room| {
            let (room_all, room_groups) = room.blocking_keys();
            (all + room_all, groups + room_groups)
        })
    }

    /// The replicas with which this node leads shards of streams.
    pub fn led(&self) -> Vec<Arc<Replica>> {
        let mut replicas =
            self.node.get().and_then(Weak::upgrade).map(|node| node.replicas()).unwrap_or_default();
        replicas.retain(|replica| replica.leadership().borrow().is_local_leader);
        replicas
    }

    /// A shard learns only every 100 ms what the others of its node store, and moves can reserve any amount in that time. So
    /// the node counts again before it admits work from another shard.
    fn lacks_memory_for(&self, queries: &[Query]) -> bool {
        let max = self.memory_max.load(Ordering::Relaxed);
        if max == 0 || !matches!(queries, [Query::Admission { memory: MemoryCheck::Enforce, .. }]) {
            return false;
        }
        let replicas =
            self.node.get().and_then(Weak::upgrade).map(|node| node.replicas()).unwrap_or_default();
        stored_by(&replicas) > max
    }

    fn replica(&self, shard: ShardId) -> Result<Arc<Replica>, Refusal> {
        let node = self.node.get().ok_or(Refusal::NotLeader { leader: None })?;
        let node = node.upgrade().ok_or(Refusal::ShuttingDown)?;
        node.replica(shard).ok_or_else(|| Refusal::NotLeader { leader: node.leader_of(shard) })
    }

    /// The waiting room of a replica. A replica that was removed and came back gets another one.
    fn room(&self, replica: &Arc<Replica>) -> Arc<WaitingRoom> {
        let of_replica = |room: &&Arc<WaitingRoom>| room.is_of(replica);
        if let Some(room) = self.rooms.read().get(&replica.shard()).filter(of_replica) {
            return Arc::clone(room);
        }
        let mut rooms = self.rooms.write();
        if let Some(room) = rooms.get(&replica.shard()).filter(of_replica) {
            return Arc::clone(room);
        }
        let room = WaitingRoom::open(replica, Arc::clone(&self.counters));
        rooms.insert(replica.shard(), Arc::clone(&room));
        room
    }
}

/// What counts against `maxmemory`, in bytes.
pub fn stored_by(replicas: &[Arc<Replica>]) -> u64 {
    replicas.iter().map(|replica| replica.with_machine(Machine::memory_bytes) as u64).sum()
}

impl LeaderEndpoint for ShardHost {
    fn propose(&self, shard: ShardId, part: Bytes, count: u32) -> BoxFuture<'static, ProposeAnswer> {
        let answer = self.replica(shard).map(|replica| replica.submit(EncodedPart { bytes: part, count }));
        Box::pin(async move {
            match answer?.await {
                Ok(Ok(outcome)) => Ok(outcome),
                Ok(Err(error)) => Err(error.into()),
                // The proposer has ended, and nobody knows the outcome.
                Err(_) => Err(Refusal::OutcomeUnknown),
            }
        })
    }

    fn query(
        &self,
        shard: ShardId,
        queries: Arc<[Query]>,
        _: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer> {
        let (replica, counters) = (self.replica(shard), Arc::clone(&self.counters));
        let lacks_memory = self.lacks_memory_for(&queries);
        Box::pin(async move {
            let replica = replica?;
            replica.read_barrier().await?;
            if lacks_memory {
                return Ok(vec![Outcome::Rejected(Rejection::OutOfMemory)]);
            }
            answer(&replica, &queries, &counters).await
        })
    }

    fn park(
        &self,
        shard: ShardId,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<Notice>,
    ) -> Place {
        match self.replica(shard) {
            Ok(replica) => self.room(&replica).enter(&replica, condition, tag, events),
            Err(refusal) => {
                let leader = match refusal {
                    Refusal::NotLeader { leader } => leader,
                    _ => None,
                };
                let _ = events.send((tag, WaitEvent::Moved { leader }));
                Place::none()
            }
        }
    }

    fn find_leader(&self, shard: ShardId) -> BoxFuture<'static, Option<NodeId>> {
        let leader = self.node.get().and_then(Weak::upgrade).and_then(|node| node.leader_of(shard));
        Box::pin(std::future::ready(leader))
    }
}

impl EffectSink for ShardHost {
    fn effects(&self, shard: ShardId, effects: Vec<Effect>) {
        for effect in &effects {
            match effect {
                Effect::StreamPosted => self.stream_posted.notify_one(),
                Effect::PartsOverdue => self.parts_overdue.notify_one(),
                _ => {}
            }
        }
        if let Some(room) = self.rooms.read().get(&shard) {
            room.affected_by(&effects);
        }
    }

    fn tally(&self, shard: ShardId, tally: &Tally) {
        if tally.redelivered > 0 {
            *self.counters.redeliveries.lock().entry(shard).or_default() += tally.redelivered;
        }
        self.counters.count(tally);
    }

    fn leadership_lost(&self, shard: ShardId) {
        if let Some(room) = self.rooms.read().get(&shard) {
            room.send_away();
        }
    }
}

impl From<ProposeError> for Refusal {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::Overloaded => Self::Overloaded,
            ProposeError::ShuttingDown => Self::ShuttingDown,
            ProposeError::OutcomeUnknown => Self::OutcomeUnknown,
        }
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { leader } => Self::NotLeader { leader },
            ReadError::Timeout => Self::NotLeader { leader: None },
            ReadError::ShuttingDown => Self::ShuttingDown,
        }
    }
}

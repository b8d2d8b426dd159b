//! The leader half: serves routers' requests from the replicas on this node.
//!
//! While this node leads a shard, blocked readers wait in its [`LeaderWaiters`].
//!
//! Invariant: a shard has the [required version](RaftNode::required_version) in its log before any command of a router. So no code
//! outside the machines needs to know what a shard did before that version.

mod confirmation;
pub(crate) mod local_read;
pub(crate) mod points;
pub(crate) mod queries;
pub(crate) mod read_index;
mod read_scripts;
pub(crate) mod read_threads;
pub(crate) mod readings;
pub(crate) mod script_kill;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use rivermark_commands::codec::{Reader, WireValue};
use rivermark_commands::point::PointQuery;
use rivermark_commands::script::Publish;
use rivermark_commands::value::ValueType;
use rivermark_commands::{
    Command, Effect, Outcome, Part, PartBuilder, Query, Rejection, ScriptRunner, Tally,
};
use rivermark_raft::{
    EffectSink, EncodedPart, FollowerVote, Leadership, LostEntries, ProposeError, RaftNode, ReadError,
    Replica, is_offloading_disabled,
};
use rivermark_script::{Clock, Clocks, Runner};
use rivermark_stream::Machine;
use rivermark_stream::damage;
use rivermark_types::{NodeId, SessionId, ShardId, StreamKey, Term};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use self::local_read::LocalRead;
use self::points::{BackupShard, Points};
use self::read_index::ReadIndex;
use self::read_scripts::ReadScripts;
use self::read_threads::ReadThreads;
use super::counters::Counters;
use super::endpoint::{
    Busy, LeaderEndpoint, ProposeAnswer, QueryAnswer, Refusal, TaggedWaitEvent, WaitCondition, WaitEvent,
    WaitGuard,
};
use crate::blocking::leader_waiters::LeaderWaiters;
use crate::leader::confirmation::read_barrier;
use crate::leader::queries::{Effort, answer};
use crate::link::Links;
use crate::messages::LoggedMessages;

pub struct ShardHost {
    /// Set when the node has started. The node needs the host before that, to send it the effects.
    node: OnceLock<Weak<RaftNode>>,
    /// Set with the clients, which own them.
    pub(crate) links: OnceLock<Weak<Links>>,
    waiters_by_shard: RwLock<BTreeMap<ShardId, Arc<LeaderWaiters>>>,
    counters: Arc<Counters>,
    /// Wakes the outbox relay.
    pub stream_posted: Notify,
    /// Tells the outbox relay not to wait for routers.
    pub parts_overdue: Notify,
    /// The setting `maxmemory` as of a moment ago.
    pub memory_max: AtomicU64,
    pub scripts: Arc<Runner>,
    pub messages: Arc<LoggedMessages>,
    points: Arc<Points>,
    read_threads: Arc<ReadThreads>,
    read_scripts: Arc<ReadScripts>,
}

impl ShardHost {
    /// The host leads nothing until [`Self::attach`].
    pub fn new(counters: Arc<Counters>) -> Arc<Self> {
        let counting = Arc::clone(&counters);
        let on_refusal = Box::new(move |refusal| counting.refused_scripts.record(refusal));
        let scripts = Arc::new(Runner::new(script_clocks(), on_refusal));
        Arc::new(Self {
            read_scripts: Arc::new(ReadScripts::new(Arc::clone(&scripts), cores())),
            scripts,
            messages: Arc::default(),
            points: Arc::default(),
            read_threads: Arc::new(ReadThreads::new(cores())),
            node: OnceLock::new(),
            links: OnceLock::new(),
            waiters_by_shard: RwLock::default(),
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

    /// How many clients of all nodes are blocked in a pop on each key of a shard, and the type that they expect. Only its leader knows.
    pub fn blocked_pops(&self, shard: ShardId) -> BTreeMap<StreamKey, (ValueType, u64)> {
        self.waiters_by_shard.read().get(&shard).map(|waiters| waiters.of_pops()).unwrap_or_default()
    }

    /// The number of keys with blocked readers at this node's leaders, and how many of them have readers of a group.
    pub fn blocking_keys(&self) -> (u64, u64) {
        self.waiters_by_shard.read().values().fold((0, 0), |(all, groups), waiters| {
            let (shard_all, shard_groups) = waiters.blocking_keys();
            (all + shard_all, groups + shard_groups)
        })
    }

    /// This node's replicas that currently lead a stream shard.
    pub fn led_replicas(&self) -> Vec<Arc<Replica>> {
        let mut replicas =
            self.node.get().and_then(Weak::upgrade).map(|node| node.replicas()).unwrap_or_default();
        replicas.retain(|replica| replica.leadership().borrow().is_local_leader);
        replicas
    }

    /// Hands a shard's part of a point over to a backup. `None` unless this node keeps it.
    pub fn claim_point(&self, shard: ShardId, point: u64) -> Option<BackupShard> {
        self.points.claim(shard, point)
    }

    /// Call this when a blocking XREAD begins. `None` if this node has no replica of the shard.
    pub fn begin_local_read(&self, shard: ShardId) -> Option<LocalRead> {
        Some(LocalRead::begin(&self.replica(shard).ok()?, &self.counters))
    }

    /// A shard learns the usage of the other shards on its node only every 100 ms, and moves can reserve any amount in
    /// that time. So the node recounts before it admits work from another shard.
    fn lacks_memory_for(&self, queries: &[Query]) -> bool {
        let max = self.memory_max.load(Ordering::Relaxed);
        if max == 0 || !queries.first().is_some_and(Query::needs_memory) {
            return false;
        }
        let replicas =
            self.node.get().and_then(Weak::upgrade).map(|node| node.replicas()).unwrap_or_default();
        stored_by(&replicas) > max
    }

    fn node(&self) -> Result<Arc<RaftNode>, Refusal> {
        let node = self.node.get().ok_or(Refusal::NotLeader { leader: None })?;
        node.upgrade().ok_or(Refusal::ShuttingDown)
    }

    fn replica(&self, shard: ShardId) -> Result<Arc<Replica>, Refusal> {
        replica_of(&*self.node()?, shard)
    }

    /// Answers a question about what this node does as the leader. It needs no read barrier, which a long log entry would hold up.
    fn answer_as_leader(&self, shard: ShardId, query: Query) -> BoxFuture<'static, QueryAnswer> {
        let replica = self.led_replica(shard);
        let messages = Arc::clone(&self.messages);
        let threads = Arc::clone(&self.read_threads);
        let scripts = Arc::clone(&self.read_scripts);
        Box::pin(async move {
            let replica = replica?;
            Ok(vec![match query {
                Query::Published(numbers) => Outcome::Integers(
                    messages.wait(&replica, &numbers).await.ok_or(Refusal::NotLeader { leader: None })?,
                ),
                Query::KillScript => Outcome::Integer(script_kill::kill(&replica, &scripts).await as i64),
                _ if replica.is_busy_with_scripts() || messages.is_working(&replica) => {
                    Outcome::Integer(Busy::WithScripts as i64)
                }
                _ if threads.is_busy() || scripts.is_busy() => Outcome::Integer(Busy::WithReads as i64),
                _ => Outcome::Integer(0),
            }])
        })
    }

    fn answer_about_point(&self, shard: ShardId, query: PointQuery) -> BoxFuture<'static, QueryAnswer> {
        let (node, replica, points) = (self.node(), self.led_replica(shard), Arc::clone(&self.points));
        Box::pin(async move {
            let answer = points.answer(&node?, &replica?, query).await?;
            let mut encoded = Vec::new();
            answer.encode(&mut encoded);
            Ok(vec![Outcome::Bytes(encoded.into())])
        })
    }

    fn led_replica(&self, shard: ShardId) -> Result<Arc<Replica>, Refusal> {
        let replica = self.replica(shard)?;
        let Leadership { is_local_leader, leader, .. } = *replica.leadership().borrow();
        if is_local_leader { Ok(replica) } else { Err(Refusal::NotLeader { leader }) }
    }

    /// The waiters of a replica. A replica that was removed and added again gets a new set.
    fn waiters(&self, replica: &Arc<Replica>) -> Arc<LeaderWaiters> {
        let of_replica = |waiters: &&Arc<LeaderWaiters>| waiters.is_of(replica);
        if let Some(waiters) = self.waiters_by_shard.read().get(&replica.shard()).filter(of_replica) {
            return Arc::clone(waiters);
        }
        let mut waiters_by_shard = self.waiters_by_shard.write();
        if let Some(waiters) = waiters_by_shard.get(&replica.shard()).filter(of_replica) {
            return Arc::clone(waiters);
        }
        let waiters = LeaderWaiters::open(replica, Arc::clone(&self.counters));
        waiters_by_shard.insert(replica.shard(), Arc::clone(&waiters));
        waiters
    }
}

fn script_clocks() -> Clocks {
    let started = Instant::now();
    let elapsed: Clock = Arc::new(move || started.elapsed());
    let of_thread = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    // A simulation must not depend on its machine.
    let cpu = if is_offloading_disabled() { Arc::clone(&elapsed) } else { Arc::new(of_thread) };
    Clocks { elapsed, cpu }
}

fn replica_of(node: &RaftNode, shard: ShardId) -> Result<Arc<Replica>, Refusal> {
    node.replica(shard).ok_or_else(|| Refusal::NotLeader { leader: node.leader_of(shard) })
}

fn has_required_version(node: &RaftNode, replica: &Replica) -> bool {
    replica.with_machine(Machine::version) >= node.required_version()
}

/// Refuses parts until the machine has the required version, and proposes that. A new shard lacks it, and so does one from the
/// directory of an old release. The router sends its part again within milliseconds.
fn require_version(node: &RaftNode, replica: &Replica) -> Result<(), Refusal> {
    if has_required_version(node, replica) {
        return Ok(());
    }
    if !replica.is_leader() {
        return Err(Refusal::NotLeader { leader: node.leader_of(replica.shard()) });
    }
    // An old cluster first raises its own version, which proves that no member of an earlier release is left.
    let version = node.topology().borrow().version();
    if version >= node.required_version() {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        part.push(&Command::Version(version));
        drop(replica.submit(EncodedPart::new(&part.finish())));
    }
    Err(Refusal::Overloaded)
}

/// XDELDAMAGED, and whatever reports damage, go by the ranges that the log has recorded. So those precede a part.
fn record_damage(replica: &Replica, part: &Bytes) -> Result<(), Refusal> {
    match replica.lost_entries() {
        LostEntries::None | LostEntries::Suspected(_) => Ok(()),
        LostEntries::Unlocated => {
            let commands =
                Part::decode(&mut Reader::new(part)).into_iter().flat_map(|part| Vec::from_iter(part.iter()));
            let deletes = commands.flatten().any(|command| matches!(command, Command::XDelDamaged(_)));
            if deletes { Err(Refusal::Overloaded) } else { Ok(()) }
        }
        LostEntries::Located(lost) => {
            let record = replica
                .with_machine(|machine: &Machine| damage::unrecorded_damage(machine, &lost, replica.blobs()));
            // Without a session, because that of this node may be the one that waits for it.
            if let Some(record) = &record {
                drop(replica.submit(EncodedPart::new(record)));
            }
            Ok(())
        }
    }
}

/// The bytes that count against `maxmemory`.
pub fn stored_by(replicas: &[Arc<Replica>]) -> u64 {
    replicas.iter().map(|replica| replica.with_machine(Machine::memory_bytes) as u64).sum()
}

impl LeaderEndpoint for ShardHost {
    fn propose(&self, shard: ShardId, part: Bytes, count: u32) -> BoxFuture<'static, ProposeAnswer> {
        let answer = self.node().and_then(|node| {
            let replica = replica_of(&node, shard)?;
            require_version(&node, &replica)?;
            record_damage(&replica, &part)?;
            let part = EncodedPart { bytes: part, count };
            let answer = replica.submit(part.clone());
            let waiters = self.waiters_by_shard.read().get(&shard).cloned();
            if let Some(waiters) = &waiters {
                waiters.submitted(&replica, &part);
            }
            debug_assert!(
                has_required_version(&node, &replica),
                "a shard has its version before any command of a router"
            );
            Ok(answer)
        });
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
        vote: Option<FollowerVote>,
        _: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer> {
        if let [Query::Point(query)] = &*queries {
            return self.answer_about_point(shard, PointQuery::clone(query));
        }
        if let [query @ (Query::KillScript | Query::IsBusy | Query::Published(_))] = &*queries {
            return self.answer_as_leader(shard, query.clone());
        }
        let counters = Arc::clone(&self.counters);
        let threads = Arc::clone(&self.read_threads);
        let scripts = Arc::clone(&self.read_scripts);
        let links = self.links.get().and_then(Weak::upgrade);
        let lacks_memory = self.lacks_memory_for(&queries);
        let node = if matches!(*queries, [Query::Followers { .. }]) { self.node().ok() } else { None };
        let up = node.map(|node| (node.peers_up().borrow().clone(), Instant::now()));
        let begun = self.replica(shard).map(|replica| {
            // A forwarded vote was taken earlier, and says nothing about the reads that have begun here since.
            let is_forwarded = vote.is_some_and(|vote| vote.replica != replica.id());
            let number = if is_forwarded { None } else { Some(replica.begin_read()) };
            (number, read_barrier(Arc::clone(&replica), links.as_deref(), vote), replica)
        });
        Box::pin(async move {
            let (number, barrier, replica) = begun?;
            barrier.await?;
            if let Some(number) = number {
                replica.note_confirmed_read(number);
            }
            if let ([Query::Followers { wanted, timeout_ms }], Some((up, asked_at))) = (&*queries, up) {
                let count =
                    replica.wait_for_followers(*wanted, &up, asked_at + Duration::from_millis(*timeout_ms));
                return Ok(vec![Outcome::Integer(Box::pin(count).await.cast_signed())]);
            }
            if let [Query::ReadIndex] = *queries {
                return Ok(vec![ReadIndex::of(&replica).map_or(Outcome::Nil, ReadIndex::to_outcome)]);
            }
            if lacks_memory {
                return Ok(vec![Outcome::Rejected(Rejection::OutOfMemory)]);
            }
            answer(&replica, &queries, replica.stamp(), Effort::Any(&threads, &scripts), &counters).await
        })
    }

    fn vote(&self, shard: ShardId) -> BoxFuture<'static, Option<FollowerVote>> {
        Box::pin(std::future::ready(self.replica(shard).ok().and_then(|replica| replica.saved_vote())))
    }

    fn park(
        &self,
        shard: ShardId,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard {
        match self.replica(shard) {
            Ok(replica) => self.waiters(&replica).enter(&replica, condition, tag, events),
            Err(refusal) => {
                let leader = match refusal {
                    Refusal::NotLeader { leader } => leader,
                    _ => None,
                };
                let _ = events.send((tag, WaitEvent::Moved { leader }));
                WaitGuard::none()
            }
        }
    }

    fn find_leader(&self, shard: ShardId) -> BoxFuture<'static, Option<NodeId>> {
        let leader = self.node.get().and_then(Weak::upgrade).and_then(|node| {
            // The caller asks because the leader does not answer it.
            node.leader_of(shard).inspect(|leader| node.probe_leader(*leader))
        });
        Box::pin(std::future::ready(leader))
    }
}

/// A simulation must not depend on its machine.
fn cores() -> usize {
    if is_offloading_disabled() { 1 } else { std::thread::available_parallelism().map_or(1, usize::from) }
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
        if let Some(waiters) = self.waiters_by_shard.read().get(&shard) {
            waiters.affected_by(&effects);
        }
    }

    fn tally(&self, shard: ShardId, tally: &Tally) {
        let Counters { redeliveries, dead_letters, .. } = &*self.counters;
        for (totals, count) in [(redeliveries, tally.redelivered), (dead_letters, tally.dead_lettered)] {
            if count > 0 {
                *totals.lock().entry(shard).or_default() += count;
            }
        }
        self.counters.count(tally);
    }

    fn leadership_lost(&self, shard: ShardId) {
        if let Some(waiters) = self.waiters_by_shard.read().get(&shard) {
            waiters.redirect_all();
        }
    }

    fn published(&self, shard: ShardId, messages: &[(u64, Publish)], leads: bool) {
        self.messages.push(shard, messages, leads);
    }

    fn term_began(&self, shard: ShardId, term: Term, published: u64) {
        self.messages.begin_term(shard, term, published);
    }

    fn script_runner(&self) -> Option<Arc<dyn ScriptRunner>> {
        Some(self.scripts.for_shard())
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

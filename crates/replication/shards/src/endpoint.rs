//! The interface between the router half and the node that leads a shard, whether local or remote.
//!
//! Refusals say whether a request was certainly not applied, or may have been. Only in the first case may a
//! client be told that nothing was done.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_commands::batch::PartOutcome;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::value::ValueType;
use rivermark_commands::{Outcome, Query};
use rivermark_raft::FollowerVote;
use rivermark_types::{ConsumerName, EntryId, GroupName, NodeId, ShardId, StreamKey};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A node that may lead shards. There are two implementations: the local host, and the link to a peer.
pub trait LeaderEndpoint: Send + Sync + 'static {
    /// Gives the shard's proposer an encoded part of `count` commands. This happens within the call, so the
    /// parts of a shard reach the log in the order of the calls, or not at all. Dropping the future abandons
    /// the answer, not the proposal.
    fn propose(&self, shard: ShardId, part: Bytes, count: u32) -> BoxFuture<'static, ProposeAnswer>;

    /// Whether a request would leave at once. Otherwise it waits for a connection.
    fn is_connected(&self) -> bool {
        true
    }

    /// Answers the queries in order, behind one read barrier. `vote` is that of the caller's replica, taken after the
    /// queries began. `arrived` is incremented for each chunk of a long answer.
    fn query(
        &self,
        shard: ShardId,
        queries: Arc<[Query]>,
        vote: Option<FollowerVote>,
        arrived: Arc<AtomicU64>,
    ) -> BoxFuture<'static, QueryAnswer>;

    /// The vote of the node's replica, taken after the call. `None` if it has none, or cannot be asked.
    fn vote(&self, shard: ShardId) -> BoxFuture<'static, Option<FollowerVote>>;

    /// Registers a blocked reader at the shard's leader. All of its events, including a refusal, are sent to `events`
    /// with `tag`.
    fn park(
        &self,
        shard: ShardId,
        condition: WaitCondition,
        tag: u64,
        events: mpsc::UnboundedSender<TaggedWaitEvent>,
    ) -> WaitGuard;

    /// The shard's leader as far as the node knows. Also `None` if the node is unreachable.
    fn find_leader(&self, shard: ShardId) -> BoxFuture<'static, Option<NodeId>>;
}

pub type ProposeAnswer = Result<PartOutcome, Refusal>;

/// One outcome for each query.
pub type QueryAnswer = Result<Vec<Outcome>, Refusal>;

/// Why an endpoint did not serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node does not lead the shard, or not yet. Certainly not applied.
    NotLeader {
        /// The leader, if the node knows it. A new leader that no quorum has answered yet sends `None` too.
        leader: Option<NodeId>,
    },
    /// The node is overloaded. Certainly not applied.
    Overloaded,
    /// The node does not understand the request. Certainly not applied, and useless to send again.
    Malformed,
    /// The node is stopping. Certainly not applied.
    ShuttingDown,
    /// The request was never sent, because the node could not be reached. Certainly not applied.
    Unreachable,
    /// The node took the request and does not know the outcome. It may have been applied, or may be applied later.
    OutcomeUnknown,
    /// The link broke after the request was sent. It may have been applied, or may be applied later.
    LinkBroken,
}

impl Refusal {
    /// Whether the request may be applied in spite of the refusal.
    pub fn is_in_doubt(self) -> bool {
        match self {
            Self::OutcomeUnknown | Self::LinkBroken => true,
            Self::NotLeader { .. }
            | Self::Overloaded
            | Self::Malformed
            | Self::ShuttingDown
            | Self::Unreachable => false,
        }
    }
}

/// Why a leader that works is slow to answer. [`Query::IsBusy`] has this number as its outcome, or 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Busy {
    WithScripts = 1,
    /// Only reads wait for other reads. Routers of 0.6.0 take this for 0.
    WithReads = 2,
}

/// What a blocked reader waits for in one shard. The first attempt to read has replaced `$` by an id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCondition {
    /// XREAD: one of the streams has an entry after its id.
    Entries(Vec<(StreamKey, EntryId)>),
    /// XREADGROUP: one of the streams has an entry that was never delivered to the group, or with CLAIM an
    /// entry that has been pending for long enough. Also if the group was deleted.
    Group(GroupWait),
    /// A blocking pop: one of the keys holds a value of its type.
    /// The instant at which its client began to wait determines its position, also at a later leader.
    Pop(PopWait, Instant),
}

impl WaitCondition {
    /// The queue in which it waits at each of its keys, if it takes what it reads away from other readers.
    pub(crate) fn queues(&self) -> Option<(QueueName, &[StreamKey])> {
        match self {
            Self::Entries(_) => None,
            Self::Group(wait) => Some((QueueName::Group(wait.group.clone()), &wait.keys)),
            Self::Pop(wait, ..) => Some((QueueName::Elements(wait.kind), &wait.keys)),
        }
    }
}

/// What the readers in one queue of a key compete for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueName {
    Group(GroupName),
    Elements(ValueType),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PopWait {
    pub keys: Vec<StreamKey>,
    pub kind: ValueType,
    /// BLMOVE and BRPOPLPUSH, whose element stays in a list.
    pub is_move: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupWait {
    /// The group, which has the same name in every stream.
    pub group: GroupName,
    pub keys: Vec<StreamKey>,
    /// COUNT: how many entries the reader may take from each stream. `None` is without bound.
    pub count: Option<u64>,
    /// CLAIM: the reader also takes pending entries that have been idle for this long.
    pub claim_min_idle_ms: Option<u64>,
    /// A policy limits what one consumer may hold, and gives NOACK readers only new entries.
    pub consumer: ConsumerName,
    pub acknowledgement: Acknowledgement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitEvent {
    /// The condition holds, or should once a submitted XADD or push is applied.
    /// The reader keeps its queue position until it is rearmed or dropped. A group's entries are
    /// reserved for it during that time, but only briefly.
    Woken(Wakeup),
    /// Like `Woken`: the group of the stream with this index in the wait was removed. It may have been created again.
    GroupRemoved(u32),
    /// The wait has ended, because the node no longer leads the shard.
    Moved {
        /// The new leader, if the node knows it.
        leader: Option<NodeId>,
    },
    /// The wait has ended, because the node cannot be reached.
    Unreachable,
    /// The wait has ended, because the node does not understand the condition, and would not the next time.
    NotUnderstood,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wakeup {
    /// About how much the reader of a group will get.
    pub reply_bytes: usize,
    /// Whether nothing was committed for the reader when its wait arrived.
    pub had_to_wait: bool,
    /// For a pop: the index in its wait of the key that has an element for it.
    pub pop_key: Option<u32>,
}

/// An event, and the tag with which its reader was parked.
pub type TaggedWaitEvent = (u64, WaitEvent);

/// Controls the waits at a leader. The two implementations belong to those of [`LeaderEndpoint`].
pub trait WaitControl: Send + Sync + 'static {
    /// The woken reader found nothing, and resumes waiting at its old position.
    fn rearm(&self, waiter: WaiterId);
    /// The reader was served, or is gone. Entries that were reserved for it are released.
    fn cancel(&self, waiter: WaiterId);
}

/// Identifies a wait at its [`WaitControl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

/// A position in a leader's wait queues. Dropping it cancels the wait.
pub struct WaitGuard(Option<(Arc<dyn WaitControl>, WaiterId)>);

impl WaitGuard {
    pub fn new(control: Arc<dyn WaitControl>, waiter: WaiterId) -> Self {
        Self(Some((control, waiter)))
    }

    /// The guard of a reader that was refused and is not queued.
    pub fn none() -> Self {
        Self(None)
    }

    /// Resumes waiting after the reader was woken and found nothing.
    pub fn rearm(&self) {
        if let Some((control, waiter)) = &self.0 {
            control.rearm(*waiter);
        }
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        if let Some((control, waiter)) = &self.0 {
            control.cancel(*waiter);
        }
    }
}

/// A reader that waits at one leader and has a channel of its own.
pub struct Registration {
    guard: WaitGuard,
    events: mpsc::UnboundedReceiver<TaggedWaitEvent>,
}

impl Registration {
    pub fn new(endpoint: &dyn LeaderEndpoint, shard: ShardId, condition: WaitCondition) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        Self { guard: endpoint.park(shard, condition, 0, sender), events }
    }

    /// Returns the next event. Only [`WaitEvent::Woken`] is followed by others.
    pub async fn event(&mut self) -> WaitEvent {
        self.events.recv().await.map_or(WaitEvent::Unreachable, |(_, event)| event)
    }

    /// Resumes waiting after the reader was woken and found nothing.
    pub fn rearm(&self) {
        self.guard.rearm();
    }
}

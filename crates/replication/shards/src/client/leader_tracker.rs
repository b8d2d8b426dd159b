//! The leader of a shard as far as this node knows, and which node to ask next when that was wrong.
//!
//! The knowledge has three sources: the leadership of a local replica, hints in refusals, and successful
//! requests. It is only a guess. Every endpoint checks for itself whether it leads, so a wrong guess costs a
//! round trip.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;

use super::submitted::Unavailable;
use crate::counters::Counters;
use crate::endpoint::LeaderEndpoint;

/// If a leader has not answered for this long, the other replicas are asked about it.
pub(crate) const SILENCE_SUSPECT: Duration = Duration::from_millis(500);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// What the router half knows of the cluster. Simulations and tests bring closures of their own.
pub struct Directory {
    /// The replicas of a shard. The preferred leader comes first.
    pub replicas: Box<dyn Fn(ShardId) -> Vec<NodeId> + Send + Sync>,
    /// The best guess at the leader of a shard.
    pub leader: Box<dyn Fn(ShardId) -> Option<NodeId> + Send + Sync>,
    /// The leaders of a shard, as this node learns of them. `None` if it does not.
    pub leaders: Box<dyn Fn(ShardId) -> Option<BoxStream<'static, Option<NodeId>>> + Send + Sync>,
    /// Explains to people why a shard has no leader.
    pub obstacle: Box<dyn Fn(ShardId) -> String + Send + Sync>,
    /// The way to a node. `None` if the topology does not contain the node.
    pub endpoint: Box<dyn Fn(NodeId) -> Option<Arc<dyn LeaderEndpoint>> + Send + Sync>,
}

/// The supposed leader of one shard, which all requests of this node to the shard share.
pub struct LeaderTracker {
    shard: ShardId,
    directory: Arc<Directory>,
    believed: watch::Sender<Option<NodeId>>,
    counters: Arc<Counters>,
}

impl LeaderTracker {
    pub fn new(shard: ShardId, directory: Arc<Directory>, counters: Arc<Counters>) -> Self {
        let believed = watch::Sender::new((directory.leader)(shard));
        Self { shard, directory, believed, counters }
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// The error for callers that found no leader.
    pub(crate) fn unavailable(&self) -> Unavailable {
        Unavailable::NoLeader { shard: self.shard, reason: (self.directory.obstacle)(self.shard) }
    }

    /// Follows changes of the supposed leader.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<NodeId>> {
        self.believed.subscribe()
    }

    pub(crate) fn endpoint(&self, node: NodeId) -> Option<Arc<dyn LeaderEndpoint>> {
        (self.directory.endpoint)(node)
    }

    pub(crate) fn local_leaders(&self) -> Option<BoxStream<'static, Option<NodeId>>> {
        (self.directory.leaders)(self.shard)
    }

    /// `node` led a moment ago, according to itself or to a local replica.
    pub(crate) fn learned(&self, node: NodeId) {
        let changed = self.believed.send_if_modified(|believed| {
            let changed = *believed != Some(node);
            *believed = Some(node);
            changed
        });
        if changed {
            self.counters.leader_changes.increase();
        }
    }

    /// `node` refused. The caller tries the node that the refusal named, but only success changes the supposed
    /// leader. Otherwise two nodes with outdated hints would send all callers back and forth.
    fn doubted(&self, node: NodeId) {
        self.believed.send_if_modified(|believed| {
            let wrong = *believed == Some(node);
            if wrong {
                *believed = None;
            }
            wrong
        });
    }

    /// `silent` has not answered for long. Asks the other replicas who leads, and believes the first one that
    /// names another node.
    pub(crate) fn suspect(self: &Arc<Self>, silent: NodeId) -> BoxFuture<'static, ()> {
        let tracker = Arc::clone(self);
        Box::pin(async move {
            let others =
                (tracker.directory.replicas)(tracker.shard).into_iter().filter(|node| *node != silent);
            let mut asked: FuturesUnordered<_> = others
                .filter_map(|node| tracker.endpoint(node))
                .map(|endpoint| endpoint.find_leader(tracker.shard))
                .collect();
            while let Some(answer) = asked.next().await {
                if let Some(leader) = answer.filter(|leader| *leader != silent) {
                    return tracker.learned(leader);
                }
            }
        })
    }
}

/// The search of one caller for the leader.
#[derive(Debug)]
pub(crate) struct Seeker {
    target: NodeId,
    /// The number of nodes that were asked since the last pause or success.
    hops: usize,
    backoff: Duration,
    /// How often the target refused without naming a leader.
    nameless: u32,
}

impl Seeker {
    pub(crate) fn new(tracker: &LeaderTracker) -> Self {
        let believed = *tracker.believed.borrow();
        let target = believed
            .or_else(|| (tracker.directory.leader)(tracker.shard))
            .or_else(|| (tracker.directory.replicas)(tracker.shard).first().copied());
        Self { target: target.unwrap_or_default(), hops: 0, backoff: BACKOFF_MIN, nameless: 0 }
    }

    /// The node to ask.
    pub(crate) fn target(&self) -> NodeId {
        self.target
    }

    pub(crate) fn succeeded(&mut self, tracker: &LeaderTracker) {
        self.reset();
        tracker.learned(self.target);
    }

    /// Another source named the leader.
    pub(crate) fn follow(&mut self, leader: NodeId) {
        self.reset();
        self.target = leader;
    }

    /// The target does not lead. Returns how long to wait before the next node is asked.
    pub(crate) fn refused(&mut self, tracker: &LeaderTracker, hint: Option<NodeId>) -> Option<Duration> {
        if hint == Some(self.target) {
            return Some(self.pause());
        }
        tracker.doubted(self.target);
        let named = hint
            .or_else(|| (tracker.directory.leader)(tracker.shard))
            .filter(|leader| *leader != self.target && *leader != NodeId::default());
        match named {
            Some(leader) => self.hop(tracker, leader),
            None => {
                // This is most likely a new leader that no quorum has answered yet. It is asked again, but not for ever.
                self.nameless += 1;
                if self.nameless.is_multiple_of(2) {
                    self.target = self.next_replica(tracker);
                }
                Some(self.pause())
            }
        }
    }

    /// The target cannot be reached, or its answer was useless. Returns how long to wait before the next node is asked.
    pub(crate) fn unreachable(&mut self, tracker: &LeaderTracker) -> Option<Duration> {
        tracker.doubted(self.target);
        let guess = (tracker.directory.leader)(tracker.shard).filter(|leader| *leader != self.target);
        let next = guess.unwrap_or_else(|| self.next_replica(tracker));
        self.hop(tracker, next)
    }

    /// The target leads but cannot take the request now.
    pub(crate) fn busy(&mut self) -> Option<Duration> {
        Some(self.pause())
    }

    fn hop(&mut self, tracker: &LeaderTracker, next: NodeId) -> Option<Duration> {
        self.target = next;
        self.nameless = 0;
        self.hops += 1;
        (self.hops > (tracker.directory.replicas)(tracker.shard).len()).then(|| self.pause())
    }

    fn next_replica(&self, tracker: &LeaderTracker) -> NodeId {
        let replicas = (tracker.directory.replicas)(tracker.shard);
        let at = replicas.iter().position(|node| *node == self.target);
        let next = at.map_or(0, |at| (at + 1) % replicas.len());
        replicas.get(next).copied().unwrap_or(self.target)
    }

    fn pause(&mut self) -> Duration {
        self.hops = 0;
        let pause = self.backoff;
        self.backoff = (pause * 2).min(BACKOFF_MAX);
        pause
    }

    fn reset(&mut self) {
        self.hops = 0;
        self.nameless = 0;
        self.backoff = BACKOFF_MIN;
    }
}

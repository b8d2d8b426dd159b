//! Tracks the presumed leader of a shard, and picks the next node to try when that guess is wrong.
//!
//! The guess has three sources: the leadership of a local replica, hints in refusals, and successful requests. Every
//! endpoint checks for itself whether it leads, so a wrong guess only costs a round trip.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use rivermark_commands::{Outcome, Query};
use rivermark_raft::{FollowerVote, Replica};
use rivermark_types::{NodeId, ShardId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::submitted::Unavailable;
use super::unanswered::Unanswered;
use crate::counters::Counters;
use crate::endpoint::{Busy, LeaderEndpoint};

/// If a leader has not answered for this long, the other replicas are asked about it.
pub(crate) const LEADER_SILENCE_TIMEOUT: Duration = Duration::from_millis(500);
/// After such a silence, the leader is asked this often whether it is busy.
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const BUSY_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// The router half's view of the cluster. Simulations and tests supply their own closures.
pub struct ShardDirectory {
    /// The replicas of a shard. The preferred leader comes first.
    pub replicas: Box<dyn Fn(ShardId) -> Vec<NodeId> + Send + Sync>,
    /// Whether the cluster has removed a shard.
    pub is_removed: Box<dyn Fn(ShardId) -> bool + Send + Sync>,
    /// The best guess at the leader of a shard.
    pub leader: Box<dyn Fn(ShardId) -> Option<NodeId> + Send + Sync>,
    /// The leaders of a shard, as this node learns of them. `None` if it does not.
    pub leaders: Box<dyn Fn(ShardId) -> Option<BoxStream<'static, Option<NodeId>>> + Send + Sync>,
    /// A human-readable reason why a shard has no leader.
    pub no_leader_reason: Box<dyn Fn(ShardId) -> String + Send + Sync>,
    /// This node's replica of a shard.
    pub local_replica: Box<dyn Fn(ShardId) -> Option<Arc<Replica>> + Send + Sync>,
    /// The endpoint of a node. `None` if the topology does not contain the node.
    pub endpoint: Box<dyn Fn(NodeId) -> Option<Arc<dyn LeaderEndpoint>> + Send + Sync>,
}

/// The presumed leader of one shard, shared by all of this node's requests to the shard.
pub struct LeaderTracker {
    shard: ShardId,
    directory: Arc<ShardDirectory>,
    presumed_leader: watch::Sender<Option<NodeId>>,
    counters: Arc<Counters>,
    pub(super) unanswered: Arc<Unanswered>,
}

impl LeaderTracker {
    pub fn new(shard: ShardId, directory: Arc<ShardDirectory>, counters: Arc<Counters>) -> Self {
        let presumed_leader = watch::Sender::new((directory.leader)(shard));
        Self { shard, directory, presumed_leader, counters, unanswered: Arc::default() }
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    pub(crate) fn is_removed(&self) -> bool {
        (self.directory.is_removed)(self.shard)
    }

    /// The error for callers that found no leader.
    pub(crate) fn unavailable(&self) -> Unavailable {
        Unavailable::NoLeader { shard: self.shard, reason: (self.directory.no_leader_reason)(self.shard) }
    }

    /// Subscribes to changes of the presumed leader.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<NodeId>> {
        self.presumed_leader.subscribe()
    }

    pub(crate) fn endpoint(&self, node: NodeId) -> Option<Arc<dyn LeaderEndpoint>> {
        (self.directory.endpoint)(node)
    }

    pub(crate) fn local_replica(&self) -> Option<Arc<Replica>> {
        (self.directory.local_replica)(self.shard)
    }

    pub(crate) fn local_vote(&self) -> Option<FollowerVote> {
        self.local_replica()?.saved_vote()
    }

    pub(crate) fn local_leaders(&self) -> Option<BoxStream<'static, Option<NodeId>>> {
        (self.directory.leaders)(self.shard)
    }

    /// Records a leader. `node` led a moment ago, according to itself or to a local replica.
    pub(crate) fn learned(&self, node: NodeId) {
        let changed = self.presumed_leader.send_if_modified(|presumed_leader| {
            let changed = *presumed_leader != Some(node);
            *presumed_leader = Some(node);
            changed
        });
        if changed {
            self.counters.leader_changes.increase();
        }
    }

    /// Records that `node` refused a request. The caller tries the node that the refusal named, but only a success changes the presumed
    /// leader. Otherwise two nodes with stale hints would send all callers back and forth.
    fn invalidate(&self, node: NodeId) {
        self.presumed_leader.send_if_modified(|presumed_leader| {
            let wrong = *presumed_leader == Some(node);
            if wrong {
                *presumed_leader = None;
            }
            wrong
        });
    }

    /// Resolves once the leader says that it is busy for one of these reasons.
    pub(crate) async fn leader_is_busy(self: Arc<Self>, reasons: &'static [Busy]) {
        loop {
            sleep(BUSY_CHECK_INTERVAL).await;
            let leader = self.presumed_leader.borrow().or_else(|| (self.directory.leader)(self.shard));
            let Some(endpoint) = leader.and_then(|leader| self.endpoint(leader)) else { continue };
            let answer = endpoint.query(self.shard, [Query::IsBusy].into(), None, Arc::default());
            let Ok(Ok(outcomes)) = timeout(BUSY_ANSWER_TIMEOUT, answer).await else { continue };
            if outcomes == [Outcome::Integer(Busy::WithScripts as i64)] {
                self.unanswered.note_script();
            }
            if reasons.iter().any(|reason| outcomes == [Outcome::Integer(*reason as i64)]) {
                return;
            }
        }
    }

    /// Asks the other replicas who leads, because `silent` has not responded for a long time. Accepts the first answer that
    /// names another node.
    pub(crate) fn suspect(self: &Arc<Self>, silent: NodeId) -> BoxFuture<'static, ()> {
        let tracker = Arc::clone(self);
        Box::pin(async move {
            let others =
                (tracker.directory.replicas)(tracker.shard).into_iter().filter(|node| *node != silent);
            let mut lookups: FuturesUnordered<_> = others
                .filter_map(|node| tracker.endpoint(node))
                .map(|endpoint| endpoint.find_leader(tracker.shard))
                .collect();
            while let Some(answer) = lookups.next().await {
                if let Some(leader) = answer.filter(|leader| *leader != silent) {
                    return tracker.learned(leader);
                }
            }
        })
    }
}

/// One caller's search for the leader.
#[derive(Debug)]
pub(crate) struct LeaderSearch {
    target: NodeId,
    /// The number of nodes that were asked since the last pause or success.
    hops: usize,
    backoff: Duration,
    /// How often the target refused without naming a leader.
    refusals_without_hint: u32,
}

impl LeaderSearch {
    pub(crate) fn new(tracker: &LeaderTracker) -> Self {
        let presumed_leader = *tracker.presumed_leader.borrow();
        let target = presumed_leader
            .or_else(|| (tracker.directory.leader)(tracker.shard))
            .or_else(|| (tracker.directory.replicas)(tracker.shard).first().copied());
        Self { target: target.unwrap_or_default(), hops: 0, backoff: BACKOFF_MIN, refusals_without_hint: 0 }
    }

    /// The node to ask.
    pub(crate) fn target(&self) -> NodeId {
        self.target
    }

    pub(crate) fn succeeded(&mut self, tracker: &LeaderTracker) {
        self.reset();
        tracker.learned(self.target);
    }

    /// Records the leader that another source has named.
    pub(crate) fn follow(&mut self, leader: NodeId) {
        self.reset();
        self.target = leader;
    }

    /// The target does not lead. Returns how long to wait before the next node is asked.
    pub(crate) fn refused(&mut self, tracker: &LeaderTracker, hint: Option<NodeId>) -> Option<Duration> {
        if hint == Some(self.target) {
            return Some(self.pause());
        }
        tracker.invalidate(self.target);
        let named = hint
            .or_else(|| (tracker.directory.leader)(tracker.shard))
            .filter(|leader| *leader != self.target && *leader != NodeId::default());
        match named {
            Some(leader) => self.hop(tracker, leader),
            None => {
                // This is most likely a new leader that no quorum has acknowledged yet. It is retried, but not forever.
                self.refusals_without_hint += 1;
                if self.refusals_without_hint.is_multiple_of(2) {
                    self.target = self.next_replica(tracker);
                }
                Some(self.pause())
            }
        }
    }

    /// The target cannot be reached, or its answer was useless. Returns how long to wait before the next node is asked.
    pub(crate) fn unreachable(&mut self, tracker: &LeaderTracker) -> Option<Duration> {
        tracker.invalidate(self.target);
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
        self.refusals_without_hint = 0;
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
        self.refusals_without_hint = 0;
        self.backoff = BACKOFF_MIN;
    }
}

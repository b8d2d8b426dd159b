//! Answers light reads from this node's replica, after one request for the [`ReadIndex`] that all waiting reads share.
//!
//! A read joins only a request that has not been sent. An earlier one could miss a write that was acknowledged before the read began.
//! If the replica cannot answer after all, the read is forwarded to the leader, and has taken a round trip more. So a follower
//! does not try while it has entries to apply, because it learns of their commits late.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rivermark_commands::query::ReplySize;
use rivermark_commands::{Outcome, Query};
use rivermark_raft::Replica;
use rivermark_raft::mutants::{self, Mutant};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::leader_tracker::LeaderTracker;
use super::queries;
use super::submitted::{ClientOptions, Unavailable};
use crate::counters::Counters;
use crate::leader::queries::{Effort, answer};
use crate::leader::read_index::ReadIndex;

/// After a read that was heavy or needed the disk, the shard's reads are forwarded for this long, since more such are likely.
const FORWARDING_TIME: Duration = Duration::from_secs(2);

type Waiter = oneshot::Sender<Result<Option<ReadIndex>, Unavailable>>;

/// The reads of one shard by this node's clients.
pub(super) struct ReplicaReads {
    tracker: Arc<LeaderTracker>,
    options: ClientOptions,
    counters: Arc<Counters>,
    /// The reads whose request has not been sent.
    waiting: Mutex<Vec<Waiter>>,
    forwards_until: Mutex<Option<Instant>>,
}

impl ReplicaReads {
    pub(super) fn new(tracker: Arc<LeaderTracker>, options: ClientOptions, counters: Arc<Counters>) -> Self {
        Self { tracker, options, counters, waiting: Mutex::default(), forwards_until: Mutex::default() }
    }

    pub(super) async fn query(self: Arc<Self>, queries: Arc<[Query]>) -> Result<Vec<Outcome>, Unavailable> {
        if queries.iter().all(is_for_any_replica)
            && self.tracker.local_replica().is_some_and(|replica| self.is_likely_to_answer(&replica))
            && let Some(index) = self.read_index().await?
            && let Some(replica) = self.tracker.local_replica().filter(|replica| index.is_reached_by(replica))
        {
            match answer(&replica, &queries, index.stamp, Effort::Light, &self.counters).await {
                Ok(outcomes) => return Ok(outcomes),
                Err(_) => *self.forwards_until.lock() = Some(Instant::now() + FORWARDING_TIME),
            }
        }
        Box::pin(self.forward(queries)).await
    }

    pub(super) async fn forward(&self, queries: Arc<[Query]>) -> Result<Vec<Outcome>, Unavailable> {
        queries::query(Arc::clone(&self.tracker), queries, self.options, Arc::clone(&self.counters)).await
    }

    fn is_likely_to_answer(&self, replica: &Replica) -> bool {
        // Under a lease, a leader answers without any message.
        let is_ready =
            if replica.is_leader() { !replica.uses_lease_reads() } else { replica.has_applied_whole_log() };
        is_ready && self.forwards_until.lock().is_none_or(|until| Instant::now() >= until)
    }

    async fn read_index(self: &Arc<Self>) -> Result<Option<ReadIndex>, Unavailable> {
        let (waiter, answered) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.lock();
            waiting.push(waiter);
            waiting.len() == 1
        };
        if is_first {
            tokio::spawn(Arc::clone(self).request());
        }
        answered.await.unwrap_or(Ok(None))
    }

    /// Runs as a task, so that the connections that are ready add their reads first.
    async fn request(self: Arc<Self>) {
        let joins_late = mutants::is_on(Mutant::JoinSentReadIndex);
        let take_waiters = || std::mem::take(&mut *self.waiting.lock());
        let before = if joins_late { None } else { Some(take_waiters()) };
        let answer = self.forward([Query::ReadIndex].into()).await;
        let index = answer.map(|outcomes| outcomes.first().and_then(ReadIndex::from_outcome));
        for waiter in before.unwrap_or_else(take_waiters) {
            // Its client may have disconnected.
            let _ = waiter.send(index.clone());
        }
    }
}

/// A client's ordinary read, or one of the markers that go with it.
fn is_for_any_replica(query: &Query) -> bool {
    query.reply_size() != ReplySize::Unknown
        || matches!(query, Query::ReadBatch(_) | Query::MoveWatermarks | Query::SlotEpoch(_))
}

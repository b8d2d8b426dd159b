//! Walks over the replicas of this node: once a minute, and when somebody asks.
//!
//! Followers walk too, so that rates and histories survive a change of leader. After a walk the node rests for a time
//! that grows with the number of rows, which bounds the survey's share of a core however many people ask.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_inspect::{Table, Walk};
use rivermark_types::ShardId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterView;

const MINUTE: Duration = Duration::from_secs(60);
/// About 200 times as long as reading a stream takes, which is mostly waiting for memory.
const REST_PER_STREAM: Duration = Duration::from_micros(140);
/// A walk with a shorter rest than this is over in a few milliseconds, so every request waits for it.
const SHORT_REST: Duration = Duration::from_secs(1);
const SHORT_WALK_PATIENCE: Duration = Duration::from_secs(1);

pub type Tables = Arc<BTreeMap<ShardId, Arc<Table>>>;

pub struct Walks {
    cluster: Arc<ClusterView>,
    latest: watch::Sender<Walked>,
    wanted: Notify,
}

#[derive(Clone, Default)]
struct Walked {
    tables: Tables,
    began: Option<Instant>,
    rest: Duration,
}

impl Walked {
    fn is_fresh_at(&self, time: Instant) -> bool {
        self.began.is_some_and(|began| time <= began + self.rest)
    }
}

impl Walks {
    pub fn new(cluster: Arc<ClusterView>) -> Self {
        Self { cluster, latest: watch::Sender::default(), wanted: Notify::new() }
    }

    /// The last walk over each replica of this node.
    pub fn tables(&self) -> Tables {
        Arc::clone(&self.latest.borrow().tables)
    }

    /// Starts a walk if one is due. Waits for a short one, and for a long one no longer than `patience`.
    pub async fn refresh(&self, patience: Duration) {
        let (now, mut latest) = (Instant::now(), self.latest.subscribe());
        let walked = latest.borrow().clone();
        if !walked.is_fresh_at(now) {
            self.wanted.notify_one();
            let patience = if walked.rest < SHORT_REST { SHORT_WALK_PATIENCE } else { patience };
            let _ = timeout(patience, latest.wait_for(|walked| walked.is_fresh_at(now))).await;
        }
    }

    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let mut minutes = interval_at(Instant::now() + MINUTE, MINUTE);
        minutes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let closes_minute = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                _ = minutes.tick() => true,
                () = self.wanted.notified() => false,
            };
            if closes_minute || !self.latest.borrow().is_fresh_at(Instant::now()) {
                self.latest.send_replace(self.walk(closes_minute).await);
            }
        }
    }

    async fn walk(&self, closes_minute: bool) -> Walked {
        let (began, before, mut tables) = (Instant::now(), self.tables(), BTreeMap::new());
        let shards: Vec<ShardId> = self.cluster.topology().stream_shards().map(|shard| shard.id).collect();
        for shard in shards {
            let Some(replica) = self.cluster.raft.replica(shard) else { continue };
            let mut walk = Walk::begin(shard, before.get(&shard).map(Arc::as_ref), replica.now());
            while replica.with_machine(|machine| walk.step(machine)) {
                tokio::task::yield_now().await;
            }
            let mut table = walk.finish();
            if closes_minute {
                table.close_minute();
            }
            tables.insert(shard, Arc::new(table));
        }
        let weight: usize = tables.values().map(|table| table.weight()).sum();
        Walked { tables: Arc::new(tables), began: Some(began), rest: REST_PER_STREAM.mul_f64(weight as f64) }
    }
}

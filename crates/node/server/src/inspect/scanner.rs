//! Scans this node's replicas for stream statistics: once a minute, and on demand.
//!
//! Followers scan too, so that rates and histories survive a leader change. After a scan there is a cooldown that grows
//! with the number of rows, which bounds the CPU share of scans however many requests arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_inspect::{StatsScan, Table};
use rivermark_types::ShardId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterHandle;

const MINUTE: Duration = Duration::from_secs(60);
/// About 200 times as long as reading a stream takes, which is mostly waiting for memory.
const COOLDOWN_PER_STREAM: Duration = Duration::from_micros(140);
/// A scan with a shorter cooldown than this takes only a few milliseconds, so every request waits for it.
const SHORT_COOLDOWN: Duration = Duration::from_secs(1);
const SHORT_SCAN_TIMEOUT: Duration = Duration::from_secs(1);

pub type Tables = Arc<BTreeMap<ShardId, Arc<Table>>>;

pub struct StatsScanner {
    cluster: Arc<ClusterHandle>,
    latest: watch::Sender<ScanResult>,
    wanted: Notify,
}

#[derive(Clone, Default)]
struct ScanResult {
    tables: Tables,
    began: Option<Instant>,
    cooldown: Duration,
}

impl ScanResult {
    fn is_fresh_at(&self, time: Instant) -> bool {
        self.began.is_some_and(|began| time <= began + self.cooldown)
    }
}

impl StatsScanner {
    pub fn new(cluster: Arc<ClusterHandle>) -> Self {
        Self { cluster, latest: watch::Sender::default(), wanted: Notify::new() }
    }

    /// The result of the latest scan of each replica on this node.
    pub fn tables(&self) -> Tables {
        Arc::clone(&self.latest.borrow().tables)
    }

    /// Starts a scan if one is due. Waits for a short one, and for a long one no longer than `wait_max`.
    pub async fn refresh(&self, wait_max: Duration) {
        let (now, mut latest) = (Instant::now(), self.latest.subscribe());
        let result = latest.borrow().clone();
        if !result.is_fresh_at(now) {
            self.wanted.notify_one();
            let wait_max = if result.cooldown < SHORT_COOLDOWN { SHORT_SCAN_TIMEOUT } else { wait_max };
            let _ = timeout(wait_max, latest.wait_for(|result| result.is_fresh_at(now))).await;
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
                self.latest.send_replace(self.scan(closes_minute).await);
            }
        }
    }

    async fn scan(&self, closes_minute: bool) -> ScanResult {
        let (began, before, mut tables) = (Instant::now(), self.tables(), BTreeMap::new());
        let shards: Vec<ShardId> = self.cluster.topology().stream_shards().map(|shard| shard.id).collect();
        for shard in shards {
            let Some(replica) = self.cluster.raft.replica(shard) else { continue };
            let mut scan = StatsScan::begin(shard, before.get(&shard).map(Arc::as_ref), replica.now());
            while replica.with_machine(|machine| scan.step(machine)) {
                tokio::task::yield_now().await;
            }
            let mut table = scan.finish();
            if closes_minute {
                table.close_minute();
            }
            tables.insert(shard, Arc::new(table));
        }
        let weight: usize = tables.values().map(|table| table.weight()).sum();
        ScanResult {
            tables: Arc::new(tables),
            began: Some(began),
            cooldown: COOLDOWN_PER_STREAM.mul_f64(weight as f64),
        }
    }
}

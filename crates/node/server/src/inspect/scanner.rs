//! Scans this node's replicas for stream statistics: once a minute, and on demand.
//!
//! Followers scan too, so that rates and histories survive a leader change. After a scan there is a cooldown that grows
//! with the number of rows, which bounds the CPU share of scans however many requests arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs, MissingBlob};
use rivermark_inspect::{StatsScan, Table};
use rivermark_raft::{PinnedBlobs, Replica};
use rivermark_types::{BlobRef, ShardId};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;

use super::misses::with_misses;
use crate::cluster::handle::ClusterHandle;

const MINUTE: Duration = Duration::from_secs(60);
/// About 200 times as long as reading a stream takes, which is mostly waiting for memory.
const COOLDOWN_PER_STREAM: Duration = Duration::from_micros(140);
/// A scan with a shorter cooldown than this takes only a few milliseconds, so every request waits for it.
const SHORT_COOLDOWN: Duration = Duration::from_secs(1);
const SHORT_SCAN_TIMEOUT: Duration = Duration::from_secs(1);
/// A scan needs one block for each group that is behind. If it misses more, times are estimated from the groups' cursors.
const FETCHED_BLOBS_MAX: usize = 1024;
const FETCHED_BYTES_MAX: usize = 32 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// One for the sections, and one for the blocks that they list.
const RESCANS_MAX: usize = 2;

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
        let (began, mut tables, mut weight) = (Instant::now(), BTreeMap::new(), 0);
        let shards: Vec<ShardId> = self.cluster.topology().stream_shards().map(|shard| shard.id).collect();
        for shard in shards {
            let Some(replica) = self.cluster.raft.replica(shard) else { continue };
            let before = self.tables().get(&shard).cloned();
            let (mut table, scans) = scan_replica(&replica, before.as_deref()).await;
            if closes_minute {
                table.close_minute();
            }
            weight += scans * table.weight();
            let table = Arc::new(table);
            // Replacing the old table at once keeps only one shard's rows in memory twice.
            self.latest.send_modify(|latest| {
                drop(Arc::make_mut(&mut latest.tables).insert(shard, Arc::clone(&table)))
            });
            tables.insert(shard, table);
        }
        ScanResult {
            tables: Arc::new(tables),
            began: Some(began),
            cooldown: COOLDOWN_PER_STREAM.mul_f64(weight as f64),
        }
    }
}

/// Never reads the disk under the machine's lock: it fetches what a scan has missed, and scans again. Also returns the number
/// of scans.
async fn scan_replica(replica: &Replica, before: Option<&Table>) -> (Table, usize) {
    let (mut fetched, mut scans) = (BTreeMap::new(), 0);
    loop {
        let (mut scan, mut missed) = (StatsScan::begin(replica.shard(), before, replica.now()), Vec::new());
        loop {
            let ((has_more, misses), pinned) = replica.with_pinned(|machine| {
                with_misses(&InMemory { fetched: &fetched, cache: replica.blobs() }, |blobs| {
                    scan.step(machine, blobs)
                })
            });
            if missed.len() <= FETCHED_BLOBS_MAX {
                missed.extend(misses.into_iter().map(|blob| (blob, pinned.clone())));
            }
            if !has_more {
                break;
            }
            tokio::task::yield_now().await;
        }
        scans += 1;
        let known = fetched.len();
        if scans <= RESCANS_MAX && missed.len() <= FETCHED_BLOBS_MAX {
            let _ = timeout(FETCH_TIMEOUT, fetch(missed, &mut fetched)).await;
        }
        if fetched.len() == known {
            return (scan.finish(), scans);
        }
    }
}

/// The blobs are kept, because a busy cache may drop them before the next scan.
async fn fetch(missed: Vec<(BlobRef, PinnedBlobs)>, fetched: &mut BTreeMap<BlobRef, Bytes>) {
    let mut total: usize = fetched.values().map(Bytes::len).sum();
    for (blob, pinned) in missed {
        if total < FETCHED_BYTES_MAX
            && let Ok(((), bytes)) = pinned.read((), move |(), blobs| blobs.get(blob)).await
        {
            total += bytes.len();
            fetched.insert(blob, bytes);
        }
    }
}

struct InMemory<'a> {
    fetched: &'a BTreeMap<BlobRef, Bytes>,
    cache: &'a dyn Blobs,
}

impl Blobs for InMemory<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.fetched.get(&blob).cloned().or_else(|| self.cache.cached(blob))
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.cached(blob).ok_or(MissingBlob(blob))
    }
}

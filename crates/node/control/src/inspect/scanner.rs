//! Scans this node's replicas for stream statistics: at least once a minute, and on demand.
//!
//! Followers scan too, so that rates, trends and series survive a leader change. After a scan there is a cooldown that grows
//! with the number of rows, which bounds the CPU share of scans however many requests arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rivermark_commands::{BlobResult, Blobs, MissingBlob};
use rivermark_inspect::queues::{Coverage, QueueActivity, QueueRow, QueueTrends, registered_queues, survey};
use rivermark_inspect::{Checkpoint, Checkpoints, Recording, StatsScan, Table};
use rivermark_raft::{PinnedBlobs, Replica, ReplicaStatus};
use rivermark_server::cluster::handle::{ClusterHandle, position};
use rivermark_server::process::clock::unix_ms;
use rivermark_shards::ShardHost;
use rivermark_stream::Machine;
use rivermark_types::{BlobRef, ShardId};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_util::sync::CancellationToken;

use crate::health::readiness::replica_not_ready_reason;
use crate::inspect::dead_letter_indexes::DeadLetterIndexes;
use crate::inspect::misses::with_misses;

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
/// How many streams of a node have a series, and how many groups and queues. Its shards get equal shares.
const SERIES_MAX: usize = 1_200;

pub type Tables = Arc<BTreeMap<ShardId, Arc<Table>>>;

pub struct StatsScanner {
    cluster: Arc<ClusterHandle>,
    latest: watch::Sender<ScanResult>,
    wanted: Notify,
    pub(super) letters: DeadLetterIndexes,
    pasts: Mutex<BTreeMap<ShardId, Arc<Mutex<ShardPast>>>>,
    host: Arc<ShardHost>,
    pub(super) queue_trends: Mutex<QueueTrends>,
}

/// What the scans of a replica leave behind, besides the latest table.
pub struct ShardPast {
    pub recording: Recording,
    /// The trends from before the node's start, until the replica has caught up.
    pub saved: Option<Checkpoint>,
    /// The end of the log at the previous scan, and how much of it was applied.
    last_log: Option<u64>,
    applied: u64,
    /// Whether the replica had caught up then.
    was_current: bool,
}

impl Default for ShardPast {
    fn default() -> Self {
        let recording = Recording::default();
        let saved = Some(Checkpoint::default());
        Self { recording, saved, last_log: None, applied: 0, was_current: false }
    }
}

#[derive(Clone, Default)]
struct ScanResult {
    tables: Tables,
    began: Option<Instant>,
    cooldown: Duration,
}

impl ScanResult {
    /// A migration ends the cooldown, because the tables no longer add up to the keyspace.
    fn is_fresh_at(&self, time: Instant, slot_epochs: &[(ShardId, u64)]) -> bool {
        let is_scanned = |(shard, epoch): &(ShardId, u64)| {
            self.tables.get(shard).is_some_and(|table| table.slot_epoch() >= *epoch)
        };
        self.began.is_some_and(|began| time <= began + self.cooldown) && slot_epochs.iter().all(is_scanned)
    }
}

impl StatsScanner {
    pub fn new(cluster: Arc<ClusterHandle>, host: Arc<ShardHost>, excluded_queues: Vec<String>) -> Self {
        Self {
            cluster,
            latest: watch::Sender::default(),
            wanted: Notify::new(),
            pasts: Mutex::default(),
            host,
            queue_trends: Mutex::new(QueueTrends::excluding(excluded_queues)),
            letters: DeadLetterIndexes::default(),
        }
    }

    /// Continues from what an earlier process has saved.
    pub fn restore(&self, pasts: BTreeMap<ShardId, ShardPast>, queues: &[u8]) {
        self.queue_trends.lock().restore(queues, unix_ms());
        self.pasts.lock().extend(pasts.into_iter().map(|(shard, past)| (shard, Arc::new(Mutex::new(past)))));
    }

    pub fn pasts(&self) -> BTreeMap<ShardId, Arc<Mutex<ShardPast>>> {
        self.pasts.lock().clone()
    }

    pub fn past_of(&self, shard: ShardId) -> Arc<Mutex<ShardPast>> {
        Arc::clone(self.pasts.lock().entry(shard).or_default())
    }

    /// Surveys the queues of a replica now. That takes a bounded time, so it needs no scan.
    pub fn queues_of(&self, replica: &Replica) -> (Vec<QueueRow>, Coverage) {
        let shard = replica.shard();
        let blocked = self.host.blocked_pops(shard);
        let is_current = is_ready(&replica.status());
        let mut registered = Vec::new();
        let mut lacks_queues = false;
        // Without a hash tag, the set that declares a queue may be on another shard.
        for other in self.hosted_shards().into_iter().filter_map(|shard| self.cluster.raft.replica(shard)) {
            let now = other.now();
            let (queues, has_more) = other.with_machine(|machine| registered_queues(machine, now));
            registered.extend(queues);
            lacks_queues |= has_more;
        }
        let mut trends = self.queue_trends.lock();
        let now = replica.now();
        let found =
            replica.with_machine(|machine| survey(machine, trends.remembered(), &registered, &blocked, now));
        let mut coverage = found.coverage;
        coverage.lacks_queues |= lacks_queues;
        (trends.observe(shard, found, is_current), coverage)
    }

    /// Whether a replica has not been scanned since it caught up.
    pub fn is_starting(&self) -> bool {
        let shards = self.hosted_shards();
        !self.cluster.raft.has_caught_up()
            || shards.iter().any(|shard| self.past_of(*shard).lock().saved.is_some())
    }

    /// An idle node needs no more than its scan each minute.
    pub async fn refresh_if_changed(&self) {
        let has_changed = |shard: &ShardId| {
            let status = self.cluster.raft.replica(*shard).map(|replica| replica.status());
            status.filter(is_ready).is_some_and(|status| {
                let past = self.past_of(*shard);
                let past = past.lock();
                position(status.applied) != past.applied || !past.was_current
            })
        };
        if self.hosted_shards().iter().any(has_changed) {
            self.refresh(SHORT_SCAN_TIMEOUT).await;
        }
    }

    /// A replica that is being moved away still counts.
    fn hosted_shards(&self) -> Vec<ShardId> {
        let topology = self.cluster.topology();
        let is_hosted = |shard: &ShardId| {
            topology.replicas(*shard).contains(&self.cluster.id())
                || self.cluster.raft.replica(*shard).is_some()
        };
        topology.stream_shards().map(|shard| shard.id).filter(is_hosted).collect()
    }

    /// The slot epochs of the replicas that have taken part in a migration.
    fn slot_epochs(&self) -> Vec<(ShardId, u64)> {
        let of_shard =
            |shard| Some((shard, self.cluster.raft.replica(shard)?.with_machine(Machine::slot_epoch)));
        self.hosted_shards().into_iter().filter_map(of_shard).filter(|(_, epoch)| *epoch > 0).collect()
    }

    /// The result of the latest scan of each replica on this node.
    pub fn tables(&self) -> Tables {
        Arc::clone(&self.latest.borrow().tables)
    }

    /// Starts a scan if one is due. Waits for a short one, and for a long one no longer than `wait_max`.
    pub async fn refresh(&self, wait_max: Duration) {
        let now = Instant::now();
        let mut latest = self.latest.subscribe();
        let result = latest.borrow().clone();
        let epochs = self.slot_epochs();
        if !result.is_fresh_at(now, &epochs) {
            self.wanted.notify_one();
            let wait_max = if result.cooldown < SHORT_COOLDOWN { SHORT_SCAN_TIMEOUT } else { wait_max };
            let _ = timeout(wait_max, latest.wait_for(|result| result.is_fresh_at(now, &epochs))).await;
        }
    }

    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let mut minutes = interval_at(Instant::now() + MINUTE, MINUTE);
        minutes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut inherited = None;
        loop {
            let is_due = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                _ = minutes.tick() => true,
                () = self.wanted.notified() => false,
            };
            let epochs = self.slot_epochs();
            if is_due || !self.latest.borrow().is_fresh_at(Instant::now(), &epochs) {
                self.inherit(&mut inherited, &epochs);
                self.latest.send_replace(self.scan(inherited.as_ref().map(|(trends, _)| trends)).await);
            }
        }
    }

    /// Keeps the trends of all shards around a migration, because a group may leave one table before it appears in another.
    fn inherit(&self, inherited: &mut Option<(Checkpoint, Instant)>, epochs: &[(ShardId, u64)]) {
        let tables = self.tables();
        inherited.take_if(|(_, since)| since.elapsed() > 10 * MINUTE);
        if epochs
            .iter()
            .any(|(shard, epoch)| tables.get(shard).is_none_or(|table| table.slot_epoch() < *epoch))
        {
            let mut trends = inherited.take().map(|(trends, _)| trends).unwrap_or_default();
            for table in tables.values() {
                trends.extend(Checkpoint::decode(&table.checkpoint(), unix_ms()));
            }
            *inherited = Some((trends, Instant::now()));
        }
    }

    /// The series of streams follow their slots, which migrate between replicas on the same node. The sums of a removed shard
    /// remain a part of the cluster's past.
    fn reassign_pasts(&self, hosted: &[ShardId]) {
        let topology = self.cluster.topology();
        let now = unix_ms();
        for (shard, past) in self.pasts().into_iter().filter(|_| topology.has_migrated()) {
            let mut left = past.lock().recording.split_off(|slot| topology.shard_of(slot) != Some(shard));
            for &target in hosted.iter().filter(|target| **target != shard) {
                let arrived = left.split_off(|slot| topology.shard_of(slot) == Some(target));
                self.past_of(target).lock().recording.adopt(arrived);
            }
        }
        self.pasts.lock().retain(|shard, past| {
            hosted.contains(shard)
                || (topology.is_shard_removed(*shard) && !past.lock().recording.has_expired(now))
        });
    }

    async fn scan(&self, inherited: Option<&Checkpoint>) -> ScanResult {
        let began = Instant::now();
        let mut tables = BTreeMap::new();
        let mut weight = 0;
        let shards = self.hosted_shards();
        if self.cluster.raft.has_caught_up() {
            self.reassign_pasts(&shards);
        }
        self.queue_trends.lock().retain_shards(&shards);
        let series_max = SERIES_MAX.div_ceil(shards.len().max(1));
        for shard in shards {
            let Some(replica) = self.cluster.raft.replica(shard) else { continue };
            // For the rates, and so that a follower knows its queues when it takes over.
            self.queues_of(&replica);
            let queues = self.queue_trends.lock().take_activity(shard);
            let before = self.tables().get(&shard).cloned();
            let (table, scans) = scan_and_record(
                &replica,
                before.as_deref(),
                inherited,
                &self.past_of(shard),
                &queues,
                series_max,
            )
            .await;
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

fn is_ready(status: &ReplicaStatus) -> bool {
    status.leader.is_some() && replica_not_ready_reason(status.shard, Some(status)).is_none()
}

/// A replica that replays its log or catches up would show the traffic of hours as a burst, so that is not recorded.
async fn scan_and_record(
    replica: &Replica,
    before: Option<&Table>,
    inherited: Option<&Checkpoint>,
    past: &Mutex<ShardPast>,
    queues: &[QueueActivity],
    series_max: usize,
) -> (Table, usize) {
    let status = replica.status();
    let saved = past.lock().saved.clone();
    let (table, scans) =
        scan_replica(replica, before, Checkpoints { saved: saved.as_ref(), inherited }).await;
    let mut past = past.lock();
    let applied = position(status.applied);
    let last_log = position(status.last_log);
    let is_current =
        is_ready(&status) && (past.was_current || applied >= past.last_log.unwrap_or(last_log).min(last_log));
    if is_current && past.was_current {
        past.recording.record(&table, queues, series_max);
    }
    if is_current {
        past.saved = None;
    }
    past.last_log = Some(last_log);
    past.applied = applied;
    past.was_current = is_current;
    (table, scans)
}

/// Never reads the disk under the machine's lock: it fetches what a scan has missed, and scans again. Also returns the number
/// of scans.
async fn scan_replica(
    replica: &Replica,
    before: Option<&Table>,
    checkpoints: Checkpoints<'_>,
) -> (Table, usize) {
    let mut fetched = BTreeMap::new();
    let mut scans = 0;
    loop {
        let mut scan = StatsScan::begin(replica.shard(), before, replica.now()).resuming(checkpoints);
        let mut missed = Vec::new();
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

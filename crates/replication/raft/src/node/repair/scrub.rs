//! Slowly rereads all durable data, to find corruption while the peers still have intact copies.
//!
//! The log and the snapshots are verified as they would be when the node starts, and read from the disk rather than from the
//! page cache. What happens then depends on where the damage is:
//! * in a shard's log: the replica is rebuilt from its peers ([`crate::node::repair::rebuild`]);
//! * in a snapshot: the machine in memory is intact, so a new snapshot replaces the damaged one. If that fails, the replica is
//!   rebuilt;
//! * in a history file: the blobs are fetched from peers, and the file is replaced ([`rivermark_tiering`]);
//! * in one copy of the node's identity: the copy is rewritten from memory;
//! * in the cache: it is wiped at the next start, and nothing depends on it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rivermark_raft_log::ScrubReport;
use rivermark_store::{SnapshotStore, StoreError};
use rivermark_tasks::offload;
use rivermark_types::ShardId;
use tokio_util::sync::CancellationToken;

use crate::node::data_directory::DataDirectory;
use crate::node::hosted::HostedReplicas;
use crate::node::options::ScrubOptions;
use crate::node::repair::damage::ScrubCounters;
use crate::replica::Replica;

/// How long it may take to replace a damaged snapshot.
const RENEW_TIMEOUT: Duration = Duration::from_secs(120);
const RENEW_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a read that is ahead of its rate sleeps before it checks whether the node stops.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Limits the rate of reads.
struct RateLimiter<'a> {
    bytes_per_second: u64,
    started: Instant,
    bytes: u64,
    counters: &'a ScrubCounters,
    stopping: CancellationToken,
}

impl RateLimiter<'_> {
    /// Waits as long as reading these bytes may take. Returns false once the node stops.
    fn take(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        self.counters.bytes.fetch_add(bytes, Ordering::Relaxed);
        let due = Duration::from_secs_f64(self.bytes as f64 / self.bytes_per_second as f64);
        while !self.stopping.is_cancelled() {
            let ahead = due.saturating_sub(self.started.elapsed());
            if ahead.is_zero() {
                return true;
            }
            std::thread::sleep(ahead.min(SLEEP_MAX));
        }
        false
    }
}

struct DamagedSnapshot {
    shard: ShardId,
    what: String,
    /// `None` if not even the snapshot's sequence can be read.
    sequence: Option<u64>,
}

pub(crate) struct Scrubber {
    pub(crate) settings: ScrubOptions,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) hosted: Arc<HostedReplicas>,
    pub(crate) counters: Arc<ScrubCounters>,
    pub(crate) stopping: CancellationToken,
}

impl Scrubber {
    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.settings.bytes_per_second == 0 {
            return;
        }
        let stopping = self.stopping.clone();
        loop {
            tokio::select! {
                () = stopping.cancelled() => return,
                _ = tokio::time::sleep(self.settings.interval) => {}
            }
            let reading = Arc::clone(&self);
            let Ok(damaged) = offload(move || reading.pass()).await else { return };
            futures_util::future::join_all(damaged.into_iter().map(|damaged| self.renew(damaged))).await;
        }
    }

    /// Reads everything once. Returns the snapshots that must be replaced.
    fn pass(&self) -> Vec<DamagedSnapshot> {
        let counters = &*self.counters;
        let mut limiter = RateLimiter {
            bytes_per_second: self.settings.bytes_per_second,
            started: Instant::now(),
            bytes: 0,
            counters,
            stopping: self.stopping.clone(),
        };
        match self.directory.repair_identity() {
            Ok(false) => {}
            Ok(true) => drop(counters.identity_damage.fetch_add(1, Ordering::Relaxed)),
            Err(error) => tracing::warn!(%error, "cannot scrub the node's identity files"),
        }
        if let Some(cache) = &self.directory.cache
            && let Some(Err(error)) = cache.scan(b"").find(Result::is_err)
        {
            counters.cache_damage.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%error, "the cache is damaged; it will be wiped at the next start");
        }
        if let Some(log) = &self.directory.log {
            match log.scrub(&mut |bytes| limiter.take(bytes)) {
                Ok(scrubbed) => self.record_log_damage(scrubbed),
                Err(error) => tracing::warn!(%error, "cannot scrub the Raft log"),
            }
        }
        let snapshots = &self.directory.snapshots;
        let mut damaged = Vec::new();
        for shard in snapshots.shards() {
            match verify_snapshot(snapshots, shard, &mut |bytes| limiter.take(bytes)) {
                Ok(found) => damaged.extend(found),
                Err(error) => tracing::warn!(%shard, %error, "cannot scrub a snapshot"),
            }
        }
        counters.snapshot_damage.fetch_add(damaged.len() as u64, Ordering::Relaxed);
        for replica in self.hosted.all() {
            replica.history.files.scrub(&mut |bytes| limiter.take(bytes));
            // A file that was deleted while the node was down is not even listed.
            replica.history.request_repair();
        }
        counters.passes.fetch_add(1, Ordering::Relaxed);
        damaged
    }

    /// Reads all data of one replica at full speed, and deals with damage as a pass does.
    ///
    /// # Errors
    /// Not everything could be read.
    pub(crate) async fn scrub_now(self: &Arc<Self>, replica: &Replica) -> Result<(), String> {
        let this = Arc::clone(self);
        let files = Arc::clone(&replica.history.files);
        let reading = offload(move || {
            let mut goes_on = |_| !this.stopping.is_cancelled();
            if let Some(log) = &this.directory.log {
                this.record_log_damage(log.scrub(&mut goes_on).map_err(|error| error.to_string())?);
            }
            files.verify_all(&mut goes_on);
            verify_snapshot(&this.directory.snapshots, files.shard(), &mut goes_on)
                .map_err(|error| error.to_string())
        });
        if let Some(damaged) = reading.await.map_err(|error| error.to_string())?? {
            self.counters.snapshot_damage.fetch_add(1, Ordering::Relaxed);
            self.renew(damaged).await;
        }
        if self.stopping.is_cancelled() { Err("the node is shutting down".to_owned()) } else { Ok(()) }
    }

    fn record_log_damage(&self, scrubbed: ScrubReport) {
        let places = scrubbed.damaged_locations + scrubbed.repaired_headers;
        self.counters.log_damage.fetch_add(places, Ordering::Relaxed);
        for corruption in scrubbed.corruptions {
            if let Some(shard) = corruption.shard {
                self.hosted.quarantine(shard, corruption.to_string());
            }
        }
    }

    /// Replaces a damaged snapshot with a new one of the in-memory state. If that fails, marks the replica for a
    /// rebuild.
    async fn renew(&self, damaged: DamagedSnapshot) {
        let DamagedSnapshot { shard, what, sequence } = damaged;
        let renewing = async {
            while let Some(replica) = self.hosted.get(shard) {
                // The engine ignores this while it builds another snapshot.
                if replica.raft.trigger().snapshot().await.is_err() {
                    return false;
                }
                tokio::time::sleep(RENEW_POLL_INTERVAL).await;
                match self.directory.snapshots.latest(shard) {
                    Ok(Some(latest)) if Some(latest.sequence()) != sequence => return true,
                    _ => {}
                }
            }
            false
        };
        if tokio::time::timeout(RENEW_TIMEOUT, renewing).await.unwrap_or(false) {
            tracing::info!(%shard, "a new snapshot replaced the damaged one");
        } else if !self.stopping.is_cancelled() {
            self.hosted.quarantine(shard, what);
        }
    }
}

/// Verifies a shard's latest snapshot.
fn verify_snapshot(
    snapshots: &SnapshotStore,
    shard: ShardId,
    progress: &mut dyn FnMut(u64) -> bool,
) -> Result<Option<DamagedSnapshot>, StoreError> {
    let mut sequence = None;
    let mut verify = || -> Result<(), StoreError> {
        let Some(snapshot) = snapshots.latest(shard)? else { return Ok(()) };
        sequence = Some(snapshot.sequence());
        snapshot.drop_cached()?;
        for chunk in snapshot.chunks() {
            if !progress(chunk?.len() as u64) {
                break;
            }
        }
        Ok(())
    };
    match verify() {
        Ok(()) => Ok(None),
        Err(StoreError::Corruption(corruption)) => {
            tracing::error!(%shard, %corruption, "a snapshot is damaged");
            Ok(Some(DamagedSnapshot { shard, what: corruption.to_string(), sequence }))
        }
        Err(error) => Err(error),
    }
}

//! The limit of the disk: `maxdisk`, or the file system.
//!
//! While less than the reserve of its [`Room`] is left, a node puts a hold on every shard that it has a replica of, and rejects writes from
//! its own clients, as it does for [memory](super::memory_limit). Before that, it revokes the clones that pin deleted files.
//!
//! A file system that is mostly filled by others has a smaller reserve. The node then stops writes only if a shard would otherwise
//! lose its quorum, as it does when its nodes share the file system. One stray file must not stop shards that have a majority
//! elsewhere.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_commands::Command;
use rivermark_commands::command::Bound;
use rivermark_config::Config;
use rivermark_raft::Need;
use rivermark_types::NodeId;
use rivermark_types::room::Room;
use rivermark_wire::peer::StorageStatus;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::clients::spool_space::SpoolSpace;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::health::ClusterHealth;
use crate::cluster::outbox::DiskRoom;
use crate::cluster::shards::Shards;

const ENFORCE_INTERVAL: Duration = Duration::from_millis(200);
const HOLD_TIMEOUT: Duration = Duration::from_millis(300);
const ROOM_TIMEOUT: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_millis(200);
/// Longer than a round can take, so that holds follow each other without a gap.
const HOLD_MS: u64 = 1000;
const GROWTH_SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// An hour.
const GROWTH_SAMPLES: usize = 61;

pub struct DiskLimit {
    config: Arc<Config>,
    spools: Arc<SpoolSpace>,
    is_short: AtomicBool,
    /// Locked for a whole round, so that an earlier round cannot undo a later one.
    growth: Mutex<Growth>,
    storage: parking_lot::Mutex<StorageStatus>,
}

impl DiskLimit {
    pub fn new(config: Arc<Config>, spools: Arc<SpoolSpace>) -> Self {
        Self {
            config,
            spools,
            is_short: AtomicBool::new(false),
            growth: Mutex::default(),
            storage: Default::default(),
        }
    }

    /// As last measured.
    pub fn storage(&self) -> StorageStatus {
        *self.storage.lock()
    }

    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// Enforces the limit until the node stops.
    pub async fn run(
        self: Arc<Self>,
        cluster: Arc<ClusterHandle>,
        shards: Arc<Shards>,
        health: Arc<dyn ClusterHealth>,
        stopping: CancellationToken,
    ) {
        let mut rounds = cluster.raft.ticks(ENFORCE_INTERVAL);
        while stopping.run_until_cancelled(rounds.tick()).await.is_some() {
            self.enforce(&cluster, &shards, &*health).await;
        }
    }

    /// Measures and reports the disk, and holds the shards if it is nearly full.
    pub async fn enforce(&self, cluster: &ClusterHandle, shards: &Shards, health: &dyn ClusterHealth) {
        let mut growth = self.growth.lock().await;
        let raft = &cluster.raft;
        let maxdisk = self.config.maxdisk.get();
        let spooled_before = self.spools.used_bytes();
        let mut usage = raft.disk_usage().await;
        // Spools give way to data. One may have grown or ended while the file system was measured.
        usage.available_bytes =
            usage.available_bytes.saturating_add(spooled_before.max(self.spools.used_bytes()));
        let history = raft.history_stats();
        let replicas = raft.replicas();
        let room = Room::of(&usage, maxdisk, self.is_short());
        self.spools.set_max(self.config.maxdisk_clients.get(), room.free());
        if room.needs_pinned() {
            raft.clones().revoke(Need::Disk);
        }
        // Writes take no space on a node without stream shards.
        let is_low = room.is_short && !replicas.is_empty();
        raft.set_room(Room { is_short: is_low, ..room });
        let is_short = is_low && (!room.is_shared || endangers_quorum(cluster, health).await);
        if self.is_short.swap(is_short, Ordering::Relaxed) != is_short {
            let what = if is_short { "is nearly full: rejecting writes" } else { "has enough space again" };
            tracing::warn!(
                space.used = room.used,
                space.limit = room.limit,
                space.reserve = room.reserve,
                maxdisk,
                "the disk {what}"
            );
        }
        // The log is left out, because it grows and shrinks by hundreds of megabytes all the time.
        growth.note(Instant::now(), usage.snapshot_bytes + usage.history_bytes);
        *self.storage.lock() = StorageStatus {
            history_memory_bytes: history.fresh_bytes + history.cached_bytes,
            history_memory_max_bytes: history.memory_max,
            cache_hits: history.cache_hits,
            cache_misses: history.cache_misses,
            disk_used_bytes: room.used,
            disk_limit_bytes: room.limit,
            disk_reserve_bytes: room.reserve,
            disk_full_in_seconds: if is_short {
                Some(0)
            } else {
                room.free().and_then(|free| growth.seconds_for(free))
            },
            is_disk_short: is_short,
            next_snapshot_bytes: usage.next_snapshot_bytes,
            log_bytes: room.log,
            snapshot_room_bytes: Some(room.planned_snapshot_max).filter(|bytes| *bytes != u64::MAX),
            disk_missing_bytes: if is_short { usage.missing_bytes(maxdisk) } else { 0 },
            disk_free_bytes: room.free(),
            disk_reclaimable_bytes: room.reclaimable(),
            disk_pinned_bytes: room.pinned,
        };
        if is_short {
            let hold = || vec![Command::Bound(Bound::DiskHoldMs(HOLD_MS))];
            let holds = replicas.iter().map(|replica| shards.clients.submit(replica.shard(), hold()));
            let _ = timeout(HOLD_TIMEOUT, join_all(holds)).await;
        }
    }
}

pub fn disk_room(health: &Arc<dyn ClusterHealth>) -> DiskRoom {
    let health = Arc::clone(health);
    Box::new(move |node| {
        let health = Arc::clone(&health);
        Box::pin(async move { health.storage_of(node, ROOM_TIMEOUT).await?.room().free() })
    })
}

/// Whether a shard of this node has no majority of replicas on nodes that answer and have space.
async fn endangers_quorum(cluster: &ClusterHandle, health: &dyn ClusterHealth) -> bool {
    let topology = cluster.topology();
    let own = cluster.id();
    let shards = || topology.shards().values().filter(|shard| shard.replicas.contains(&own));
    let peers: BTreeSet<NodeId> =
        shards().flat_map(|shard| &shard.replicas).copied().filter(|node| *node != own).collect();
    let if_sound = async |node: NodeId| {
        health
            .storage_of(node, PEER_TIMEOUT)
            .await
            .filter(|storage| storage.room().free() != Some(0))
            .map(|_| node)
    };
    let sound: Vec<NodeId> = join_all(peers.into_iter().map(if_sound)).await.into_iter().flatten().collect();
    shards().any(|shard| {
        shard.replicas.iter().filter(|node| sound.contains(node)).count() * 2 <= shard.replicas.len()
    })
}

/// Samples of the stored bytes.
#[derive(Default)]
struct Growth(VecDeque<(Instant, u64)>);

impl Growth {
    fn note(&mut self, now: Instant, bytes: u64) {
        if self.0.back().is_none_or(|(at, _)| now - *at >= GROWTH_SAMPLE_INTERVAL) {
            self.0.drain(..self.0.len().saturating_sub(GROWTH_SAMPLES - 1));
            self.0.push_back((now, bytes));
        }
    }

    /// How long it takes to store this many bytes more. `None` unless the stored bytes grow.
    fn seconds_for(&self, bytes: u64) -> Option<u64> {
        let (began, first) = self.0.front()?;
        let (ended, last) = self.0.back()?;
        let seconds = u128::from(bytes) * u128::from((*ended - *began).as_secs());
        seconds.checked_div(last.saturating_sub(*first).into())?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forecast_follows_the_last_hour() {
        let mut growth = Growth::default();
        let start = Instant::now();
        let mut after = |seconds: std::ops::RangeInclusive<u64>, bytes: fn(u64) -> u64| {
            for second in seconds {
                growth.note(start + Duration::from_secs(second), bytes(second));
            }
            growth.seconds_for(1000)
        };
        assert_eq!(after(0..=59, |second| 10 * second), None);
        assert_eq!(after(60..=3600, |second| 10 * second), Some(100));
        assert_eq!(after(3601..=5400, |_| 36_000), Some(200));
        assert_eq!(after(5401..=7200, |_| 36_000), None);
        assert_eq!(after(7201..=7260, |_| 0), None);
    }
}

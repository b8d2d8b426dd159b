//! The limit of the disk: `maxdisk`, or the file system.
//!
//! A node keeps a reserve for its log, for collecting garbage and for its next snapshot. While less than that is left, it puts a hold on every shard
//! that it has a replica of, and rejects writes from its own clients, as it does for [memory](super::memory_limit).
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
use rivermark_fs::SpaceBudget;
use rivermark_raft::{DiskPressure, DiskUsage};
use rivermark_types::NodeId;
use rivermark_wire::peer::StorageStatus;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::clients::spool_space::SpoolSpace;
use crate::cluster::handle::ClusterHandle;
use crate::cluster::health::ClusterHealth;
use crate::cluster::outbox::DiskRoom;
use crate::cluster::shards::Shards;

const GIB: u64 = 1 << 30;
/// Enough for three nodes to open their next log segments, and to write their snapshots.
const SHARED_RESERVE: u64 = GIB / 2;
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
        let space = Space::of(&usage, history.fresh_bytes, maxdisk, self.is_short());
        self.spools.set_max(self.config.maxdisk_clients.get(), space.room());
        // Writes take no space on a node without stream shards.
        let is_low = space.is_short && !replicas.is_empty();
        raft.set_disk_pressure(
            if is_low { space.pressure() } else { DiskPressure::None },
            space.room().unwrap_or(u64::MAX),
        );
        let is_short = is_low && (!space.is_shared || endangers_quorum(cluster, health).await);
        if self.is_short.swap(is_short, Ordering::Relaxed) != is_short {
            let what = if is_short { "is nearly full: rejecting writes" } else { "has enough space again" };
            tracing::warn!(space.used, space.limit, space.reserve, maxdisk, "the disk {what}");
        }
        // The log is left out, because it grows and shrinks by hundreds of megabytes all the time.
        growth.note(Instant::now(), usage.snapshot_bytes + usage.history_bytes);
        *self.storage.lock() = StorageStatus {
            history_memory_bytes: history.fresh_bytes + history.cached_bytes,
            history_memory_max_bytes: history.memory_max,
            cache_hits: history.cache_hits,
            cache_misses: history.cache_misses,
            disk_used_bytes: space.used,
            disk_limit_bytes: space.limit,
            disk_reserve_bytes: space.reserve,
            disk_full_in_seconds: if is_short {
                Some(0)
            } else {
                space.room().and_then(|room| growth.seconds_for(room))
            },
            is_disk_short: is_short,
            next_snapshot_bytes: usage.next_snapshot_bytes,
            log_bytes: usage.log_bytes,
            snapshot_room_bytes: (usage.available_bytes != u64::MAX)
                .then(|| SpaceBudget::largest_within(usage.available_bytes + usage.transient_bytes)),
            disk_missing_bytes: if is_short {
                missing_bytes(&usage, history.fresh_bytes, maxdisk)
            } else {
                0
            },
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
        Box::pin(async move { health.storage_of(node, ROOM_TIMEOUT).await?.disk_room() })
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
            .filter(|storage| storage.disk_room() != Some(0))
            .map(|_| node)
    };
    let sound: Vec<NodeId> = join_all(peers.into_iter().map(if_sound)).await.into_iter().flatten().collect();
    shards().any(|shard| {
        shard.replicas.iter().filter(|node| sound.contains(node)).count() * 2 <= shard.replicas.len()
    })
}

/// The bytes of a data directory, measured against the limit that leaves it the least room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Space {
    used: u64,
    /// `None` without `maxdisk`, if the size of the file system is unknown.
    limit: Option<u64>,
    reserve: u64,
    is_short: bool,
    /// Whether the limit is that of a file system which others have mostly filled.
    is_shared: bool,
}

impl Space {
    /// `fresh` bytes are still in memory, and count as written.
    fn of(usage: &DiskUsage, fresh: u64, maxdisk: u64, was_short: bool) -> Self {
        let own = usage.log_bytes + usage.snapshot_bytes + usage.history_bytes;
        let used = own + fresh;
        let within = |limit: u64, reserve: u64, margin: u64, is_shared: bool| Self {
            used,
            limit: Some(limit),
            reserve,
            // Without the margin, each small file that is collected would start and stop the producers.
            is_short: limit.saturating_sub(used) < reserve + if was_short { margin } else { 0 }
                || limit < used,
            is_shared,
        };
        let of_file_system =
            (usage.total_bytes != u64::MAX && usage.available_bytes != u64::MAX).then(|| {
                let others = usage.total_bytes.saturating_sub(usage.available_bytes + usage.transient_bytes);
                let is_shared = used < others / 2;
                let least = least_reserve(usage.total_bytes, is_shared);
                let for_snapshot = SpaceBudget::needed_for(usage.next_snapshot_bytes);
                let reserve = least.max(for_snapshot);
                // That is what the reserve is for. The rest of it must stay free for the log.
                let for_log = for_snapshot - usage.next_snapshot_bytes;
                let transient = usage.transient_bytes.min(reserve - for_log);
                within(own.saturating_add(usage.available_bytes) + transient, reserve, least / 16, is_shared)
            });
        // An unfinished snapshot does not count towards `maxdisk`.
        let least = least_reserve(maxdisk, false);
        let limits = of_file_system
            .into_iter()
            .chain((maxdisk > 0).then(|| within(maxdisk, least, least / 16, false)));
        let tightest =
            limits.min_by_key(|space| (!space.is_short, space.is_short && space.is_shared, space.room()));
        tightest.unwrap_or(Self { used, limit: None, reserve: 0, is_short: false, is_shared: false })
    }

    /// For a disk that is short.
    fn pressure(&self) -> DiskPressure {
        let left = self.limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.used));
        if left < self.reserve / 2 { DiskPressure::Critical } else { DiskPressure::Short }
    }

    /// How much more may be written.
    fn room(&self) -> Option<u64> {
        Some(self.limit?.saturating_sub(self.used + self.reserve))
    }
}

fn least_reserve(size: u64, is_shared: bool) -> u64 {
    if is_shared { SHARED_RESERVE.min(size / 4) } else { (size / 20).clamp(GIB, 16 * GIB).min(size / 3) }
}

/// By how much the disk, and `maxdisk` if it is set, must grow before a node that is short accepts writes again. The reserve grows
/// with them.
fn missing_bytes(usage: &DiskUsage, fresh: u64, maxdisk: u64) -> u64 {
    let is_short_with = |more: u64| {
        let available_bytes = usage.available_bytes.saturating_add(more);
        let grown =
            DiskUsage { available_bytes, total_bytes: usage.total_bytes.saturating_add(more), ..*usage };
        Space::of(&grown, fresh, if maxdisk > 0 { maxdisk.saturating_add(more) } else { 0 }, true).is_short
    };
    let mut candidates = 0..1_u64 << 50;
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        if is_short_with(middle) {
            candidates.start = middle + 1;
        } else {
            candidates.end = middle;
        }
    }
    candidates.start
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

    const MIB: u64 = 1 << 20;

    /// In MiB.
    fn disk(total: u64, own: u64, others: u64) -> DiskUsage {
        DiskUsage {
            log_bytes: own * MIB / 2,
            snapshot_bytes: own * MIB / 4,
            history_bytes: own * MIB / 4,
            available_bytes: (total - own - others) * MIB,
            total_bytes: total * MIB,
            ..DiskUsage::default()
        }
    }

    #[test]
    fn the_reserve_is_a_twentieth_within_bounds() {
        for (size, reserve) in [(1500, 500), (4096, 1024), (40_000, 2000), (1 << 20, 16_384)] {
            assert_eq!(Space::of(&disk(size, 100, 0), 0, 0, false).reserve, reserve * MIB, "{size}");
            assert_eq!(
                Space::of(&disk(1 << 30, 100, 0), 0, size * MIB, false).reserve,
                reserve * MIB,
                "{size}"
            );
        }
    }

    #[test]
    fn a_node_is_short_of_space_below_its_reserve() {
        // The reserve of the file system is 2,000 MiB.
        for (case, own, others, fresh, maxdisk, was_short, expected) in [
            ("at the reserve", 38_000, 0, 0, 0, false, (40_000, false)),
            ("below it", 38_001, 0, 0, 0, false, (40_000, true)),
            ("fresh blobs", 37_900, 0, 101, 0, false, (40_000, true)),
            ("hardly any space came back", 37_900, 0, 0, 0, true, (40_000, true)),
            ("enough came back", 37_800, 0, 0, 0, true, (40_000, false)),
            ("half is its own", 19_500, 19_500, 0, 0, false, (20_500, true)),
            ("less than half", 19_499, 19_501, 0, 0, false, (20_499, false)),
            ("at the reserve of a shared one", 1000, 38_488, 0, 0, false, (1512, false)),
            ("below that", 1000, 38_489, 0, 0, false, (1511, true)),
            ("within maxdisk", 1000, 0, 0, 1500, false, (1500, false)),
            ("near maxdisk", 1000, 0, 1, 1500, false, (1500, true)),
            ("maxdisk holds whatever others use", 1001, 38_999, 0, 1500, false, (1500, true)),
            ("maxdisk beyond the file system", 38_001, 0, 0, 90_000, false, (40_000, true)),
        ] {
            let space = Space::of(&disk(40_000, own, others), fresh * MIB, maxdisk * MIB, was_short);
            assert_eq!((space.limit, space.is_short), (Some(expected.0 * MIB), expected.1), "{case}");
        }
    }

    #[test]
    fn the_reserve_holds_the_next_snapshot_also_while_that_is_written() {
        // The least reserve is 1,024 MiB.
        for (case, snapshot, free, written, is_short) in [
            ("a small snapshot changes nothing", 800, 1024, 0, false),
            ("a large one just fits", 1400, 1528, 0, false),
            ("it would not", 1400, 1527, 0, true),
            ("it is almost written", 1400, 228, 1300, false),
            ("the log has grown meanwhile", 1400, 227, 1300, true),
            ("two at once leave the log no room", 1400, 127, 2000, true),
        ] {
            let usage = DiskUsage {
                next_snapshot_bytes: snapshot * MIB,
                transient_bytes: written * MIB,
                ..disk(6000, 6000 - free - written, written)
            };
            assert_eq!(Space::of(&usage, 0, 0, false).is_short, is_short, "{case}");
        }
    }

    #[test]
    fn the_missing_space_is_just_enough_to_accept_writes_again() {
        let usage = DiskUsage { next_snapshot_bytes: 1400 * MIB, ..disk(4381, 3320, 0) };
        assert_eq!(missing_bytes(&usage, 0, 0), (1400 + 128 + 64 - 1061) * MIB);
        let missing = missing_bytes(&disk(1 << 20, 1100, 0), 0, 1500 * MIB);
        let is_short = |more| Space::of(&disk(1 << 20, 1100, 0), 0, 1500 * MIB + more, true).is_short;
        assert_eq!([missing - MIB, missing].map(is_short), [true, false]);
    }

    #[test]
    fn a_file_system_of_unknown_size_sets_no_limit() {
        let usage = DiskUsage { available_bytes: u64::MAX, total_bytes: u64::MAX, ..disk(100, 100, 0) };
        let limit = |maxdisk| Space::of(&usage, 0, maxdisk, false);
        assert_eq!((limit(0).limit, limit(0).is_short, limit(1).is_short), (None, false, true));
    }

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

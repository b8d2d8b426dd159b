//! The two memory limits: `maxmemory` for stored data, and the physical memory of the machine or container. Before the
//! latter refuses anything, the node gives up the memory of entries that it can read from the disk.
//!
//! The shards reject the writes, so that it does not matter which node a command arrives at. This node sends each shard
//! that it leads a storage limit, and puts a hold on every shard that it has a replica of while physical memory is low.
//! It also rejects writes from its own clients, which is all that it can do until the cluster supports bounds.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Migration;
use rivermark_commands::command::Bound;
use rivermark_commands::{Command, Tiered};
use rivermark_config::{Config, HISTORY_MEMORY_MIN};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_shards::stored_by;
use rivermark_stream::Machine;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;
use crate::node::retained_memory::{RetainedMemory, Sample};
use crate::process::memory_meter::MemoryMeter;
use crate::process::usage::RealMemory;

const MIB: u64 = 1 << 20;
const ENFORCE_INTERVAL: Duration = Duration::from_millis(100);
const BOUND_UPDATE_TIMEOUT: Duration = Duration::from_millis(300);
/// Longer than a round can take, so that holds follow each other without a gap.
const HOLD_MS: u64 = 800;
/// How often a node with little data measures the memory nevertheless, for the limits of scripts.
const UNGUARDED_INTERVAL: Duration = Duration::from_secs(10);

pub struct MemoryLimit {
    config: Arc<Config>,
    meter: Arc<dyn MemoryMeter>,
    default_history_memory: u64,
    stored: AtomicU64,
    retained: AtomicU64,
    is_short: AtomicBool,
    /// Locked for a whole round, so that an earlier round cannot undo a later one.
    detector: Mutex<LowMemoryDetector>,
}

impl MemoryLimit {
    pub fn new(config: Arc<Config>, meter: Arc<dyn MemoryMeter>, default_history_memory: u64) -> Self {
        Self {
            config,
            meter,
            default_history_memory,
            stored: AtomicU64::new(0),
            retained: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
            detector: Mutex::default(),
        }
    }

    /// What the replicas of this node stored a moment ago.
    pub fn stored_bytes(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    /// What snapshots, backups and points kept alive a moment ago.
    pub fn retained_bytes(&self) -> u64 {
        self.retained.load(Ordering::Relaxed)
    }

    /// Whether the machine or container is low on memory.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// # Errors
    /// Commands that need memory are rejected. Usage is recounted first, so that deleting data takes effect
    /// immediately.
    pub fn check(&self, cluster: &ClusterHandle) -> Result<(), ReplyError> {
        if self.is_above_max(self.stored_bytes()) && self.is_above_max(self.count(cluster)) {
            return Err(ReplyError::OutOfMemory);
        }
        if self.is_short() { Err(ReplyError::MemoryShort) } else { Ok(()) }
    }

    fn is_above_max(&self, stored: u64) -> bool {
        (1..stored).contains(&self.config.maxmemory.get())
    }

    fn count(&self, cluster: &ClusterHandle) -> u64 {
        let stored = stored_by(&cluster.raft.replicas()) + unattached_bytes(cluster);
        if mutants::is_on(Mutant::StayOutOfMemory) && self.is_above_max(self.stored_bytes()) {
            return self.stored_bytes();
        }
        let before = self.stored.swap(stored, Ordering::Relaxed);
        let is_full = self.is_above_max(stored);
        if self.is_above_max(before) != is_full {
            if is_full {
                tracing::warn!(
                    is_full,
                    stored,
                    "maxmemory exceeded: rejecting writes that need memory. It counts entries on the disk too: to limit \
                     only their memory, set history-memory instead"
                );
            } else {
                tracing::warn!(is_full, stored, "memory usage is within maxmemory again");
            }
        }
        stored
    }

    /// Enforces both limits until the node stops.
    pub async fn run(
        self: Arc<Self>,
        cluster: Arc<ClusterHandle>,
        shards: Arc<Shards>,
        stopping: CancellationToken,
    ) {
        let mut rounds = cluster.raft.ticks(ENFORCE_INTERVAL);
        let mut measure_at = Instant::now();
        while stopping.run_until_cancelled(rounds.tick()).await.is_some() {
            if Instant::now() >= measure_at {
                measure_at = Instant::now() + UNGUARDED_INTERVAL;
                shards
                    .host
                    .scripts
                    .set_spare_memory(self.meter.real_memory().as_ref().map_or(u64::MAX, spare_bytes));
            }
            self.enforce(&cluster, &shards).await;
        }
    }

    /// Measures memory usage, and sends the resulting bounds to the shards.
    pub async fn enforce(&self, cluster: &ClusterHandle, shards: &Shards) {
        let mut detector = self.detector.lock().await;
        shards.host.memory_max.store(self.config.maxmemory.get(), Ordering::Relaxed);
        let stored = self.count(cluster);
        let real = if stored >= self.meter.guarded_bytes_min() { self.meter.real_memory() } else { None };
        if let Some(real) = &real {
            shards.host.scripts.set_spare_memory(spare_bytes(real));
        }
        let is_short = self.guard_real_memory(cluster, real, &mut detector);
        let mut bounds = Vec::new();
        for replica in shards.host.led_replicas() {
            let (current, is_fenced) =
                replica.with_machine(|machine: &Machine| (machine.bounds().bytes_max, is_fenced(machine)));
            // A migration passes a part of the limit on with the slots. An update that was computed before would undo that.
            if is_fenced {
                continue;
            }
            let bound = bound_update(
                self.config.maxmemory.get(),
                stored,
                stored_by(slice::from_ref(&replica)),
                current,
            );
            bounds.extend(bound.map(|bound| (replica.shard(), bound)));
        }
        if is_short {
            bounds.extend(
                cluster.raft.replicas().iter().map(|replica| (replica.shard(), Bound::HoldMs(HOLD_MS))),
            );
        }
        let updates = bounds
            .into_iter()
            .map(|(shard, bound)| shards.clients.submit(shard, vec![Command::Bound(bound)]));
        // The next round resends any bound that has not arrived.
        let _ = timeout(BOUND_UPDATE_TIMEOUT, join_all(updates)).await;
    }

    /// Fits the memory for entries into what the machine has left. Returns whether it is low on memory nevertheless.
    fn guard_real_memory(
        &self,
        cluster: &ClusterHandle,
        real: Option<RealMemory>,
        detector: &mut LowMemoryDetector,
    ) -> bool {
        let history = cluster.raft.history_stats();
        let replicas = cluster.raft.replicas();
        let footprints = replicas.iter().map(|replica| replica.with_machine(Machine::footprint));
        let in_machines: u64 = footprints.map(|of| of.stored.saturating_sub(of.cold)).sum();
        let resident = in_machines + history.cached_bytes;
        let entries = history.fresh_bytes + history.cached_bytes;

        let wanted = history_memory(&self.config, self.default_history_memory);
        let budget = real.map_or(wanted, |real| history_budget(wanted, entries, &real));
        // Available memory changes all the time, and the cache need not follow each small step.
        let tolerance = if budget == wanted { 0 } else { (history.memory_max / 32).min(16 * MIB) };
        if budget.abs_diff(history.memory_max) > tolerance {
            cluster.raft.set_history_memory(budget);
        }

        // Like the page cache, entries that can be dropped count as available.
        let droppable = entries.saturating_sub(HISTORY_MEMORY_MIN);
        let clones = cluster.raft.clones();
        let has_clones = clones.may_pin_memory();
        let retained = &mut detector.retained;
        // After a flush, a clone may keep alive all that the machines had.
        let is_guarded = resident >= self.meter.guarded_bytes_min() || (has_clones && retained.is_measured());
        let real = real.filter(|_| is_guarded);
        let real = real.map(|real| RealMemory { available_bytes: real.available_bytes + droppable, ..real });
        match real {
            Some(_) => {
                let overhead = self.meter.anonymous_bytes().cast_signed() - resident.cast_signed();
                retained.note(Sample { at: Instant::now(), has_clones, overhead });
            }
            None => *retained = RetainedMemory::default(),
        }
        self.retained.store(retained.bytes(), Ordering::Relaxed);
        clones.set_lacks_memory(
            real.is_some_and(|real| retained.is_over_limit(real.available_bytes, reserve(&real))),
        );
        let real = real.map(|real| RealMemory {
            available_bytes: real.available_bytes + retained.reusable(reserve(&real)),
            ..real
        });
        let is_short = detector.is_short(real.as_ref(), resident.saturating_sub(droppable));
        if self.is_short.swap(is_short, Ordering::Relaxed) != is_short {
            let what =
                if is_short { "is low on memory: rejecting writes" } else { "has enough memory again" };
            tracing::warn!(resident, ?real, "the machine or container {what}");
        }
        is_short
    }
}

/// The bytes of slots that have left a replica of this node and have not arrived in the other one. Afterwards the source still
/// has their image, but shares it with the target.
fn unattached_bytes(cluster: &ClusterHandle) -> u64 {
    let of_migration = |migration: &Migration| {
        let source = cluster.raft.replica(migration.source)?;
        let target = cluster.raft.replica(migration.target)?;
        let (id, bytes) =
            source.with_machine(|machine: &Machine| machine.detached().map(|(id, _, bytes)| (id, bytes)))?;
        (target.with_machine(Machine::slot_epoch) < id && id == migration.id).then_some(bytes)
    };
    cluster.topology().migrations().iter().filter_map(of_migration).sum()
}

pub(super) fn is_fenced(machine: &Machine) -> bool {
    machine.slot_map().is_some_and(|map| map.fenced.contains(&map.shard))
}

/// The setting `history-memory`, or the default if it is 0.
pub fn history_memory(config: &Config, default: u64) -> u64 {
    Some(config.history_memory.get()).filter(|bytes| *bytes > 0).unwrap_or(default)
}

/// How much memory entries may take, if they take `entries` now. It leaves a margin above the reserve, because freed memory
/// takes a second to become available.
fn history_budget(wanted: u64, entries: u64, real: &RealMemory) -> u64 {
    let affordable = (entries + real.available_bytes).saturating_sub(reserve(real) / 4 * 5);
    affordable.max(HISTORY_MEMORY_MIN).min(wanted)
}

/// Returns the reserve. Memory is low while less than this is available.
fn reserve(real: &RealMemory) -> u64 {
    (real.limit_bytes / 10).clamp(128 * MIB, 1024 * MIB).min(real.limit_bytes / 3)
}

/// What a script may take for a moment.
fn spare_bytes(real: &RealMemory) -> u64 {
    real.available_bytes.saturating_sub(reserve(real) / 2)
}

/// A shard may store `max` minus the usage of the node's other replicas. The fuller the node, the smaller the change
/// that triggers an update.
fn bound_update(max: u64, stored: u64, own: u64, current: Option<u64>) -> Option<Bound> {
    let wanted = (max > 0).then(|| max.saturating_sub(stored.saturating_sub(own)));
    let is_near = |(wanted, current): (u64, u64)| wanted.abs_diff(current) <= max.saturating_sub(stored) / 8;
    (wanted != current && !wanted.zip(current).is_some_and(is_near)).then_some(Bound::Bytes(wanted))
}

/// Decides whether physical memory is low.
#[derive(Default)]
struct LowMemoryDetector {
    /// The bytes of streams in memory at the time that available memory fell below the reserve.
    resident_at_onset: Option<u64>,
    retained: RetainedMemory,
}

impl LowMemoryDetector {
    /// The allocator may retain freed memory, and reuses it first. So deleted data counts even if the kernel does not
    /// see it.
    fn is_short(&mut self, real: Option<&RealMemory>, resident: u64) -> bool {
        let Some(real) = real else { return false };
        let reserve = reserve(real);
        if real.available_bytes >= reserve {
            self.resident_at_onset = None;
            return false;
        }
        resident >= *self.resident_at_onset.get_or_insert(resident) / 4 * 3
            || real.available_bytes < reserve / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_limited_to_the_memory_that_others_leave() {
        let bytes = |max| Some(Bound::Bytes(max));
        for (max, stored, own, current, expected) in [
            (0, 500, 100, None, None),
            (0, 500, 100, Some(600), bytes(None)),
            (1000, 500, 100, None, bytes(Some(600))),
            (1000, 510, 100, Some(600), None),
            (1000, 990, 580, Some(600), bytes(Some(590))),
            (1000, 2000, 100, Some(600), bytes(Some(0))),
            (1000, 3000, 100, Some(0), None),
        ] {
            assert_eq!(bound_update(max, stored, own, current), expected, "{max} {stored} {own} {current:?}");
        }
    }

    #[test]
    fn entries_give_up_their_memory_before_the_reserve_is_reached() {
        // The reserve is 200 MiB.
        for (wanted, entries, available, expected) in [
            (500, 0, 1800, 500),
            (500, 500, 250, 500),
            (500, 500, 240, 490),
            (500, 100, 300, 150),
            (500, 100, 0, 16),
            (1, 0, 0, 1),
        ] {
            let real = RealMemory { limit_bytes: 2000 * MIB, available_bytes: available * MIB };
            assert_eq!(
                history_budget(wanted * MIB, entries * MIB, &real),
                expected * MIB,
                "{entries} {available}"
            );
        }
    }

    #[test]
    fn deleting_ends_a_shortage_unless_memory_is_nearly_exhausted() {
        let mut detector = LowMemoryDetector::default();
        for (available, stored, is_short) in [
            (200, 1500, false),
            (199, 1600, true),
            (199, 1199, false),
            (99, 1199, true),
            (199, 1200, true),
            (900, 1600, false),
        ] {
            let real = RealMemory { limit_bytes: 2000 * MIB, available_bytes: available * MIB };
            assert_eq!(detector.is_short(Some(&real), stored * MIB), is_short, "{available} {stored}");
        }
    }
}

//! The two limits of memory: `maxmemory` for what users store, and what the machine or container really has.
//!
//! Shards do the refusing, so that it does not matter which node a command comes through. This node tells each shard that it
//! leads how much it may store, and holds back every shard that it has a replica of while real memory is short. It also
//! refuses its own clients, which is all that it can do until the cluster knows bounds.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use rivermark_commands::Command;
use rivermark_commands::command::Bound;
use rivermark_config::Config;
use rivermark_protocol::ReplyError;
use rivermark_shards::stored_by;
use rivermark_stream::Machine;
use rivermark_types::versions;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::clients::Clients;
use crate::cluster::handle::ClusterView;
use crate::cluster::shards::Shards;
use crate::process::usage::{self, RealMemory};
use crate::telemetry::Telemetry;

const MIB: u64 = 1 << 20;
const ENFORCED_EVERY: Duration = Duration::from_millis(100);
const TOLD_WITHIN: Duration = Duration::from_millis(300);
/// Longer than a round can take, so that holds follow each other without a gap.
const HOLD_MS: u64 = 800;
/// A node that stores less than this is not the reason why its machine is short of memory.
const GUARDED_BYTES_MIN: u64 = 8 * MIB;

pub struct MemoryLimit {
    config: Arc<Config>,
    stored: AtomicU64,
    is_short: AtomicBool,
    /// Locked for a whole round, so that an earlier round cannot undo a later one.
    guard: Mutex<Guard>,
}

impl MemoryLimit {
    pub fn new(config: Arc<Config>) -> Self {
        Self { config, stored: AtomicU64::new(0), is_short: AtomicBool::new(false), guard: Mutex::default() }
    }

    /// What the replicas of this node stored a moment ago.
    pub fn stored_bytes(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    /// Whether the machine or container is short of memory.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// # Errors
    /// Commands that need memory are refused. Before saying so it counts again, so that deleting makes room at once.
    pub fn check(&self, cluster: &ClusterView) -> Result<(), ReplyError> {
        if self.is_above_max(self.stored_bytes()) && self.is_above_max(self.count(cluster)) {
            return Err(ReplyError::OutOfMemory);
        }
        if self.is_short() { Err(ReplyError::MemoryShort) } else { Ok(()) }
    }

    fn is_above_max(&self, stored: u64) -> bool {
        (1..stored).contains(&self.config.maxmemory.get())
    }

    fn count(&self, cluster: &ClusterView) -> u64 {
        let stored = stored_by(&cluster.raft.replicas());
        let (before, is_full) = (self.stored.swap(stored, Ordering::Relaxed), self.is_above_max(stored));
        if self.is_above_max(before) != is_full {
            tracing::warn!(is_full, stored, "memory against maxmemory");
        }
        stored
    }

    /// Enforces the limits, and that of the clients' replies, until the node stops.
    pub async fn run(
        self: Arc<Self>,
        cluster: Arc<ClusterView>,
        shards: Arc<Shards>,
        clients: Arc<Clients>,
        telemetry: Arc<Telemetry>,
        stopping: CancellationToken,
    ) {
        let mut rounds = cluster.raft.ticks(ENFORCED_EVERY);
        while stopping.run_until_cancelled(rounds.tick()).await.is_some() {
            telemetry
                .stats
                .slow_readers_cut_off
                .add(clients.enforce_reply_budget(self.config.maxmemory_clients.get()));
            self.enforce(&cluster, &shards).await;
        }
    }

    /// Measures, and tells the shards what follows.
    pub async fn enforce(&self, cluster: &ClusterView, shards: &Shards) {
        let mut guard = self.guard.lock().await;
        shards.host.memory_max.store(self.config.maxmemory.get(), Ordering::Relaxed);
        let stored = self.count(cluster);
        let real = (stored >= GUARDED_BYTES_MIN).then(usage::real_memory).flatten();
        let is_short = guard.is_short(real.as_ref(), stored);
        if self.is_short.swap(is_short, Ordering::Relaxed) != is_short {
            let what = if is_short { "is short of memory: writes are refused" } else { "has memory again" };
            tracing::warn!(stored, ?real, "the machine or container {what}");
        }
        if shards.version() < versions::BOUNDS {
            return;
        }
        let mut bounds = Vec::new();
        for replica in shards.host.led() {
            let told = replica.with_machine(|machine: &Machine| machine.bounds().bytes_max);
            let bound = bound_to_tell(
                self.config.maxmemory.get(),
                stored,
                stored_by(slice::from_ref(&replica)),
                told,
            );
            bounds.extend(bound.map(|bound| (replica.shard(), bound)));
        }
        if is_short {
            bounds.extend(
                cluster.raft.replicas().iter().map(|replica| (replica.shard(), Bound::HoldMs(HOLD_MS))),
            );
        }
        let telling = bounds
            .into_iter()
            .map(|(shard, bound)| shards.clients.submit(shard, vec![Command::Bound(bound)]));
        // The next round finds what has not arrived.
        let _ = timeout(TOLD_WITHIN, join_all(telling)).await;
    }
}

/// A shard may store what the node's other replicas leave of `max`. The fuller the node, the more exactly it is told.
fn bound_to_tell(max: u64, stored: u64, own: u64, told: Option<u64>) -> Option<Bound> {
    let wanted = (max > 0).then(|| max.saturating_sub(stored.saturating_sub(own)));
    let is_near = |(wanted, told): (u64, u64)| wanted.abs_diff(told) <= max.saturating_sub(stored) / 8;
    (wanted != told && !wanted.zip(told).is_some_and(is_near)).then_some(Bound::Bytes(wanted))
}

/// Decides whether real memory is short.
#[derive(Default)]
struct Guard {
    /// What was stored when the reserve was reached.
    stored_then: Option<u64>,
}

impl Guard {
    /// The allocator may keep what was freed, and uses it first. So deleting counts even if the kernel does not see it.
    fn is_short(&mut self, real: Option<&RealMemory>, stored: u64) -> bool {
        let Some(real) = real else { return false };
        let reserve = (real.limit_bytes / 10).clamp(128 * MIB, 1024 * MIB).min(real.limit_bytes / 3);
        if real.available_bytes >= reserve {
            self.stored_then = None;
            return false;
        }
        stored >= *self.stored_then.get_or_insert(stored) / 4 * 3 || real.available_bytes < reserve / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_told_what_the_others_leave() {
        let bytes = |max| Some(Bound::Bytes(max));
        for (max, stored, own, told, expected) in [
            (0, 500, 100, None, None),
            (0, 500, 100, Some(600), bytes(None)),
            (1000, 500, 100, None, bytes(Some(600))),
            (1000, 510, 100, Some(600), None),
            (1000, 990, 580, Some(600), bytes(Some(590))),
            (1000, 2000, 100, Some(600), bytes(Some(0))),
            (1000, 3000, 100, Some(0), None),
        ] {
            assert_eq!(bound_to_tell(max, stored, own, told), expected, "{max} {stored} {own} {told:?}");
        }
    }

    #[test]
    fn deleting_ends_a_shortage_unless_memory_is_all_but_gone() {
        let mut guard = Guard::default();
        for (available, stored, is_short) in [
            (200, 1500, false),
            (199, 1600, true),
            (199, 1199, false),
            (99, 1199, true),
            (199, 1200, true),
            (900, 1600, false),
        ] {
            let real = RealMemory { limit_bytes: 2000 * MIB, available_bytes: available * MIB };
            assert_eq!(guard.is_short(Some(&real), stored * MIB), is_short, "{available} {stored}");
        }
    }
}

//! Measures ten times a second what would cost too much at each event: rates, and the longest waits for the log and
//! for replication.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterView;
use crate::health::pressure::{self, Vitals, Waits};
use crate::node::Node;
use crate::process::{disk, usage};
use crate::telemetry::Telemetry;
use crate::telemetry::latency::LatencyEvent;
use crate::telemetry::rates::Totals;

const SAMPLED_EVERY: Duration = Duration::from_millis(100);
const PROCESSOR_JUDGED_EVERY: Duration = Duration::from_millis(500);
/// A node whose threads wait for a processor for this share of the time is short of it. With cores of its own, they hardly wait.
const PROCESSOR_WAIT_MAX: f64 = 0.1;

pub struct Sampler {
    pub cluster: Arc<ClusterView>,
    pub telemetry: Arc<Telemetry>,
}

impl Sampler {
    /// Samples until the node stops.
    pub async fn run(self, stopping: CancellationToken) {
        let mut ticks = self.cluster.raft.ticks(SAMPLED_EVERY);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.sample(Instant::now()),
                () = stopping.cancelled() => return,
            }
        }
    }

    fn sample(&self, at: Instant) {
        let Self { telemetry, cluster, .. } = self;
        let raft = &cluster.raft;
        telemetry.rates.note(Totals {
            at,
            commands: telemetry.stats.total_commands(),
            input_bytes: telemetry.stats.input_bytes.get(),
            output_bytes: telemetry.stats.output_bytes.get(),
        });
        // The longest times are taken even while the latency monitor is off. Otherwise what was long before it is switched on
        // would be noted then.
        let commits = raft.replicas().iter().map(|replica| replica.take_longest_commit()).max();
        telemetry.note_event(LatencyEvent::LogSync, raft.take_longest_sync());
        telemetry.note_event(LatencyEvent::RaftCommit, commits.unwrap_or_default());
    }
}

/// Keeps the node's vitals up to date until it stops. They are those of the real machine, so a simulation has none.
pub async fn sample_vitals(node: Arc<Node>) {
    let (mut disk, mut processor) = (Waits::default(), Waits::default());
    let mut due = Instant::now();
    while node.lifetime.stopping.run_until_cancelled(sleep_until(due)).await.is_some() {
        *node.lookout.vitals.lock() = Vitals {
            processor_wait_ms: processor.note(due.elapsed()),
            disk_wait_ms: disk.note(node.cluster.raft.log_busy_for()),
            lacks_memory: node.memory.is_short(),
            lacks_disk_room: disk::is_missing(&node.config.data_dir),
        };
        due = Instant::now() + pressure::SAMPLED_EVERY;
    }
}

/// Tells replication whether the node is short of processor time, until the node stops.
pub async fn sample_processor(cluster: Arc<ClusterView>, stopping: CancellationToken) {
    let mut ticks = cluster.raft.ticks(PROCESSOR_JUDGED_EVERY);
    let (mut waited, mut since, mut syncs) = (usage::processor_wait(), Instant::now(), 0);
    while stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        // Asking the kernel would be a good part of what an idle node does.
        let synced = cluster.raft.log_syncs();
        if std::mem::replace(&mut syncs, synced) != synced {
            let before = std::mem::replace(&mut waited, usage::processor_wait());
            let allowed = std::mem::replace(&mut since, Instant::now()).elapsed().mul_f64(PROCESSOR_WAIT_MAX);
            cluster.raft.set_lacks_processor(waited.saturating_sub(before) > allowed);
        }
    }
}

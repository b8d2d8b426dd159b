//! Samples ten times a second the values that would be too expensive to update on each event: rates, and the longest
//! waits for the log and for replication.

use std::sync::Arc;
use std::time::Duration;

use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::process::{cpu_limit, disk, usage};
use rivermark_server::telemetry::Telemetry;
use rivermark_server::telemetry::latency::LatencyEvent;
use rivermark_server::telemetry::rates::Totals;
use rivermark_wire::peer::{NodeUsage, ResourcePressure};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::health::pressure::{self, WaitSamples};
use crate::health::usage::millicores;
use crate::node::Node;

const SAMPLED_EVERY: Duration = Duration::from_millis(100);
const DISK_INTERVAL: Duration = Duration::from_millis(300);
const USAGE_INTERVAL: Duration = Duration::from_secs(2);
const CPU_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A node whose threads wait for a CPU for this share of the time is short of CPU. With dedicated cores, they hardly
/// wait.
const CPU_WAIT_MAX: f64 = 0.1;

pub struct Sampler {
    pub cluster: Arc<ClusterHandle>,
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
        telemetry.rates.record(Totals {
            at,
            commands: telemetry.stats.total_commands(),
            input_bytes: telemetry.stats.input_bytes.get(),
            output_bytes: telemetry.stats.output_bytes.get(),
        });
        // The maxima are reset even while the latency monitor is off. Otherwise old spikes would be recorded when it is
        // switched on.
        let commits = raft.replicas().iter().map(|replica| replica.take_longest_commit()).max();
        telemetry.record_event(LatencyEvent::LogSync, raft.take_longest_sync());
        telemetry.record_event(LatencyEvent::RaftCommit, commits.unwrap_or_default());
    }
}

/// Samples the node's other resource pressure until it stops. This measures the real machine, so a simulation does not run
/// it.
pub async fn sample_pressure(node: Arc<Node>) {
    let mut cpu = WaitSamples::default();
    let mut due = Instant::now();
    while node.lifetime.stopping.run_until_cancelled(sleep_until(due)).await.is_some() {
        let processor_wait_ms = cpu.note(due.elapsed());
        let lacks_memory = node.memory.is_short();
        let lacks_disk_room = disk::is_full(&node.config.data_dir);
        let mut pressure = node.health_monitor.pressure.lock();
        *pressure = ResourcePressure { processor_wait_ms, lacks_memory, lacks_disk_room, ..*pressure };
        due = Instant::now() + pressure::SAMPLED_EVERY;
    }
}

/// Samples the waits for the node's disk until it stops.
pub async fn sample_disk(node: Arc<Node>) {
    let raft = &node.cluster.raft;
    let [mut log, mut files, mut stalls] = std::array::from_fn(|_| WaitSamples::default());
    let mut ticks = raft.ticks(DISK_INTERVAL);
    let mut stalled = Duration::ZERO;
    while node.lifetime.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        let before = std::mem::replace(&mut stalled, raft.stalled_for());
        let mut pressure = node.health_monitor.pressure.lock();
        *pressure = ResourcePressure {
            disk_wait_ms: log.note(raft.log_busy_for()),
            disk_latency_ms: files.note(raft.disk_monitor().take_longest()),
            stalled_percent: stalls.note_share(stalled - before, DISK_INTERVAL),
            ..*pressure
        };
    }
}

/// Samples the node's memory and CPU until it stops. This too measures the real machine.
pub async fn sample_usage(node: Arc<Node>) {
    let cpu_time = || {
        let (user, system) = usage::cpu_time();
        user + system
    };
    let mut ticks = node.cluster.raft.ticks(USAGE_INTERVAL);
    let mut used = cpu_time();
    let mut since = Instant::now();
    while node.lifetime.stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        // The kernel counts in steps of 10 ms, which would distort a short interval.
        if since.elapsed() < USAGE_INTERVAL / 2 {
            continue;
        }
        let before = std::mem::replace(&mut used, cpu_time());
        let elapsed = std::mem::replace(&mut since, Instant::now()).elapsed();
        let sample = NodeUsage {
            memory_resident_bytes: usage::resident_bytes(),
            memory_limit_bytes: usage::real_memory().map(|memory| memory.limit_bytes),
            stored_bytes: node.memory.stored_bytes(),
            memory_retained_bytes: node.memory.retained_bytes(),
            maxmemory_bytes: Some(node.config.maxmemory.get()).filter(|max| *max > 0),
            cpu_millicores: millicores(used.saturating_sub(before), elapsed),
            cpu_limit_millicores: cpu_limit::millicores(),
        };
        *node.health_monitor.usage.lock() = Some(sample);
    }
}

/// Reports to replication whether the node is short of CPU time, until the node stops.
pub async fn sample_cpu(cluster: Arc<ClusterHandle>, stopping: CancellationToken) {
    let mut ticks = cluster.raft.ticks(CPU_CHECK_INTERVAL);
    let mut waited = usage::cpu_wait();
    let mut since = Instant::now();
    let mut syncs = 0;
    while stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        // Querying the kernel would be a large part of an idle node's work.
        let synced = cluster.raft.log_syncs();
        if std::mem::replace(&mut syncs, synced) != synced {
            let before = std::mem::replace(&mut waited, usage::cpu_wait());
            let allowed = std::mem::replace(&mut since, Instant::now()).elapsed().mul_f64(CPU_WAIT_MAX);
            cluster.raft.set_cpu_starved(waited.saturating_sub(before) > allowed);
        }
    }
}

//! The node's measurements of client commands, which operators can inspect.

pub(crate) mod colocation;
pub(crate) mod durations;
pub mod latency;
pub mod limit_uses;
pub mod rates;
pub mod refusals;
pub(crate) mod slot_load;
pub(crate) mod slow_log;
pub mod stats;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rivermark_config::Config;
use rivermark_protocol::commands::{CommandFlags, CommandSpec};

use crate::clients::Client;
use crate::clients::monitors::Monitors;
use crate::process::clock::unix_time;
use crate::telemetry::colocation::Colocation;
use crate::telemetry::latency::{LatencyEvent, LatencyMonitor};
use crate::telemetry::limit_uses::LimitUses;
use crate::telemetry::rates::Rates;
use crate::telemetry::refusals::Refusals;
use crate::telemetry::slot_load::SlotLoad;
use crate::telemetry::slow_log::{SlowLog, SlowLogArgs};
use crate::telemetry::stats::Stats;

pub struct Telemetry {
    config: Arc<Config>,
    pub stats: Stats,
    pub rates: Rates,
    pub slow_log: SlowLog,
    pub latency: LatencyMonitor,
    pub slot_load: SlotLoad,
    pub colocation: Colocation,
    pub refusals: Refusals,
    pub limit_uses: LimitUses,
    /// How often a pipeline has waited for a commit that `pipeline-order relaxed` would spare it, since this was last taken.
    avoidable_waits: AtomicU64,
    /// How often a pipeline or a transaction has waited for one shard after another, since this was last taken.
    cross_shard_waits: AtomicU64,
    /// The connections that ran MONITOR.
    pub monitors: Arc<Monitors>,
}

impl Telemetry {
    pub fn new(config: Arc<Config>) -> Self {
        Self {
            config,
            stats: Stats::default(),
            rates: Rates::default(),
            slow_log: SlowLog::default(),
            latency: LatencyMonitor::default(),
            slot_load: SlotLoad::default(),
            colocation: Colocation::default(),
            refusals: Refusals::default(),
            limit_uses: LimitUses::default(),
            avoidable_waits: AtomicU64::default(),
            cross_shard_waits: AtomicU64::default(),
            monitors: Arc::default(),
        }
    }

    pub fn note_avoidable_wait(&self) {
        self.avoidable_waits.fetch_add(1, Ordering::Relaxed);
    }

    pub fn take_avoidable_waits(&self) -> u64 {
        self.avoidable_waits.swap(0, Ordering::Relaxed)
    }

    pub fn note_cross_shard_wait(&self) {
        self.cross_shard_waits.fetch_add(1, Ordering::Relaxed);
    }

    pub fn take_cross_shard_waits(&self) -> u64 {
        self.cross_shard_waits.swap(0, Ordering::Relaxed)
    }

    /// Whether requests must be kept until they are answered, in case they turn out to be slow.
    pub fn logs_slow_commands(&self) -> bool {
        self.config.logs_slow_commands()
    }

    /// Whether a request that took this long belongs in the slow log.
    pub fn is_slow(&self, elapsed: Duration) -> bool {
        self.config.slow_log_threshold().is_some_and(|threshold| elapsed >= threshold)
    }

    /// Adds requests of one connection that had the same duration to the slow log.
    pub fn record_slow(&self, slow: Vec<SlowLogArgs>, elapsed: Duration, client: &Client) {
        self.slow_log.record(slow, elapsed, client, self.config.slowlog_max_len.get());
    }

    /// Shortens the slow log after `slowlog-max-len` may have changed.
    pub fn shorten_slow_log(&self) {
        self.slow_log.shorten(self.config.slowlog_max_len.get());
    }

    /// Whether the latency monitor is enabled.
    pub fn watches_latency(&self) -> bool {
        self.config.latency_threshold().is_some()
    }

    /// Records an event in the latency monitor, if it is enabled and the event reached the threshold.
    pub fn record_event(&self, event: LatencyEvent, took: Duration) {
        if self.config.latency_threshold().is_some_and(|threshold| took >= threshold) {
            self.latency.record(event, unix_time().0, took);
        }
    }

    /// Records commands with the same duration in the latency monitor.
    pub fn record_commands(&self, elapsed: Duration, specs: impl IntoIterator<Item = &'static CommandSpec>) {
        if self.config.latency_threshold().is_none_or(|threshold| elapsed < threshold) {
            return;
        }
        let mut fast = false;
        let mut other = false;
        for spec in specs {
            let is_fast = spec.flags.contains(CommandFlags::FAST);
            fast = fast || is_fast;
            other = other || !is_fast;
        }
        for (occurred, event) in [(fast, LatencyEvent::FastCommand), (other, LatencyEvent::Command)] {
            if occurred {
                self.record_event(event, elapsed);
            }
        }
    }
}

//! The sections about the commands of clients: stats, commandstats, errorstats and latencystats.

use std::sync::atomic::Ordering;

use rivermark_protocol::commands::parsed::Topic;
use rivermark_shards::Counters;

use super::{Lines, lines};
use crate::clients::Clients;
use crate::clients::access::{AclLog, Reason};
use crate::clients::pubsub::Subscribers;
use crate::telemetry::Telemetry;
use crate::telemetry::refusals::Cause;
use crate::telemetry::stats::{CommandStats, Stats};

/// The default of `latency-tracking-info-percentiles` in Redis.
pub(in crate::execute) const PERCENTILES: [f64; 3] = [50.0, 99.0, 99.9];

pub(super) fn stats(
    telemetry: &Telemetry,
    clients: &Clients,
    subscribers: &Subscribers,
    denied: &AclLog,
    counters: &Counters,
) -> Lines {
    let stats = &telemetry.stats;
    let now = telemetry.rates.per_second();
    let kib = |bytes: f64| format!("{:.2}", bytes / 1024.0);
    lines([
        ("total_connections_received", clients.total_counted().to_string()),
        ("total_commands_processed", stats.total_commands().to_string()),
        ("instantaneous_ops_per_sec", format!("{:.0}", now.commands)),
        ("total_net_input_bytes", stats.input_bytes.get().to_string()),
        ("total_net_output_bytes", stats.output_bytes.get().to_string()),
        ("instantaneous_input_kbps", kib(now.input_bytes)),
        ("instantaneous_output_kbps", kib(now.output_bytes)),
        ("rejected_connections", telemetry.refusals.rejected_connections().to_string()),
        ("expired_subkeys", counters.expired_fields.counted().to_string()),
        ("expired_keys", counters.expired_keys.counted().to_string()),
        ("evicted_keys", "0".to_owned()),
        ("keyspace_hits", counters.key_hits.counted().to_string()),
        ("keyspace_misses", counters.key_misses.counted().to_string()),
        ("pubsub_channels", subscribers.name_count(Topic::Channel).to_string()),
        ("pubsub_patterns", subscribers.name_count(Topic::Pattern).to_string()),
        ("pubsubshard_channels", subscribers.name_count(Topic::ShardChannel).to_string()),
        ("acl_access_denied_auth", denied.count(Reason::Auth).to_string()),
        ("acl_access_denied_cmd", denied.count(Reason::Command).to_string()),
        ("acl_access_denied_key", denied.count(Reason::Key).to_string()),
        ("acl_access_denied_channel", denied.count(Reason::Channel).to_string()),
        ("tracking_total_keys", "0".to_owned()),
        ("total_error_replies", stats.total_errors().to_string()),
        ("total_reads_processed", stats.reads.get().to_string()),
        ("total_writes_processed", stats.writes.get().to_string()),
        (
            "client_output_buffer_limit_disconnections",
            telemetry.refusals.counted(Cause::OutputLimit).to_string(),
        ),
    ])
}

pub(super) fn command_stats(stats: &Stats) -> Lines {
    let line = |(name, stats): (&'static str, &CommandStats)| {
        let calls = stats.calls.get();
        let micros = stats.micros.load(Ordering::Relaxed);
        let each = micros as f64 / calls.max(1) as f64;
        let rejected = stats.rejected.get();
        let failed = stats.failed.get();
        let value = format!(
            "calls={calls},usec={micros},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
        );
        (format!("cmdstat_{name}"), value)
    };
    stats.called_or_rejected().into_iter().map(line).collect()
}

pub(super) fn error_stats(stats: &Stats) -> Lines {
    let errors = stats.errors().into_iter();
    errors.map(|(code, count)| (format!("errorstat_{code}"), format!("count={count}"))).collect()
}

pub(super) fn latency_stats(stats: &Stats) -> Lines {
    let line = |(name, stats): (&'static str, &CommandStats)| {
        let durations = stats.durations()?;
        let percentiles =
            PERCENTILES.map(|percent| format!("p{percent}={:.3}", durations.percentile(percent) as f64));
        Some((format!("latency_percentiles_usec_{name}"), percentiles.join(",")))
    };
    stats.called().into_iter().filter_map(line).collect()
}

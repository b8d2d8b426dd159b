//! The sections about the whole cluster: replication, cluster, time and keyspace.

use std::collections::BTreeMap;

use rivermark_commands::outcome::DatabaseCount;
use rivermark_commands::{Outcome, Query};
use rivermark_config::RedisMode;
use rivermark_protocol::RedisVersion;
use rivermark_types::{ShardId, versions};

use super::{Lines, lines};
use crate::cluster::handle::ClusterHandle;
use crate::cluster::health::HealthSummary;
use crate::cluster::shards::Shards;
use crate::process::shutdown_signals::ShutdownSignals;

/// Every node accepts writes for every key, which is what clients want to know when they check the role. CLUSTER SHARDS
/// shows the replicas of each shard.
pub(super) fn replication(lifetime: &ShutdownSignals, cluster: &ClusterHandle) -> Lines {
    lines([
        ("role", "master".to_owned()),
        ("connected_slaves", "0".to_owned()),
        ("master_failover_state", "no-failover".to_owned()),
        ("master_replid", lifetime.run_id.clone()),
        ("master_repl_offset", cluster.applied_total().to_string()),
        ("second_repl_offset", "-1".to_owned()),
        ("repl_backlog_active", "0".to_owned()),
    ])
}

/// The cluster's health at the last check, which was at most a few seconds ago. INFO must not wait for unresponsive
/// nodes.
pub(super) fn health(mode: RedisMode, summary: Option<HealthSummary>) -> Lines {
    let mut section = lines([("cluster_enabled", u8::from(mode == RedisMode::Cluster).to_string())]);
    let Some(HealthSummary { name, lasts, findings }) = summary else { return section };
    section.extend(lines([
        ("cluster_health", name.to_owned()),
        ("cluster_health_seconds", lasts.as_secs().to_string()),
        ("cluster_findings", findings.len().to_string()),
    ]));
    section.extend(findings.into_iter().enumerate().map(|(number, finding)| {
        // A line break would end the line of INFO.
        let what = finding.replace(char::is_control, " ");
        (format!("cluster_finding{number}"), what)
    }));
    section
}

/// The shard whose time is furthest ahead of the clocks, if there is one. TIME does not show that.
pub(super) fn time(ahead: &BTreeMap<ShardId, u64>) -> Lines {
    match ahead.iter().max_by_key(|(_, ms)| **ms) {
        Some((shard, ms)) => {
            lines([("time_ahead_ms", ms.to_string()), ("time_ahead_shard", shard.to_string())])
        }
        None => lines([("time_ahead_ms", "0".to_owned())]),
    }
}

/// Counts the keys of all shards. Empty while a shard cannot be reached, because INFO must answer even then.
pub(super) async fn keyspace(shards: &Shards, version: RedisVersion, cluster_version: u32) -> Lines {
    let Ok(Outcome::KeyspaceCounts(counts)) = shards.query(Query::KeyspaceCounts).await else {
        return Vec::new();
    };
    // Nodes of the previous release do not know the query, and no field expires until they are gone.
    let has_fields =
        version.has_newer_fields() && cluster_version >= versions::FIELD_DEADLINES && !counts.is_empty();
    let hashes = if has_fields {
        shards.query(Query::ExpiringHashCounts).await
    } else {
        Ok(Outcome::KeyspaceCounts(Vec::new()))
    };
    let Ok(Outcome::KeyspaceCounts(hashes)) = hashes else { return Vec::new() };
    let line = |count: DatabaseCount| {
        let expiring = hashes.iter().find(|it| it.database == count.database).map_or(0, |it| it.keys);
        let newer = if version.has_newer_fields() { format!(",subexpiry={expiring}") } else { String::new() };
        let value = format!("keys={},expires={},avg_ttl=0{newer}", count.keys, count.expiring);
        (format!("db{}", count.database), value)
    };
    counts.into_iter().map(line).collect()
}

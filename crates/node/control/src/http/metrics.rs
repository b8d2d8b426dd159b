//! The text of `/metrics`. `series` lists every series, and `exposition` writes the text.
//!
//! Commands never wait for this code. It reads counters and tables that are kept elsewhere.

mod exposition;
mod names;
mod queues;
pub(crate) mod series;
mod sharing;
mod streams;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use rivermark_inspect::status::{Health, active_shards};
use rivermark_raft::RaftRole;
use rivermark_raft_log::SyncTimes;
use rivermark_server::clients::access::Reason;
use rivermark_server::cluster::handle::{ClusterHandle, position};
use rivermark_server::process::version::VERSION;
use rivermark_server::telemetry::Telemetry;
use rivermark_server::telemetry::refusals::Cause;
use rivermark_server::telemetry::stats::Stats;
use rivermark_shards::{Counters, RefusalCause};
use rivermark_types::{ShardId, UnixMillis};

use self::exposition::{Exposition, timestamp};
use self::names::ShownNames;
use super::reader::Reader;
use crate::health::archive;
use crate::health::history::HealthHistory;
use crate::health::standby::local_progress;
use crate::health::status::role_name;
use crate::node::Node;

pub(super) async fn render(node: &Node, reader: &Reader) -> String {
    let shown = ShownNames::new(&node.config, reader);
    let led = node.cluster.raft.statuses().into_iter().filter(|replica| replica.role == RaftRole::Leader);
    let tables = node.scanner.tables();
    let led = led.map(|replica| replica.shard).collect();
    let letters = streams::dead_letters(node, &tables, &led).await;
    let mut out = Exposition::default();
    process(node, &mut out);
    commands(&node.telemetry.stats, &mut out);
    cluster(&node.cluster, &node.health_monitor.health, &mut out);
    disk(&node.cluster, &mut out);
    out.add("rivermark_colocated_commands_total", &[], node.telemetry.colocation.commands());
    path(node.shards.clients.counters(), &mut out);
    for cause in RefusalCause::ALL {
        let total = node.shards.clients.counters().refused_scripts.total(cause);
        out.add("rivermark_refused_scripts_total", &[("limit", cause.name())], total);
    }
    resources(node, &mut out);
    storage(node, &mut out);
    redeliveries(node, &mut out);
    sharing::add(node, &led, &shown, &mut out);
    let mut rows = streams::add(&tables, &led, &letters, &shown, node.config.metrics_rows_max, &mut out);
    queues::add(node, &led, &shown, &mut rows, &mut out);
    out.add("rivermark_metrics_rows_left_out", &[], rows.left_out);
    out.render()
}

/// Every shard has a sample from the start, so that `increase` sees its first redelivery.
fn redeliveries(node: &Node, out: &mut Exposition) {
    let Counters { redeliveries, dead_letters, .. } = &**node.shards.clients.counters();
    for (name, counts) in
        [("rivermark_redeliveries_total", redeliveries), ("rivermark_dead_letters_total", dead_letters)]
    {
        let counts = counts.lock().clone();
        for shard in node.cluster.topology().stream_shards() {
            out.add(name, &[("shard", &shard.id.to_string())], counts.get(&shard.id).unwrap_or(&0));
        }
    }
}

/// Resources that can run out.
fn resources(node: &Node, out: &mut Exposition) {
    if let Some(memory) = rivermark_server::process::usage::real_memory() {
        out.add("rivermark_memory_limit_bytes", &[], memory.limit_bytes);
    }
    out.add("rivermark_stored_bytes", &[], node.memory.stored_bytes());
    out.add("rivermark_maxmemory_bytes", &[], node.config.maxmemory.get());
    if let Ok(disk) = rustix::fs::statvfs(&node.config.data_dir)
        && disk.f_blocks > 0
    {
        out.add("rivermark_data_dir_free_bytes", &[], disk.f_bavail.saturating_mul(disk.f_frsize));
        out.add("rivermark_data_dir_size_bytes", &[], disk.f_blocks.saturating_mul(disk.f_frsize));
    }
    if let Some(expiry) = node.certificates.as_ref().and_then(|tls| tls.expiry()) {
        out.add("rivermark_tls_certificate_expiry_timestamp_seconds", &[], expiry);
    }
}

/// Where entries lie, and how much room is left for them.
fn storage(node: &Node, out: &mut Exposition) {
    let history = node.cluster.raft.history_stats();
    let disk = node.disk.storage();
    for (name, value) in [
        ("rivermark_history_memory_max_bytes", history.memory_max),
        ("rivermark_history_fresh_bytes", history.fresh_bytes),
        ("rivermark_history_cached_bytes", history.cached_bytes),
        ("rivermark_history_cold_bytes", history.cold_bytes),
        ("rivermark_history_file_bytes", history.file_bytes),
        ("rivermark_history_files", history.files),
        ("rivermark_history_garbage_bytes", history.garbage_bytes),
        ("rivermark_history_cache_hits_total", history.cache_hits),
        ("rivermark_history_cache_misses_total", history.cache_misses),
        ("rivermark_history_unforeseen_reads_total", history.unforeseen_reads),
        ("rivermark_history_written_bytes_total", history.written_bytes),
        ("rivermark_history_collected_bytes_total", history.collected_bytes),
        ("rivermark_history_fetched_bytes_total", history.fetched_bytes),
        ("rivermark_disk_used_bytes", disk.disk_used_bytes),
        ("rivermark_disk_reserve_bytes", disk.disk_reserve_bytes),
        ("rivermark_disk_reclaimable_bytes", disk.disk_reclaimable_bytes),
        ("rivermark_disk_pinned_bytes", disk.disk_pinned_bytes),
        ("rivermark_next_snapshot_bytes", disk.next_snapshot_bytes),
        ("rivermark_disk_short", disk.is_disk_short.into()),
    ] {
        out.add(name, &[], value);
    }
    out.add("rivermark_history_apply_wait_seconds_total", &[], history.apply_wait_us as f64 / 1e6);
    if let Some(limit) = disk.disk_limit_bytes {
        out.add("rivermark_disk_limit_bytes", &[], limit);
    }
    if let Some(seconds) = disk.disk_full_in_seconds {
        out.add("rivermark_disk_full_in_seconds", &[], seconds);
    }
}

fn process(node: &Node, out: &mut Exposition) {
    let Telemetry { stats, refusals, .. } = &*node.telemetry;
    out.add("rivermark_build_info", &[("version", VERSION)], 1);
    out.add("rivermark_uptime_seconds", &[], node.lifetime.started.elapsed().as_secs_f64());
    out.add("rivermark_resident_memory_bytes", &[], rivermark_server::process::usage::resident_bytes());
    out.add("rivermark_retained_memory_bytes", &[], node.memory.retained_bytes());
    out.add("rivermark_connections", &[], node.clients.count());
    out.add("rivermark_connections_blocked", &[], node.clients.blocked());
    out.add("rivermark_client_output_buffer_bytes", &[], node.clients.reply_budget.held_bytes());
    out.add("rivermark_client_spool_bytes", &[], node.data_path.spools.used_bytes());
    out.add("rivermark_client_spool_disconnections_total", &[], refusals.counted(Cause::SpoolLimit));
    out.add("rivermark_connections_total", &[], node.clients.total());
    for reason in Reason::ALL {
        let refused = node.access.log.count(reason);
        out.add("rivermark_access_denied_total", &[("reason", reason.name())], refused);
    }
    out.add("rivermark_connections_rejected_total", &[], refusals.rejected_connections());
    out.add("rivermark_tls_handshakes_failed_total", &[], stats.failed_handshakes.get());
    out.add("rivermark_client_input_bytes_total", &[], stats.input_bytes.get());
    out.add("rivermark_client_output_bytes_total", &[], stats.output_bytes.get());
}

fn commands(stats: &Stats, out: &mut Exposition) {
    for (name, stats) in stats.called() {
        let command = ("command", name);
        out.add("rivermark_commands_total", &[command], stats.calls.get());
        out.add("rivermark_commands_failed_total", &[command], stats.failed.get());
        let Some(durations) = stats.durations() else { continue };
        let within_us = durations.up_to_powers_of_two();
        let sum_us = stats.micros.load(Relaxed);
        out.add_histogram("rivermark_command_duration_seconds", &[command], &within_us, sum_us);
    }
}

fn cluster(view: &ClusterHandle, history: &HealthHistory, out: &mut Exposition) {
    let topology = view.topology();
    let observation = view.observation();
    out.add("rivermark_topology_epoch", &[], topology.epoch());
    out.add("rivermark_cluster_version", &[], u64::from(topology.version()));
    out.add("rivermark_topology_received_bytes_total", &[], view.raft.topology_received_bytes());
    out.add("rivermark_peers_unreachable", &[], observation.unreachable.len());
    let last_backup = timestamp(topology.last_backup().map(UnixMillis::get));
    out.add("rivermark_backup_last_success_timestamp_seconds", &[], last_backup);
    if let Some(progress) = archive::local_progress(&view.raft) {
        out.add("rivermark_archive_age_seconds", &[], progress.age_ms as f64 / 1000.0);
    }
    standby(view, out);
    health(history, out);
    out.add("rivermark_shards", &[], topology.slot_owners().count());
    out.add("rivermark_migrations", &[], topology.migrations().len());
    for shard in active_shards(&topology) {
        let known = observation.leader_of(shard).is_some();
        out.add("rivermark_shard_leader_known", &[("shard", &shard.id.to_string())], u8::from(known));
    }
    for replica in view.raft.statuses() {
        let number = replica.shard.to_string();
        let shard = ("shard", number.as_str());
        for role in ["leader", "follower", "candidate", "learner", "stopped"] {
            let is = u8::from(role == role_name(replica.role));
            out.add("rivermark_replica_role", &[shard, ("role", role)], is);
        }
        if let Some(failure) = &replica.failure {
            out.add("rivermark_replica_failing", &[shard, ("reason", failure.name())], 1);
        }
        for (name, value) in [
            ("rivermark_replica_term", replica.term.get()),
            ("rivermark_replica_last_log_index", position(replica.last_log)),
            ("rivermark_replica_committed_index", position(replica.committed)),
            ("rivermark_replica_applied_index", position(replica.applied)),
            ("rivermark_replica_snapshot_index", position(replica.snapshot)),
            ("rivermark_replica_log_bytes", replica.log_bytes),
        ] {
            out.add(name, &[shard], value);
        }
        for follower in &replica.followers {
            let peer = follower.node.to_string();
            let labels = [shard, ("peer", peer.as_str())];
            out.add("rivermark_follower_matched_index", &labels, position(follower.matched));
            out.add("rivermark_follower_missing_bytes", &labels, follower.missing_bytes);
        }
        out.add("rivermark_stream_keys", &[shard], replica.keys);
        if let Some(running) = view.raft.replica(replica.shard) {
            out.add("rivermark_shard_time_ahead_seconds", &[shard], running.time_ahead_ms() as f64 / 1000.0);
        }
    }
}

fn standby(view: &ClusterHandle, out: &mut Exposition) {
    let topology = view.topology();
    if topology.standby().is_read_only() {
        out.add("rivermark_standby", &[("source", &topology.standby().source.address)], 1u8);
    }
    let Some(progress) = local_progress(&view.raft) else { return };
    out.add("rivermark_standby_follower_silent_seconds", &[], progress.silent_ms as f64 / 1000.0);
    if let Some(age_ms) = progress.age_ms {
        out.add("rivermark_standby_copy_age_seconds", &[], age_ms as f64 / 1000.0);
    }
}

/// The health at the last check, because a scrape must not wait for unreachable nodes.
fn health(history: &HealthHistory, out: &mut Exposition) {
    let Some((present, _, findings)) = history.latest() else { return };
    for health in Health::ALL {
        out.add("rivermark_cluster_health", &[("health", health.name())], u8::from(health == present));
    }
    let goal = history.goal().unwrap_or_default();
    out.add("rivermark_goal_steps_left", &[], goal.steps_left);
    out.add("rivermark_goal_bytes_left", &[], goal.bytes_left);
    out.add("rivermark_goal_seconds_left", &[], goal.seconds_left);
    out.add("rivermark_goal_blockers", &[], goal.blockers.len());
    let findings = findings.into_iter().map(|finding| finding.kind).collect();
    for (name, all) in
        [("rivermark_cluster_findings", findings), ("rivermark_cluster_hints", history.hints())]
    {
        let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
        for kind in all {
            *kinds.entry(kind).or_default() += 1;
        }
        for (kind, count) in kinds {
            out.add(name, &[("kind", &kind)], count);
        }
    }
}

fn disk(view: &ClusterHandle, out: &mut Exposition) {
    let found = view.raft.scrub_counters();
    out.add("rivermark_scrubs_total", &[], found.passes.load(Relaxed));
    out.add("rivermark_scrubbed_bytes_total", &[], found.bytes.load(Relaxed));
    for (what, count) in [
        ("log", &found.log_damage),
        ("snapshot", &found.snapshot_damage),
        ("identity", &found.identity_damage),
        ("cache", &found.cache_damage),
    ] {
        out.add("rivermark_damage_found_total", &[("file", what)], count.load(Relaxed));
    }
    out.add("rivermark_damage_found_total", &[("file", "history")], view.raft.history_stats().damage_found);
    out.add("rivermark_replicas_rebuilt_total", &[], found.rebuilt.load(Relaxed));
    if let Some(syncs) = view.raft.sync_times() {
        times("rivermark_log_sync_duration_seconds", &[], &syncs, out);
    }
    for replica in view.raft.replicas().iter().filter(|replica| replica.shard() != ShardId::METADATA) {
        let shard = replica.shard().to_string();
        times("rivermark_commit_duration_seconds", &[("shard", &shard)], &replica.commit_times(), out);
    }
}

fn times(name: &str, labels: &[(&str, &str)], times: &SyncTimes, out: &mut Exposition) {
    let within_us = times.buckets.iter().enumerate().scan(0, |seen, (exponent, count)| {
        *seen += count;
        Some((1 << exponent, *seen))
    });
    out.add_histogram(name, labels, &within_us.collect::<Vec<_>>(), times.total_us);
}

fn path(counters: &Counters, out: &mut Exposition) {
    for (name, counted) in [
        ("rivermark_submitted_commands_total", &counters.commands),
        ("rivermark_proposals_total", &counters.proposals),
        ("rivermark_proposal_retries_total", &counters.retries),
        ("rivermark_leader_changes_total", &counters.leader_changes),
        ("rivermark_sessions_total", &counters.sessions),
        ("rivermark_queries_total", &counters.queries),
        ("rivermark_link_connects_total", &counters.link_connects),
        ("rivermark_link_breaks_total", &counters.link_breaks),
        ("rivermark_wakes_total", &counters.wakes),
    ] {
        out.add(name, &[], counted.get());
    }
    for (name, counted) in [
        ("rivermark_key_hits_total", &counters.key_hits),
        ("rivermark_key_misses_total", &counters.key_misses),
        ("rivermark_expired_keys_total", &counters.expired_keys),
    ] {
        out.add(name, &[], counted.total());
    }
    for (name, level) in [
        ("rivermark_submitted_commands_waiting", &counters.queued_commands),
        ("rivermark_submitted_bytes_waiting", &counters.queued_bytes),
        ("rivermark_blocked_readers", &counters.waits),
        ("rivermark_blocked_readers_parked", &counters.waiters),
    ] {
        out.add(name, &[], level.get());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rivermark_protocol::commands::table;

    use super::series::{SERIES, Series};
    use super::*;

    #[test]
    fn durations_are_exported_in_cumulative_buckets() {
        let stats = Stats::default();
        let spec = table::find(b"xadd").expect("a command");
        for (calls, micros) in [(2, 128), (3, 129), (4, 60_000_000)] {
            stats.command(spec, calls, 0, Duration::from_micros(micros));
        }
        let mut out = Exposition::default();
        commands(&stats, &mut out);
        let text = out.render();
        for line in [
            "# TYPE rivermark_command_duration_seconds histogram",
            "rivermark_command_duration_seconds_bucket{command=\"xadd\",le=\"0.000128\"} 2",
            "rivermark_command_duration_seconds_bucket{command=\"xadd\",le=\"0.000256\"} 5",
            "rivermark_command_duration_seconds_bucket{command=\"xadd\",le=\"8.388608\"} 5",
            "rivermark_command_duration_seconds_bucket{command=\"xadd\",le=\"+Inf\"} 9",
            "rivermark_command_duration_seconds_sum{command=\"xadd\"} 240.000643",
            "rivermark_command_duration_seconds_count{command=\"xadd\"} 9",
        ] {
            assert!(text.lines().any(|rendered| rendered == line), "{line} in {text}");
        }
    }

    #[test]
    fn a_sync_beyond_all_bounds_is_in_no_bounded_bucket() {
        let mut syncs = SyncTimes::default();
        let mut out = Exposition::default();
        for us in [127, 129, 60_000_000] {
            syncs.record(Duration::from_micros(us));
        }
        times("rivermark_log_sync_duration_seconds", &[], &syncs, &mut out);
        let text = out.render().replace("rivermark_log_sync_duration_seconds_bucket", "").replace('"', "");
        assert!(text.contains("{le=0.000128} 1\n{le=0.000256} 2\n"), "{text}");
        assert!(text.contains("{le=4.194304} 2\n{le=+Inf} 3\n"), "{text}");
    }

    #[test]
    fn alerts_and_the_dashboard_use_only_series_that_exist() {
        let rules = include_str!("../../../../../deploy/prometheus/rivermark.rules.yml");
        let dashboard = include_str!("../../../../../deploy/compose/grafana/dashboards/rivermark.json");
        let words = [rules, dashboard]
            .into_iter()
            .flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '_'));
        for name in words.filter(|word| word.starts_with("rivermark_") || word.starts_with("redis_")) {
            assert!(SERIES.iter().any(|series| series.name == name.trim_end_matches("_bucket")), "{name}");
        }
    }

    #[test]
    fn every_series_is_exported() {
        let source = concat!(
            include_str!("metrics.rs"),
            include_str!("metrics/streams.rs"),
            include_str!("metrics/queues.rs"),
            include_str!("metrics/sharing.rs")
        );
        for Series { name, .. } in SERIES {
            assert!(source.contains(&format!("\"{name}\"")), "{name} is listed but never exported");
        }
    }
}

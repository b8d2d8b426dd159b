//! The sections about the process: server, clients, memory, persistence, history and cpu.

use std::time::Duration;

use rivermark_config::Config;
use rivermark_shards::ShardHost;
use rivermark_wire::peer::StorageStatus;

use crate::clients::Clients;
use crate::cluster::handle::ClusterHandle;
use crate::execute::info::{Lines, lines};
use crate::node::Node;
use crate::node::saves::Saves;
use crate::process::clock::unix_time;
use crate::process::shutdown_signals::ShutdownSignals;
use crate::process::usage;
use crate::process::version::VERSION;

pub(super) fn server(config: &Config, lifetime: &ShutdownSignals, cluster: &ClusterHandle) -> Lines {
    let uptime = lifetime.started.elapsed().as_secs();
    let (seconds, micros) = unix_time();
    let file = config.file.as_ref().map(|file| file.display().to_string());
    let mut lines = lines([
        ("redis_version", config.redis_version.0.number().to_owned()),
        ("redis_git_sha1", "00000000".to_owned()),
        ("redis_git_dirty", "0".to_owned()),
        ("redis_build_id", "0".to_owned()),
        ("redis_mode", config.redis_mode.name().to_owned()),
        ("rivermark_version", VERSION.to_owned()),
        ("rivermark_cluster_version", cluster.topology().version().to_string()),
        ("os", std::env::consts::OS.to_owned()),
        ("arch_bits", usize::BITS.to_string()),
        ("multiplexing_api", "epoll".to_owned()),
        ("process_id", std::process::id().to_string()),
        ("run_id", lifetime.run_id.clone()),
        ("tcp_port", if config.port != 0 { config.port } else { config.tls_port }.to_string()),
        ("server_time_usec", format!("{seconds}{micros:06}")),
        ("uptime_in_seconds", uptime.to_string()),
        ("uptime_in_days", (uptime / 86_400).to_string()),
        ("executable", std::env::current_exe().unwrap_or_default().display().to_string()),
        ("config_file", file.unwrap_or_default()),
        ("node_id", cluster.id().to_string()),
    ]);
    let listeners = [("tcp", config.resp_listen()), ("tls", config.resp_tls_listen())];
    let listeners = listeners.into_iter().filter_map(|(name, address)| Some((name, address?)));
    lines.extend(listeners.enumerate().map(|(index, (name, address))| {
        let value = format!("name={name},bind={},port={}", address.ip(), address.port());
        (format!("listener{index}"), value)
    }));
    lines
}

pub(super) fn clients(
    config: &Config,
    clients: &Clients,
    cluster: &ClusterHandle,
    host: &ShardHost,
) -> Lines {
    let (keys, group_keys) = host.blocking_keys();
    let all = clients.all();
    let info: Vec<_> = all.iter().map(|client| client.info()).collect();
    let watching = info.iter().filter(|info| info.watched > 0).count();
    let watched: usize = info.iter().map(|info| info.watched).sum();
    let tracking = info.iter().filter(|info| info.tracking.is_some()).count();
    let subscribers = info.iter().filter(|info| info.is_subscriber()).count();
    let monitors = info.iter().filter(|info| info.monitors).count();
    lines([
        ("connected_clients", all.len().to_string()),
        ("cluster_connections", cluster.raft.peers_up().borrow().len().to_string()),
        ("maxclients", config.maxclients.get().to_string()),
        ("blocked_clients", clients.blocked().to_string()),
        ("tracking_clients", tracking.to_string()),
        ("pubsub_clients", subscribers.to_string()),
        ("watching_clients", watching.to_string()),
        ("monitor_clients", monitors.to_string()),
        ("total_watched_keys", watched.to_string()),
        ("total_blocking_keys", keys.to_string()),
        ("total_blocking_keys_on_nokey", group_keys.to_string()),
    ])
}

/// Resident memory is reported as used, because the allocator does not report how much of it is free.
pub(super) fn memory(node: &Node) -> Lines {
    let Node { config, clients, .. } = node;
    let stored = node.memory.stored_bytes();
    let (scripts, script_bytes) = node.scripts.usage();
    let topology = node.cluster.topology();
    let functions: usize = topology.libraries().iter().map(|library| library.functions.len()).sum();
    let resident = usage::resident_bytes();
    let peak = usage::peak_bytes();
    let system = usage::system_bytes();
    let max = config.maxmemory.get();
    lines([
        ("used_memory", resident.to_string()),
        ("used_memory_human", human(resident)),
        ("used_memory_rss", resident.to_string()),
        ("used_memory_rss_human", human(resident)),
        ("used_memory_retained", node.memory.retained_bytes().to_string()),
        ("used_memory_peak", peak.to_string()),
        ("used_memory_peak_human", human(peak)),
        ("used_memory_peak_perc", format!("{:.2}%", 100.0 * resident as f64 / peak.max(1) as f64)),
        ("used_memory_dataset", stored.to_string()),
        ("total_system_memory", system.to_string()),
        ("total_system_memory_human", human(system)),
        ("used_memory_scripts_eval", script_bytes.to_string()),
        ("number_of_cached_scripts", scripts.to_string()),
        ("number_of_functions", functions.to_string()),
        ("number_of_libraries", topology.libraries().len().to_string()),
        ("maxmemory", max.to_string()),
        ("maxmemory_human", human(max)),
        ("maxmemory_policy", "noeviction".to_owned()),
        ("mem_clients_normal", clients.memory_bytes().to_string()),
        ("mem_clients_output", clients.reply_budget.held_bytes().to_string()),
        ("mem_allocator", "mimalloc".to_owned()),
    ])
}

/// Snapshots are shown as what Redis calls RDB, and the log as what it calls AOF.
pub(super) fn persistence(cluster: &ClusterHandle, saves: &Saves) -> Lines {
    let saves = saves.status();
    let statuses = cluster.raft.statuses();
    let uncovered: u64 = cluster.raft.replicas().iter().map(|replica| replica.changes_since_snapshot()).sum();
    let log_bytes: u64 = statuses.iter().map(|replica| replica.log_bytes).sum();
    let seconds = |time: Option<Duration>| time.map_or(-1, |time| time.as_secs().cast_signed()).to_string();
    let loading = !cluster.raft.has_caught_up();
    let flag = |is: bool| u8::from(is).to_string();
    let status = if saves.last_failed { "err" } else { "ok" };
    // A failed write or sync of the log stops the node, so a node that responds has had none.
    lines([
        ("loading", flag(loading)),
        ("async_loading", "0".to_owned()),
        ("rdb_changes_since_last_save", uncovered.to_string()),
        ("rdb_bgsave_in_progress", flag(saves.running_for.is_some())),
        ("rdb_last_save_time", saves.last_unix_s.to_string()),
        ("rdb_last_bgsave_status", status.to_owned()),
        ("rdb_last_bgsave_time_sec", seconds(saves.last_took)),
        ("rdb_current_bgsave_time_sec", seconds(saves.running_for)),
        ("aof_enabled", "1".to_owned()),
        ("aof_rewrite_in_progress", "0".to_owned()),
        ("aof_rewrite_scheduled", "0".to_owned()),
        ("aof_last_bgrewrite_status", status.to_owned()),
        ("aof_last_write_status", "ok".to_owned()),
        ("aof_current_size", log_bytes.to_string()),
    ])
}

/// Where entries lie, and how much room is left for them. -1 stands for no value, as in Redis.
pub(super) fn history(config: &Config, cluster: &ClusterHandle, storage: &StorageStatus) -> Lines {
    let stats = cluster.raft.history_stats();
    let optional = |value: Option<u64>| value.map_or_else(|| "-1".to_owned(), |value| value.to_string());
    lines([
        ("history_enabled", "1".to_owned()),
        ("history_memory_max", stats.memory_max.to_string()),
        ("history_fresh_bytes", stats.fresh_bytes.to_string()),
        ("history_cached_bytes", stats.cached_bytes.to_string()),
        ("history_cold_bytes", stats.cold_bytes.to_string()),
        ("history_file_bytes", stats.file_bytes.to_string()),
        ("history_files", stats.files.to_string()),
        ("history_garbage_bytes", stats.garbage_bytes.to_string()),
        ("history_cache_hits", stats.cache_hits.to_string()),
        ("history_cache_misses", stats.cache_misses.to_string()),
        ("history_unforeseen_reads", stats.unforeseen_reads.to_string()),
        ("history_apply_wait_usec", stats.apply_wait_us.to_string()),
        ("maxdisk", config.maxdisk.get().to_string()),
        ("disk_used_bytes", storage.disk_used_bytes.to_string()),
        ("disk_limit_bytes", optional(storage.disk_limit_bytes)),
        ("disk_reserve_bytes", storage.disk_reserve_bytes.to_string()),
        ("disk_free_bytes", optional(storage.disk_free_bytes)),
        ("disk_reclaimable_bytes", storage.disk_reclaimable_bytes.to_string()),
        ("disk_pinned_bytes", storage.disk_pinned_bytes.to_string()),
        ("next_snapshot_bytes", storage.next_snapshot_bytes.to_string()),
        ("disk_full_in_seconds", optional(storage.disk_full_in_seconds)),
        ("disk_short", u8::from(storage.is_disk_short).to_string()),
    ])
}

pub(super) fn cpu() -> Lines {
    let (user, system) = usage::cpu_time();
    lines([
        ("used_cpu_sys", format!("{:.6}", system.as_secs_f64())),
        ("used_cpu_user", format!("{:.6}", user.as_secs_f64())),
    ])
}

/// Writes a size as Redis does.
fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    let unit = UNITS.into_iter().find(|(size, _)| bytes >= *size);
    unit.map_or_else(
        || format!("{bytes}B"),
        |(size, unit)| format!("{:.2}{unit}", bytes as f64 / size as f64),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn human_readable_sizes() {
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1 << 20, "1.00M"), (3 << 29, "1.50G")]
        {
            assert_eq!(human(bytes), text);
        }
    }
}

//! Lists every series with its kind and its meaning. `docs/reference/metrics.md` is generated from it.

pub struct Series {
    /// The name includes the unit. Names of series that only rise end with `_total`.
    pub name: &'static str,
    /// The metric type in the text format.
    pub kind: &'static str,
    /// A single line.
    pub help: &'static str,
}

const fn counter(name: &'static str, help: &'static str) -> Series {
    Series { name, kind: "counter", help }
}

const fn gauge(name: &'static str, help: &'static str) -> Series {
    Series { name, kind: "gauge", help }
}

const fn histogram(name: &'static str, help: &'static str) -> Series {
    Series { name, kind: "histogram", help }
}

/// In output order.
pub const SERIES: &[Series] = &[
    gauge("rivermark_build_info", "Always 1; the version is in the label."),
    gauge("rivermark_uptime_seconds", "Seconds since the process started."),
    gauge("rivermark_resident_memory_bytes", "Resident memory of the process, as reported by the kernel."),
    gauge(
        "rivermark_retained_memory_bytes",
        "Overwritten and deleted data that running snapshots and backups keep in memory.",
    ),
    gauge("rivermark_connections", "Open client connections."),
    gauge("rivermark_connections_blocked", "Client connections waiting in a blocking read."),
    counter("rivermark_connections_total", "Client connections accepted."),
    counter(
        "rivermark_connections_rejected_total",
        "Client connections rejected by maxclients or protected mode.",
    ),
    counter("rivermark_access_denied_total", "Commands denied by ACL rules, and failed logins, by reason."),
    counter("rivermark_tls_handshakes_failed_total", "TLS handshakes that failed."),
    counter("rivermark_client_input_bytes_total", "Bytes read from clients."),
    counter("rivermark_client_output_bytes_total", "Bytes written to clients."),
    gauge(
        "rivermark_client_output_buffer_bytes",
        "Replies, messages and MONITOR lines that wait for clients.",
    ),
    gauge(
        "rivermark_client_spool_bytes",
        "Disk space of the requests and replies that are spooled for clients.",
    ),
    counter(
        "rivermark_client_spool_disconnections_total",
        "Clients that were disconnected because their requests or replies could not be spooled.",
    ),
    gauge("rivermark_database_keys", "Keys of a database in the shards that this node leads."),
    gauge("rivermark_database_memory_bytes", "What they take in memory, without the entries of streams."),
    gauge("rivermark_database_disk_bytes", "What they take on the disk of one replica, before compression."),
    gauge("rivermark_user_connections", "Open connections of a user."),
    gauge("rivermark_user_subscriptions", "Subscriptions of a user."),
    counter("rivermark_user_commands_total", "Commands of a user."),
    counter("rivermark_user_written_bytes_total", "Bytes of a user's writes, scripts and messages."),
    counter("rivermark_user_script_seconds_total", "Time for which a user's scripts have run."),
    gauge("rivermark_limit", "A limit of a database or a user."),
    gauge("rivermark_limit_usage_ratio", "How much of that limit is in use."),
    counter("rivermark_commands_total", "Commands answered."),
    counter("rivermark_commands_failed_total", "Commands answered with an error."),
    histogram(
        "rivermark_command_duration_seconds",
        "Time from submission to reply, excluding the time that a read blocks.",
    ),
    gauge("rivermark_topology_epoch", "Version of the cluster topology known to this node."),
    gauge("rivermark_cluster_version", "Version of the cluster, which rises when an upgrade is completed."),
    counter("rivermark_topology_received_bytes_total", "Bytes of topologies received from other nodes."),
    gauge("rivermark_peers_unreachable", "Peers that this node cannot reach."),
    gauge("rivermark_cluster_health", "1 for the cluster's health state at this node's last check."),
    gauge("rivermark_cluster_findings", "Current cluster health problems, by kind."),
    gauge("rivermark_cluster_hints", "Current hints of the cluster's status, by kind."),
    counter(
        "rivermark_refusals_total",
        "Refusals, disconnections and long waits of this node's clients, by cause and user.",
    ),
    gauge(
        "rivermark_goal_steps_left",
        "Joins, moves, migrations and removals until the cluster reaches its goal.",
    ),
    gauge("rivermark_goal_bytes_left", "Bytes to copy until the cluster reaches its goal."),
    gauge("rivermark_goal_seconds_left", "Estimated time until the cluster reaches its goal."),
    gauge("rivermark_goal_blockers", "Causes that hold up steps towards the goal."),
    gauge("rivermark_shards", "Shards that own slots."),
    gauge("rivermark_migrations", "Migrations of slots in flight."),
    counter(
        "rivermark_colocated_commands_total",
        "Commands that worked only because the slots of their keys share a shard.",
    ),
    counter(
        "rivermark_refused_scripts_total",
        "Scripts that met a limit and wrote nothing, while this node led.",
    ),
    gauge("rivermark_replica_role", "1 for the current role of the replica."),
    gauge("rivermark_replica_failing", "1 while something is wrong with the replica, by reason."),
    gauge("rivermark_replica_term", "Highest term the replica has seen."),
    gauge("rivermark_replica_last_log_index", "Index of the replica's last log entry."),
    gauge("rivermark_replica_committed_index", "Index of the last log entry known to be committed."),
    gauge("rivermark_replica_applied_index", "Index of the last applied log entry."),
    gauge("rivermark_replica_snapshot_index", "Index of the last log entry included in a snapshot."),
    gauge("rivermark_replica_log_bytes", "Live log entries on disk, in bytes."),
    gauge(
        "rivermark_follower_matched_index",
        "On leaders: highest log index known to be replicated on a follower.",
    ),
    gauge(
        "rivermark_follower_missing_bytes",
        "On leaders: estimated bytes that a follower has yet to receive.",
    ),
    gauge("rivermark_shard_leader_known", "1 if this node knows a reachable leader of the shard."),
    counter("rivermark_scrubs_total", "Scrubs of all data on disk for damage."),
    counter("rivermark_scrubbed_bytes_total", "Bytes read by scrubs."),
    counter("rivermark_damage_found_total", "Damage found on the disk, by file."),
    counter(
        "rivermark_replicas_rebuilt_total",
        "Damaged replicas that were wiped to be rebuilt from their peers.",
    ),
    counter("rivermark_submitted_commands_total", "Commands that this node's clients sent to shards."),
    gauge("rivermark_submitted_commands_waiting", "Commands sent to shards and not answered yet."),
    gauge("rivermark_submitted_bytes_waiting", "Encoded bytes of the commands not answered yet."),
    counter("rivermark_proposals_total", "Groups of commands sent to leaders, including retries."),
    counter(
        "rivermark_proposal_retries_total",
        "Groups of commands sent again, mostly because a leader changed.",
    ),
    counter("rivermark_leader_changes_total", "Shard leader changes seen by this node."),
    counter("rivermark_sessions_total", "Sessions opened. A session applies each command exactly once."),
    counter("rivermark_queries_total", "Reads sent to leaders, including retries."),
    counter("rivermark_link_connects_total", "Links to other nodes opened."),
    counter("rivermark_link_breaks_total", "Links to other nodes that broke."),
    gauge("rivermark_blocked_readers", "Blocked reads of this node's clients, counted once for each shard."),
    gauge("rivermark_blocked_readers_parked", "Blocked readers waiting at leaders on this node."),
    counter("rivermark_wakes_total", "Blocked readers woken by leaders on this node."),
    gauge("rivermark_shard_time_ahead_seconds", "How far the shard's time is ahead of its replicas' clocks."),
    gauge("rivermark_stream_keys", "Keys of the shard."),
    counter("rivermark_key_hits_total", "Successful key lookups for read commands, by leaders on this node."),
    counter("rivermark_key_misses_total", "Failed key lookups for read commands, by leaders on this node."),
    counter("rivermark_expired_keys_total", "Keys that expired at leaders on this node."),
    gauge("rivermark_memory_limit_bytes", "Memory of the machine, or the container's limit if that is less."),
    gauge("rivermark_stored_bytes", "Bytes stored by this node's replicas, as counted for maxmemory."),
    gauge("rivermark_maxmemory_bytes", "The maxmemory setting; 0 means no limit."),
    gauge("rivermark_data_dir_free_bytes", "Free space on the file system of the data directory."),
    gauge("rivermark_data_dir_size_bytes", "Size of the file system of the data directory."),
    gauge(
        "rivermark_history_memory_max_bytes",
        "Memory for entries: history-memory or its default, or less while memory is low.",
    ),
    gauge("rivermark_history_fresh_bytes", "Entries in memory that are not in history files yet."),
    gauge("rivermark_history_cached_bytes", "Entries in the cache of history files."),
    gauge("rivermark_history_cold_bytes", "Live entries in history files, uncompressed."),
    gauge("rivermark_history_file_bytes", "Size of the history files."),
    gauge("rivermark_history_files", "Number of history files."),
    gauge("rivermark_history_garbage_bytes", "Removed entries whose disk space is not collected yet."),
    counter("rivermark_history_cache_hits_total", "Blocks that were found in the cache."),
    counter("rivermark_history_cache_misses_total", "Blocks that were read from history files."),
    counter(
        "rivermark_history_unforeseen_reads_total",
        "Reads of the disk in the middle of a command, which hold up its shard.",
    ),
    counter(
        "rivermark_history_apply_wait_seconds_total",
        "Time for which commands waited for entries to be read or written out.",
    ),
    counter("rivermark_history_written_bytes_total", "Bytes written to history files."),
    counter(
        "rivermark_history_collected_bytes_total",
        "Bytes of history files that garbage collection has freed.",
    ),
    counter(
        "rivermark_history_fetched_bytes_total",
        "Bytes of history fetched from other nodes, to fill or repair replicas.",
    ),
    gauge(
        "rivermark_disk_used_bytes",
        "Size of the data directory, plus the entries that are about to be written to it.",
    ),
    gauge(
        "rivermark_disk_limit_bytes",
        "How large the data directory may become: maxdisk, or what its file system leaves.",
    ),
    gauge("rivermark_disk_reserve_bytes", "Writes are refused while less than this is left of the limit."),
    gauge(
        "rivermark_disk_reclaimable_bytes",
        "Used space that the node frees by itself when it is short of space.",
    ),
    gauge(
        "rivermark_disk_pinned_bytes",
        "Deleted data that a backup, an archiver, a follower or a transfer still reads. It is freed when space is short.",
    ),
    gauge(
        "rivermark_next_snapshot_bytes",
        "Predicted size of the largest snapshot that the node would take now.",
    ),
    gauge(
        "rivermark_disk_full_in_seconds",
        "Time until the reserve is reached at the rate of the last hour; missing unless the data grows.",
    ),
    gauge("rivermark_disk_short", "1 while this node refuses writes for lack of disk space."),
    histogram("rivermark_log_sync_duration_seconds", "Duration of each log sync."),
    histogram(
        "rivermark_commit_duration_seconds",
        "On leaders: time from the proposal of a batch until it is applied.",
    ),
    gauge(
        "rivermark_backup_last_success_timestamp_seconds",
        "When the latest complete backup began; 0 if there is none.",
    ),
    gauge(
        "rivermark_archive_age_seconds",
        "The age of the last point in the archive; absent without an archive.",
    ),
    gauge("rivermark_standby", "1 on a standby, with the address of its source."),
    gauge(
        "rivermark_standby_copy_age_seconds",
        "The age of a standby's copy; absent while it is incomplete.",
    ),
    gauge(
        "rivermark_standby_follower_silent_seconds",
        "How long ago the follower of a standby has reported.",
    ),
    gauge("rivermark_tls_certificate_expiry_timestamp_seconds", "When this node's certificate expires."),
    gauge("rivermark_groups", "Consumer groups in each state."),
    gauge("rivermark_undelivered_entries", "Entries that groups have not read yet."),
    gauge("rivermark_pending_entries", "Entries that were delivered and not acked."),
    gauge("rivermark_failed_entries", "Pending entries that were delivered 5 times or more, or given up."),
    gauge(
        "rivermark_lost_entries",
        "Entries that were removed before a group finished them, summed over existing groups.",
    ),
    gauge(
        "rivermark_invalid_time_entries",
        "Entries that XRANGEBYSCORE skips because their field is not a time or a number.",
    ),
    gauge(
        "rivermark_oldest_undelivered_timestamp_seconds",
        "When the oldest undelivered entry was added; 0 if there is none.",
    ),
    gauge(
        "rivermark_oldest_pending_timestamp_seconds",
        "When the longest idle pending entry was last delivered; 0 if there is none.",
    ),
    counter("rivermark_redeliveries_total", "Deliveries beyond an entry's first, while this node led."),
    counter("rivermark_dead_letters_total", "Entries that became dead letters, while this node led."),
    gauge(
        "rivermark_retention_lost_entries",
        "Unfinished entries that retention removed, summed over existing streams.",
    ),
    gauge("rivermark_delayed_entries", "Delayed entries that are not due yet."),
    gauge("rivermark_dead_lettering_groups", "Groups with a new dead letter in the last 10 minutes."),
    gauge(
        "rivermark_groups_at_maxqueued",
        "Groups that have stopped reading because MAXQUEUED entries are queued.",
    ),
    gauge("rivermark_policy_mismatches", "Groups whose order or filter does not fit their stream, by cause."),
    gauge("rivermark_stored_dead_letters", "Dead letters that the shard's groups have now."),
    gauge(
        "rivermark_oldest_dead_letter_timestamp_seconds",
        "When the oldest stored dead letter was added; 0 if there is none.",
    ),
    gauge("redis_stream_length", "Entries in the stream."),
    gauge("redis_stream_groups", "Consumer groups of the stream."),
    counter("redis_stream_entries_added_total", "Entries that were ever added to the stream."),
    gauge("redis_stream_last_generated_id", "Millisecond part of the stream's last id."),
    gauge("rivermark_stream_bytes", "Size of the stream on each replica, in memory or on disk."),
    gauge("rivermark_stream_delayed_entries", "Delayed entries of the stream that are not due yet."),
    counter(
        "rivermark_stream_lost_entries_total",
        "Unfinished entries that retention removed from the stream.",
    ),
    gauge(
        "rivermark_stream_invalid_time_entries",
        "Entries of the stream that XRANGEBYSCORE skips as invalid.",
    ),
    gauge("redis_stream_group_lag", "Entries that the group has not read yet."),
    gauge("redis_stream_group_messages_pending", "Entries that the group has read and not acked."),
    gauge("redis_stream_group_consumers", "Consumers of the group."),
    gauge("redis_stream_group_last_delivered_id", "Millisecond part of the last id delivered to the group."),
    gauge(
        "rivermark_group_failed_entries",
        "Pending entries of the group that were delivered 5 times or more, or given up.",
    ),
    counter(
        "rivermark_group_lost_entries_total",
        "Entries that were removed before the group finished them.",
    ),
    counter(
        "rivermark_group_delivered_entries_total",
        "Entries that the group has delivered, without redeliveries.",
    ),
    counter("rivermark_group_acked_entries_total", "Entries that the group has acked."),
    counter(
        "rivermark_group_offered_entries_total",
        "Entries offered to the group: finished, open, dead-lettered, discarded, lost or filtered.",
    ),
    counter(
        "rivermark_group_finished_entries_total",
        "Entries that the group's account has as acknowledged, including reads with NOACK.",
    ),
    counter(
        "rivermark_group_discarded_entries_total",
        "Entries that a command removed from the group on purpose.",
    ),
    gauge(
        "rivermark_group_trimmed_pending_entries",
        "Pending entries of the group that trimming has removed.",
    ),
    counter("rivermark_group_filtered_entries_total", "Entries that the group's FILTER has not matched."),
    gauge(
        "rivermark_group_queued_entries",
        "Pending entries that wait for an earlier one with the same ORDERFIELD.",
    ),
    counter("rivermark_group_dead_letters_total", "Entries of the group that became dead letters."),
    gauge("rivermark_group_stored_dead_letters", "Dead letters that the group has now."),
    gauge(
        "rivermark_group_oldest_dead_letter_timestamp_seconds",
        "When the group's oldest stored dead letter was added; 0 if there is none.",
    ),
    gauge(
        "rivermark_group_oldest_undelivered_timestamp_seconds",
        "When the group's oldest undelivered entry was added; 0 if there is none.",
    ),
    gauge(
        "rivermark_group_oldest_pending_timestamp_seconds",
        "When the group's longest idle pending entry was last delivered; 0 if there is none.",
    ),
    gauge("rivermark_list_items", "Items in all lists of the shard."),
    counter("rivermark_list_items_added_total", "Items that were pushed to or inserted into lists."),
    counter("rivermark_list_items_removed_total", "Items that were popped, removed or trimmed from lists."),
    gauge(
        "rivermark_queues",
        "Lists and sorted sets that clients pop from or wait for, declared queues, and long lists.",
    ),
    gauge("rivermark_queued_items", "Items in those keys."),
    gauge("rivermark_queue_states", "Queues that are stalled, behind or paused."),
    gauge("rivermark_jobs", "Waiting, active, delayed and failed jobs of the queues that expect workers."),
    gauge(
        "rivermark_longest_job_wait_seconds",
        "Estimated wait of the oldest job in a queue that is not paused.",
    ),
    gauge("rivermark_queue_waiters", "Clients that are blocked in a pop, once for each of their lists."),
    gauge(
        "rivermark_oldest_queue_stall_timestamp_seconds",
        "Since when a list that was popped before has grown without a removal; 0 if there is none.",
    ),
    gauge("rivermark_queue_length", "Items in the list."),
    gauge("rivermark_queue_jobs", "Waiting, active, delayed and failed jobs of the queue."),
    gauge("rivermark_queue_wait_seconds", "Estimated wait of the queue's oldest job."),
    gauge("rivermark_queue_problem", "1 while the queue is stalled or behind; absent otherwise."),
    gauge("rivermark_queue_added_per_second", "Items added to the list, over the last minute."),
    gauge("rivermark_queue_removed_per_second", "Items removed from the list, over the last minute."),
    gauge("rivermark_queue_waiting_clients", "Clients that are blocked in a pop on the list."),
    gauge(
        "rivermark_queue_stall_timestamp_seconds",
        "Since when the list has grown without a removal, if it was popped before; otherwise 0.",
    ),
    gauge(
        "rivermark_metrics_rows_left_out",
        "Streams, groups and lists that match metrics-streams, but exceed the limits.",
    ),
];

//! The configuration of the consensus engine.

use openraft::{Config, SnapshotPolicy};
use rivermark_types::ShardId;

use crate::timing::Timing;

/// The most log entries in one append request. The log limits how many bytes are read for it.
const APPEND_ENTRIES_MAX: u64 = 256;

/// Settings that are missing here have suitable defaults.
pub(crate) fn engine_config(shard: ShardId, timing: &Timing) -> Config {
    let config = Config {
        cluster_name: format!("shard {shard}"),
        // The proposer triggers heartbeats, so that those of all shards are sent together. The engine only uses the interval for
        // how often it checks its clock, which is about five times per interval, and for how long it waits for an answer.
        enable_heartbeat: false,
        heartbeat_interval: timing.election_min_ms - 1,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        enable_pre_vote: Some(true),
        // A leader that restarts must be elected again, because its machine may be behind.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        max_payload_entries: APPEND_ENTRIES_MAX,
        // The snapshot scheduler triggers snapshots and purges, based on bytes.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 60_000,
        backoff: Some("20ms 50ms 100ms ...500ms".to_owned()),
        // This only affects statistics that are never read.
        log_stage_capacity: Some(1),
        ..Config::default()
    };
    config.validate().expect("the node's options were checked")
}

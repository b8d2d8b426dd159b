//! Configures and starts the consensus engine, which restores the machine and replays the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::{Config, SnapshotPolicy, WatchSender};
use rivermark_commands::MachineKind;
use rivermark_raft_log::RaftLog;
use rivermark_store::SnapshotStore;
use rivermark_tasks::{Ticker, offload};
use rivermark_tiering::{HistoryContext, MachineCell, ReplicaHistory};
use rivermark_types::{NodeId, ShardId};
use tokio_util::sync::CancellationToken;

use crate::clocks::Clocks;
use crate::codec;
use crate::error::{FatalError, ReplicaError};
use crate::replica::apply::{Applier, Observers, Raft};
use crate::replica::data::find_damage;
use crate::replica::network::ReplicaNetwork;
use crate::replica::propose::linger::NodeLoad;
use crate::timing::Timing;

#[cfg(test)]
mod tests;

/// The most log entries in one append request. The log limits how many bytes are read for it.
const APPEND_ENTRIES_MAX: u64 = 256;

/// The node's resources that each of its replicas uses.
#[derive(Clone)]
pub(crate) struct ReplicaContext {
    pub(crate) node: NodeId,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) timing: Timing,
    pub(crate) ticker: Ticker,
    pub(crate) load: Arc<NodeLoad>,
    pub(crate) log: RaftLog,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) history: HistoryContext,
    pub(crate) snapshot_log_bytes: u64,
    /// The machine of the metadata shard.
    pub(crate) metadata: MachineKind,
    /// The machine of every other shard.
    pub(crate) streams: MachineKind,
    pub(crate) observers: Observers,
    pub(crate) network: ReplicaNetwork,
    pub(crate) on_fatal: Arc<dyn Fn(FatalError) + Send + Sync>,
}

/// A running engine, and what it applies to.
pub(crate) struct Engine {
    pub(crate) raft: Raft,
    pub(crate) cell: Arc<MachineCell>,
    pub(crate) history: Arc<ReplicaHistory>,
    pub(crate) stopping: CancellationToken,
}

impl Engine {
    pub(crate) async fn start(
        context: &ReplicaContext,
        network: &ReplicaNetwork,
    ) -> Result<Self, ReplicaError> {
        let shard = network.shard;
        let log = context.log.shard(network.shard);
        let kind = if shard == ShardId::METADATA { context.metadata } else { context.streams };
        let config = Arc::new(engine_config(shard, &context.timing));
        let log_end = network.log_end.clone();
        let on_append = move |index| _ = log_end.send_if_different(index);
        let mut storage = codec::storage(log.clone()).on_append(on_append);
        let fatal = loop {
            let cell = Arc::new(MachineCell::new(kind));
            let stopping = CancellationToken::new();
            let history = ReplicaHistory::start(
                Arc::clone(&cell),
                context.history.clone(),
                Box::new(network.clone()),
                stopping.clone(),
            );
            let snapshots = context.snapshots.clone();
            let observers = context.observers.clone();
            let machine = Applier::new(
                shard,
                Arc::clone(&cell),
                Arc::clone(&history),
                snapshots,
                context.log.clone(),
                observers,
                network.urgent_commit.clone(),
            );
            let fatal = match Raft::new(
                network.replica,
                Arc::clone(&config),
                network.clone(),
                storage.clone(),
                machine,
            )
            .await
            {
                Ok(raft) => {
                    history.is_starting.store(false, Ordering::Relaxed);
                    return Ok(Self { raft, cell, history, stopping });
                }
                Err(fatal) => fatal,
            };
            stopping.cancel();
            history.stop().await;
            if !history.is_awaiting() {
                break fatal;
            }
            // The log needs a damaged blob, and its peers may be starting too, and need one from here. Or it needs the slot image of
            // a replica that has yet to start or catch up.
            storage = storage.without_replay();
        };
        let snapshots = context.snapshots.clone();
        Err(match offload(move || find_damage(&log, &snapshots)).await {
            Ok(Some(what)) => ReplicaError::Corrupt(what),
            Ok(None) | Err(_) => ReplicaError::Failed(fatal.to_string()),
        })
    }
}

/// Returns the engine's configuration. Settings that are missing here have suitable defaults.
fn engine_config(shard: ShardId, timing: &Timing) -> Config {
    let config = Config {
        cluster_name: format!("shard {shard}"),
        // The proposer triggers heartbeats, so that those of all shards are sent together. The engine only uses the interval for
        // how long it waits for an answer.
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
        // Once this is full, the engine neither stores log entries nor votes, although a replica that is stalled can still do both.
        // The backlog is limited by its size instead, see `Replica::is_backlogged`.
        state_machine_channel_size: Some(1 << 20),
        // This only affects statistics that are never read.
        log_stage_capacity: Some(1),
        ..Config::default()
    };
    config.validate().expect("the node's options were checked")
}

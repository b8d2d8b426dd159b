//! Propagates the cluster's settings, its version and the slot assignment to the shards that this node leads.
//!
//! CONFIG SET changes the cluster's metadata first, and then updates every shard. If it is interrupted in between, or a
//! shard is unreachable, the shard's leader detects the difference here and reconciles it.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::{Bound, Settings};
use rivermark_raft::Replica;
use rivermark_stream::Machine;
use rivermark_types::{ShardId, Slot, versions};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterHandle;
use crate::cluster::policies;
use crate::cluster::shards::Shards;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a shard does not know its slots yet, as in a new cluster.
const INITIAL_RECONCILE_INTERVAL: Duration = Duration::from_millis(20);

/// The settings of the cluster that affect how a shard applies commands.
pub fn shard_settings(topology: &Topology) -> Settings {
    Settings {
        block_entries_max: topology.settings().stream_node_max_entries(),
        block_bytes_max: topology.settings().stream_node_max_bytes(),
        idempotent_s: topology.settings().stream_idmp_duration_s(),
        idempotent_pairs_max: topology.settings().stream_idmp_maxsize(),
    }
}

/// Reconciles the settings until the node stops.
pub async fn follow(cluster: Arc<ClusterHandle>, shards: Arc<Shards>, stopping: CancellationToken) {
    // A proposal that is in flight when the replicas stop would wait for a leader, and delay the node's shutdown.
    stopping.run_until_cancelled(reconcile_forever(&cluster, &shards)).await;
}

async fn reconcile_forever(cluster: &ClusterHandle, shards: &Shards) {
    let mut rounds = cluster.raft.ticks(RECONCILE_INTERVAL);
    loop {
        if is_initializing(cluster, shards) {
            sleep(INITIAL_RECONCILE_INTERVAL).await;
        } else {
            rounds.tick().await;
        }
        // The topology may be stale until then, and old settings must not be restored.
        if !cluster.raft.has_caught_up() {
            continue;
        }
        for replica in shards.host.led_replicas() {
            // Read for each shard: a CONFIG SET during the proposals to the previous one must not be undone.
            let topology = cluster.topology();
            let wanted = shard_settings(&topology);
            let shard = replica.shard();
            // A proposal could outlast such a shard, and would hold up the others until it times out.
            if topology.shard(shard).is_some_and(|shard| shard.is_retired())
                || topology.is_shard_removed(shard)
            {
                continue;
            }
            let version = topology.version();
            let slots = (version >= versions::BOUNDS).then(|| slots_of(&topology, shard));
            let missing = replica.with_machine(|machine: &Machine| {
                // After its first migration, only migrations change the slots of a shard.
                let slots =
                    slots.filter(|slots| machine.slot_epoch() == 0 && *slots != machine.bounds().slots);
                let settings = (machine.settings() != wanted).then_some(Command::Configure(wanted));
                let is_behind = version >= versions::MACHINE_VERSION && machine.version() < version;
                [
                    is_behind.then_some(Command::Version(version)),
                    settings,
                    policies::cluster_info_for(machine, &topology),
                    slots.map(|slots| Command::Bound(Bound::Slots(slots))),
                ]
            });
            for command in missing.into_iter().flatten() {
                // Every migration changes the cluster's info, which lists all slot ranges, in every shard.
                if !matches!(command, Command::ClusterInfo(_)) {
                    tracing::info!(%shard, wanted = ?command, "applying cluster settings to shard");
                }
                if let Err(error) = shards.clients.propose(shard, command).await {
                    tracing::warn!(%shard, %error, "could not apply cluster settings to shard; will retry");
                }
            }
            policies::reconcile_suspensions(shards, &replica, &topology).await;
        }
    }
}

fn is_initializing(cluster: &ClusterHandle, shards: &Shards) -> bool {
    let topology = cluster.topology();
    let lacks_slots = |replica: &Arc<Replica>| {
        topology.slot_epoch(replica.shard()) == 0
            && topology.shard(replica.shard()).is_some_and(|shard| !shard.slots.is_empty())
            && replica.with_machine(|machine: &Machine| machine.bounds().slots.is_empty())
    };
    !cluster.raft.has_caught_up()
        || topology.slot_owners().any(|shard| !shard.is_bootstrapped)
        || (shards.version() >= versions::BOUNDS && cluster.raft.replicas().iter().any(lacks_slots))
}

fn slots_of(topology: &Topology, shard: ShardId) -> Vec<(Slot, Slot)> {
    let ranges = topology.shard(shard).into_iter().flat_map(|shard| shard.slots.as_slice());
    ranges.map(|range| (range.first(), range.last())).collect()
}

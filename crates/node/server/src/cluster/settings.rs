//! Brings the cluster's settings and version, and their slots, to the shards that this node leads.
//!
//! CONFIG SET changes the cluster's metadata first, and then tells every shard. If it is interrupted in
//! between, or a shard cannot be reached, the leader of the shard finds the difference here and removes it.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_commands::Command;
use rivermark_commands::command::{Bound, Settings};
use rivermark_stream::Machine;
use rivermark_types::{ShardId, Slot, versions};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterView;
use crate::cluster::shards::Shards;

const COMPARED_EVERY: Duration = Duration::from_secs(1);
/// While a shard has yet to learn its slots, as in a new cluster.
const COMPARED_AT_FIRST_EVERY: Duration = Duration::from_millis(20);

/// The settings of the cluster that affect how a shard applies commands.
pub fn shard_settings(topology: &Topology) -> Settings {
    Settings {
        block_entries_max: topology.settings().stream_node_max_entries(),
        block_bytes_max: topology.settings().stream_node_max_bytes(),
        idempotent_s: topology.settings().stream_idmp_duration_s(),
        idempotent_pairs_max: topology.settings().stream_idmp_maxsize(),
    }
}

/// Compares the settings until the node stops.
pub async fn follow(cluster: Arc<ClusterView>, shards: Arc<Shards>, stopping: CancellationToken) {
    // A proposal that is under way when the replicas stop would wait for a leader, and the node with it.
    stopping.run_until_cancelled(keep_comparing(&cluster, &shards)).await;
}

async fn keep_comparing(cluster: &ClusterView, shards: &Shards) {
    let mut rounds = cluster.raft.ticks(COMPARED_EVERY);
    loop {
        if is_new(cluster, shards) {
            sleep(COMPARED_AT_FIRST_EVERY).await;
        } else {
            rounds.tick().await;
        }
        // The topology may be outdated until then, and old settings must not come back.
        if !cluster.raft.has_caught_up() {
            continue;
        }
        let topology = cluster.topology();
        let wanted = shard_settings(&topology);
        for replica in shards.host.led() {
            let shard = replica.shard();
            let version = topology.version();
            let slots = (version >= versions::BOUNDS).then(|| slots_of(&topology, shard));
            let missing = replica.with_machine(|machine: &Machine| {
                let slots = slots.filter(|slots| *slots != machine.bounds().slots);
                let settings = (machine.settings() != wanted).then_some(Command::Configure(wanted));
                let is_behind = version >= versions::MACHINE_VERSION && machine.version() < version;
                [
                    is_behind.then_some(Command::Version(version)),
                    settings,
                    slots.map(|slots| Command::Bound(Bound::Slots(slots))),
                ]
            });
            for command in missing.into_iter().flatten() {
                tracing::info!(%shard, wanted = ?command, "the shard gets the cluster's settings");
                if let Err(error) = shards.clients.propose(shard, command).await {
                    tracing::warn!(%shard, %error, "the settings did not reach the shard");
                }
            }
        }
    }
}

fn is_new(cluster: &ClusterView, shards: &Shards) -> bool {
    let lacks_slots = |machine: &Machine| machine.bounds().slots.is_empty();
    !cluster.raft.has_caught_up()
        || cluster.topology().stream_shards().any(|shard| !shard.is_founded)
        || (shards.version() >= versions::BOUNDS
            && cluster.raft.replicas().iter().any(|replica| replica.with_machine(lacks_slots)))
}

fn slots_of(topology: &Topology, shard: ShardId) -> Vec<(Slot, Slot)> {
    let ranges = topology.shard(shard).into_iter().flat_map(|shard| shard.slots.as_slice());
    ranges.map(|range| (range.first(), range.last())).collect()
}

//! Copies the slot map of the topology to the shards that this node leads. That raises and lifts the fences of migrations, and
//! releases slot images.

use std::sync::Arc;
use std::time::Duration;

use rivermark_commands::command::{MigrationCommand, SlotMap};
use rivermark_stream::Machine;
use tokio_util::sync::CancellationToken;

use crate::cluster::handle::ClusterHandle;
use crate::cluster::shards::Shards;

/// A change of the topology is copied at once. This is for new leaders, and for proposals that were lost.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the node stops.
pub async fn follow(cluster: Arc<ClusterHandle>, shards: Arc<Shards>, stopping: CancellationToken) {
    let mut topologies = cluster.watch_topology();
    let rounds = async {
        let _ = topologies.wait_for(|topology| topology.has_migrated()).await;
        let mut ticks = cluster.raft.ticks(RECONCILE_INTERVAL);
        loop {
            let topology = Arc::clone(&topologies.borrow_and_update());
            shards.clients.retain(|shard| !topology.is_shard_removed(shard));
            for replica in shards.host.led_replicas() {
                let wanted = topology.slot_map(replica.shard());
                if topology.shard(wanted.shard).is_some()
                    && replica.with_machine(|machine: &Machine| supersedes(&wanted, machine.slot_map()))
                {
                    // Not awaited, so that a shard without a quorum does not keep the others fenced.
                    drop(shards.clients.submit(wanted.shard, vec![MigrationCommand::SetMap(wanted).into()]));
                }
            }
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = topologies.changed() => {}
            }
        }
    };
    stopping.run_until_cancelled(rounds).await;
}

/// Most epochs change nothing in the map, and must not cost every shard a log entry.
fn supersedes(wanted: &SlotMap, known: Option<&SlotMap>) -> bool {
    known.is_none_or(|known| {
        known.epoch < wanted.epoch && *known != SlotMap { epoch: known.epoch, ..wanted.clone() }
    })
}

#[cfg(test)]
mod tests {
    use rivermark_types::ShardId;

    use super::*;

    #[test]
    fn only_a_newer_map_with_other_contents_is_proposed() {
        let map = |epoch, migrations| SlotMap {
            shard: ShardId::new(1),
            epoch,
            owners: Vec::new(),
            slot_epochs: Vec::new(),
            fenced: Vec::new(),
            migrations,
        };
        let known = map(5, vec![5]);
        assert!(supersedes(&known, None));
        assert!(supersedes(&map(6, vec![]), Some(&known)));
        assert!(!supersedes(&map(6, vec![5]), Some(&known)));
        assert!(!supersedes(&map(4, vec![]), Some(&known)));
    }
}

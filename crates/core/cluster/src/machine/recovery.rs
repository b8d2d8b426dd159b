//! The transition that records the recovery of a shard.

use rivermark_types::{ShardId, versions};

use super::Machine;
use crate::command::Recover;
use crate::outcome::Rejection;
use crate::recovery::Recovery;
use crate::topology::Topology;

/// Nodes adopt the topology with the greatest epoch, and the old voters of the metadata shard may return with later ones.
const EPOCHS_SKIPPED: u64 = 1 << 20;

impl Machine {
    pub(super) fn recover(
        &mut self,
        Recover { recovery, replicas, latest }: &Recover,
    ) -> Result<(), Rejection> {
        let shard = recovery.shard;
        if self.topology.recovery(shard).is_some_and(|known| known.survivor == recovery.survivor) {
            return Ok(());
        }
        if let Some(latest) = latest.as_ref().filter(|latest| latest.epoch >= self.topology.epoch) {
            // The log of a fork has its parent's id.
            let cluster_id = self.topology.cluster_id.or(latest.cluster_id);
            self.topology = Topology { cluster_id, ..latest.clone() }.into();
        }
        if self.topology.version < versions::ACCOUNTS {
            return Err(Rejection::VersionTooLow { needed: versions::ACCOUNTS });
        }
        self.known_shard(shard)?;
        self.check_replicas(replicas, replicas)?;
        let number = self.topology.next_recovery_number();
        // The survivor of the metadata shard leads by now, whatever the outcome.
        if shard != ShardId::METADATA && recovery.number != number {
            return Err(Rejection::RecoveredMeanwhile);
        }
        let topology = self.change();
        topology.record_replication();
        topology.recoveries.insert(shard, Recovery { number, ..recovery.clone() });
        topology.epoch += if shard == ShardId::METADATA { EPOCHS_SKIPPED } else { 0 };
        self.place(shard, replicas);
        self.change_shard(shard).is_bootstrapped = true;
        Ok(())
    }
}

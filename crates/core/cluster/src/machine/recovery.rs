//! The transition that records the recovery of a shard.

use rivermark_types::{ShardId, versions};

use super::Machine;
use crate::command::Recover;
use crate::outcome::Rejection;
use crate::recovery::SHARD_IDS_SKIPPED;
use crate::recovery::record::Recovery;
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
        let mut recovery = Recovery { number, ..recovery.clone() };
        if shard == ShardId::METADATA {
            recovery.last_shard = topology.next_shard_id().get() - 1;
            topology.last_shard = recovery.last_shard.saturating_add(SHARD_IDS_SKIPPED);
            // Two recoveries may know nothing of each other. The clock lets the later one prevail.
            topology.epoch = (topology.epoch + EPOCHS_SKIPPED).max(recovery.at.get());
        }
        topology.recoveries.insert(shard, recovery);
        // The operator has given these nodes up, so their other shards need not wait for the delay.
        let lost: Vec<_> =
            topology.replicas(shard).iter().filter(|it| !replicas.contains(it)).copied().collect();
        topology.dead.extend(lost);
        self.place(shard, replicas);
        self.change_shard(shard).is_bootstrapped = true;
        Ok(())
    }
}

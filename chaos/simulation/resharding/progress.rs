//! What the topology and the replicas show about the progress of migrations.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_cluster::{Migration, MigrationPhase, Topology};
use rivermark_commands::{ImageLookup, Tiered};
use rivermark_raft::RaftNode;
use rivermark_types::ShardId;

/// More than a run has.
const EPOCHS_SEARCHED: u64 = 2_000;

/// A replica's part in its shard's last migration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SlotState {
    /// The id of the last migration whose Detach or Attach it has applied.
    pub slot_epoch: u64,
    pub has_image: bool,
}

impl SlotState {
    pub fn of_replicas(raft: &RaftNode) -> BTreeMap<ShardId, Self> {
        let read = |machine: &rivermark_stream::Machine| {
            let slot_epoch = machine.slot_epoch();
            // Ids are epochs, which a recovery makes huge.
            let has_image = (slot_epoch.saturating_sub(EPOCHS_SEARCHED)..=slot_epoch)
                .any(|id| matches!(machine.slot_image(id), ImageLookup::Found(_)));
            Self { slot_epoch, has_image }
        };
        let topology = Arc::clone(&raft.topology().borrow());
        let state = |shard: ShardId| Some((shard, raft.replica(shard)?.with_machine(read)));
        topology.stream_shards().filter_map(|shard| state(shard.id)).collect()
    }
}

/// Describes the changes of shards and migrations, so that the log of faults shows which step each fault has hit.
#[derive(Default)]
pub struct MigrationLog {
    last: Arc<Topology>,
    switched: usize,
}

impl MigrationLog {
    /// How many migrations were seen to move their slots.
    pub fn switched(&self) -> usize {
        self.switched
    }

    /// Returns a line for each change since the last call.
    pub fn observe(&mut self, topology: Arc<Topology>) -> Vec<String> {
        if topology.epoch() <= self.last.epoch() {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.last, topology);
        let now = &self.last;
        let mut lines = Vec::new();
        if before.stream_shards().next().is_none() {
            return lines;
        }
        for shard in now.stream_shards().filter(|shard| before.shard(shard.id).is_none()) {
            let nodes: Vec<u64> = shard.replicas.iter().map(|node| node.get()).collect();
            lines.push(format!("shard {} is added on nodes {nodes:?}", shard.id));
        }
        for migration in now.migrations().iter().filter(|migration| !before.migrations().contains(migration))
        {
            let Migration { id, source, target, slots, phase } = migration;
            lines.push(format!(
                "migration {id} of {} slots from shard {source} to {target}: {phase:?}",
                slots.count()
            ));
        }
        for Migration { id, target, phase, .. } in before.migrations() {
            let has_switched = now.slot_epoch(*target) >= *id;
            self.switched += usize::from(has_switched && *phase != MigrationPhase::Switched);
            if now.migrations().iter().all(|migration| migration.id != *id) {
                lines.push(format!(
                    "migration {id} {}",
                    if has_switched { "has ended" } else { "is aborted" }
                ));
            }
        }
        let removed = before.stream_shards().filter(|shard| now.shard(shard.id).is_none());
        lines.extend(removed.map(|shard| format!("shard {} is removed", shard.id)));
        lines
    }
}

//! Migrations: slots on their way from one shard to another on the same nodes, and what the shards are told about them.

use rivermark_commands::command::{ClusterInfo, MigrationCommand, SlotMap};
use rivermark_types::{ShardId, Slot};

use crate::slots::SlotRanges;
use crate::topology::{Migration, MigrationPhase, Topology};

impl Topology {
    /// The migrations that have begun and not ended, ordered by id. No shard is in two.
    pub fn migrations(&self) -> &[Migration] {
        &self.migrations
    }

    /// The migration of which a shard is the source or the target.
    pub fn migration_of(&self, shard: ShardId) -> Option<&Migration> {
        self.migrations.iter().find(|migration| migration.shards().contains(&shard))
    }

    /// Whether a migration has ever begun, even one that was aborted. From then on, shards need a slot map.
    pub fn has_migrated(&self) -> bool {
        self.last_migration != 0
    }

    /// See [`crate::Shard::slot_epoch`]. Zero for an unknown shard.
    pub fn slot_epoch(&self, shard: ShardId) -> u64 {
        self.shard(shard).map_or(0, |shard| shard.slot_epoch)
    }

    /// The epoch at which slots last changed their owner, or zero.
    pub fn slot_map_epoch(&self) -> u64 {
        self.slot_map_epoch
    }

    /// The first slot of each range with its owner, in order.
    pub fn range_owners(&self) -> Vec<(Slot, ShardId)> {
        let mut owners: Vec<(Slot, ShardId)> = self
            .slot_owners()
            .flat_map(|shard| shard.slots.as_slice().iter().map(|range| (range.first(), shard.id)))
            .collect();
        owners.sort_unstable();
        owners
    }

    /// What a shard needs to know to apply policies.
    pub fn cluster_info(&self) -> ClusterInfo {
        ClusterInfo {
            epoch: self.epoch,
            owners: self.range_owners(),
            defaults: self.default_policies.clone(),
        }
    }

    /// What a shard needs to know about the others at this epoch.
    pub fn slot_map(&self, shard: ShardId) -> SlotMap {
        let migrated = self.stream_shards().filter(|shard| shard.slot_epoch != 0);
        let unswitched =
            self.migrations.iter().filter(|migration| migration.phase != MigrationPhase::Switched);
        let mut fenced: Vec<ShardId> = unswitched.flat_map(Migration::shards).collect();
        fenced.sort_unstable();
        SlotMap {
            shard,
            epoch: self.epoch,
            owners: self.range_owners(),
            slot_epochs: migrated.map(|shard| (shard.id, shard.slot_epoch)).collect(),
            fenced,
            migrations: self.migrations.iter().map(|migration| migration.id).collect(),
        }
    }

    /// The command for the source of one of this topology's migrations. It is the same in every phase.
    pub fn detach_command(&self, migration: &Migration) -> MigrationCommand {
        let kept = self.slots_of(migration.source).without(&migration.slots);
        MigrationCommand::Detach { id: migration.id, kept: kept.bounds() }
    }

    /// The command for the target of one of this topology's migrations. It is the same in every phase.
    pub fn attach_command(&self, migration: &Migration) -> MigrationCommand {
        let owned = self.slots_of(migration.target).union(&migration.slots);
        MigrationCommand::Attach { id: migration.id, source: migration.source, owned: owned.bounds() }
    }

    fn slots_of(&self, shard: ShardId) -> SlotRanges {
        self.shard(shard).map(|shard| shard.slots.clone()).unwrap_or_default()
    }
}

//! The transitions that add and remove shards, and that take a migration through its phases.

use rivermark_types::{NodeId, ReplicaId, ShardId, Slot};

use super::{Change, Machine};
use crate::outcome::Rejection;
use crate::slots::SlotRanges;
use crate::topology::{Migration, MigrationPhase, STREAM_SHARDS_MAX, Shard};

impl Machine {
    pub(super) fn add_shard(&mut self, shard: ShardId, replicas: &[NodeId]) -> Result<(), Rejection> {
        if shard < self.topology.next_shard_id() {
            return Err(Rejection::ShardIdTaken { shard });
        }
        if self.topology.shards.len() > STREAM_SHARDS_MAX || shard.get() == u32::MAX {
            return Err(Rejection::ShardCount);
        }
        // It has to be beside its source, even on a draining node.
        self.check_replicas(replicas, replicas)?;
        let topology = self.change();
        topology.last_shard = shard.get();
        topology.shards.insert(shard, Shard::new(shard, replicas.to_vec(), SlotRanges::default()));
        Ok(())
    }

    pub(super) fn found_shard(&mut self, shard: ShardId, replica: ReplicaId) -> Result<Change, Rejection> {
        let known = self.known_shard(shard)?;
        if known.founder == Some(replica) {
            return Ok(Change::None);
        }
        if known.founder.is_some() || known.is_bootstrapped || !known.is_unused() {
            return Err(Rejection::ShardFounded { shard });
        }
        if !known.replicas.contains(&replica.node()) {
            return Err(Rejection::NotAReplica { shard, node: replica.node() });
        }
        self.change_shard(shard).founder = Some(replica);
        Ok(Change::Made)
    }

    pub(super) fn remove_shard(&mut self, shard: ShardId) -> Result<Change, Rejection> {
        if self.topology.is_shard_removed(shard) {
            return Ok(Change::None);
        }
        if !self.topology.is_idle(self.known_shard(shard)?) {
            return Err(Rejection::ShardInUse { shard });
        }
        let topology = self.change();
        topology.last_shard = topology.next_shard_id().get() - 1;
        topology.shards.remove(&shard);
        Ok(Change::Made)
    }

    /// Unlike a retired shard, an unused one has nothing that a router could still ask for.
    pub(super) fn drop_shard(&mut self, shard: ShardId) -> Result<(), Rejection> {
        if self.topology.shard(shard).is_some_and(|known| !known.is_unused()) {
            return Err(Rejection::ShardInUse { shard });
        }
        self.remove_shard(shard).map(drop)
    }

    pub(super) fn begin_migration(
        &mut self,
        source: ShardId,
        target: ShardId,
        slots: &SlotRanges,
    ) -> Result<(), Rejection> {
        let (from, to) = (self.known_shard(source)?, self.known_shard(target)?);
        if let Some(shard) = [source, target].into_iter().find(|id| self.topology.migration_of(*id).is_some())
        {
            return Err(Rejection::ShardInUse { shard });
        }
        let can_give = !slots.is_empty() && slots.without(&from.slots).is_empty();
        let can_take = target != source && target != ShardId::METADATA && !to.is_retired();
        if !(can_give && can_take && from.is_on(&to.replicas)) {
            return Err(Rejection::BadMigration { from: source, to: target });
        }
        let topology = self.change();
        // Each migration that one command begins takes an epoch, so that its id is unique.
        topology.epoch = topology.epoch.max(topology.last_migration);
        let id = topology.epoch + 1;
        topology.last_migration = id;
        let phase = MigrationPhase::Fencing;
        topology.migrations.push(Migration { id, source, target, slots: slots.clone(), phase });
        // Both have a leader by now, and a shard that may hold keys must never be started again.
        for shard in [source, target] {
            self.change_shard(shard).is_bootstrapped = true;
        }
        Ok(())
    }

    pub(super) fn commit_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Fencing => Ok(self.set_phase(id, MigrationPhase::Committed)),
            MigrationPhase::Committed | MigrationPhase::Switched => Ok(Change::None),
        }
    }

    pub(super) fn abort_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id) {
            Ok(MigrationPhase::Fencing) => Ok(self.forget_migration(id)),
            Ok(_) => Err(Rejection::MigrationPhase { id }),
            Err(_) => Ok(Change::None),
        }
    }

    pub(super) fn switch_slots(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Fencing => return Err(Rejection::MigrationPhase { id }),
            MigrationPhase::Switched => return Ok(Change::None),
            MigrationPhase::Committed => {}
        }
        let Migration { source, target, slots, .. } = self.migration(id).expect("it is committed").clone();
        let from = self.change_shard(source);
        (from.slots, from.slot_epoch) = (from.slots.without(&slots), id);
        let to = self.change_shard(target);
        (to.slots, to.slot_epoch) = (to.slots.union(&slots), id);
        let topology = self.change();
        topology.owners.set(&slots, target);
        topology.isolated.retain(|slot| topology.owners.get(*slot) != Some(target));
        topology.slot_map_epoch = topology.epoch + 1;
        Ok(self.set_phase(id, MigrationPhase::Switched))
    }

    pub(super) fn end_migration(&mut self, id: u64) -> Result<Change, Rejection> {
        match self.phase(id)? {
            MigrationPhase::Switched => Ok(self.forget_migration(id)),
            MigrationPhase::Fencing | MigrationPhase::Committed => Err(Rejection::MigrationPhase { id }),
        }
    }

    pub(super) fn finish_isolation(&mut self, slot: Slot) {
        let topology = self.change();
        topology.goal.unisolate.remove(&slot);
        if topology.goal.isolate.remove(&slot) && topology.is_alone(slot) {
            topology.isolated.insert(slot);
        }
    }

    /// Puts the other shard of a migration on the nodes to which this one has moved. It keeps its order, and so its preferred
    /// leader unless that node is replaced.
    pub(super) fn move_partner(&mut self, moved: ShardId, nodes: &[NodeId]) {
        let Some(partner) = self.topology.partner_of(moved) else { return };
        let partner = self.change_shard(partner);
        let mut added = nodes.iter().copied().filter(|node| !partner.replicas.contains(node));
        let stays_or_is_replaced =
            |node: &NodeId| if nodes.contains(node) { Some(*node) } else { added.next() };
        let mut replicas: Vec<NodeId> = partner.replicas.iter().filter_map(stays_or_is_replaced).collect();
        replicas.extend(added);
        partner.replicas = replicas;
    }

    fn migration(&self, id: u64) -> Option<&Migration> {
        self.topology.migrations.iter().find(|migration| migration.id == id)
    }

    /// A migration that has ended counts as switched for as long as a shard has its id as the slot epoch.
    fn phase(&self, id: u64) -> Result<MigrationPhase, Rejection> {
        let has_ended = || id != 0 && self.topology.stream_shards().any(|shard| shard.slot_epoch == id);
        match self.migration(id) {
            Some(migration) => Ok(migration.phase),
            None if has_ended() => Ok(MigrationPhase::Switched),
            None => Err(Rejection::MigrationUnknown { id }),
        }
    }

    fn set_phase(&mut self, id: u64, phase: MigrationPhase) -> Change {
        let migrations = self.change().migrations.iter_mut();
        migrations.filter(|migration| migration.id == id).for_each(|migration| migration.phase = phase);
        Change::Made
    }

    fn forget_migration(&mut self, id: u64) -> Change {
        let change = Change::made_if(self.migration(id).is_some());
        self.change().migrations.retain(|migration| migration.id != id);
        change
    }
}

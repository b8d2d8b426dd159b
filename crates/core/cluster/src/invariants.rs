//! The invariants of every topology. The tests check them after each command, and decoding checks them on
//! every topology that it reads.

use std::collections::BTreeSet;

use rivermark_types::limits::{NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX, ZONE_BYTES_MAX};
use rivermark_types::{SLOT_COUNT, ShardId, Slot, versions};

use crate::topology::{Migration, MigrationPhase, NodeState, STREAM_SHARDS_MAX, Shard, Topology};

/// The first invariant that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub &'static str);

/// Checks every invariant of a topology.
///
/// # Errors
/// The first one that does not hold.
pub fn check(topology: &Topology) -> Result<(), Violation> {
    if topology.cluster_id.is_none() {
        return require(*topology == Topology::default(), "a cluster without id is empty");
    }
    require(topology.epoch > 0, "a bootstrapped cluster has an epoch")?;
    check_nodes(topology)?;
    check_users(topology)?;
    require(topology.shards.contains_key(&ShardId::METADATA), "the metadata shard exists")?;
    require(
        (2..=STREAM_SHARDS_MAX + 1).contains(&topology.shards.len()),
        "the number of shards is within bounds",
    )?;
    for (id, shard) in &topology.shards {
        require(*id == shard.id, "a shard is stored under its own id")?;
        check_shard(topology, shard)?;
    }
    check_resharding(topology)?;
    check_migrations(topology)?;
    let mut slots = (0..SLOT_COUNT).filter_map(Slot::new);
    require(slots.all(|slot| topology.shard_of(slot).is_some()), "every slot has an owner")?;
    // Every slot has an owner, and each shard's slots agree with the table, so equal counts rule out overlap.
    let owned: usize = topology.shards.values().map(|shard| shard.slots.count()).sum();
    require(owned == usize::from(SLOT_COUNT), "no slot has two owners")
}

fn check_resharding(topology: &Topology) -> Result<(), Violation> {
    let Topology { goal, last_migration, slot_map_epoch, last_shard, isolated, .. } = topology;
    let has_goal = goal.shards.is_some() || !goal.isolate.is_empty() || !goal.unisolate.is_empty();
    let has_resharded = has_goal || *last_migration != 0 || *last_shard != 0 || !isolated.is_empty();
    require(!has_resharded || topology.version >= versions::RESHARDING, "the version allows resharding")?;
    require(
        *last_migration.max(slot_map_epoch) <= topology.epoch,
        "slots changed no later than the topology",
    )?;
    for shard in topology.shards.values() {
        let has_switched = shard.slot_epoch <= *last_migration && shard.slot_epoch < *slot_map_epoch;
        let may_migrate = shard.id != ShardId::METADATA && shard.is_bootstrapped;
        require(shard.slot_epoch == 0 || has_switched && may_migrate, "a slot epoch is that of a migration")?;
        let is_initial = *last_shard == 0 && shard.founder.is_none() && !shard.is_unused();
        require(is_initial || shard.id.get() <= *last_shard, "the highest shard id is recorded")?;
    }
    require(isolated.iter().all(|slot| topology.is_alone(*slot)), "an isolated slot is alone in its shard")?;
    require(
        isolated.union(&goal.isolate).count() < SHARDS_MAX,
        "the number of isolated slots is within bounds",
    )?;
    require(goal.isolate.is_disjoint(&goal.unisolate), "a slot is to be isolated or merged, not both")?;
    let is_possible = |count| (1..=SHARDS_MAX).contains(&(count as usize)) && goal.rebalance;
    require(goal.shards.is_none_or(is_possible), "the goal's number of shards is within bounds")
}

fn check_migrations(topology: &Topology) -> Result<(), Violation> {
    let migrations = &topology.migrations;
    require(migrations.is_sorted_by(|one, next| one.id < next.id), "migrations are ordered by id")?;
    let shards: BTreeSet<ShardId> = migrations.iter().flat_map(Migration::shards).collect();
    require(shards.len() == 2 * migrations.len(), "a shard is in one migration at most")?;
    for Migration { id, source, target, slots, phase } in migrations {
        require((1..=topology.last_migration).contains(id), "a migration has begun")?;
        let shard = |id: &ShardId| topology.shard(*id).filter(|_| *id != ShardId::METADATA);
        let (source, target) =
            shard(source).zip(shard(target)).ok_or(Violation("a migration is between stream shards"))?;
        require(source.is_on(&target.replicas), "the shards of a migration are on the same nodes")?;
        require(!target.is_retired(), "a retired shard gets no slots")?;
        let (owner, epochs_agree) = if *phase == MigrationPhase::Switched {
            (target, source.slot_epoch == *id && target.slot_epoch == *id)
        } else {
            (source, source.slot_epoch.max(target.slot_epoch) < *id)
        };
        require(epochs_agree, "slot epochs agree with the migration's phase")?;
        let is_owned = !slots.is_empty() && slots.without(&owner.slots).is_empty();
        require(is_owned, "the owner of migrating slots agrees with the phase")?;
    }
    Ok(())
}

fn check_nodes(topology: &Topology) -> Result<(), Violation> {
    require((1..=NODES_MAX).contains(&topology.nodes.len()), "the number of nodes is within bounds")?;
    for (id, node) in &topology.nodes {
        require(*id == node.id, "a node is stored under its own id")?;
        require(id.get() != 0, "0 is not a valid node id")?;
        require(!topology.removed_nodes.contains(id), "a removed node is not a member")?;
        require(node.has_valid_addresses(), "a node's addresses are host:port")?;
        let stays = topology.goal.departure(*id).is_none();
        require(stays || node.state == NodeState::Draining, "a node that is to leave is draining")?;
    }
    require(
        topology.zones.values().all(|zone| (1..=ZONE_BYTES_MAX).contains(&zone.len())),
        "a zone has a name",
    )?;
    let mut named = topology.zones.keys().chain(topology.goal.departures.keys()).chain(&topology.dead);
    require(
        named.all(|node| topology.nodes.contains_key(node)),
        "zones, departures and deaths are those of members",
    )?;
    let mut counts = topology.replication.iter().chain(&topology.goal.replication);
    require(
        counts.all(|count| (1..=SHARD_REPLICAS_MAX).contains(&(*count as usize))),
        "the wanted number of replicas is within bounds",
    )?;
    let is_possible = |count| (1..=NODES_MAX as u64).contains(&count) && topology.goal.rebalance;
    require(topology.goal.nodes.is_none_or(is_possible), "the goal's number of nodes is within bounds")
}

fn check_users(topology: &Topology) -> Result<(), Violation> {
    let users = &topology.users;
    require(users.version <= topology.epoch, "users changed no later than the topology")?;
    for (_, record) in users.iter() {
        let in_order = 0 < record.created && record.created <= record.revision;
        require(in_order && record.revision <= users.version, "a user's epochs are in order")?;
    }
    require(users.fit(), "user definitions are within the size limits")
}

fn check_shard(topology: &Topology, shard: &Shard) -> Result<(), Violation> {
    require(
        (1..=SHARD_REPLICAS_MAX).contains(&shard.replicas.len()),
        "the number of replicas is within bounds",
    )?;
    let distinct: BTreeSet<_> = shard.replicas.iter().collect();
    require(distinct.len() == shard.replicas.len(), "a shard's replicas are on distinct nodes")?;
    require(
        shard.replicas.iter().all(|node| topology.nodes.contains_key(node)),
        "a shard's replicas are on known nodes",
    )?;
    let metadata = shard.id == ShardId::METADATA;
    require(!metadata || shard.slots.is_empty(), "the metadata shard owns no slots")?;
    let agrees = shard.slots.iter().all(|slot| topology.shard_of(slot) == Some(shard.id));
    require(agrees, "the slot table agrees with the shards")
}

fn require(holds: bool, what: &'static str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(what)) }
}

//! The invariants of every topology. The tests check them after each command, and decoding checks them on
//! every topology that it reads.

use std::collections::BTreeSet;

use rivermark_types::limits::{NODES_MAX, SHARD_REPLICAS_MAX, SHARDS_MAX, ZONE_BYTES_MAX};
use rivermark_types::{SLOT_COUNT, ShardId, Slot};

use crate::topology::{NodeState, Shard, Topology};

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
    require((2..=SHARDS_MAX + 1).contains(&topology.shards.len()), "the number of shards is within bounds")?;
    for (id, shard) in &topology.shards {
        require(*id == shard.id, "a shard is stored under its own id")?;
        check_shard(topology, shard)?;
    }
    let mut slots = (0..SLOT_COUNT).filter_map(Slot::new);
    require(slots.all(|slot| topology.shard_of(slot).is_some()), "every slot has an owner")?;
    // Every slot has an owner, and each shard's slots agree with the table, so equal counts rule out overlap.
    let owned: usize = topology.shards.values().map(|shard| shard.slots.count()).sum();
    require(owned == usize::from(SLOT_COUNT), "no slot has two owners")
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
    let mut named = topology.zones.keys().chain(topology.goal.departures.keys());
    require(
        named.all(|node| topology.nodes.contains_key(node)),
        "zones and departures are those of members",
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

//! Scenarios in which one node lags behind a merge of two shards, while the others finish it.

use std::collections::BTreeSet;
use std::time::Duration;

use rivermark_cluster::{Migration, MigrationPhase};
use rivermark_types::ShardId;

use super::migration::{
    LATENCY_MS, Step, request, reshard, run_until, wait_until_reached, wait_until_served,
};
use super::{ScenarioResult, expect, leader_of, slow_down, wait, wait_for};
use crate::cluster::latest_topology;
use crate::resharding::Request;
use crate::world::World;

/// Several rounds of the coordinator.
const END_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Leaves a node the time to reconnect before it stops retrying a command.
const CUT_OFF_MAX: Duration = Duration::from_millis(2_000);

/// A node hears the target's leader but not the source's, so it gets the Attach without the slot image. The migration must not end
/// then. The scenario ends it anyway, which leaves the node in the state of a directory that was restored from a copy. A real copy
/// would nearly always be rebuilt for its rolled-back log first.
pub(super) fn withhold_the_image(world: &mut World) -> ScenarioResult {
    split_with_different_leaders(world)?;
    let Migration { id, source, target, .. } = begin_merge(world)?;
    let leaders = expect(world, "the shards have leaders", |world| {
        [source, target, ShardId::METADATA]
            .into_iter()
            .map(|shard| Some(leader_of(world, shard)?.0))
            .collect::<Option<Vec<_>>>()
    })?;
    let index =
        (0..world.machines.len()).find(|index| !leaders.contains(index)).expect("there are five nodes");
    world.log(&format!("{} is cut off from the source's leader", world.name(index)));
    world.cut(vec![(world.name(index), world.name(leaders[0]))], Duration::MAX);
    let phase =
        |world: &World| latest_topology(&world.machines).migration_of(target).map(|known| known.phase);
    expect(world, "the slots are switched", |world| {
        matches!(phase(world), None | Some(MigrationPhase::Switched)).then_some(())
    })?;
    wait(world, END_TIMEOUT)?;
    let has_attached = |world: &World| {
        world.machines[index].slot_states.lock().get(&target).is_some_and(|state| state.slot_epoch >= id)
    };
    if has_attached(world) || latest_topology(&world.machines).slot_epoch(target) != id {
        world.log("the node does not wait for the slot image");
        return Ok(());
    }
    if phase(world).is_none() {
        return Err(format!("migration {id} has ended, although {} needs its slot image", world.name(index)));
    }
    request(world, Request::EndMigration(id))?;
    expect(world, "the source is removed", |world| is_removed(world, source))?;
    world.heal();
    expect(world, "the node has the migrated keys", |world| has_attached(world).then_some(()))?;
    wait_until_reached(world, 1)
}

/// A node without a replica of the two shards is cut off, and sends a write to the source meanwhile. It cannot know whether that
/// has arrived, so it needs an answer from the source when it is back.
pub(super) fn cut_off_a_router(world: &mut World) -> ScenarioResult {
    let Migration { source, slots, .. } = begin_merge(world)?;
    let topology = latest_topology(&world.machines);
    let is_outside =
        |index: &usize| topology.replicas(source).iter().all(|node| node.get() != world.machines[*index].id);
    let index = (0..world.machines.len()).find(is_outside).expect("there are more nodes than replicas");
    world.log(&format!("{} is cut off", world.name(index)));
    world.cut(world.links_of(index), Duration::MAX);
    let node = world.machines[index].id;
    let slot = slots.iter().next().expect("slots migrate");
    world.requests.resharding.set(Some(Request::Write { node, slot }));
    wait_for(world, CUT_OFF_MAX, |world| is_removed(world, source))?;
    world.heal();
    wait_until_served(world)?;
    wait_until_reached(world, 1)
}

/// Each new shard begins with another leader.
fn split_with_different_leaders(world: &mut World) -> ScenarioResult {
    loop {
        reshard(world, 2)?;
        let topology = latest_topology(&world.machines);
        let leaders = topology.slot_owners().filter_map(|shard| leader_of(world, shard.id));
        if leaders.map(|(index, _)| index).collect::<BTreeSet<_>>().len() == 2 {
            return Ok(());
        }
        reshard(world, 1)?;
    }
}

fn begin_merge(world: &mut World) -> ScenarioResult<Migration> {
    slow_down(world, Duration::from_millis(LATENCY_MS));
    let source = run_until(world, 1, Step::Begin)?.source;
    expect(world, "the migration is listed", |world| {
        latest_topology(&world.machines).migration_of(source).cloned()
    })
}

fn is_removed(world: &World, shard: ShardId) -> Option<()> {
    latest_topology(&world.machines).is_shard_removed(shard).then_some(())
}

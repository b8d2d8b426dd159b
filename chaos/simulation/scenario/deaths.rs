//! The scenario in which nodes stay dead, and the cluster restores its redundancy without an operator.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_cluster::GoalChange;
use rivermark_fs::Unsynced;
use rivermark_types::NodeId;

use super::client::{run_client, set_goal};
use super::goal::interrupt_moves;
use super::{ScenarioResult, expect, random_machines};
use crate::calls::retry;
use crate::cluster::{ClusterSpec, latest_topology};
use crate::redundancy::shard_without_copies;
use crate::world::{Repair, World};

/// Runs the scenario. Two of five nodes die one after the other, and return much later. Then the number of replicas changes, and changes
/// back. The short delay stays, so that the random faults also make nodes count as dead.
pub(super) fn kill_nodes_for_good(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    run_client(world, "configurer", retry(1, &["CONFIG", "SET", "rebuild-after-seconds", "1"]))?;
    let victims = random_machines(world, 2);
    for &index in &victims {
        world.go_down(index, Unsynced::Random);
        world.repair_at(Duration::MAX, Repair::Start(index));
        interrupt_moves(world, 1)?;
        expect_copies(world, spec.replication)?;
    }
    for index in victims {
        if world.random.random() {
            world.lose_disk(index);
        } else {
            world.stop(index, Unsynced::Kept);
        }
        let node = NodeId::new(world.machines[index].id);
        expect(world, &format!("node {node} has replicas again"), |world| {
            let topology = latest_topology(&world.machines);
            let is_back = !topology.is_dead(node) && topology.shards_on(node).next().is_some();
            (is_back && topology.goal().is_empty()).then_some(())
        })?;
        expect_copies(world, spec.replication)?;
    }
    let other = *[1, 2, 5].choose(&mut world.random).expect("not empty");
    for replication in [other, spec.replication] {
        set_goal(world, &format!("operator-{replication}"), GoalChange::Replicate(replication))?;
        interrupt_moves(world, 1)?;
        expect_copies(world, replication)?;
    }
    Ok(())
}

pub(super) fn expect_copies(world: &mut World, replication: u32) -> ScenarioResult {
    expect(world, &format!("every shard has {replication} replicas"), |world| {
        shard_without_copies(&world.machines, replication).is_none().then_some(())
    })
}

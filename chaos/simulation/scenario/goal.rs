//! The scenario in which the coordinator, or every node, dies on the way to a goal.

use std::time::Duration;

use rand::RngExt;
use rivermark_fs::Unsynced;
use rivermark_types::ShardId;

use super::{ScenarioResult, expect, leader_of, wait, wait_for};
use crate::cluster::{ClusterSpec, latest_topology};
use crate::goals::is_reached;
use crate::world::World;

const INTERRUPTIONS: usize = 2;
/// How long to wait for a membership change that may already be over.
const OPTIONAL_WAIT: Duration = Duration::from_secs(3);

/// The last node leaves and returns, each by one command.
pub(super) fn interrupt_scaling(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    for nodes in [spec.nodes - 1, spec.nodes] {
        world.log(&format!("the goal is {nodes} nodes"));
        world.requests.scale.set(Some(nodes));
        expect(world, "the goal is set", |world| world.requests.scale.get().is_none().then_some(()))?;
        interrupt_moves(world, INTERRUPTIONS)?;
        expect(world, &format!("the cluster has {nodes} nodes"), |world| {
            is_reached(&latest_topology(&world.machines), nodes).then_some(())
        })?;
    }
    Ok(())
}

/// Cuts the power of the coordinator, or of all nodes that run, at most this many times while replicas move.
pub(super) fn interrupt_moves(world: &mut World, times: usize) -> ScenarioResult {
    for _ in 0..times {
        let is_moving =
            |world: &World| world.machines.iter().any(|machine| machine.leads_membership_change());
        if wait_for(world, OPTIONAL_WAIT, |world| is_moving(world).then_some(()))?.is_none() {
            break;
        }
        let delay = world.random_duration(100);
        wait(world, delay)?;
        let victims = match leader_of(world, ShardId::METADATA) {
            Some((coordinator, _)) if world.random.random_bool(0.6) => coordinator..coordinator + 1,
            _ => 0..world.machines.len(),
        };
        for index in victims {
            if !world.is_down(index) {
                world.stop(index, Unsynced::Random);
            }
        }
        wait(world, Duration::from_millis(500))?;
    }
    Ok(())
}

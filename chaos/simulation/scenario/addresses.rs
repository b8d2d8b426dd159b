//! A scenario in which nodes restart with different addresses.

use rand::RngExt;
use rivermark_fs::Unsynced;

use super::{SETTLE_TIME, ScenarioResult, expect, is_healthy, random_machines, wait};
use crate::cluster::{Machine, RPC_PORT};
use crate::world::World;

const RESTART_MS_MAX: u64 = 500;

/// Some nodes or all of them move to another RPC port at once, and later move back. The `initial-nodes` of a node that moves have
/// the new port for every node, so they are wrong about those that stay.
pub(super) fn change_addresses(world: &mut World) -> ScenarioResult {
    let nodes = world.machines.len();
    let count = if world.random.random_bool(0.5) { nodes } else { world.random.random_range(1..nodes) };
    let moving = random_machines(world, count);
    for port in [RPC_PORT + 1, RPC_PORT] {
        for index in moving.iter().copied() {
            world.go_down(index, Unsynced::Kept);
            world.log(&format!("{} moves to port {port}", world.name(index)));
            world.machines[index].set_rpc_port(port);
            let pause = world.random_duration(RESTART_MS_MAX);
            world.start_after(index, pause);
        }
        wait(world, SETTLE_TIME)?;
        expect(world, "every node knows the new addresses, and every shard has a leader", |world| {
            let knows_all = |machine: &Machine| {
                let recorded = machine.recorded_addresses();
                recorded.len() == nodes
                    && world.machines.iter().zip(recorded).all(|(of, known)| of.rpc_address() == known)
            };
            (world.machines.iter().all(|machine| knows_all(machine)) && is_healthy(world)).then_some(())
        })?;
    }
    Ok(())
}

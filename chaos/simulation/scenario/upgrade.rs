//! A rolling upgrade under random faults. A node of an "earlier release" is this code with a lower protocol version.

use rand::RngExt;
use rivermark_fs::Unsynced;
use rivermark_types::versions::{PREVIOUS, PROTOCOL_VERSION};

use super::{ScenarioResult, expect, random_machines};
use crate::nemesis::Nemesis;
use crate::upgrade::has_reached;
use crate::world::World;

const PAUSE_MS_MAX: u64 = 2_000;
/// Often long enough for the upgrade to be completed before the faults end.
const COMPLETION_MS_MAX: u64 = 12_000;

pub(super) fn replace_each_node(world: &mut World) -> ScenarioResult {
    let order = random_machines(world, world.machines.len());
    let mut steps: Vec<_> = order.iter().map(|index| (*index, PROTOCOL_VERSION)).collect();
    if world.random.random() {
        // The first node goes back, and is the last to be upgraded. What it has reported before must not count.
        steps.insert(1, (order[0], PREVIOUS));
        steps.push((order[0], PROTOCOL_VERSION));
    }
    let mut nemesis = Nemesis::without_copies(world);
    for (index, version) in steps {
        world.stop(index, Unsynced::Kept);
        world.machines[index].set_protocol_version(version);
        world.log(&format!("{} now supports version {version}", world.name(index)));
        inject_faults(world, &mut nemesis, PAUSE_MS_MAX)?;
    }
    complete(world, &mut nemesis)
}

/// All nodes of a cluster from before the previous release lose power, and start on this release under random faults. The operator
/// can finish the upgrade only after the cluster has risen by itself.
pub(super) fn replace_all_nodes(world: &mut World) -> ScenarioResult {
    for index in 0..world.machines.len() {
        world.stop(index, Unsynced::Lost);
        world.machines[index].set_protocol_version(PROTOCOL_VERSION);
    }
    let mut nemesis = Nemesis::without_copies(world);
    complete(world, &mut nemesis)
}

fn complete(world: &mut World, nemesis: &mut Nemesis) -> ScenarioResult {
    inject_faults(world, nemesis, COMPLETION_MS_MAX)?;
    world.heal();
    expect(world, "every replica has the new version", |world| {
        has_reached(&world.machines, PROTOCOL_VERSION).then_some(())
    })
}

fn inject_faults(world: &mut World, nemesis: &mut Nemesis, ms_max: u64) -> ScenarioResult {
    let end = world.now() + world.random_duration(ms_max);
    while world.now() < end {
        nemesis.inject(world);
        world.supervise();
        world.step()?;
    }
    Ok(())
}

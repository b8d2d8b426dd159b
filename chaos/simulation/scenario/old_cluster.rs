//! The scenario in which a cluster from before the previous release starts on this one. An old node is this code with a lower
//! protocol version.

use rivermark_fs::Unsynced;
use rivermark_types::versions::PROTOCOL_VERSION;

use super::ScenarioResult;
use crate::nemesis::Nemesis;
use crate::world::World;

/// Often long enough for the upgrade to be finished before the faults end.
const FAULTS_MS_MAX: u64 = 12_000;

/// Cuts the power of all nodes, and starts them on this release under random faults. The operator can finish the upgrade only after
/// the cluster has risen by itself.
pub(super) fn replace_all_nodes(world: &mut World) -> ScenarioResult {
    for index in 0..world.machines.len() {
        world.stop(index, Unsynced::Lost);
        world.machines[index].set_protocol_version(PROTOCOL_VERSION);
    }
    let mut nemesis = Nemesis::without_copies(world);
    let end = world.now() + world.random_duration(FAULTS_MS_MAX);
    while world.now() < end {
        nemesis.inject(world);
        world.supervise();
        world.step()?;
    }
    Ok(())
}

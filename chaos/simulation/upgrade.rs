//! Seeds whose cluster starts at an earlier version: their operator and their invariants.

use std::sync::Arc;
use std::time::Duration;

use rivermark_types::versions::{self, PROTOCOL_VERSION};
use tokio::time::sleep;

use crate::cluster::{Machine, latest_topology, name};
use crate::operator::operator;

/// A new machine has the first version, and the one with bounds until its leader proposes that of the cluster.
const RECORDED: [u32; 5] =
    [versions::FIRST, versions::BOUNDS, versions::RESHARDING, versions::PREVIOUS, PROTOCOL_VERSION];
const PAUSE: Duration = Duration::from_millis(300);

/// Asks to finish the upgrade from the start, so that most attempts must be refused.
pub async fn finish(machines: Vec<Arc<Machine>>) {
    let cluster_id = latest_topology(&machines).cluster_id().expect("the cluster serves");
    let operator = operator(cluster_id, machines.len() as u64);
    while operator.finish_upgrade().await.is_err() {
        sleep(PAUSE).await;
    }
}

/// Whether every node and every running replica has a version.
pub fn has_reached(machines: &[Arc<Machine>], version: u32) -> bool {
    machines.iter().flat_map(|machine| machine.versions()).all(|known| known >= version)
}

/// Every version in a topology or a shard must be that of a release, and all nodes must support it.
pub fn check_versions(machines: &[Arc<Machine>]) {
    let supported = machines.iter().map(|machine| machine.protocol_version()).fold(u32::MAX, u32::min);
    for machine in machines {
        for version in machine.versions() {
            if !RECORDED.contains(&version) || version > supported {
                let node = name(machine.id);
                machine
                    .report(format!("{node} has version {version}, which is no release up to {supported}"));
            }
        }
    }
}

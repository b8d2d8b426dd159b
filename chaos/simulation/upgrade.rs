//! Seeds whose cluster starts at an earlier version: their operator and their invariants.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rivermark_raft::{Need, complete_upgrade};
use rivermark_types::versions::{self, PROTOCOL_VERSION, RELEASED};
use tokio::time::sleep;

use crate::cluster::{Machine, latest_topology, name};
use crate::goals;
use crate::operator::operator;

/// These of every thousand seeds are upgraded, unless they have goals or another scenario.
const SEEDS: Range<u64> = 850..940;
const PAUSE: Duration = Duration::from_millis(300);

/// The version from which a seed is upgraded.
pub fn old_version(seed: u64) -> Option<u32> {
    let version = match seed % 4 {
        0 => 8,
        2 => 9,
        _ => 2,
    };
    (SEEDS.contains(&(seed % 1_000)) && !goals::are_in_seed(seed)).then_some(version)
}

/// Asks to finish the upgrade from the start, so that most attempts must be refused.
pub async fn finish(machines: Vec<Arc<Machine>>) {
    let cluster_id = latest_topology(&machines).cluster_id().expect("the cluster serves");
    let operator = operator(cluster_id, machines.len() as u64);
    while complete_upgrade(&operator, Need::Explicit(PROTOCOL_VERSION)).await.is_err() {
        sleep(PAUSE).await;
    }
}

/// Holds back a workload that checks promises which version 2 does not make.
pub async fn after_version_2<T>(machines: Vec<Arc<Machine>>, workload: impl Future<Output = T>) -> T {
    while machines[0].spec.version < versions::RESHARDING && !has_reached(&machines, versions::RESHARDING) {
        sleep(PAUSE).await;
    }
    workload.await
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
            if !RELEASED.contains(&version) || version > supported {
                let node = name(machine.id);
                machine
                    .report(format!("{node} has version {version}, which is no release up to {supported}"));
            }
        }
    }
}

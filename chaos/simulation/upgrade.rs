//! Seeds whose cluster starts at an earlier version: their operator and their invariants.

use std::sync::Arc;
use std::time::Duration;

use rivermark_types::NodeId;
use rivermark_types::versions::{self, PROTOCOL_VERSION};
use tokio::time::sleep;

use crate::calls::wait_until;
use crate::cluster::{Machine, latest_topology, name};
use crate::operator::operator;

/// A new machine has the first version, and the one with bounds until its leader proposes that of the cluster.
const RECORDED: [u32; 5] =
    [versions::FIRST, versions::BOUNDS, versions::RESHARDING, versions::PREVIOUS, PROTOCOL_VERSION];
const PAUSE: Duration = Duration::from_millis(300);
/// How long a repaired cluster may take until every replica has the new version.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Asks to finish the upgrade from the start, so that most attempts must be refused. Returns a finding unless every replica has the
/// new version soon after the faults.
pub async fn finish(machines: &[Arc<Machine>], are_faults_over: impl Fn() -> bool) -> Option<String> {
    if machines[0].spec.version == PROTOCOL_VERSION {
        return None;
    }
    let cluster_id = latest_topology(machines).cluster_id().expect("the cluster serves");
    let operator = operator(cluster_id, machines.len() as u64);
    let finishing = async {
        while operator.finish_upgrade().await.is_err() {
            sleep(PAUSE).await;
        }
        wait_until(|| are_faults_over() && has_reached(machines, PROTOCOL_VERSION)).await;
    };
    let waiting = async {
        wait_until(&are_faults_over).await;
        sleep(TIMEOUT).await;
    };
    tokio::select! {
        biased;
        () = finishing => None,
        () = waiting => Some(format!("{TIMEOUT:?} after the faults, the upgrade is not finished")),
    }
}

/// Whether every node and every running replica has a version.
pub fn has_reached(machines: &[Arc<Machine>], version: u32) -> bool {
    machines.iter().flat_map(|machine| machine.versions()).all(|known| known >= version)
}

/// Checks that every version in a topology or a shard is that of a release, and that all members support it.
pub fn check_versions(machines: &[Arc<Machine>]) {
    let topology = latest_topology(machines);
    let members = machines.iter().filter(|machine| topology.nodes().contains_key(&NodeId::new(machine.id)));
    let supported = members.map(|machine| machine.protocol_version()).fold(u32::MAX, u32::min);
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

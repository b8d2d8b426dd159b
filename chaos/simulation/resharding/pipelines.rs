//! A client that keeps writing to a key while its slot migrates, without waiting for replies. So some of its commands are planned
//! for the old slot map and refused, while those behind them are planned for the new one.

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Migration, MigrationPhase};
use rivermark_tests::resp::encode;
use rivermark_types::EntryId;
use rivermark_workload::Nodes;
use tokio::time::sleep;

use crate::clients::SimulatedNodes;
use crate::cluster::{Machine, POLL_INTERVAL, latest_topology};
use crate::trials::hash_tag_where;

const WRITE_INTERVAL: Duration = Duration::from_millis(6);
/// Ends the pipeline of a migration that a fault holds up.
const WRITES_MAX: usize = 100;

/// Returns a finding for each pipeline whose entries were added out of order.
pub async fn run(machines: &[Arc<Machine>], is_over: impl Fn() -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    let mut last = 0;
    while !is_over() {
        sleep(POLL_INTERVAL).await;
        let topology = latest_topology(machines);
        let is_new =
            |migration: &&Migration| migration.id > last && migration.phase != MigrationPhase::Switched;
        if let Some(migration) = topology.migrations().iter().find(is_new) {
            last = migration.id;
            let ids = write_during(migration, machines).await;
            if !ids.is_sorted_by(|one, next| one < next) {
                findings.push(format!("during migration {last}, a pipeline of XADDs got the ids {ids:?}"));
            }
        }
    }
    findings
}

/// Returns the ids of the entries that were acknowledged, in the order of their commands.
async fn write_during(migration: &Migration, machines: &[Arc<Machine>]) -> Vec<EntryId> {
    let key = format!("{}pipelined:{}", hash_tag_where(|slot| migration.slots.contains(slot)), migration.id);
    let Some(mut connection) = SimulatedNodes(machines.len() as u64).connect_any(migration.id).await else {
        return Vec::new();
    };
    let is_known_everywhere = || {
        let is_over = |machine: &Arc<Machine>| {
            let topology = machine.topology();
            let is_pending =
                |other: &Migration| other.id == migration.id && other.phase != MigrationPhase::Switched;
            topology.epoch() >= migration.id && !topology.migrations().iter().any(is_pending)
        };
        machines.iter().all(is_over)
    };
    let add = encode(&["XADD", &key, "*", "f", "v"]);
    let mut sent = 0;
    let mut ids = Vec::new();
    while sent < WRITES_MAX && !is_known_everywhere() && connection.send(&add).await.is_ok() {
        sent += 1;
        sleep(WRITE_INTERVAL).await;
    }
    for _ in 0..sent {
        let Ok(reply) = connection.reply().await else { return ids };
        ids.extend(reply.text().and_then(|id| EntryId::parse(id.as_bytes(), 0).ok()));
    }
    // After a failure, the key stays until the FLUSHALL at the end of the run.
    let _ = connection.command(&["DEL", &key]).await;
    ids
}

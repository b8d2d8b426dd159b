//! A scenario in which acknowledged writes are lost, because a data directory is restored from a copy and no node can
//! detect it.
//!
//! The oracle allows no loss. So the usual clients are partitioned meanwhile, and the scenario writes to streams of its
//! own.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use rivermark_fs::{FileSystem, SimulatedFileSystem, Unsynced};
use rivermark_inspect::status::ClusterStatus;
use rivermark_raft::{ReplicaError, ReplicaStatus};

use super::client::{cut_off_the_usual_clients, lost_writes, remove_lost_writes, run_client};
use super::{SETTLE_TIME, ScenarioResult, expect, is_healthy, leaders, random_machines, replicas, wait};
use crate::calls::retry;
use crate::clients::STREAMS;
use crate::cluster::ClusterSpec;
use crate::final_checks::get_json;
use crate::world::{Repair, World};

/// After this time, a replica has saved that an entry is committed.
const COMMIT_SAVED: Duration = Duration::from_millis(3_500);

/// An acknowledged XADD.
#[derive(Clone)]
struct Added {
    key: String,
    id: String,
    value: String,
}

/// Runs the scenario. One node is down while the other two acknowledge writes and lose power. One of those is restored from a copy, and
/// forms a majority with the node that was down. Then the node with the writes returns.
pub(super) fn lose_acknowledged_writes(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    cut_off_the_usual_clients(world)?;
    let [witness, restored, absent] = random_machines(world, 3)[..] else { unreachable!("three were drawn") };
    let copy = world.machines[restored].files().copy();
    world.go_down(absent, Unsynced::Kept);
    let added = run_client(world, "first-writer", add(world.machines[witness].id, "first"))?;
    let must_be_reported = world.random.random_bool(0.7);
    if must_be_reported {
        wait(world, COMMIT_SAVED)?;
    }

    for index in [witness, restored] {
        world.go_down(index, Unsynced::Lost);
    }
    let rolled_back = world.machines[restored].replicas().iter().map(|of| (of.shard, of.id)).collect();
    world.machines[restored].disk.lock().restore(copy, rolled_back);
    world.log(&format!("{} is restored from a copy", world.name(restored)));
    for index in [restored, absent] {
        world.repair(Repair::Start(index));
    }
    let later = run_client(world, "second-writer", add(world.machines[absent].id, "second"))?;
    expect(world, "every shard has a leader", |world| {
        (leaders(world).count() > spec.shards as usize).then_some(())
    })?;
    wait(world, SETTLE_TIME)?;
    // These replicas are the shards now, so the faults after the scenario may count on them.
    world.machines[restored].disk.lock().rolled_back.clear();

    world.repair(Repair::Start(witness));
    wait(world, SETTLE_TIME * 4)?;
    let keeps_its_data = expect(world, "the witness is rebuilt, or keeps its data", |world| {
        let is_kept =
            |failure| matches!(failure, Some(ReplicaError::Diverged(what)) if what.contains("snapshot"));
        let keeps = replicas(world).any(|(index, of)| index == witness && is_kept(of.failure));
        // The restored node may have to rebuild other replicas, which needs those of the witness.
        let is_voter = |of: ReplicaStatus| {
            of.failure.is_none() && of.is_membership_committed && of.voters.contains(&of.id)
        };
        let can_spare = replicas(world).all(|(index, of)| index == witness || is_voter(of));
        (keeps && can_spare || is_healthy(world)).then_some(keeps)
    })?;
    let node = world.machines[absent].id;
    if let Some(Added { key, id, .. }) = run_client(world, "second-reader", missing(node, later))?.first() {
        return Err(format!("the majority has lost {id} of {key} to the node that returned"));
    }
    if keeps_its_data {
        world.lose_disk(witness);
        return Ok(());
    }
    let lost = run_client(world, "first-reader", missing(node, added))?;
    check_files(world, witness, &lost, must_be_reported)
}

/// Checks that the witness has every lost write in a file, and clears the findings as an operator would.
fn check_files(world: &mut World, witness: usize, lost: &[Added], must_be_reported: bool) -> ScenarioResult {
    let status =
        run_client(world, "operator", get_json::<ClusterStatus>(world.machines[witness].id, "/v1/status"))?;
    let findings = status.map_err(|error| error.to_string())?.findings;
    let is_reported = |path: &PathBuf| {
        findings
            .iter()
            .any(|finding| finding.kind == "writes-lost" && finding.what.contains(&*path.to_string_lossy()))
    };
    let disk = world.machines[witness].files();
    let files = lost_writes(world, witness);
    for Added { key, id, value } in lost {
        if !files.iter().any(|path| contains(&disk, path, value) && (!must_be_reported || is_reported(path)))
        {
            return Err(format!(
                "{id} of {key} was lost without being saved or reported; files: {files:?}, findings: {findings:?}"
            ));
        }
    }
    world.log(&format!("{} writes are lost, and saved in {files:?}", lost.len()));
    remove_lost_writes(world, witness)
}

fn contains(disk: &SimulatedFileSystem, path: &Path, value: &str) -> bool {
    let read = disk.open(path).and_then(|file| {
        let mut bytes = vec![0; file.length()? as usize];
        file.read_exact_at(&mut bytes, 0).map(|()| bytes)
    });
    read.is_ok_and(|bytes| bytes.windows(value.len()).any(|window| window == value.as_bytes()))
}

/// Adds an entry in the shard of each long-lived stream.
async fn add(node: u64, name: &'static str) -> Vec<Added> {
    let mut added = Vec::new();
    for stream in STREAMS {
        let key = format!("{{{stream}}}:rollback");
        let value = format!("{name} history of {stream}");
        let id = retry(node, &["XADD", &key, "*", "f", &value]).await.text().unwrap_or_default();
        added.push(Added { key, id, value });
    }
    added
}

async fn missing(node: u64, added: Vec<Added>) -> Vec<Added> {
    let mut missing = Vec::new();
    for entry in added {
        if retry(node, &["XRANGE", &entry.key, &entry.id, &entry.id]).await.items().is_empty() {
            missing.push(entry);
        }
    }
    missing
}

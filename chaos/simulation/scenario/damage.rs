//! Scenarios in which files are corrupted.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use rivermark_fs::{FileSystem, SimulatedFileSystem, Unsynced};
use rivermark_raft::{ReplicaError, ReplicaStatus};

use super::{ScenarioResult, random_machines, wait, wait_for};
use crate::cluster::{ClusterSpec, DATA_DIRECTORY, POLL_INTERVAL};
use crate::history::files;
use crate::world::{Repair, World};

/// How often the power fails while a node rebuilds its replicas.
const POWER_CUTS: usize = 4;
/// Once a node has detected its damage, the power fails within this many disk operations: about as many as it takes to
/// reset a replica for a rebuild.
const OPERATIONS_MAX: u64 = 20;
/// Long enough for a node to start and detect its damage, and for a replica to start rebuilding.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for damaged replicas to request their removal several times.
const MAJORITY_DAMAGED_FOR: Duration = Duration::from_secs(3);

/// Corrupts the files of as many nodes as the shards can lose, while they run or while they are down. The power fails
/// while one of them is repairing the damage.
pub(super) fn corrupt_minority(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    let count = world.random.random_range(1..=spec.minority());
    let damaged = random_machines(world, count);
    for &index in &damaged {
        if world.random.random_bool(0.5) {
            world.stop(index, Unsynced::Random);
        }
        let disk = world.machines[index].files();
        let what = if world.random.random_bool(0.7) {
            damage_log(world, &disk);
            "log is"
        } else {
            damage_snapshots(world, &disk);
            "snapshots are"
        };
        world.log(&format!("{}'s {what} damaged", world.name(index)));
        // A successor keeps these files.
        damage_history(world, index);
    }
    let victim = damaged[0];
    let has_detected = |world: &World| {
        let is_damaged = |of: &ReplicaStatus| matches!(of.failure, Some(ReplicaError::Corrupt(_)));
        world.machines[victim].replicas().iter().any(is_damaged).then_some(())
    };
    for _ in 0..POWER_CUTS {
        if wait_for(world, STEP_TIMEOUT, has_detected)?.is_none() {
            break;
        }
        let disk = world.machines[victim].files();
        disk.cut_power_at(disk.operations() + world.random.random_range(1..=OPERATIONS_MAX));
        wait_for(world, STEP_TIMEOUT, |_| disk.is_powered_off().then_some(()))?;
        world.go_down(victim, Unsynced::Random);
        world.repair(Repair::Start(victim));
        // Until the next poll, the node's status is stale.
        wait(world, 2 * POLL_INTERVAL)?;
    }
    Ok(())
}

/// The disks of a majority return wrong bytes for a while. If their replicas discarded their data, their shards would
/// be lost.
pub(super) fn damage_a_majority(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    let mut flipped = Vec::new();
    for index in random_machines(world, spec.minority() + 1) {
        world.stop(index, Unsynced::Kept);
        world.log(&format!("{}'s snapshots are corrupt", world.name(index)));
        let disk = world.machines[index].files();
        let mut flips = damage_snapshots(world, &disk);
        flips.extend(damage_history(world, index));
        flipped.push((index, flips));
    }
    wait(world, MAJORITY_DAMAGED_FOR)?;
    for (index, flips) in flipped {
        world.stop(index, Unsynced::Kept);
        world.log(&format!("{}'s files are intact again", world.name(index)));
        let disk = world.machines[index].files();
        // A replica that was the only damaged one of its shard has rightly been replaced.
        for flip in flips.iter().filter(|flip| disk.file_bytes(&flip.path).as_ref() == Some(&flip.damaged)) {
            disk.flip_bit(&flip.path, flip.bit);
        }
    }
    Ok(())
}

struct Flip {
    path: PathBuf,
    bit: u64,
    /// The whole file afterwards.
    damaged: Vec<u8>,
}

/// Flips a bit in every snapshot.
fn damage_snapshots(world: &mut World, disk: &SimulatedFileSystem) -> Vec<Flip> {
    let list = |directory: &Path| disk.list(directory).unwrap_or_default();
    let shards = list(&Path::new(DATA_DIRECTORY).join("snapshots"));
    flip_bits(world, disk, shards.iter().flat_map(|shard| list(shard)).collect())
}

/// Flips a bit in about half of a machine's history files.
fn damage_history(world: &mut World, index: usize) -> Vec<Flip> {
    let disk = world.machines[index].files();
    let mut paths = files::all_paths(&disk);
    paths.retain(|_| world.random.random());
    world.machines[index].history.lock().expects_damage = true;
    world.log(&format!("{} history files of {} are damaged", paths.len(), world.name(index)));
    flip_bits(world, &disk, paths)
}

fn flip_bits(world: &mut World, disk: &SimulatedFileSystem, paths: Vec<PathBuf>) -> Vec<Flip> {
    let flip = |path: PathBuf| {
        let bits = 8 * disk.file_bytes(&path).filter(|bytes| !bytes.is_empty())?.len() as u64;
        let bit = world.random.random_range(0..bits);
        disk.flip_bit(&path, bit);
        Some(Flip { damaged: disk.file_bytes(&path)?, path, bit })
    };
    paths.into_iter().filter_map(flip).collect()
}

/// Overwrites a range of the oldest segment. Its end is spared, because damage there looks like a torn write.
fn damage_log(world: &mut World, disk: &SimulatedFileSystem) {
    let files = disk.list(&Path::new(DATA_DIRECTORY).join("log")).expect("the node has a log");
    let oldest = files.iter().find(|path| path.extension().is_some_and(|extension| extension == "log"));
    let oldest = oldest.expect("a log has a segment");
    let bytes = disk.file_bytes(oldest).expect("it is listed");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("a segment has a header");
    let end = world.random.random_range(used / 2..used * 9 / 10);
    let start = world.random.random_range(0..end);
    disk.overwrite(oldest, start as u64, &vec![0xff; end - start]);
}

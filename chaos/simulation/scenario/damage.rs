//! Scenes in which files decay.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::Rng;
use rivermark_fs::{FileSystem, SimulatedFileSystem, Unsynced};
use rivermark_raft::{ReplicaError, ReplicaStatus};

use super::{Played, some, wait, wait_for};
use crate::cluster::{DATA_FOLDER, LOOK, Layout};
use crate::world::{Repair, World};

/// How often the power fails while a node heals.
const POWER_CUTS: usize = 4;
/// Once a node knows of its damage, the power fails within this many operations on its disk: about as many as a replica takes
/// to begin anew.
const OPERATIONS_MAX: u64 = 20;
/// Long enough for a node to start and find its damage, and for a replica to begin anew.
const STEP_WITHIN: Duration = Duration::from_secs(2);
/// Long enough for damaged replicas to ask for leave several times.
const MAJORITY_DAMAGED_FOR: Duration = Duration::from_secs(3);

/// The files of as many nodes as the shards can do without are damaged, while they run or while they are down. The power
/// fails in the middle of what one of them does about it.
pub(super) fn decay(world: &mut World, layout: Layout) -> Played {
    let count = world.random.random_range(1..=layout.minority());
    let damaged = some(world, count);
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
        world.tell(&format!("{}'s {what} damaged", world.name(index)));
    }
    let victim = damaged[0];
    let knows = |world: &World| {
        let is_damaged = |of: &ReplicaStatus| matches!(of.failure, Some(ReplicaError::Corrupt(_)));
        world.machines[victim].replicas().iter().any(is_damaged).then_some(())
    };
    for _ in 0..POWER_CUTS {
        if wait_for(world, STEP_WITHIN, knows)?.is_none() {
            break;
        }
        let disk = world.machines[victim].files();
        disk.cut_power_at(disk.operations() + world.random.random_range(1..=OPERATIONS_MAX));
        wait_for(world, STEP_WITHIN, |_| disk.is_powered_off().then_some(()))?;
        world.go_down(victim, Unsynced::Random);
        world.repair(Repair::Start(victim));
        // Until then, the node is seen as it was before.
        wait(world, 2 * LOOK)?;
    }
    Ok(())
}

/// The disks of a majority return wrong bytes for a while. If their replicas gave up their data, their shards would be lost.
pub(super) fn damage_a_majority(world: &mut World, layout: Layout) -> Played {
    let mut flipped = Vec::new();
    for index in some(world, layout.minority() + 1) {
        world.stop(index, Unsynced::Kept);
        world.tell(&format!("{}'s snapshots read wrong", world.name(index)));
        let disk = world.machines[index].files();
        flipped.push((index, damage_snapshots(world, &disk)));
    }
    wait(world, MAJORITY_DAMAGED_FOR)?;
    for (index, flips) in flipped {
        world.stop(index, Unsynced::Kept);
        world.tell(&format!("{}'s snapshots read right again", world.name(index)));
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
    let list = |folder: &Path| disk.list(folder).unwrap_or_default();
    let shards = list(&Path::new(DATA_FOLDER).join("snapshots"));
    let flip = |path: PathBuf| {
        let bits = 8 * disk.file_bytes(&path).filter(|bytes| !bytes.is_empty())?.len() as u64;
        let bit = world.random.random_range(0..bits);
        disk.flip_bit(&path, bit);
        Some(Flip { damaged: disk.file_bytes(&path)?, path, bit })
    };
    shards.iter().flat_map(|shard| list(shard)).filter_map(flip).collect()
}

/// Overwrites a stretch of the oldest segment. Its end is spared, because damage there looks like a torn write.
fn damage_log(world: &mut World, disk: &SimulatedFileSystem) {
    let files = disk.list(&Path::new(DATA_FOLDER).join("log")).expect("the node has a log");
    let oldest = files.iter().find(|path| path.extension().is_some_and(|extension| extension == "log"));
    let oldest = oldest.expect("a log has a segment");
    let bytes = disk.file_bytes(oldest).expect("it is listed");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("a segment has a header");
    let end = world.random.random_range(used / 2..used * 9 / 10);
    let start = world.random.random_range(0..end);
    disk.overwrite(oldest, start as u64, &vec![0xff; end - start]);
}

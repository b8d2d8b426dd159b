//! Scenarios for history files: power cuts while they are written, and damage on all replicas at once.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rivermark_fs::{FileSystem, Unsynced};
use rivermark_raft::ReplicaStatus;
use rivermark_types::ShardId;

use super::{ScenarioResult, TIMEOUT, expect, is_healthy, leaders, replicas, wait_for};
use crate::history::files::{Frame, HistoryFile};
use crate::history::power::{PowerCut, Trigger};
use crate::world::{Repair, World};

const CUTS_PER_TRIGGER: usize = 3;
/// Long enough for a node to start, and to begin a file or remove one.
const CUT_TIMEOUT: Duration = Duration::from_secs(3);
const ROT_ROUNDS: usize = 2;

/// One node loses power while it writes out and while it collects. Then it stays away, or loses its disk, and loses power
/// while it is filled.
pub(super) fn cut_power_again_and_again(world: &mut World) -> ScenarioResult {
    let hosts = replicas(world).filter(|(_, replica)| replica.shard != ShardId::METADATA);
    let hosts: Vec<usize> = hosts.map(|(index, _)| index).collect();
    let index = *hosts.choose(&mut world.random).ok_or("no node has a replica of a stream shard")?;
    cut_power(world, index, Trigger::Create)?;
    cut_power(world, index, Trigger::Remove)?;
    expect(world, "every replica is healthy", |world| is_healthy(world).then_some(()))?;
    if world.random.random_bool(0.3) {
        world.lose_disk(index);
    } else {
        world.go_down(index, Unsynced::Random);
        // A leader keeps what a follower lacks until an attempt to reach it has failed, which may take ten seconds.
        expect(world, "the log that it lacks is purged", |world| needs_snapshot(world, index).then_some(()))?;
        world.repair(Repair::Start(index));
    }
    *world.machines[index].power_cut.lock() = PowerCut::AMID_FILL;
    expect(world, "the power fails during a fill", |world| has_been_cut(world, index))?;
    cut_power(world, index, Trigger::Fill)
}

fn has_been_cut(world: &World, index: usize) -> Option<()> {
    (*world.machines[index].power_cut.lock() == PowerCut::None).then_some(())
}

/// Whether the leader of one of a machine's stream shards has purged the log entries that it lacks.
fn needs_snapshot(world: &World, index: usize) -> bool {
    let is_behind = |own: &ReplicaStatus| {
        leaders(world).any(|(_, leader)| leader.shard == own.shard && leader.purged > own.last_log)
    };
    world.machines[index].replicas().iter().filter(|own| own.shard != ShardId::METADATA).any(is_behind)
}

/// Ends early if the node no longer does such work.
fn cut_power(world: &mut World, index: usize, trigger: Trigger) -> ScenarioResult {
    for _ in 0..CUTS_PER_TRIGGER {
        world.arm_power_cut(index, trigger);
        if wait_for(world, CUT_TIMEOUT, |world| has_been_cut(world, index))?.is_none() {
            world.supervise();
            world.machines[index].cancel_power_cut();
            break;
        }
    }
    Ok(())
}

#[derive(Clone, Copy, Debug)]
enum Rot {
    FlippedFrame,
    /// Another intact frame of the same length is in its place.
    ReplacedFrame,
    FlippedTable,
    Deleted,
    Truncated,
}

/// The history files of one replica, as they were before the damage.
struct Victim {
    machine: usize,
    status: ReplicaStatus,
    files: Vec<HistoryFile>,
    /// The ids of the blobs that were damaged.
    damaged: BTreeSet<u64>,
    damaged_files: BTreeSet<PathBuf>,
}

/// Damages history files on every replica of every stream shard. Each blob is damaged on one replica at most, and only if
/// another has it. The replicas must repair each other without being rebuilt.
pub(super) fn rot_all_replicas(world: &mut World) -> ScenarioResult {
    for machine in &world.machines {
        machine.history.lock().expects_damage = true;
    }
    // A deleted file may go unnoticed for longer than a round.
    let mut spent = BTreeSet::new();
    for _ in 0..ROT_ROUNDS {
        expect(world, "every replica is healthy", |world| is_healthy(world).then_some(()))?;
        if world.random.random_bool(0.3) {
            let index = world.random_machine();
            world.stop(index, Unsynced::Kept);
        }
        let mut victims = victims(world);
        let kinds = [Rot::Deleted, Rot::Truncated, Rot::FlippedTable, Rot::ReplacedFrame, Rot::FlippedFrame];
        for kind in kinds.into_iter().chain([Rot::ReplacedFrame, Rot::FlippedFrame].repeat(3)) {
            victims.shuffle(&mut world.random);
            for victim in 0..victims.len() {
                rot(world, &mut victims, victim, kind, &mut spent);
            }
        }
        if victims.iter().all(|victim| victim.damaged.is_empty()) {
            return Err("no blob is in the history files of two replicas".to_owned());
        }
        await_repair(world, &victims)?;
    }
    Ok(())
}

/// Damages frames of each replica on these machines, each of which another replica has intact.
pub(super) fn flip_frames(world: &mut World, machines: &[usize]) -> ScenarioResult {
    const FRAMES_PER_REPLICA: usize = 8;
    for machine in &world.machines {
        machine.history.lock().expects_damage = true;
    }
    let mut victims = victims(world);
    let mut spent = BTreeSet::new();
    for victim in (0..victims.len()).cycle().take(victims.len() * FRAMES_PER_REPLICA) {
        if machines.contains(&victims[victim].machine) {
            rot(world, &mut victims, victim, Rot::FlippedFrame, &mut spent);
        }
    }
    if spent.is_empty() { Err("no blob is in the history files of two replicas".to_owned()) } else { Ok(()) }
}

fn victims(world: &World) -> Vec<Victim> {
    let victim = |(machine, status): (usize, ReplicaStatus)| {
        let files = HistoryFile::of_shard(&world.machines[machine].files(), status.shard);
        Victim { machine, status, files, damaged: BTreeSet::new(), damaged_files: BTreeSet::new() }
    };
    replicas(world).map(victim).filter(|victim| !victim.files.is_empty()).collect()
}

/// Does nothing if every such damage would touch a blob that is `spent`, or destroy a last copy.
fn rot(
    world: &mut World,
    victims: &mut [Victim],
    victim: usize,
    kind: Rot,
    spent: &mut BTreeSet<(ShardId, u64)>,
) {
    let Victim { machine, status: ReplicaStatus { shard, .. }, ref files, .. } = victims[victim];
    let peers = victims.iter().filter(|peer| peer.status.shard == shard && peer.machine != machine);
    let elsewhere: BTreeSet<u64> = peers.flat_map(|peer| &peer.files).flat_map(HistoryFile::blobs).collect();
    let is_spare = |id: &u64| elsewhere.contains(id) && !spent.contains(&(shard, *id));
    let frames = || files.iter().flat_map(|file| file.frames.iter().map(move |frame| (file, frame)));
    let twin_of = |frame: &Frame| {
        frames().find(|(_, other)| other.range.len() == frame.range.len() && other.blobs != frame.blobs)
    };
    let hit = |(file, frame): (&HistoryFile, &Frame)| match kind {
        Rot::FlippedFrame | Rot::ReplacedFrame => frame.blobs.clone(),
        Rot::FlippedTable | Rot::Deleted | Rot::Truncated => file.blobs().collect(),
    };
    let candidates = frames().filter(|place| hit(*place).iter().all(is_spare));
    let candidates: Vec<_> = candidates
        .filter(|(_, frame)| !matches!(kind, Rot::ReplacedFrame) || twin_of(frame).is_some())
        .collect();
    let Some(&(file, frame)) = candidates.choose(&mut world.random) else { return };
    let disk = world.machines[machine].files();
    let path = file.path.clone();
    // Shards share files by hard links, so this one may have been truncated as a file of another shard.
    if disk.file_bytes(&path).is_some_and(|bytes| bytes.len() < file.bytes.len()) {
        return;
    }
    let blobs = hit((file, frame));
    let mut flip =
        |start: usize, end: usize| disk.flip_bit(&path, world.random.random_range(8 * start..8 * end) as u64);
    match kind {
        Rot::FlippedFrame => flip(frame.range.start, frame.range.end),
        Rot::FlippedTable => flip(file.table, file.bytes.len()),
        Rot::ReplacedFrame => {
            let (source, twin) = twin_of(frame).expect("candidates have one");
            disk.overwrite(&path, frame.range.start as u64, &source.bytes[twin.range.clone()]);
        }
        Rot::Deleted => disk.remove(&path).expect("it is listed"),
        Rot::Truncated => disk.truncate_file(&path, world.random.random_range(0..file.bytes.len()) as u64),
    }
    world.log(&format!("{kind:?}: {} of {}, blobs {blobs:?}", path.display(), world.name(machine)));
    spent.extend(blobs.iter().map(|id| (shard, *id)));
    victims[victim].damaged.extend(blobs);
    victims[victim].damaged_files.insert(path);
}

/// Names the damaged files that still exist.
fn files_left(world: &World, victims: &[Victim]) -> Vec<String> {
    let mut left = Vec::new();
    for victim in victims {
        let disk = world.machines[victim.machine].files();
        for path in victim.damaged_files.iter().filter(|path| disk.open(path).is_ok()) {
            left.push(format!("{} of {}", path.display(), world.name(victim.machine)));
        }
    }
    left
}

/// Waits until every damaged file is replaced.
fn await_repair(world: &mut World, victims: &[Victim]) -> ScenarioResult {
    // The point of an archiver or a follower keeps the replaced files, for minutes if nothing needs their space.
    let revoke_at = world.now() + TIMEOUT / 2;
    let mut excused = BTreeSet::new();
    loop {
        let is_rebuilt = |world: &World, victim: &Victim| {
            let now = world.machines[victim.machine].replicas();
            now.iter().any(|of| of.shard == victim.status.shard && of.id != victim.status.id)
        };
        let rebuilt = expect(world, "every damaged history file is replaced", |world| {
            if world.now() >= revoke_at {
                for machine in &world.machines {
                    machine.revoke_pinning_clones();
                }
            }
            let rebuilt = (0..victims.len())
                .find(|victim| !excused.contains(victim) && is_rebuilt(world, &victims[*victim]));
            (rebuilt.is_some() || files_left(world, victims).is_empty()).then_some(rebuilt)
        });
        let rebuilt = rebuilt.map_err(|late| format!("{late}\nleft: {:?}", files_left(world, victims)))?;
        let Some(rebuilt) = rebuilt else { return Ok(()) };
        let Victim { machine, status: ReplicaStatus { shard, .. }, ref damaged, .. } = victims[rebuilt];
        let peers = (0..world.machines.len()).filter(|peer| *peer != machine);
        let files: Vec<_> =
            peers.flat_map(|peer| HistoryFile::of_shard(&world.machines[peer].files(), shard)).collect();
        if damaged.is_subset(&files.iter().flat_map(HistoryFile::blobs).collect()) {
            return Err(format!(
                "shard {shard} was rebuilt on {}, although its peers have every damaged blob",
                world.name(machine)
            ));
        }
        world.log(&format!(
            "shard {shard} is rebuilt on {}; its peers have collected a damaged blob",
            world.name(machine)
        ));
        excused.insert(rebuilt);
    }
}

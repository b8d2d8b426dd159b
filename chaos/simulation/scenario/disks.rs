//! Scenarios in which nodes restart with different disks.

use std::time::Duration;

use rand::RngExt;
use rivermark_fs::Unsynced;
use rivermark_raft::ReplicaError;

use super::{SETTLE_TIME, ScenarioResult, expect, is_healthy, random_machines, wait};
use crate::cluster::ClusterSpec;
use crate::disk::Disk;
use crate::world::{Repair, World};

/// Disks are missing for up to this long, which is enough for all replicas of a node to become voters again.
const MISSING_MS_MAX: u64 = 3_000;
/// Long enough for empty nodes to bootstrap a cluster and to serve, if they may.
const WITNESS_DOWN_FOR: Duration = Duration::from_secs(3);
/// The other cluster is restarted this often, so that its logs look longer in an election.
const RESTARTS: usize = 4;
const RESTART_MS_MAX: u64 = 100;
const LOSSES: usize = 3;

/// Starts a machine again with another disk, and returns the one that it had.
fn restart_with(world: &mut World, index: usize, disk: Disk, what: &str) -> Disk {
    world.go_down(index, Unsynced::Kept);
    world.log(&format!("{} has {what}", world.name(index)));
    let former = std::mem::replace(&mut *world.machines[index].disk.lock(), disk);
    let pause = world.random_duration(RESTART_MS_MAX);
    world.start_after(index, pause);
    former
}

/// Nodes start with empty directories, because their disks are not mounted, and later get their disks back. They are either a
/// minority, or all nodes but one.
pub(super) fn start_without_disks(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    let is_majority = world.random.random_bool(0.6);
    let mut missing = random_machines(world, world.machines.len());
    let witness = missing.pop().expect("there are nodes");
    if !is_majority {
        missing.truncate(world.random.random_range(1..=spec.minority()));
    }
    let empty = |index: usize| (index, restart_with(world, index, Disk::default(), "no disk mounted"));
    let own: Vec<_> = missing.into_iter().map(empty).collect();
    if is_majority {
        if world.random.random_bool(0.5) {
            world.go_down(witness, Unsynced::Kept);
            world.start_after(witness, WITNESS_DOWN_FOR);
        }
        expect(world, "the remaining replicas report that a majority is lost", |world| {
            let mut failures = world.machines[witness].replicas().into_iter().map(|replica| replica.failure);
            failures.all(|failure| matches!(failure, Some(ReplicaError::MajorityLost(_)))).then_some(())
        })?;
    }
    let time = world.random_duration(MISSING_MS_MAX);
    wait(world, time)?;
    for (index, disk) in own {
        restart_with(world, index, disk, "its own disk again");
    }
    Ok(())
}

/// A node loses its disk as soon as a client has written through it. Its first write after the restart must not be
/// mistaken for a retry of that one.
pub(super) fn lose_a_disk_again_and_again(world: &mut World) -> ScenarioResult {
    let index = world.random_machine();
    for _ in 0..LOSSES {
        world.lose_disk(index);
        expect(world, "the node starts", |world| (!world.is_down(index)).then_some(()))?;
        wait(world, Duration::from_millis(RESTART_MS_MAX))?;
        world.requests.probe.set(Some(index));
        expect(world, "a write through it is answered", |world| {
            world.requests.probe.get().is_none().then_some(())
        })?;
    }
    Ok(())
}

/// The machines run another cluster for a while, out of the clients' reach. One of them keeps that cluster's disk, and
/// must refuse to run.
pub(super) fn start_with_a_foreign_disk(world: &mut World) -> ScenarioResult {
    let all = 0..world.machines.len();
    let links: Vec<_> = all.clone().flat_map(|index| world.client_links_of(index)).collect();
    world.cut(links.clone(), Duration::MAX);
    // Nodes of different releases refuse to form a new cluster.
    let versions = Vec::from_iter(world.machines.iter().map(|machine| machine.protocol_version()));
    for machine in &world.machines {
        machine.set_protocol_version(machine.spec.version);
    }
    let empty = |index: usize| (index, restart_with(world, index, Disk::default(), "a new disk"));
    let mut own: Vec<_> = all.clone().map(empty).collect();
    // Otherwise the restarts may keep that cluster from ever finishing its bootstrap.
    if world.random.random_bool(0.7) {
        wait(world, SETTLE_TIME)?;
    }
    for _ in 0..RESTARTS {
        expect(world, "another cluster runs", |world| is_healthy(world).then_some(()))?;
        for index in all.clone() {
            world.go_down(index, Unsynced::Kept);
            world.repair(Repair::Start(index));
        }
    }

    for (machine, version) in world.machines.iter().zip(versions) {
        machine.set_protocol_version(version);
    }
    let (misplaced, original_disk) = own.remove(world.random_machine());
    for (index, disk) in own {
        restart_with(world, index, disk, "its own disk again");
    }
    world.repair(Repair::Links(links));
    expect(world, "the node with the disk of another cluster stops", |world| {
        world.machines[misplaced].exit_reason().filter(|reason| reason.contains("belongs to cluster"))
    })?;
    restart_with(world, misplaced, original_disk, "its own disk again");
    Ok(())
}

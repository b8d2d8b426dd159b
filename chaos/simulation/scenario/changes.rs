//! Scenarios in which leaders die during a membership change.

use std::time::Duration;

use rand::RngExt;
use rivermark_fs::Unsynced;
use rivermark_raft::{RaftRole, ReplicaStatus};

use super::{ScenarioResult, expect, leader_of, leaders, replicas, slow_down, wait, wait_for};
use crate::cluster::ClusterSpec;
use crate::world::{Repair, World};

/// Messages take this long, so that each step of a change is seen before the other nodes hear of it.
const LATENCY_MS: u64 = 30;
const LATENCY: Duration = Duration::from_millis(LATENCY_MS);
/// A learner is added, joint consensus is entered, and joint consensus is left.
const STEPS: usize = 3;
/// How long to wait for a state that may never occur. Without it, the scenario ends early.
const OPTIONAL_WAIT: Duration = Duration::from_secs(8);

/// A node loses its disk. At each step of its return to one shard, that shard's leader dies: before the other replicas
/// have the step's log entry, before it is committed, or just after.
pub(super) fn interrupt_each_step(world: &mut World) -> ScenarioResult {
    let lost = world.random_machine();
    let held = world.machines[lost].replicas();
    if held.is_empty() {
        return Ok(());
    }
    let mut last = held[world.random.random_range(0..held.len())].clone();
    slow_down(world, LATENCY);
    world.lose_disk(lost);
    for _ in 0..STEPS {
        let has_changed = |(_, now): &(usize, ReplicaStatus)| {
            (&now.voters, &now.learners) != (&last.voters, &last.learners)
        };
        let next = |world: &World| leader_of(world, last.shard).filter(has_changed);
        let Some((leader, now)) = wait_for(world, OPTIONAL_WAIT, next)? else { break };
        world
            .log(&format!("shard {} has voters {:?} and learners {:?}", now.shard, now.voters, now.learners));
        let delay = world.random_duration(3 * LATENCY_MS);
        wait(world, delay)?;
        world.cut(world.links_of(leader), world.now());
        world.stop(leader, Unsynced::Random);
        last = now;
    }
    Ok(())
}

/// A leader starts to promote a learner, but reaches no other node. Its successor sends its first log entry to the
/// learner alone, and dies. The first leader then needs the vote of the learner, whose log is longer than its own.
pub(super) fn leave_a_learner_ahead(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    slow_down(world, LATENCY);
    let is_joint = |(_, leader): &(usize, ReplicaStatus)| leader.voters.len() > spec.replication as usize;
    let Some((first, joint)) = wait_for(world, OPTIONAL_WAIT, |world| leaders(world).find(is_joint))? else {
        return Ok(());
    };
    let shard = joint.shard;
    world.log(&format!("{} is partitioned while it changes the voters of shard {shard}", world.name(first)));
    let mut links = world.links_of(first);
    world.cut(links.clone(), Duration::MAX);

    let elected = |world: &World| leader_of(world, shard).filter(|(_, leader)| leader.term > joint.term);
    let Some((second, successor)) = wait_for(world, OPTIONAL_WAIT, elected)? else { return Ok(()) };
    world.log(&format!("{} is elected, and reaches only learners", world.name(second)));
    let voters = replicas(world).filter(|(_, of)| of.shard == shard && of.role != RaftRole::Learner);
    let others = voters.filter(|(index, _)| *index != second);
    let to_voters: Vec<_> = others.map(|(index, _)| (world.name(second), world.name(index))).collect();
    world.cut(to_voters.clone(), Duration::MAX);
    wait(world, 2 * LATENCY)?;
    world.go_down(second, Unsynced::Kept);
    world.repair_at(Duration::MAX, Repair::Start(second));

    links.extend(to_voters);
    world.repair(Repair::Links(links));
    for index in 0..world.machines.len() {
        world.repair(Repair::Latency(index));
    }
    expect(world, &format!("shard {shard} elects a leader without {}", world.name(second)), |world| {
        leader_of(world, shard).filter(|(_, leader)| leader.term > successor.term).map(drop)
    })
}

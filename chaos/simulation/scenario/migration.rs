//! Scenarios that reshard: one with a fault at a chosen step of a migration, and one without any fault.

use std::cell::RefCell;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_cluster::{Migration, MigrationPhase};
use rivermark_fs::Unsynced;
use rivermark_types::ShardId;

use super::{ScenarioResult, expect, is_healthy, leader_of, slow_down, wait};
use crate::cluster::{ClusterSpec, can_lose_disk, latest_topology};
use crate::copies::{DiskCopy, WATERMARK_DELAY};
use crate::resharding::{Request, is_reached};
use crate::world::{RESTART_DELAY, Repair, World};

const ROUNDS: u64 = 2;
/// Messages take this long, so that each step lasts until the nodes are polled.
pub(super) const LATENCY_MS: u64 = 10;
/// Longer than an election, and shorter than nodes retry a command.
const DEAF_FOR: Duration = Duration::from_millis(2_500);

/// What has just happened, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Only in a split: the first replica of the new shard runs.
    Create,
    Begin,
    Commit,
    Detach,
    Attach,
    Switch,
    End,
    /// Only in a merge.
    Remove,
}

#[derive(Clone, Copy, Debug)]
enum Interruption {
    CoordinatorDies,
    SourceLeaderDies,
    TargetLeaderDies,
    AllNodesDie,
    DiskIsLost,
    /// The copy is from the same step of an earlier migration.
    DirectoryIsRestored,
    /// A node gets neither replies nor the new topology, while its commands still arrive.
    NodeReceivesNothing,
}

impl Step {
    const ALL: [Self; 8] = [
        Self::Create,
        Self::Begin,
        Self::Commit,
        Self::Detach,
        Self::Attach,
        Self::Switch,
        Self::End,
        Self::Remove,
    ];
}

impl Interruption {
    const ALL: [Self; 7] = [
        Self::CoordinatorDies,
        Self::SourceLeaderDies,
        Self::TargetLeaderDies,
        Self::AllNodesDie,
        Self::DiskIsLost,
        Self::DirectoryIsRestored,
        Self::NodeReceivesNothing,
    ];
}

/// The shards of the migration that has reached a step.
#[derive(Clone, Copy)]
pub(super) struct Pair {
    pub(super) source: ShardId,
    pub(super) target: ShardId,
}

pub(super) fn grow_and_shrink(world: &mut World) -> ScenarioResult {
    [5, 2].into_iter().try_for_each(|shards| reshard(world, shards))
}

/// Consecutive values of `number` go through all pairs of a step and an interruption, since their counts are coprime.
pub(super) fn interrupt_steps(world: &mut World, spec: ClusterSpec, number: u64) -> ScenarioResult {
    slow_down(world, Duration::from_millis(LATENCY_MS));
    let few = spec.shards.min(2);
    let mut shards = spec.shards;
    for turn in (0..ROUNDS).map(|round| (number.wrapping_mul(ROUNDS).wrapping_add(round)) as usize) {
        let step = Step::ALL[turn % Step::ALL.len()];
        let interruption = Interruption::ALL[turn % Interruption::ALL.len()];
        let splits = step == Step::Create || (step != Step::Remove && shards == few);
        let (from, to) = if splits { (few, few + 1) } else { (few + 1, few) };
        if shards != from {
            reshard(world, from)?;
        }
        world.log(&format!("after the step {step:?}: {interruption:?}"));
        let pair = run_until(world, to, step)?;
        match interruption {
            Interruption::CoordinatorDies => stop_leader(world, ShardId::METADATA),
            Interruption::SourceLeaderDies => stop_leader(world, pair.source),
            Interruption::TargetLeaderDies => stop_leader(world, pair.target),
            Interruption::AllNodesDie => {
                for index in 0..world.machines.len() {
                    world.stop(index, Unsynced::Random);
                }
            }
            Interruption::DiskIsLost => {
                let index = random_holder(world, pair);
                if can_lose_disk(&world.machines, index) {
                    world.lose_disk(index);
                }
            }
            Interruption::DirectoryIsRestored => restore_at_same_step(world, pair, step, (from, to))?,
            Interruption::NodeReceivesNothing => deafen(world),
        }
        wait_until_reached(world, to)?;
        shards = to;
    }
    Ok(())
}

fn set_goal(world: &mut World, shards: u32) -> ScenarioResult {
    world.log(&format!("the goal is {shards} shards"));
    request(world, Request::Reshard(shards))
}

pub(super) fn request(world: &mut World, request: Request) -> ScenarioResult {
    world.requests.resharding.set(Some(request));
    wait_until_served(world)
}

pub(super) fn wait_until_served(world: &mut World) -> ScenarioResult {
    expect(world, "the request is served", |world| world.requests.resharding.get().is_none().then_some(()))
}

pub(super) fn wait_until_reached(world: &mut World, shards: u32) -> ScenarioResult {
    expect(world, &format!("the cluster has {shards} healthy shards"), |world| {
        (is_reached(&latest_topology(&world.machines), shards) && is_healthy(world)).then_some(())
    })
}

pub(super) fn reshard(world: &mut World, shards: u32) -> ScenarioResult {
    set_goal(world, shards)?;
    wait_until_reached(world, shards)
}

/// Sets a goal, and advances time until a moment after one of its migrations has reached a step.
pub(super) fn run_until(world: &mut World, shards: u32, step: Step) -> ScenarioResult<Pair> {
    set_goal(world, shards)?;
    let followed = RefCell::new(None);
    let pair = expect(world, &format!("a migration reaches the step {step:?}"), |world| {
        let (reached, pair) = progress(world, &mut followed.borrow_mut())?;
        (reached >= step).then_some(pair)
    })?;
    let delay = world.random_duration(2 * LATENCY_MS);
    wait(world, delay).map(|()| pair)
}

/// `followed` is the migration that the last call saw. One that is aborted makes way for the next. So does one whose source
/// stays, since only a later one can lead to [`Step::Remove`].
fn progress(world: &World, followed: &mut Option<Migration>) -> Option<(Step, Pair)> {
    let topology = latest_topology(&world.machines);
    let applied = |shard: ShardId| {
        let states =
            world.machines.iter().filter_map(|machine| machine.slot_states.lock().get(&shard).copied());
        states.map(|state| state.slot_epoch).max()
    };
    let Some(migration) = followed.clone().or_else(|| topology.migrations().first().cloned()) else {
        let new = topology.stream_shards().find(|shard| shard.slots.is_empty() && !shard.is_retired())?;
        let is_beside = |nodes: &[_]| new.replicas.iter().all(|node| nodes.contains(node));
        let source = topology.slot_owners().find(|shard| is_beside(&shard.replicas))?.id;
        return applied(new.id).map(|_| (Step::Create, Pair { source, target: new.id }));
    };
    let Migration { id, source, target, .. } = migration;
    let listed = topology.migrations().iter().find(|listed| listed.id == id);
    let is_retiring = topology.shard(source).is_some_and(|shard| shard.is_retired());
    *followed = (listed.is_some() || is_retiring).then_some(migration);
    let step = match listed.map(|listed| listed.phase) {
        Some(MigrationPhase::Fencing) => Step::Begin,
        Some(MigrationPhase::Committed) if applied(target) >= Some(id) => Step::Attach,
        Some(MigrationPhase::Committed) if applied(source) >= Some(id) => Step::Detach,
        Some(MigrationPhase::Committed) => Step::Commit,
        Some(MigrationPhase::Switched) => Step::Switch,
        None if topology.shard(source).is_none() => Step::Remove,
        None if topology.slot_epoch(source) >= id => Step::End,
        None => return None,
    };
    Some((step, Pair { source, target }))
}

/// Any node will do for a shard that has no leader.
fn stop_leader(world: &mut World, shard: ShardId) {
    let index = leader_of(world, shard).map_or_else(|| world.random_machine(), |(index, _)| index);
    world.cut(world.links_of(index), world.now());
    world.stop(index, Unsynced::Random);
}

/// A machine that runs a replica of the target.
fn random_holder(world: &mut World, pair: Pair) -> usize {
    let holds = |index: &usize| world.machines[*index].slot_states.lock().contains_key(&pair.target);
    let holders: Vec<usize> = (0..world.machines.len()).filter(holds).collect();
    match leader_of(world, pair.target) {
        Some((leader, _)) if world.random.random() => leader,
        _ => holders.choose(&mut world.random).copied().unwrap_or_default(),
    }
}

/// Copies a directory now, goes to `to` shards and back, and restores the copy when the next migration is at the same step.
fn restore_at_same_step(world: &mut World, pair: Pair, step: Step, (from, to): (u32, u32)) -> ScenarioResult {
    let index = random_holder(world, pair);
    let mut copy = DiskCopy::make(index, &world.machines[index], world.now());
    world.log(&format!("the data directory of {} is copied", world.name(index)));
    wait_until_reached(world, to)?;
    reshard(world, from)?;
    copy.note_watermarks(&world.machines[index]);
    wait(world, WATERMARK_DELAY)?;
    run_until(world, to, step)?;
    if copy.restore(world) {
        world.start_after(index, RESTART_DELAY);
    } else {
        world.log("the copy is not restored, because the other nodes might not notice");
    }
    Ok(())
}

fn deafen(world: &mut World) {
    let index = world.random_machine();
    world.log(&format!("{} cannot receive from the other nodes", world.name(index)));
    let links = world.links_of(index);
    for (own, other) in &links {
        world.sim.partition_oneway(other.as_str(), own.as_str());
    }
    world.repair_at(world.now() + DEAF_FOR, Repair::Links(links));
}

//! Scenes: faults that take several steps, each at the right moment, which chance would hardly ever find.
//!
//! A scene comes before the random faults, while clients work. It lets time pass by itself, and leaves a cluster that is
//! whole again, so that the faults after it can tell what a shard can spare.

mod addresses;
mod changes;
mod damage;
mod disks;
mod outage;
mod rollback;

use std::time::Duration;

use rand::seq::index::sample;
use rivermark_raft::{RaftRole, ReplicaStatus};

use crate::cluster::Layout;
use crate::world::World;

/// One seed in this many has a scene.
const ONE_IN: u64 = 5;
/// Lets the shards get entries and snapshots before a scene begins.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// How long the cluster may take for what a scene expects of it.
const PATIENCE: Duration = Duration::from_secs(20);
/// Longer than it takes a node to start, to find its damage and to hear of its peers.
const SETTLED: Duration = Duration::from_millis(1_200);

/// The error says what the cluster failed to do.
type Played<T = ()> = Result<T, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scene {
    InterruptedChange,
    LearnerAhead,
    Decay,
    DamagedMajority,
    MissingDisks,
    ForeignDisk,
    RepeatedLoss,
    ShardOutage,
    Rollback,
    NewAddresses,
}

impl Scene {
    const ALL: [Self; 10] = [
        Self::InterruptedChange,
        Self::LearnerAhead,
        Self::Decay,
        Self::DamagedMajority,
        Self::MissingDisks,
        Self::ForeignDisk,
        Self::RepeatedLoss,
        Self::ShardOutage,
        Self::Rollback,
        Self::NewAddresses,
    ];

    /// Seeds 1, 6, 11 and so on have the scenes in turn, so that any 50 seeds in a row have all of them.
    pub fn of(seed: u64) -> Option<Self> {
        (seed % ONE_IN == 1).then(|| Self::ALL[(seed / ONE_IN) as usize % Self::ALL.len()])
    }

    /// Changes a layout as far as the scene needs it.
    pub fn fit(self, layout: Layout) -> Layout {
        match self {
            Self::LearnerAhead => Layout { nodes: 4, replication: 3, ..layout },
            Self::Decay => Layout { scrubs: true, ..layout },
            Self::ShardOutage => Layout { nodes: 4, replication: 3, shards: layout.shards.max(2), ..layout },
            Self::Rollback => Layout { nodes: 3, replication: 3, ..layout },
            _ => layout,
        }
    }

    /// Whether the operator moves replicas meanwhile. The other scenes must know which disks a shard depends on.
    pub fn has_moves(self) -> bool {
        matches!(self, Self::InterruptedChange | Self::LearnerAhead)
    }

    /// # Errors
    /// Says what the cluster failed to do.
    pub fn play(self, world: &mut World, layout: Layout) -> Played {
        wait(world, WARM_UP)?;
        world.tell(&format!("scene {self:?}"));
        match self {
            Self::InterruptedChange => changes::interrupt_each_step(world),
            Self::LearnerAhead => changes::leave_a_learner_ahead(world, layout),
            Self::Decay => damage::decay(world, layout),
            Self::DamagedMajority => damage::damage_a_majority(world, layout),
            Self::MissingDisks => disks::start_without_disks(world, layout),
            Self::ForeignDisk => disks::start_with_a_foreign_disk(world),
            Self::RepeatedLoss => disks::lose_a_disk_again_and_again(world),
            Self::ShardOutage => outage::stop_one_shard(world),
            Self::NewAddresses => addresses::change_addresses(world),
            Self::Rollback => rollback::lose_acknowledged_writes(world, layout),
        }?;
        world.heal();
        wait(world, SETTLED)?;
        expect(world, "every replica is whole again", |world| is_whole(world).then_some(()))
    }
}

/// Lets time pass until `look` finds something, or `limit` is over.
fn wait_for<T>(world: &mut World, limit: Duration, look: impl Fn(&World) -> Option<T>) -> Played<Option<T>> {
    let end = world.now() + limit;
    loop {
        // Looking comes first, because tending clears the reason for which a process has ended.
        let found = look(world);
        if found.is_some() || world.now() >= end {
            return Ok(found);
        }
        world.tend();
        world.step()?;
    }
}

fn wait(world: &mut World, time: Duration) -> Played {
    wait_for(world, time, |_| None::<()>).map(drop)
}

/// Like [`wait_for`], for something that must happen.
fn expect<T>(world: &mut World, what: &str, look: impl Fn(&World) -> Option<T>) -> Played<T> {
    wait_for(world, PATIENCE, look)?.ok_or_else(|| {
        let lines: Vec<String> =
            replicas(world).map(|(index, of)| describe(&world.name(index), &of)).collect();
        format!("not within {PATIENCE:?}: {what}\n{}", lines.join("\n"))
    })
}

fn describe(node: &str, of: &ReplicaStatus) -> String {
    let ReplicaStatus { shard, id, role, term, voters, learners, last_log, failure, .. } = of;
    format!(
        "{node}, shard {shard}: {id}, {role:?} in term {term}, log to {last_log:?}, {voters:?} and {learners:?}, {failure:?}"
    )
}

/// The replicas of all machines as last seen, each with the index of its machine.
fn replicas(world: &World) -> impl Iterator<Item = (usize, ReplicaStatus)> {
    let machines = world.machines.iter().enumerate();
    machines.flat_map(|(index, machine)| machine.replicas().into_iter().map(move |replica| (index, replica)))
}

/// Like [`replicas`], but only those that lead.
fn leaders(world: &World) -> impl Iterator<Item = (usize, ReplicaStatus)> {
    replicas(world).filter(|(_, replica)| replica.role == RaftRole::Leader)
}

/// Whether nothing is wrong with any replica, and each shard has a leader, all its voters and no learner.
fn is_whole(world: &World) -> bool {
    let all: Vec<ReplicaStatus> = replicas(world).map(|(_, replica)| replica).collect();
    let is_complete = |leader: &ReplicaStatus| {
        let runs = |voter| all.iter().any(|other| (other.shard, other.id) == (leader.shard, voter));
        leader.learners.is_empty() && leader.voters.iter().copied().all(runs)
    };
    let is_led =
        |of: &ReplicaStatus| leaders(world).any(|(_, led)| led.shard == of.shard && is_complete(&led));
    !all.is_empty()
        && all
            .iter()
            .all(|replica| replica.role != RaftRole::Stopped && replica.failure.is_none() && is_led(replica))
}

/// So many different machines, at random.
fn some(world: &mut World, count: usize) -> Vec<usize> {
    sample(&mut world.random, world.machines.len(), count).into_vec()
}

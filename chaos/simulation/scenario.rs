//! Scenarios: faults that take several well-timed steps, which random injection would hardly ever produce.
//!
//! A scenario runs before the random faults, while clients work. It advances time by itself, and leaves the cluster
//! healthy again, so that later faults can tell which losses a shard tolerates.

mod addresses;
mod backlogs;
mod changes;
mod client;
mod clocks;
mod damage;
mod deaths;
mod disks;
mod false_alarm;
mod functions;
mod goal;
mod hidden_damage;
mod history;
mod lagging;
mod migration;
mod old_cluster;
mod outage;
mod power_cuts;
mod recovery;
mod rollback;
mod service;
mod stalls;
mod standby_commands;
mod teams;

use std::time::Duration;

use rand::seq::index::sample;
use rivermark_checkers::keyspace::PipelineOrder;
use rivermark_raft::{RaftRole, ReplicaStatus};
use rivermark_types::{ShardId, versions};

use crate::cluster::{ClusterSpec, Limits};
use crate::features::Feature;
use crate::restarts::Restarts;
use crate::world::{Repair, TICK, World};

/// Lets the shards get entries and snapshots before a scenario begins.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// How long the cluster may take to reach a state that a scenario expects.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than it takes a node to start, to detect its damage and to hear from its peers.
const SETTLE_TIME: Duration = Duration::from_millis(1_200);

/// The error says what the cluster failed to do.
type ScenarioResult<T = ()> = Result<T, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    InterruptedChange,
    LearnerAhead,
    Corruption,
    DamagedMajority,
    MissingDisks,
    ForeignDisk,
    RepeatedLoss,
    ShardOutage,
    Rollback,
    NewAddresses,
    HistoryPowerCuts,
    HistoryRot,
    InterruptedGoal,
    InterruptedMigration,
    CalmResharding,
    WithheldImage,
    CutOffRouter,
    HungDisks,
    DeadNodes,
    FalseAlarm,
    WrongClocks,
    HiddenDamage,
    RecoveryWithHiddenDamage,
    OldCluster,
    StandbyCommands,
    Functions,
    BrokenPaths,
    UnservedClients,
    Flapping,
    Overload,
    Backlogs,
    Teams,
}

impl Scenario {
    /// Returns the feature that the scenario cannot do without.
    pub fn requires(self) -> Option<Feature> {
        match self {
            Self::InterruptedGoal => Some(Feature::Goals),
            Self::OldCluster => Some(Feature::Upgrade),
            Self::HungDisks | Self::Overload => Some(Feature::SlowDisks),
            Self::InterruptedMigration
            | Self::CalmResharding
            | Self::WithheldImage
            | Self::CutOffRouter
            | Self::Teams => Some(Feature::Reshard),
            _ => None,
        }
    }

    /// Adjusts a cluster's parameters to the scenario's needs.
    pub fn fit(self, spec: ClusterSpec) -> ClusterSpec {
        match self {
            Self::LearnerAhead => ClusterSpec { nodes: 4, replication: 3, ..spec },
            Self::Corruption => ClusterSpec { scrubs: true, ..spec },
            Self::ShardOutage => ClusterSpec { nodes: 4, replication: 3, shards: spec.shards.max(2), ..spec },
            Self::Rollback | Self::Backlogs => ClusterSpec { nodes: 3, replication: 3, ..spec },
            Self::HistoryPowerCuts | Self::HungDisks => ClusterSpec { history: spec.history.cold(), ..spec },
            Self::HistoryRot => ClusterSpec { history: spec.history.cold(), scrubs: true, ..spec },
            Self::HiddenDamage | Self::RecoveryWithHiddenDamage => {
                ClusterSpec { nodes: 3, replication: 3, history: spec.history.cold(), ..spec }
            }
            Self::WithheldImage => ClusterSpec { nodes: 5, replication: 5, shards: 1, ..spec },
            Self::CutOffRouter => ClusterSpec { nodes: 4, replication: 3, shards: 2, ..spec },
            Self::DeadNodes => ClusterSpec { nodes: 5, replication: 3, shards: spec.shards.max(2), ..spec },
            // With lease reads, followers wait for the lease to end.
            Self::FalseAlarm => ClusterSpec { lease_reads: false, ..spec },
            Self::OldCluster => {
                ClusterSpec { version: versions::RESHARDING, pipeline_order: PipelineOrder::Default, ..spec }
            }
            _ => spec,
        }
    }

    /// Whether the operator moves replicas meanwhile. The other scenarios must know which disks a shard depends on.
    pub fn has_moves(self) -> bool {
        matches!(self, Self::InterruptedChange | Self::LearnerAhead)
    }

    /// Whether a seed that reshards does so meanwhile. These scenarios harm only a minority, whichever shards there are.
    pub fn has_random_resharding(self) -> bool {
        matches!(
            self,
            Self::InterruptedChange
                | Self::Corruption
                | Self::RepeatedLoss
                | Self::NewAddresses
                | Self::HistoryPowerCuts
                | Self::StandbyCommands
                | Self::Functions
        )
    }

    /// Injects the faults of the scenario, and repairs them.
    ///
    /// # Errors
    /// Says what the cluster failed to do.
    pub fn run(self, world: &mut World, spec: ClusterSpec, seed: u64) -> ScenarioResult {
        wait(world, WARM_UP)?;
        world.log(&format!("scenario {self:?}"));
        match self {
            Self::InterruptedChange => changes::interrupt_each_step(world),
            Self::LearnerAhead => changes::leave_a_learner_ahead(world, spec),
            Self::Corruption => damage::corrupt_minority(world, spec),
            Self::DamagedMajority => damage::damage_a_majority(world, spec),
            Self::MissingDisks => disks::start_without_disks(world, spec),
            Self::ForeignDisk => disks::start_with_a_foreign_disk(world),
            Self::RepeatedLoss => disks::lose_a_disk_again_and_again(world),
            Self::ShardOutage => outage::stop_one_shard(world),
            Self::NewAddresses => addresses::change_addresses(world),
            Self::Rollback => rollback::lose_acknowledged_writes(world, spec),
            Self::HistoryPowerCuts => history::cut_power_again_and_again(world),
            Self::InterruptedGoal => goal::interrupt_scaling(world, spec),
            Self::HistoryRot => history::rot_all_replicas(world),
            Self::InterruptedMigration => migration::interrupt_steps(world, spec, seed),
            Self::CalmResharding => migration::grow_and_shrink(world),
            Self::WithheldImage => lagging::withhold_the_image(world),
            Self::CutOffRouter => lagging::cut_off_a_router(world),
            Self::HungDisks => stalls::slow_down_disks(world, seed),
            Self::DeadNodes => deaths::kill_nodes_for_good(world, spec),
            Self::WrongClocks => clocks::set_clocks_wrong(world),
            Self::HiddenDamage => hidden_damage::lower_replication(world),
            Self::RecoveryWithHiddenDamage => hidden_damage::recover_from_damaged_replicas(world),
            Self::FalseAlarm => false_alarm::depose_live_leaders(world),
            Self::StandbyCommands => standby_commands::follow_and_promote(world),
            Self::Functions => functions::flush_and_restore(world),
            Self::BrokenPaths => service::break_paths_of_leaders(world),
            Self::UnservedClients => service::leave_clients_unserved(world),
            Self::Flapping => service::flap(world),
            Self::Overload => service::overload_all_nodes(world),
            Self::Backlogs => backlogs::report_across_a_failover(world),
            Self::Teams => teams::fill_a_database(world),
            Self::OldCluster => old_cluster::replace_all_nodes(world),
        }?;
        heal(world)
    }
}

/// Runs the feature `recovery`, whose faults need timing like those of a scenario.
///
/// # Errors
/// Says what the cluster failed to do.
pub fn recover(world: &mut World, restarts: &mut Restarts) -> ScenarioResult {
    wait(world, WARM_UP)?;
    recovery::recover_shards(world, restarts)
}

/// Replaces the first node of an upgrade, so that a scenario meets two versions.
///
/// # Errors
/// The cluster is not healthy afterwards.
pub fn begin_upgrade(world: &mut World, restarts: &mut Restarts) -> ScenarioResult {
    restarts.restart_next(world);
    heal(world)
}

/// Repairs everything, and waits until the cluster is healthy.
fn heal(world: &mut World) -> ScenarioResult {
    expect(world, "the nodes that were asked to stop have done so", |world| {
        world.machines.iter().all(|machine| !machine.is_stopping()).then_some(())
    })?;
    world.heal();
    world.has_clients = true;
    world.requests.pauses_witnesses.set(false);
    wait(world, SETTLE_TIME)?;
    expect(world, "every replica is healthy again", |world| is_healthy(world).then_some(()))
}

/// Advances time until `poll` returns something, or `limit` has passed.
fn wait_for<T>(
    world: &mut World,
    limit: Duration,
    poll: impl Fn(&World) -> Option<T>,
) -> ScenarioResult<Option<T>> {
    let end = world.now() + limit;
    loop {
        // Poll first, because the supervisor clears the exit reason of a process.
        let found = poll(world);
        if found.is_some() || world.now() >= end {
            return Ok(found);
        }
        world.supervise();
        world.step()?;
    }
}

fn wait(world: &mut World, time: Duration) -> ScenarioResult {
    wait_for(world, time, |_| None::<()>).map(drop)
}

/// Like [`wait_for`], for something that must happen. The time in which a node has a limit does not count.
fn expect<T>(world: &mut World, what: &str, poll: impl Fn(&World) -> Option<T>) -> ScenarioResult<T> {
    let mut left = TIMEOUT;
    let mut found = poll(world);
    while found.is_none() && !left.is_zero() {
        // Nodes refuse writes on purpose then, and that may go on for most of the time.
        if world.machines.iter().all(|machine| *machine.limits.lock() == Limits::default()) {
            left = left.saturating_sub(TICK);
        }
        world.supervise();
        world.step()?;
        found = poll(world);
    }
    found.ok_or_else(|| {
        let lines: Vec<String> =
            replicas(world).map(|(index, of)| describe(&world.name(index), &of)).collect();
        format!("timed out after {TIMEOUT:?} waiting until {what}\n{}", lines.join("\n"))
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

fn leader_of(world: &World, shard: ShardId) -> Option<(usize, ReplicaStatus)> {
    leaders(world).filter(|(_, leader)| leader.shard == shard).max_by_key(|(_, leader)| leader.term)
}

/// Slows all links down until everything is repaired.
fn slow_down(world: &mut World, latency: Duration) {
    for index in 0..world.machines.len() {
        world.set_latency(index, latency, latency);
        world.repair_at(Duration::MAX, Repair::Latency(index));
    }
}

/// Whether nothing is wrong with any replica, and each shard has a leader, all its voters and no learner.
fn is_healthy(world: &World) -> bool {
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

/// Chooses `count` distinct machines at random.
fn random_machines(world: &mut World, count: usize) -> Vec<usize> {
    sample(&mut world.random, world.machines.len(), count).into_vec()
}

//! Advances time and the stages of a run, and injects the faults of each stage.

use std::time::Duration;

use rand::RngExt;

use super::{Shared, Stage};
use crate::features::Feature;
use crate::nemesis::Nemesis;
use crate::restarts::Restarts;
use crate::scenario;
use crate::world::World;

/// How long a new cluster may take until it serves.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long clients keep running after the last repair, to show that every command gets a reply again.
const REPAIRED_FOR: Duration = Duration::from_secs(3);
/// Clients notice that a node has died when they next use their connection to it. They use each more often
/// than this.
const DETECTION_DELAY: Duration = Duration::from_millis(500);
/// How long it may take to stop clients, drain groups, and read the final state.
const FINISH_TIMEOUT: Duration = Duration::from_secs(600);

/// Steps the simulation until the clients are done.
///
/// # Errors
/// Says what was late or never done.
pub(super) fn drive(world: &mut World, shared: &Shared) -> Result<(), String> {
    let mut restarts = Restarts::plan(world);
    while shared.stage.get() == Stage::Bootstrap {
        if world.now() > BOOTSTRAP_TIMEOUT {
            return Err("timed out waiting for the cluster to bootstrap".to_owned());
        }
        step(world)?;
    }
    world.has_clients = true;
    inject_timed_faults(world, shared, &mut restarts)?;
    shared.stage.set(Stage::Faults);
    inject_random_faults(world, shared, &mut restarts)?;
    world.heal();
    world.at_standby(World::heal);
    let noticed = world.now() + DETECTION_DELAY;
    shared.healed_ns.set(noticed.saturating_sub(shared.history_began.get()).as_nanos() as u64);
    shared.stage.set(Stage::Repaired);
    let end = world.now() + REPAIRED_FOR;
    while world.now() < end {
        step(world)?;
    }
    shared.stage.set(Stage::Ending);
    world.has_clients = false;
    finish(world, shared)
}

/// Advances time by one tick. Returns whether the clients are done.
fn step(world: &mut World) -> Result<bool, String> {
    let is_done = world.step()?;
    world.supervise();
    Ok(is_done)
}

/// Runs the scenario and the recovery, if the run has them.
fn inject_timed_faults(world: &mut World, shared: &Shared, restarts: &mut Restarts) -> Result<(), String> {
    let plan = shared.plan;
    let has_recovery = plan.spec.has(Feature::Recovery);
    if restarts.is_upgrading() && (plan.scenario.is_some() || has_recovery) && world.random.random() {
        scenario::begin_upgrade(world, restarts)?;
    }
    if let Some(scenario) = plan.scenario {
        scenario.run(world, plan.spec, plan.seed)?;
    }
    if has_recovery {
        shared.stage.set(Stage::Recovery);
        scenario::recover(world, restarts)?;
    }
    Ok(())
}

/// Injects random faults into both clusters for the planned time, and until every node of an upgrade is replaced.
fn inject_random_faults(world: &mut World, shared: &Shared, restarts: &mut Restarts) -> Result<(), String> {
    let mut nemesis = Nemesis::default();
    let mut at_standby = Nemesis::without_copies(world);
    let end = world.now() + shared.plan.faults_for;
    while world.now() < end || restarts.is_upgrading() {
        if !shared.plan.is_calm() {
            nemesis.inject(world);
            world.at_standby(|world| at_standby.inject(world));
            if !nemesis.holds_copy() {
                restarts.inject(world);
            }
        }
        step(world)?;
    }
    // A node that exited after the repair would cost its clients their replies.
    while world.machines.iter().any(|machine| machine.is_stopping()) {
        step(world)?;
    }
    Ok(())
}

/// Injects only the faults that the final checks ask for.
fn finish(world: &mut World, shared: &Shared) -> Result<(), String> {
    let deadline = world.now() + FINISH_TIMEOUT;
    let mut at_standby = Nemesis::without_copies(world);
    let mut standby_has_faults = false;
    while !step(world)? {
        if world.now() > deadline {
            return Err("timed out waiting for clients to finish after all faults were repaired".to_owned());
        }
        world.hold_down(&shared.down.borrow());
        if world.requests.standby_faults.get() {
            standby_has_faults = true;
            world.at_standby(|world| at_standby.inject(world));
        } else if std::mem::take(&mut standby_has_faults) {
            world.at_standby(World::heal);
        }
        if !shared.is_running(super::programs::FOLLOWER) {
            world.remove_standby();
        }
    }
    Ok(())
}

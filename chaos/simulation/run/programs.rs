//! The programs that run beside the usual clients, each on a host of its own: the tools, the witnesses of
//! [`service`], the archiver and the follower of a standby.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;
use futures_util::future::{join_all, join3};

use super::{Shared, Stage};
use crate::calls::{run_until, wait_until};
use crate::cluster::{Machine, name};
use crate::features::Feature;
use crate::history::erasure;
use crate::limits::Limit;
use crate::operator::operator;
use crate::world::{Requests, Site, TOOLS, World};
use crate::{archiver, service, standby};

pub(super) const ARCHIVER: &str = "archiver";
const WITNESSES: &str = "witnesses";
pub(super) const FOLLOWER: &str = "follower";

/// Starts the programs that the run has, and the machines of its standby.
pub(super) fn start(world: &mut World, shared: &Rc<Shared>) {
    let spec = shared.plan.spec;
    spawn(world, shared, TOOLS, run_tools);
    let requests = Rc::clone(&world.requests);
    spawn(world, shared, WITNESSES, async move |shared| run_witnesses(shared, &requests).await);
    if spec.has(Feature::Archiver) {
        spawn(world, shared, ARCHIVER, run_archiver);
    }
    if spec.has(Feature::Standby) {
        let machines = standby::machines(spec);
        for machine in machines.iter().cloned() {
            world.sim.host(name(machine.id), move || Arc::clone(&machine).run());
        }
        world.standby = Some(Site::new(machines.clone()));
        let requests = Rc::clone(&world.requests);
        spawn(world, shared, FOLLOWER, async move |shared| run_follower(shared, &machines, &requests).await);
    }
}

/// Runs a program once the cluster is prepared. Its error is a broken promise, and ends the run.
fn spawn(
    world: &mut World,
    shared: &Rc<Shared>,
    name: &'static str,
    program: impl AsyncFnOnce(&Shared) -> Result<()> + 'static,
) {
    let shared = Rc::clone(shared);
    shared.running.borrow_mut().insert(name);
    world.sim.client(name, async move {
        wait_until(|| shared.stage.get() != Stage::Bootstrap).await;
        if let Err(error) = program(&shared).await {
            shared.machines[0].report(format!("{name}: {error:#}"));
        }
        shared.running.borrow_mut().remove(name);
        Ok(())
    });
}

async fn run_tools(shared: &Shared) -> Result<()> {
    let spec = shared.plan.spec;
    let restorer = shared.restorer();
    let is_over = || shared.are_faults_over();
    let backups = shared.backups.get();
    let backing_up = async {
        if let Some(backups) = backups {
            backups.run(is_over).await;
        }
    };
    let erasing = async {
        if spec.has(Feature::Erasure) {
            erasure::run(operator(restorer.cluster_id, spec.nodes), is_over).await;
        }
    };
    let limits = Limit::ALL.into_iter().filter(|limit| spec.has(limit.feature()));
    let filling = join_all(limits.map(|limit| limit.reach_repeatedly(&shared.machines, is_over)));
    let restoring = async {
        let Some(backups) = backups.filter(|_| spec.has(Feature::Restores)) else { return Ok(()) };
        let may_lose_writes = || {
            shared.plan.may_lose_writes()
                && matches!(shared.stage.get(), Stage::Scenario(_) | Stage::Recovery)
        };
        restorer.run_beside_clients(backups, may_lose_writes, is_over).await
    };
    let others = async { Ok(join3(backing_up, erasing, filling).await) };
    tokio::try_join!(biased; Box::pin(restoring), Box::pin(others)).map(drop)
}

async fn run_witnesses(shared: &Shared, requests: &Requests) -> Result<()> {
    let witnesses = service::witness(&shared.machines, || requests.pauses_witnesses.get());
    match run_until(|| shared.stage.get() == Stage::Ending, witnesses).await {
        Some(violation) => anyhow::bail!(violation),
        None => Ok(()),
    }
}

async fn run_archiver(shared: &Shared) -> Result<()> {
    let ledger = shared.ledger.get().expect("a run with an archiver has a ledger");
    let has_faults = || !shared.are_faults_over();
    Box::pin(archiver::run(shared.restorer(), ledger, &shared.archiver_order, has_faults)).await
}

async fn run_follower(shared: &Shared, machines: &[Arc<Machine>], requests: &Requests) -> Result<()> {
    let surroundings = standby::Surroundings {
        plan: shared.plan,
        source: &shared.machines,
        machines,
        ledger: shared.ledger.get().expect("a run with a standby has a ledger"),
        requests,
        has_faults: &|| !shared.are_faults_over(),
        is_finishing: &|| shared.is_standby_finishing.get(),
    };
    Box::pin(standby::run(&surroundings)).await
}

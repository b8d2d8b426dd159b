//! The scenario in which the real follower copies the cluster to a second one, while both have random faults and are resharded.
//! The standby is then promoted, and must be the source at one instant.

mod sites;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::{Command, GoalChange};
use rivermark_commands::point::{PointError, Selection};
use rivermark_raft::AdminClient;
use rivermark_standby::{Failure, Follower, Options};
use rivermark_tests::Reply;
use rivermark_types::{NodeId, UnixMillis};
use tokio::time::{Instant, sleep, timeout};

use self::sites::SimulatedSites;
use super::client::retry;
use super::ledger::{self, Ledger};
use super::{ScenarioResult, expect, wait};
use crate::cluster::{ClusterSpec, Machine, RPC_PORT, SECOND_SITE, host, latest_topology, name};
use crate::features::Feature;
use crate::nemesis::Nemesis;
use crate::network::SimulatedDialer;
use crate::world::{Site, TICK, World};

const STANDBY_NODES: u64 = 3;
const CALM_FOR: Duration = Duration::from_secs(4);
const FAULTS_FOR: Duration = Duration::from_secs(10);
/// How long the follower looks for a point with writes in transit, which is the hardest one to promote.
const SEARCH_FOR: Duration = Duration::from_secs(8);
const FAULTS_DURING_PROMOTION_FOR: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Calm,
    Faults,
    Repaired,
    Promotion,
}

pub(super) fn follow_and_promote(world: &mut World, source: ClusterSpec) -> ScenarioResult {
    let spec = ClusterSpec { nodes: STANDBY_NODES, replication: 3, shards: 1 + source.shards % 3, ..source };
    let machines: Vec<_> = (1..=spec.nodes).map(|node| Machine::new(SECOND_SITE + node, spec)).collect();
    for machine in &machines {
        let machine = Arc::clone(machine);
        world.sim.host(name(machine.id), move || Arc::clone(&machine).run());
    }
    let cluster_id =
        expect(world, "the standby has bootstrapped", |_| latest_topology(&machines).cluster_id())?;
    let stage = Rc::new(Cell::new(Stage::Calm));
    let verdict = Rc::new(RefCell::new(None));
    let (watched, reported) = (Rc::clone(&stage), Rc::clone(&verdict));
    world.sim.client("follower", async move {
        reported.replace(Some(run_clients(source, cluster_id, &watched).await));
        Ok(())
    });
    let result = inject_faults(world, Site::new(machines.clone()), &stage, &verdict);
    for machine in &machines {
        machine.check_invariants("after the promotion");
        world.sim.crash(name(machine.id));
    }
    // A wrong copy is a violation of safety, whereas other errors of scenarios are timeouts.
    if let Some(violation) = result?.err().or(machines.iter().find_map(|machine| machine.violation())) {
        world.machines[0].report(violation);
    }
    wait(world, TICK)
}

/// Returns the clients' verdict.
fn inject_faults(
    world: &mut World,
    mut standby: Site,
    stage: &Cell<Stage>,
    verdict: &RefCell<Option<ScenarioResult>>,
) -> ScenarioResult<ScenarioResult> {
    let [mut at_source, mut at_standby] = [(); 2].map(|()| Nemesis::without_copies(world));
    let (mut seen, mut since) = (stage.get(), world.now());
    let mut has_faults = false;
    loop {
        if let Some(verdict) = verdict.take() {
            return Ok(verdict);
        }
        if std::mem::replace(&mut seen, stage.get()) != seen {
            since = world.now();
            world.log(&format!("the follower is in the stage {seen:?}"));
        }
        let lasted = world.now() - since;
        match seen {
            _ if lasted > TIMEOUT => return Err(format!("the follower is stuck in the stage {seen:?}")),
            Stage::Faults if lasted > FAULTS_FOR => stage.set(Stage::Repaired),
            Stage::Faults => at_source.inject(world),
            _ => {}
        }
        if seen == Stage::Faults || (seen == Stage::Promotion && lasted < FAULTS_DURING_PROMOTION_FOR) {
            has_faults = true;
            world.at(&mut standby, |world| at_standby.inject(world));
        } else if std::mem::take(&mut has_faults) {
            world.heal();
            world.at(&mut standby, World::heal);
        }
        world.supervise();
        world.at(&mut standby, World::supervise);
        world.step()?;
    }
}

async fn run_clients(source: ClusterSpec, standby_id: u128, stage: &Cell<Stage>) -> ScenarioResult {
    let ledger = Ledger::create(source.nodes).await;
    let sites = SimulatedSites::new(source.nodes, &ledger);
    let resharding = async {
        if source.has(Feature::Reshard) {
            reshard_standby(standby_id, stage).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        result = follow(&sites, stage) => result?,
        never = ledger.write() => match never {},
        () = resharding => {}
    }
    stage.set(Stage::Promotion);
    let Reply::Integer(time) = retry(SECOND_SITE + 1, &["XSTANDBY", "PROMOTE"]).await else {
        return Err("the promotion names no time".to_owned());
    };
    let node = SECOND_SITE + 2;
    ledger::check_order(node, &sites.bounds_at(UnixMillis::new(time as u64))).await?;
    ledger::check_promoted(node).await?;
    ledger.remove().await;
    Ok(())
}

/// Ends with a point that is staged, and not committed.
async fn follow(sites: &SimulatedSites<'_>, stage: &Cell<Stage>) -> ScenarioResult {
    let mut follower = new_follower();
    let mut began = Instant::now();
    let mut is_verified = false;
    loop {
        match stage.get() {
            Stage::Calm if began.elapsed() > CALM_FOR => stage.set(Stage::Faults),
            Stage::Faults => (began, is_verified) = (Instant::now(), false),
            _ => {}
        }
        let is_killed = stage.get() == Stage::Faults && rand::random_ratio(1, 5);
        let limit = if is_killed { Duration::from_millis(rand::random_range(0..400)) } else { TIMEOUT };
        let copied = match timeout(limit, sites.step(&mut follower)).await {
            Ok(Ok(copied)) => copied,
            Ok(Err(Failure::Point(PointError::Mismatch))) => {
                return Err("the edits do not fit the copy".to_owned());
            }
            Ok(Err(_)) => continue,
            Err(_) => {
                sites.forget_registration();
                follower = new_follower();
                continue;
            }
        };
        if let Some(key) = copied.differing {
            return Err(format!("the copy of {key:?} differs from the source"));
        }
        is_verified |= copied.is_verified;
        if let Ok(result) =
            timeout(CALM_FOR, ledger::check_order(SECOND_SITE + 1, &sites.bounds_at(copied.time))).await
        {
            result?;
        }
        let is_last = sites.has_writes_in_transit.get() || began.elapsed() > SEARCH_FOR;
        if stage.get() == Stage::Repaired && is_verified && is_last {
            sites.withholds_commits.set(true);
            let _ = sites.step(&mut follower).await;
            return ledger::check_order(SECOND_SITE + 1, &sites.bounds_at(copied.time)).await;
        }
    }
}

fn new_follower() -> Follower {
    Follower::new(Options {
        reader: 1,
        selection: Selection::default(),
        first_check_after: Duration::ZERO,
        check_interval: Duration::ZERO,
    })
}

async fn reshard_standby(cluster_id: u128, stage: &Cell<Stage>) {
    let nodes = (1..=STANDBY_NODES).map(|node| SECOND_SITE + node);
    let addresses: BTreeMap<_, _> = nodes.map(|node| (NodeId::new(node), host(node, RPC_PORT))).collect();
    let operator = AdminClient::new(Arc::new(SimulatedDialer), cluster_id, &addresses);
    while stage.get() != Stage::Repaired {
        sleep(Duration::from_millis(rand::random_range(1_000..5_000))).await;
        // After a refusal or an outage, the next round tries again.
        let _ = operator.propose(&Command::SetGoal(GoalChange::Reshard(rand::random_range(1..=4)))).await;
    }
}

//! The scenario in which the real archiver runs through random faults, and is killed now and then. Every point that it has stored is
//! then restored, and must be the cluster at that instant. At the end, job queues are merged (`job_queue.rs`).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use rivermark_backup::{ArchivedPoint, InMemoryArchive};
use rivermark_cluster::Command;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_commands::NoBlobs;
use rivermark_inspect::status::ClusterStatus;
use rivermark_stream::invariants;
use tokio::time::{Instant, sleep, timeout};

use super::ledger::{self, Ledger};
use super::{ScenarioResult, expect, job_queue, wait};
use crate::cluster::{ClusterSpec, latest_topology};
use crate::final_checks::get_json;
use crate::nemesis::Nemesis;
use crate::operator::operator;
use crate::world::{TICK, World};

const INTERVAL: Duration = Duration::from_millis(200);
const CALM_FOR: Duration = Duration::from_secs(4);
const FAULTS_FOR: Duration = Duration::from_secs(12);
/// The archiver must store so many points once the cluster is repaired.
const LAST_POINTS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn archive_and_restore(world: &mut World, spec: ClusterSpec) -> ScenarioResult {
    let machines = world.machines.clone();
    let cluster_id =
        expect(world, "the cluster has bootstrapped", |_| latest_topology(&machines).cluster_id())?;
    let has_faults = Rc::new(Cell::new(false));
    let verdict = Rc::new(RefCell::new(None));
    let (wanted, reported) = (Rc::clone(&has_faults), Rc::clone(&verdict));
    world.sim.client("archiver", async move {
        reported.replace(Some(run_clients(spec.nodes, cluster_id, &wanted).await));
        Ok(())
    });
    let mut nemesis = Nemesis::without_copies(world);
    let began = world.now();
    let mut needs_repair = false;
    let verdict = loop {
        if let Some(verdict) = verdict.take() {
            break verdict;
        }
        if world.now() - began > TIMEOUT {
            return Err("the archiver stores no points in the repaired cluster".to_owned());
        }
        if has_faults.get() {
            needs_repair = true;
            nemesis.inject(world);
        } else if std::mem::take(&mut needs_repair) {
            world.heal();
        }
        world.supervise();
        world.step()?;
    };
    // A wrong point is a violation of safety, whereas other errors of scenarios are timeouts.
    if let Err(violation) = verdict {
        world.machines[0].report(violation);
    }
    wait(world, TICK)
}

async fn run_clients(nodes: u64, cluster_id: u128, has_faults: &Cell<bool>) -> ScenarioResult {
    let ledger = Ledger::create(nodes).await;
    let archive = InMemoryArchive::default();
    let follow = async {
        loop {
            let is_killed = has_faults.get() && rand::random_ratio(2, 3);
            let lifetime =
                Duration::from_millis(rand::random_range(if is_killed { 0..1500 } else { 3000..6000 }));
            let counter = || ledger.acknowledged.get();
            // An archiver that cannot reach the cluster exits, and its supervisor starts it again.
            let _ =
                timeout(lifetime, Box::pin(archive.follow(operator(cluster_id, nodes), INTERVAL, &counter)))
                    .await;
            sleep(INTERVAL).await;
        }
    };
    let reported = tokio::select! {
        biased;
        reported = watch(nodes, &archive, has_faults) => reported,
        never = ledger.write() => match never {},
        never = follow => never,
    };
    let mut times = Vec::new();
    let mut bases = 0;
    let mut result = Ok(());
    let restored = archive.restore_each(|point| {
        times.push(point.time.get());
        bases += usize::from(point.is_base);
        if result.is_ok() {
            result = check(&point)
                .map_err(|error| format!("in the archived point of {}, {error}", point.time.get()));
        }
    });
    result?;
    restored.map_err(|error| format!("the archive cannot be restored: {error:#}"))?;
    if bases < 2 || reported.is_empty() {
        return Err(format!(
            "the archive has {bases} bases, and the status has shown {} points",
            reported.len()
        ));
    }
    if let Some(time) = reported.iter().find(|time| !archive.is_complete_at(**time)) {
        return Err(format!(
            "the status has called the archive complete up to {time}, and its points are {times:?}"
        ));
    }
    while operator(cluster_id, nodes).propose(&Command::Archive(ArchiveChange::Forget)).await.is_err() {
        sleep(INTERVAL).await;
    }
    ledger.remove().await;
    Box::pin(job_queue::merge_while_jobs_are_added(nodes, cluster_id)).await
}

/// Switches the faults on and off. Returns the times up to which the status has called the archive complete.
async fn watch(nodes: u64, archive: &InMemoryArchive, has_faults: &Cell<bool>) -> Vec<u64> {
    let began = Instant::now();
    let mut reported = Vec::new();
    let mut count_at_repair = 0;
    loop {
        let elapsed = began.elapsed();
        has_faults.set((CALM_FOR..CALM_FOR + FAULTS_FOR).contains(&elapsed));
        if elapsed < CALM_FOR + FAULTS_FOR {
            count_at_repair = archive.point_count();
        } else if archive.point_count() >= count_at_repair + LAST_POINTS {
            return reported;
        }
        let status =
            timeout(INTERVAL * 5, get_json::<ClusterStatus>(rand::random_range(1..=nodes), "/v1/status"))
                .await;
        if let Ok(Ok(status)) = status {
            reported.extend(status.archive.and_then(|archive| archive.complete_at_ms));
        }
        sleep(INTERVAL).await;
    }
}

fn check(point: &ArchivedPoint) -> ScenarioResult {
    if let Some(key) = &point.differing {
        return Err(format!("{key:?} differs from the cluster's"));
    }
    invariants::check(&point.contents, &NoBlobs)
        .map_err(|broken| format!("an invariant is broken: {broken}"))?;
    // One more write may have been applied, and not acknowledged yet.
    ledger::check_contents(&point.contents, *point.counter.start()..=point.counter.end() + 1)
}

//! The last stage of a run.

use std::time::Duration;

use rivermark_oracle::observation::Healed;
use rivermark_types::versions;
use rivermark_types::versions::WHOLE_REFUSALS;
use rivermark_workload::Recorder;

use super::{Shared, copies};
use crate::clients::REPLY_TIMEOUT;
use crate::cluster::latest_topology;
use crate::features::Feature;
use crate::history::{check_files_are_freed, loss, sharing};
use crate::network::paths::PathFault;
use crate::queues::{reports, routing, trimming};
use crate::restore::job_queue;
use crate::trials::{Trials, hash_tags, refusals};
use crate::world::TICK;
use crate::{fast_paths, final_checks, redundancy, service, slow_clients, values};

/// A node votes this long after it started.
const VOTE_DELAY: Duration = Duration::from_secs(1);

/// Reads the final state, and runs the checks that need a repaired cluster without other clients.
pub(super) async fn run_final_checks(
    shared: &Shared,
    recorder: &Recorder,
    trials: &Trials,
) -> turmoil::Result {
    let found = redundancy::check(&shared.machines).await?;
    shared.findings.borrow_mut().extend(found);
    let backups = shared.backups.get();
    if let Some(backups) = backups {
        backups.ensure_one().await?;
    }
    copies::check_deletions(shared).await?;
    copies::finish(shared).await?;
    let (mut observation, differences) = final_checks::observe(shared.plan.spec.nodes).await?;
    shared.findings.borrow_mut().extend(differences);
    observation.replicas = final_checks::run_doctor().await?;
    trials.settle().await?;
    let values = shared.values.borrow().clone();
    if let Some(clients) = &values {
        let found = values::settle(clients, recorder).await?;
        shared.findings.borrow_mut().extend(found);
    }
    final_checks::check_invariants(&shared.machines, "after the repair");
    if let Some(backups) = backups {
        let queues = shared.recorded_queues();
        let audits = shared.audits.recorded();
        let found = backups.check(&queues, &audits, values.as_deref(), &shared.machines).await?;
        shared.findings.borrow_mut().extend(found);
    }
    let found = fast_paths::check(shared.plan.spec.nodes).await?;
    shared.findings.borrow_mut().extend(found);
    let found = fast_paths::pipelines::check(shared.plan.spec.nodes).await?;
    shared.findings.borrow_mut().extend(found);
    if values.is_some() && shared.plan.spec.version >= WHOLE_REFUSALS {
        let found = [
            refusals::check(shared.plan.spec).await?,
            fast_paths::late_replies::check(shared.plan.spec.nodes).await?,
            fast_paths::noack::check(shared.plan.spec.nodes).await?,
            fast_paths::blocked::check(shared.plan.spec.nodes).await?,
            fast_paths::assumptions::check(shared.plan.spec).await.err().map(|error| format!("{error:#}")),
        ];
        shared.findings.borrow_mut().extend(found.into_iter().flatten());
        let found = slow_clients::check(shared.plan.spec, &shared.down).await;
        shared.findings.borrow_mut().extend(found);
    }
    run_planned_checks(shared).await?;
    for down in final_checks::minorities(&shared.plan.spec) {
        shared.down.replace(down.clone());
        tokio::time::sleep(TICK * 2).await;
        let found = final_checks::check_without(&down, &observation.streams).await?;
        shared.findings.borrow_mut().extend(found);
        shared.down.take();
        tokio::time::sleep(VOTE_DELAY).await;
    }
    // What follows deletes every key.
    final_checks::check_invariants(&shared.machines, "at the end");
    let found = [
        trials.check_expiry().await?,
        trials.flush_all().await?,
        check_files_are_freed(&shared.machines).await?,
    ];
    shared.findings.borrow_mut().extend(found.into_iter().flatten());
    let seed = shared.plan.seed as usize;
    let fault = PathFault::ALL[seed % PathFault::ALL.len()];
    let found = service::check_majority(&shared.machines, fault, seed.is_multiple_of(2)).await;
    shared.findings.borrow_mut().extend(found.err());
    let budget_ns = u64::try_from(REPLY_TIMEOUT.as_nanos()).expect("seconds");
    observation.healed = Some(Healed { at_ns: shared.healed_ns.get(), budget_ns });
    shared.observation.replace(Some(observation));
    Ok(())
}

/// Runs the checks that only some seeds have.
async fn run_planned_checks(shared: &Shared) -> turmoil::Result {
    let tags = hash_tags(&latest_topology(&shared.machines));
    if shared.plan.spec.has(Feature::Restores) {
        let found = job_queue::merge_while_jobs_are_added(shared.restorer()).await;
        shared.findings.borrow_mut().extend(found.err());
    }
    if shared.plan.spec.has(Feature::SharedFiles) && shared.plan.spec.shards > 1 {
        let found = sharing::check(shared.plan.spec, &tags, &shared.down, shared.plan.seed).await;
        shared.findings.borrow_mut().extend(found.err().map(|error| format!("shared files: {error:#}")));
    }
    if shared.plan.spec.has(Feature::QueueChecks)
        && latest_topology(&shared.machines).version() >= versions::SELECTION
    {
        let found = routing::check(&tags).await;
        shared
            .findings
            .borrow_mut()
            .extend(found.err().map(|error| format!("queues on two shards: {error:#}")));
        let found = trimming::check(shared.plan.spec, &tags, &shared.down, shared.plan.seed).await;
        shared.findings.borrow_mut().extend(found.err().map(|error| format!("trimmed queue: {error:#}")));
    }
    if shared.plan.spec.has(Feature::QueueChecks)
        && latest_topology(&shared.machines).version() >= versions::FIELD_COUNTS
    {
        let found = reports::check(shared.plan.spec.nodes).await;
        shared.findings.borrow_mut().extend(found.err().map(|error| format!("reports: {error:#}")));
    }
    if shared.plan.spec.has(Feature::Scripts)
        && latest_topology(&shared.machines).version() >= versions::SCRIPTS
    {
        let found = reports::check_lists(shared.plan.spec.nodes).await;
        shared.findings.borrow_mut().extend(found.err().map(|error| format!("lists: {error:#}")));
    }
    if shared.plan.spec.has(Feature::LostEntries) {
        let found =
            loss::check(shared.plan.spec, &tags, &shared.machines, &shared.down, shared.plan.seed).await;
        shared.findings.borrow_mut().extend(found.err().map(|error| format!("lost entries: {error:#}")));
    }
    Ok(())
}

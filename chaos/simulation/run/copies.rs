//! The part of a run's ending in which the archiver and the follower of a standby still run: first the checks that their points could
//! disturb, and then those of their copies.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_control::erasure::Erased;
use tokio::time::{sleep, timeout};

use super::Shared;
use super::programs::{ARCHIVER, FOLLOWER};
use crate::archiver::Order;
use crate::calls::run_until;
use crate::cluster::latest_topology;
use crate::features::Feature;
use crate::history::erasure;
use crate::limits::{self, Limit};
use crate::trials::hash_tags;

/// How long the last points and a promotion may take.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks that limits lift and that erasures finish.
///
/// # Errors
/// They do not, or the cluster does not serve.
pub(super) async fn check_deletions(shared: &Shared) -> Result<()> {
    let Shared { plan, machines, .. } = shared;
    let tags = hash_tags(&latest_topology(machines));
    if plan.spec.has(Feature::TightMemory) {
        Limit::Memory.fill_and_delete(machines, || ()).await.context("maxmemory")?;
        limits::wait_until_lifted(machines).await.context("after a list was deleted")?;
        Limit::Memory.remove(machines);
        sleep(limits::ENFORCED_WITHIN).await;
        if tags.len() > 1 {
            let found = limits::check_writes_across_shards(plan.spec.nodes, &tags).await?;
            shared.findings.borrow_mut().extend(found);
        }
    }
    if plan.spec.has(Feature::TightDisk) {
        let take_point = || shared.archiver_order.set(Order::Restart);
        Limit::Disk.fill_and_delete(machines, take_point).await.context("maxdisk")?;
        limits::wait_until_lifted(machines).await.context("after a trim")?;
        if rand::random() {
            limits::fill_and_delete_values().await.context("maxdisk")?;
            limits::wait_until_lifted(machines).await.context("after half of the values were deleted")?;
        }
        Limit::Disk.remove(machines);
    }
    if plan.spec.has(Feature::Erasure) {
        let values = erasure::add_and_remove(plan.spec.nodes, &tags, plan.seed).await?;
        let erased = erasure::erase(plan.spec.nodes).await.context("erasure")?;
        shared.findings.borrow_mut().extend(misnamed_copy(shared, &erased));
        let found = erasure::check_disks(plan.spec, machines, &values).err();
        shared.findings.borrow_mut().extend(found.map(|error| format!("erasure: {error:#}")));
    }
    Ok(())
}

/// An erasure must name the archive and the standby, if and only if the run has them.
fn misnamed_copy(shared: &Shared, erased: &Erased) -> Option<String> {
    let spec = shared.plan.spec;
    let names_standby = erased.standbys.as_ref().map(|standbys| !standbys.is_empty());
    // A follower may have stopped for good before an upgrade let the cluster record it.
    let may_be_unknown = spec.has(Feature::Standby) && spec.has(Feature::Upgrade);
    let is_wrong = erased.archive.is_some() != shared.is_running(ARCHIVER)
        || (!may_be_unknown && names_standby.is_some_and(|names| names != shared.is_running(FOLLOWER)));
    is_wrong.then(|| {
        format!("an erasure names the archive {:?} and the standbys {:?}", erased.archive, erased.standbys)
    })
}

/// Has the archive and the standby take their last points while the ledger is written, and waits until both are checked.
///
/// # Errors
/// One of them does not finish.
pub(super) async fn finish(shared: &Shared) -> Result<()> {
    let Some(ledger) = shared.ledger.get() else { return Ok(()) };
    shared.archiver_order.set(Order::Finish);
    shared.is_standby_finishing.set(true);
    let are_done = || !shared.is_running(ARCHIVER) && !shared.is_running(FOLLOWER);
    if timeout(FINISH_TIMEOUT, run_until(are_done, ledger.write())).await.is_err() {
        bail!("{:?} cannot finish in the repaired cluster", shared.running.borrow());
    }
    ledger.remove().await;
    Ok(())
}

//! The part of a run's ending in which the archiver and the follower of a standby still run: first the checks that their points could
//! disturb, and then those of their copies.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::time::timeout;

use super::Shared;
use super::programs::{ARCHIVER, FOLLOWER};
use crate::archiver::Order;
use crate::calls::run_until;
use crate::cluster::latest_topology;
use crate::features::Feature;
use crate::history::erasure;
use crate::known_failures::KnownFailure;
use crate::limits::{self, Limit};
use crate::trials::hash_tags;
use crate::world::note;

/// How long the last points and a promotion may take.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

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
        if tags.len() > 1 {
            let found = limits::check_writes_across_shards(plan.spec.nodes, &tags).await?;
            shared.findings.borrow_mut().extend(found);
        }
    }
    if plan.spec.has(Feature::TightDisk) {
        let wait = async || limits::wait_until_lifted(machines).await;
        let take_point = || shared.archiver_order.set(Order::Restart);
        Limit::Disk.fill_and_delete(machines, take_point).await.context("maxdisk")?;
        check_beside_archiver(shared, KnownFailure::ArchiverKeepsDiskFull, wait)
            .await
            .context("after a trim")?;
        if rand::random() {
            limits::fill_and_delete_values().await.context("maxdisk")?;
            let lifted = check_beside_archiver(shared, KnownFailure::ArchiverKeepsDiskFull, wait);
            lifted.await.context("after half of the values were deleted")?;
        }
        Limit::Disk.remove(machines);
    }
    if plan.spec.has(Feature::Erasure) {
        let values = erasure::add_and_remove(plan.spec.nodes, &tags, plan.seed).await?;
        let erase = async || erasure::erase(plan.spec.nodes).await;
        check_beside_archiver(shared, KnownFailure::ErasureWaitsForArchiver, erase)
            .await
            .context("erasure")?;
        let found = erasure::check_disks(plan.spec, machines, &values).err();
        shared.findings.borrow_mut().extend(found.map(|error| format!("erasure: {error:#}")));
    }
    Ok(())
}

/// Runs a check. If it fails, but passes once the archiver is stopped, the run has met the known failure.
async fn check_beside_archiver(
    shared: &Shared,
    known: KnownFailure,
    check: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let Err(error) = check().await else { return Ok(()) };
    if !shared.is_running(ARCHIVER) {
        return Err(error);
    }
    note(format!("the archiver is stopped, because {error:#}"));
    shared.archiver_order.set(Order::Stop);
    // The nodes keep its points for another minute.
    if check().await.is_err() {
        check().await?;
    }
    shared.known_failures.borrow_mut().insert(known);
    Ok(())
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

//! The feature `archiver`. The real archiver runs for the whole run, and is killed now and then while faults are injected. Every point
//! that it has stored is then restored, and must be the cluster at that instant. At last a file is damaged, which the status must
//! report.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rivermark_backup::{ArchivedPoint, ArchiverSettings, InMemoryArchive};
use rivermark_cluster::Command;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_commands::NoBlobs;
use rivermark_inspect::status::{ClusterStatus, LostPoints};
use rivermark_stream::{Machine, invariants};
use tokio::time::{Instant, sleep, timeout};

use crate::calls::{RETRY_PAUSE, run_until, wait_until};
use crate::features::Feature;
use crate::features::activity::Active;
use crate::final_checks::get_json;
use crate::ledger::{self, Ledger};
use crate::operator::operator;
use crate::ranges;
use crate::restore::{ACCEPT, Restorer, matching, plain_keys};
use crate::world::note;

const STATUS_INTERVAL: Duration = Duration::from_millis(400);
/// How long the archiver goes on after its first point in the repaired cluster.
const LAST_POINTS_FOR: Duration = Duration::from_secs(1);
/// How long the status may call an archive healthy whose latest point cannot be restored.
const UNNOTICED_MAX: Duration = Duration::from_secs(60);
/// An archiver reads its chain back soon after its start. Only a listing shows the damage that comes later.
const FIRST_SCRUB_WITHIN: Duration = Duration::from_secs(25);
const RESTORED_PREFIX: &str = "archived:";

/// What the run wants of the archiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Follow,
    /// It starts again, and so takes a point. A run is too short for a long interval to end by itself.
    Restart,
    /// It starts again, stores its last points, and the archive is checked.
    Finish,
}

struct Archiver<'a> {
    restorer: Restorer,
    ledger: &'a Ledger,
    order: &'a Cell<Order>,
    archive: InMemoryArchive,
    /// The times up to which the status has called the archive complete.
    reported: RefCell<BTreeSet<u64>>,
    first_loss: Cell<Option<LostPoints>>,
}

/// Runs an archiver until it has finished, and checks the archive.
///
/// # Errors
/// Says which promise is broken.
pub async fn run(
    restorer: Restorer,
    ledger: &Ledger,
    order: &Cell<Order>,
    has_faults: impl Fn() -> bool,
) -> Result<()> {
    let archiver = Archiver {
        restorer,
        ledger,
        order,
        archive: InMemoryArchive::default(),
        reported: RefCell::default(),
        first_loss: Cell::new(None),
    };
    tokio::select! {
        biased;
        never = archiver.supervise(has_faults) => match never {},
        never = archiver.watch_status() => match never {},
        () = archiver.wait_for_last_points() => {}
    }
    if let Some(lost) = archiver.first_loss.get() {
        bail!("the status has reported a loss in an archive that nobody has touched: {lost:?}");
    }
    let latest = archiver.check_points()?;
    archiver.restore_latest(&latest).await?;
    // Each start reads the chain back, so only an archiver that keeps running has to find the damage in a listing.
    let is_killed = rand::random_ratio(1, 3);
    let is_late = !is_killed && rand::random_ratio(2, 3);
    tokio::select! {
        biased;
        never = archiver.supervise(|| is_killed && !archiver.is_loss_known()) => match never {},
        result = archiver.damage_and_recover(is_late) => result?,
    }
    let operator = operator(restorer.cluster_id, restorer.nodes);
    while operator.propose(&Command::Archive(ArchiveChange::Forget)).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

fn draw_settings() -> ArchiverSettings {
    ArchiverSettings {
        interval: ranges::draw_ms(100..=3_600_000),
        keep_days: rand::random::<bool>().then(|| ranges::draw(1..=u32::MAX.into()) as u32),
        mib_per_second: ranges::mib_per_second(),
        // The command has the greatest, with which a run has only one chain.
        chain_bytes_min: ranges::draw(256 << 10..=64 << 20),
    }
}

impl Archiver<'_> {
    async fn supervise(&self, has_faults: impl Fn() -> bool) -> Infallible {
        let settings = draw_settings();
        note(format!("{settings:?}"));
        let counter = || self.ledger.acknowledged.get();
        loop {
            let order = self.order.get();
            let killed = async {
                sleep(ranges::up_to_ms(if rand::random() { 1_500 } else { 8_000 })).await;
                wait_until(&has_faults).await;
            };
            let operator = operator(self.restorer.cluster_id, self.restorer.nodes);
            let following = self.archive.follow(operator, settings, &counter);
            note("the archiver starts".to_owned());
            // An archiver that cannot reach the cluster exits, and its supervisor starts it again.
            tokio::select! {
                biased;
                () = killed => {}
                _ = run_until(|| self.order.get() != order, following) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_status(&self) -> Infallible {
        loop {
            let status = self.next_status().await;
            self.reported.borrow_mut().extend(status.archive.and_then(|archive| archive.complete_at_ms));
        }
    }

    async fn next_status(&self) -> ClusterStatus {
        loop {
            sleep(STATUS_INTERVAL).await;
            let node = rand::random_range(1..=self.restorer.nodes);
            if let Ok(Ok(status)) =
                timeout(STATUS_INTERVAL * 3, get_json::<ClusterStatus>(node, "/v1/status")).await
                && let Some(archive) = &status.archive
            {
                self.first_loss.set(self.first_loss.get().or(archive.lost));
                return status;
            }
        }
    }

    fn is_loss_known(&self) -> bool {
        self.first_loss.get().is_some()
    }

    /// Damages the latest point, and acknowledges the loss as an operator would. Returns once the archive is healthy again.
    async fn damage_and_recover(&self, is_late: bool) -> Result<()> {
        let earlier = self.archive.point_count();
        wait_until(|| self.archive.point_count() > earlier).await;
        if is_late {
            sleep(FIRST_SCRUB_WITHIN).await;
        }
        let name = self.archive.damage();
        note(format!("{name} is damaged"));
        let damaged_at = Instant::now();
        let operator = operator(self.restorer.cluster_id, self.restorer.nodes);
        loop {
            let status = self.next_status().await;
            let has = |kind: &str| status.findings.iter().any(|finding| finding.kind.starts_with(kind));
            if has("archive-shrunk") {
                let _ = operator.propose(&Command::Archive(ArchiveChange::AcknowledgeLoss)).await;
            } else if !has("archive-") {
                match self.archive.check_latest() {
                    Ok(()) => return Ok(()),
                    Err(error) if self.is_loss_known() || damaged_at.elapsed() > UNNOTICED_MAX => {
                        bail!(
                            "the status calls the archive healthy {:?} after the damage to {name}, but {error:#}",
                            damaged_at.elapsed()
                        )
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Waits until the repaired cluster has a new point, and reports one.
    async fn wait_for_last_points(&self) {
        let is_finishing = || self.order.get() == Order::Finish;
        wait_until(|| is_finishing() || self.archive.point_count() > 0).await;
        let _active = Active::new(Feature::Archiver);
        wait_until(is_finishing).await;
        let earlier = self.archive.point_count();
        wait_until(|| self.archive.point_count() > earlier && !self.reported.borrow().is_empty()).await;
        sleep(LAST_POINTS_FOR).await;
    }

    /// Restores every point in memory. Returns the contents of the last one.
    fn check_points(&self) -> Result<Machine> {
        let mut times = Vec::new();
        let mut latest = Err(anyhow!("the archive has no point"));
        let mut has_failed = false;
        let mut bases = 0;
        let restored = self.archive.restore_each(|point| {
            let time = point.time.get();
            times.push(time);
            bases += usize::from(point.is_base);
            if !has_failed {
                latest = check(point).with_context(|| format!("in the archived point of {time}"));
                has_failed = latest.is_err();
            }
        });
        restored.context("the archive cannot be restored")?;
        let latest = latest?;
        note(format!("the archive has {} points in {bases} chains", times.len()));
        if let Some(time) = self.reported.borrow().iter().find(|time| !self.archive.is_complete_at(**time)) {
            bail!("the status has called the archive complete up to {time}, and its points are {times:?}");
        }
        Ok(latest)
    }

    /// Restores some keys of the last point into the cluster, with the command.
    async fn restore_latest(&self, latest: &Machine) -> Result<()> {
        let directory = self.archive.to_directory()?;
        let path = directory.as_ref().to_string_lossy();
        let names = plain_keys(latest);
        let arguments =
            [&["--archive", &path, "--into", RESTORED_PREFIX][..], &ACCEPT, &matching(&names)].concat();
        self.restorer
            .run(&arguments)
            .await
            .context("cannot restore the archive into the repaired cluster")?;
        self.restorer.compare(latest, &names, RESTORED_PREFIX).await?;
        self.restorer.delete(&names, RESTORED_PREFIX).await;
        Ok(())
    }
}

fn check(point: ArchivedPoint) -> Result<Machine> {
    ensure!(point.differing.is_none(), "{:?} differs from the cluster's", point.differing);
    invariants::check(&point.contents, &NoBlobs)
        .map_err(|broken| anyhow!("an invariant is broken: {broken}"))?;
    // One more write may have been applied, and not acknowledged yet.
    let bounds = *point.counter.start()..=point.counter.end() + 1;
    ledger::check_contents(&point.contents, &[bounds]).map_err(anyhow::Error::msg)?;
    Ok(point.contents)
}

//! The feature `standby`. The real follower copies the cluster to a second one for the whole run, and is killed now and then. The
//! standby has faults of its own. At the end it is promoted, and must be the source at one instant. So must each backup
//! of the standby, at the time that it states.
//!
//! The follower must stop if the source has lost data, and only then. Its operator then accepts the loss, or keeps the copy.

mod sites;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use rivermark_backup::InMemoryBackup;
use rivermark_cluster::{Command, GoalChange, Topology};
use rivermark_commands::point::{PointError, Selection};
use rivermark_raft::AdminClient;
use rivermark_standby::{
    Copied, Facts, Failure, Follower, Loss, Mode, Options, Refusal, RoleInfo, Session, Site, Start,
};
use rivermark_tests::Reply;
use rivermark_types::versions::PROTOCOL_VERSION;
use rivermark_types::{NodeId, UnixMillis};
use tokio::time::{Instant, sleep, timeout};

use self::sites::SimulatedSites;
use crate::calls::{RETRY_PAUSE, retry, wait_until};
use crate::cluster::{ClusterSpec, Machine, RPC_PORT, SECOND_SITE, host, latest_topology};
use crate::features::Feature;
use crate::features::activity::Active;
use crate::ledger::{self, Ledger};
use crate::network::SimulatedDialer;
use crate::plan::Plan;
use crate::ranges;
use crate::world::{Requests, note};

const STANDBY_NODES: u64 = 3;
/// How long the follower looks for a point with writes in transit, which is the hardest one to promote.
const SEARCH_FOR: Duration = Duration::from_secs(3);
const FAULTS_DURING_PROMOTION_FOR: Duration = Duration::from_secs(2);
/// How long a check of the copy waits for a standby that has faults.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest pause between two backups of the standby.
const BACKUP_PAUSE_MS_MAX: RangeInclusive<u64> = 700..=10_000;

/// Makes the machines of the standby. It is upgraded before its source, and has another number of shards.
pub fn machines(source: ClusterSpec) -> Vec<Arc<Machine>> {
    let shards = 1 + source.shards % 3;
    let spec =
        ClusterSpec { nodes: STANDBY_NODES, replication: 3, shards, version: PROTOCOL_VERSION, ..source };
    (1..=spec.nodes).map(|node| Machine::new(SECOND_SITE + node, spec)).collect()
}

/// What the follower and its operator know of the run.
pub struct Surroundings<'a> {
    pub plan: Plan,
    pub source: &'a [Arc<Machine>],
    /// The standby's.
    pub machines: &'a [Arc<Machine>],
    pub ledger: &'a Ledger,
    pub requests: &'a Requests,
    pub has_faults: &'a dyn Fn() -> bool,
    /// Whether the standby is to get its last point.
    pub is_finishing: &'a dyn Fn() -> bool,
}

/// Why a process of the follower has ended.
enum Exit {
    /// It was killed, or has met an error. Its supervisor starts it again.
    Failed,
    Loss(Loss),
    /// The standby has its last point, and another one is staged.
    Finished,
}

struct Operator<'a> {
    run: &'a Surroundings<'a>,
    sites: SimulatedSites<'a>,
    selection: Selection,
    mode: Cell<Mode>,
    /// Whether the standby is known to have a point.
    has_copy: Cell<bool>,
    has_seen_loss: Cell<bool>,
}

/// Follows the source until the run finishes, promotes the standby, and checks it.
///
/// # Errors
/// Says which promise is broken.
pub async fn run(run: &Surroundings<'_>) -> Result<()> {
    wait_until(|| latest_topology(run.machines).cluster_id().is_some()).await;
    // The trials flush the other databases, and each flush stops a follower that copies them.
    let databases = if rand::random_ratio(1, 8) { None } else { Some(vec![0]) };
    note(format!("the follower copies the databases {databases:?}"));
    let operator = Operator {
        run,
        sites: SimulatedSites::new(run.source, run.ledger),
        selection: Selection { databases, ..Selection::default() },
        mode: Cell::new(Mode::Follow),
        has_copy: Cell::new(false),
        has_seen_loss: Cell::new(false),
    };
    let is_recent = tokio::select! {
        biased;
        is_recent = Box::pin(operator.supervise()) => is_recent?,
        failed = Box::pin(operator.back_up_forever()) => match failed? {},
        never = reshard(run) => match never {},
    };
    // The follower has stopped, perhaps with a point staged.
    operator.back_up().await?;
    operator.promote(is_recent).await
}

impl Operator<'_> {
    /// Runs one follower after another until the run finishes. Returns whether the standby has a recent point.
    async fn supervise(&self) -> Result<bool> {
        loop {
            let was_finishing = (self.run.is_finishing)();
            let killed = async {
                sleep(ranges::up_to_ms(if rand::random() { 1_500 } else { 8_000 })).await;
                wait_until(self.run.has_faults).await;
            };
            let exit = tokio::select! {
                biased;
                () = killed => Exit::Failed,
                // The last follower compares all keys at every point.
                () = wait_until(|| (self.run.is_finishing)() != was_finishing) => Exit::Failed,
                exit = Box::pin(self.follow(was_finishing)) => exit?,
            };
            self.sites.disconnect();
            self.sites.knows_recovery.set(false);
            match exit {
                Exit::Failed => sleep(RETRY_PAUSE).await,
                Exit::Finished => return Ok(true),
                Exit::Loss(loss) => {
                    note(format!("the follower stops, because {loss}"));
                    let is_possible = self.run.plan.may_lose_writes() || self.selection.databases.is_none();
                    ensure!(
                        is_possible,
                        "the source has lost nothing, but the follower stops because {loss}"
                    );
                    self.has_seen_loss.set(true);
                    if self.has_copy.get() && rand::random_ratio(1, 4) {
                        wait_until(self.run.is_finishing).await;
                        return Ok(false);
                    }
                    sleep(ranges::draw_ms(100..=10_000)).await;
                    self.mode.set(Mode::Resync);
                }
            }
        }
    }

    /// Runs one process of the follower.
    async fn follow(&self, is_last: bool) -> Result<Exit> {
        let session = match self.begin_session().await {
            Ok(session) => session,
            Err(exit) => return Ok(exit),
        };
        // The command has 60 s and an hour.
        let [first_check_after, check_interval] =
            [60_000, 3_600_000].map(|ms_max| ranges::draw_ms(0..=if is_last { 0 } else { ms_max }));
        let selection = self.selection.clone();
        // The command has 8 MiB, which no point of a run reaches.
        let resumed_bytes_min = if rand::random_ratio(1, 4) { 8 << 20 } else { 1 };
        let mut follower = Follower::new(Options {
            reader: 1,
            selection,
            first_check_after,
            check_interval,
            resumed_bytes_min,
        });
        let _active = Active::new(Feature::Standby);
        let began = Instant::now();
        let mut is_verified = false;
        loop {
            let seen = self.source_topology_at(session.topology_epoch());
            let follows_recovery = self.run.requests.has_recovered_slots.get();
            let must_stop = self.run.requests.has_recovered_slots.get()
                && self.has_copy.get()
                && !self.has_seen_loss.get();
            let copied = match follower.step(&self.sites, &session).await {
                Ok(copied) => copied,
                Err(Failure::Loss(loss)) => return Ok(Exit::Loss(loss)),
                // A request of a killed follower has arrived late.
                Err(Failure::Site(error)) if error.to_string().starts_with("NOTFOLLOWER") => {
                    return Ok(Exit::Failed);
                }
                Err(Failure::Site(error)) => {
                    session.note_outage(error.to_string()).await;
                    continue;
                }
                Err(Failure::Point(PointError::Mismatch)) => bail!("the edits do not fit the copy"),
                Err(Failure::Point(_) | Failure::ForeignPoint | Failure::OutdatedNode) => continue,
                Err(failure) => bail!("the follower has failed with {failure:?}"),
            };
            ensure!(!must_stop, "the follower has copied a point of a source that was recovered");
            self.has_copy.set(true);
            // Resharding can remove the shards whose losses show the recovery.
            self.sites.knows_recovery.set(follows_recovery && !self.run.plan.spec.has(Feature::Reshard));
            self.check_copy(&copied).await?;
            self.check_restores(seen, session.topology_epoch()).await?;
            is_verified |= copied.is_verified;
            if is_last
                && is_verified
                && (self.sites.has_writes_in_transit.get() || began.elapsed() > SEARCH_FOR)
            {
                self.sites.withholds_commits.set(true);
                let _ = follower.step(&self.sites, &session).await;
                self.check_copy(&copied).await?;
                return Ok(Exit::Finished);
            }
        }
    }

    /// Starts as `rivermark import --standby` does. A resync saves nothing, because the source's clients have recorded their writes.
    async fn begin_session(&self) -> Result<Session, Exit> {
        let exit = |failure| if let Failure::Loss(loss) = failure { Exit::Loss(loss) } else { Exit::Failed };
        let facts = Facts::read(&self.sites, self.selection.databases.clone()).await.map_err(exit)?;
        let start = match facts.decide(self.mode.get()) {
            Ok(start) => start,
            Err(Refusal::Loss(loss)) => return Err(Exit::Loss(loss)),
            Err(_) => return Err(Exit::Failed),
        };
        let session = Session::new(&facts, start, "east:6379".to_owned(), String::new());
        if start == Start::SaveFirst {
            // A resync does so only if it renames or deletes keys.
            if rand::random() {
                self.has_copy.set(false);
                session.report_incomplete(&self.sites).await.map_err(exit)?;
            }
            session.accept_losses(&self.sites).await.map_err(exit)?;
            self.mode.set(Mode::Follow);
        }
        Ok(session)
    }

    async fn check_copy(&self, copied: &Copied) -> Result<()> {
        ensure!(copied.differing.is_none(), "the copy of {:?} differs from the source", copied.differing);
        let bounds = self.sites.bounds_at(copied.time);
        match timeout(CHECK_TIMEOUT, ledger::check_order(SECOND_SITE + 1, &bounds)).await {
            Ok(Err(what)) => bail!("{what}"),
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    fn source_topology_at(&self, epoch: u64) -> Option<Arc<Topology>> {
        self.run.source.iter().map(|machine| machine.topology()).find(|topology| topology.epoch() == epoch)
    }

    /// Checks what the standby knows of restores into its source. `before` is the source's topology as the follower saw it before the point.
    async fn check_restores(&self, before: Option<Arc<Topology>>, epoch_after: u64) -> Result<()> {
        let plan = &self.run.plan;
        // After a loss, two topologies can have the same epoch.
        let Some(before) = before.filter(|_| plan.spec.has(Feature::Restores) && !plan.may_lose_writes())
        else {
            return Ok(());
        };
        let expected = !before.unfinished_restores().is_empty();
        let may_have_begun = !expected && epoch_after != before.epoch();
        if !may_have_begun
            && let Ok(Ok(info)) = timeout(CHECK_TIMEOUT, RoleInfo::read(&self.sites, Site::Standby)).await
        {
            let recorded = info.has_unfinished_restore;
            ensure!(
                recorded == Some(expected),
                "the source's unfinished restore is {expected}, but {recorded:?} at the standby"
            );
        }
        Ok(())
    }

    async fn back_up_forever(&self) -> Result<Infallible> {
        let pause_ms_max = ranges::draw(BACKUP_PAUSE_MS_MAX);
        loop {
            sleep(ranges::up_to_ms(pause_ms_max)).await;
            self.back_up().await?;
        }
    }

    /// A backup may fail, because the standby has faults, and its copy may be incomplete.
    async fn back_up(&self) -> Result<()> {
        let taken =
            timeout(CHECK_TIMEOUT, InMemoryBackup::take(admin_client(self.run), ranges::mib_per_second()))
                .await;
        let Ok(Ok(backup)) = taken else { return Ok(()) };
        // Until its first follower has registered, the cluster is no standby.
        let Some(time) = backup.time_of_source()? else { return Ok(()) };
        let checked = ledger::check_contents(&backup.contents()?, &self.sites.bounds_at(time));
        checked.map_err(|what| anyhow!("a backup of the standby is not its source at {time:?}: {what}"))
    }

    async fn promote(&self, is_recent: bool) -> Result<()> {
        note("the standby is promoted".to_owned());
        let faults = async {
            self.run.requests.standby_faults.set(true);
            sleep(FAULTS_DURING_PROMOTION_FOR).await;
            self.run.requests.standby_faults.set(false);
        };
        let ((), reply) = tokio::join!(faults, retry(SECOND_SITE + 1, &["XSTANDBY", "PROMOTE"]));
        let Reply::Integer(time) = reply else { bail!("the promotion names no time") };
        let node = SECOND_SITE + 2;
        let bounds = self.sites.bounds_at(UnixMillis::new(time as u64));
        ledger::check_order(node, &bounds).await.map_err(anyhow::Error::msg)?;
        ledger::check_promoted(node, is_recent).await.map_err(anyhow::Error::msg)
    }
}

fn admin_client(run: &Surroundings<'_>) -> AdminClient {
    let cluster_id = latest_topology(run.machines).cluster_id().expect("the standby has bootstrapped");
    let nodes = run.machines.iter().map(|machine| (NodeId::new(machine.id), host(machine.id, RPC_PORT)));
    AdminClient::new(Arc::new(SimulatedDialer), cluster_id, &BTreeMap::from_iter(nodes))
}

/// Reshards the standby while there are faults, if the source is resharded too.
async fn reshard(run: &Surroundings<'_>) -> Infallible {
    let operator = admin_client(run);
    loop {
        sleep(Duration::from_millis(rand::random_range(1_000..5_000))).await;
        if run.plan.spec.has(Feature::Reshard) && (run.has_faults)() {
            // After a refusal or an outage, the next round tries again.
            let _ = operator.propose(&Command::SetGoal(GoalChange::Reshard(rand::random_range(1..=4)))).await;
        }
    }
}

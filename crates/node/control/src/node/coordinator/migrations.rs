//! Takes each migration that the planner has begun to the point where its slots have their new owner, and removes retired shards.
//!
//! Every step follows from the topology and may be repeated, so a deposed coordinator that keeps proposing does no harm. The order
//! of the steps is explained in decision 0034, and checked by `chaos/model/resharding`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rivermark_cluster::{Command as ClusterCommand, Migration, MigrationPhase, Topology};
use rivermark_commands::command::MigrationCommand;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_raft::mutants::{self, Mutant};
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::cluster::settings::shard_settings;
use rivermark_server::cluster::shards::Shards;
use rivermark_shards::poll;
use rivermark_types::ShardId;
use tokio::time::{Instant, sleep, timeout};

const LOG_TARGET: &str = "rivermark_server::node::coordinator::migrations";
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long the first fence may hold up cross-shard work. It doubles with each consecutive abort, for slow clusters.
const FENCE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const FENCE_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// How long to wait for the source's messages: enough for a leader to skip a node that does not respond.
const MESSAGES_TIMEOUT: Duration = Duration::from_secs(3);
/// A router may learn this late that a shard is retired, and still get answers to all its retries.
const TOPOLOGY_LAG_MAX: Duration = Duration::from_secs(2);

pub(super) struct Driver<'a> {
    cluster: &'a ClusterHandle,
    shards: &'a Shards,
    backoff: Mutex<Backoff>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Migrate(u64),
    Remove(ShardId),
}

impl<'a> Driver<'a> {
    pub(super) fn new(cluster: &'a ClusterHandle, shards: &'a Shards) -> Self {
        Self { cluster, shards, backoff: Mutex::default() }
    }

    /// Whether a fence was aborted so recently that clients should be left alone.
    pub(super) fn is_backing_off(&self) -> bool {
        self.backoff.lock().until.is_some_and(|until| Instant::now() < until)
    }

    /// Runs the jobs of migrations. Never returns.
    pub(super) async fn run(&self) {
        let mut topologies = self.cluster.watch_topology();
        let _ = topologies.wait_for(|topology| topology.has_migrated()).await;
        let mut ticks = self.cluster.raft.ticks(IDLE_INTERVAL);
        let mut started = BTreeSet::new();
        let mut jobs = FuturesUnordered::new();
        let mut retirements = Retirements::default();
        let linger = match mutants::is_on(Mutant::RemoveRetiredAtOnce) {
            true => Duration::ZERO,
            false => self.shards.clients.timeout() + TOPOLOGY_LAG_MAX,
        };
        loop {
            let topology = Arc::clone(&topologies.borrow_and_update());
            // Every node keeps these times, so that a new coordinator need not wait all over again.
            let removable = retirements.due(retired(&topology), Instant::now(), linger);
            if self.cluster.leads_metadata() {
                for job in jobs_of(&topology, removable) {
                    if started.insert(job) {
                        jobs.push(self.perform(job));
                    }
                }
            }
            tokio::select! {
                Some(job) = jobs.next() => { started.remove(&job); }
                _ = ticks.tick() => {}
                Ok(()) = topologies.changed() => {}
            }
        }
    }

    async fn perform(&self, job: Job) -> Job {
        let topology = self.cluster.topology();
        let result = match job {
            Job::Migrate(id) => match topology.migrations().iter().find(|migration| migration.id == id) {
                Some(migration) => self.advance(&topology, migration).await,
                None => Ok(()),
            },
            Job::Remove(shard) => self.remove(&topology, shard).await,
        };
        if let Err(reason) = result {
            tracing::info!(target: LOG_TARGET, ?job, reason, "a step of resharding failed; will retry");
            sleep(RETRY_PAUSE).await;
        }
        job
    }

    async fn advance(&self, topology: &Topology, migration: &Migration) -> Result<(), String> {
        let Migration { id, source, target, .. } = *migration;
        if migration.phase == MigrationPhase::Fencing {
            let limit = self.backoff.lock().fence_timeout();
            let drained = timeout(limit, self.prepare(topology, migration)).await;
            if let Err(reason) = drained.unwrap_or_else(|_| Err("cross-shard work did not drain".to_owned()))
            {
                tracing::warn!(target: LOG_TARGET, id, %source, %target, reason, "aborting a migration; it will begin again");
                self.backoff.lock().abort(Instant::now());
                return self.change(ClusterCommand::AbortMigration(id)).await;
            }
            *self.backoff.lock() = Backoff::default();
            self.change(ClusterCommand::CommitMigration(id)).await?;
            tracing::debug!(target: LOG_TARGET, id, "committed a migration");
        }
        if migration.phase != MigrationPhase::Switched {
            let began = Instant::now();
            self.propose(source, topology.detach_command(migration)).await?;
            tracing::debug!(target: LOG_TARGET, id, %source, "detached slots");
            // The target's messages must not overtake those of the source. Clients wait for the slots, so it does not wait long.
            let _ =
                timeout(MESSAGES_TIMEOUT, self.shards.clients.query(source, [Query::Published(Vec::new())]))
                    .await;
            self.propose(target, topology.attach_command(migration)).await?;
            tracing::debug!(target: LOG_TARGET, id, %target, "attached slots");
            self.change(ClusterCommand::SwitchSlots(id)).await?;
            let pause_ms = began.elapsed().as_millis();
            tracing::info!(target: LOG_TARGET, id, %source, %target, slots = %migration.slots, pause_ms, "migrated slots");
        } else if has_recovered_shard(topology, migration) {
            self.propose(source, topology.detach_command(migration)).await?;
            self.propose(target, topology.attach_command(migration)).await?;
            sleep(IDLE_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns once no cross-shard work involves the two shards, and none can begin.
    async fn prepare(&self, topology: &Topology, migration: &Migration) -> Result<(), String> {
        let Migration { id, source, target, .. } = *migration;
        join_all([source, target].map(|shard| self.shards.announce_version(shard))).await;
        if topology.shard(target).is_some_and(|shard| shard.slots.is_empty()) {
            // The shard's leader would propose these within a second, but it may serve before that.
            let settings = vec![
                Command::Configure(shard_settings(topology)),
                Command::ClusterInfo(Box::new(topology.cluster_info())),
            ];
            self.shards.clients.submit(target, settings).await.map_err(|error| error.to_string())?;
        }
        if mutants::is_on(Mutant::SkipDrain) {
            return Ok(());
        }
        // A shard that has never had slots has no messages, and may have no leader yet.
        let asked = || {
            topology
                .stream_shards()
                .filter(|shard| !shard.is_unused() || topology.migration_of(shard.id).is_some())
        };
        // A message may be acknowledged while it is still queued, at a receiver that has answered the first round already.
        for _ in 0..2 {
            join_all(asked().map(|shard| self.drained(shard.id, id)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    async fn remove(&self, topology: &Topology, shard: ShardId) -> Result<(), String> {
        self.drained(shard, topology.slot_epoch(shard)).await?;
        self.change(ClusterCommand::RemoveShard(shard)).await
    }

    async fn drained(&self, shard: ShardId, epoch: u64) -> Result<(), String> {
        let ask = |_| async move {
            Ok(self.shards.clients.query(shard, [Query::Drained { epoch }]).await?.remove(0))
        };
        match poll(self.shards.clients.timeout(), ask).await {
            Ok(Outcome::Done) => Ok(()),
            // A retired shard is removed only once it has drained, and a new one has never had any work.
            _ if self.cluster.topology().is_shard_removed(shard) => Ok(()),
            Ok(_) => Err(format!("the cross-shard work of shard {shard} did not drain")),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn propose(&self, shard: ShardId, command: MigrationCommand) -> Result<(), String> {
        // This command does not wait for room in the queue, because clients wait for it.
        match self.shards.clients.submit(shard, vec![command.into()]).await.as_deref() {
            Ok([Outcome::Done]) => Ok(()),
            Ok(outcomes) => Err(format!("shard {shard} answered {outcomes:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn change(&self, command: ClusterCommand) -> Result<(), String> {
        let outcome = self.cluster.change(command).await.map_err(|error| error.to_string())?;
        outcome.map(drop).map_err(|rejection| rejection.to_string())
    }
}

fn retired(topology: &Topology) -> impl Iterator<Item = ShardId> {
    let is_free = |shard: &ShardId| topology.migration_of(*shard).is_none();
    topology.stream_shards().filter(|shard| shard.is_retired()).map(|shard| shard.id).filter(is_free)
}

/// Whether a shard of the migration was recovered. Its survivor may lack the Detach or the Attach, so they are repeated until the end.
fn has_recovered_shard(topology: &Topology, migration: &Migration) -> bool {
    migration.shards().into_iter().any(|shard| topology.recovery(shard).is_some())
}

fn jobs_of(topology: &Topology, mut removable: Vec<ShardId>) -> impl Iterator<Item = Job> {
    // A fence waits for an answer from every shard.
    if topology.migrations().iter().any(|migration| migration.phase == MigrationPhase::Fencing) {
        removable.clear();
    }
    let unfinished = topology.migrations().iter().filter(|migration| {
        migration.phase != MigrationPhase::Switched || has_recovered_shard(topology, migration)
    });
    unfinished.map(|migration| Job::Migrate(migration.id)).chain(removable.into_iter().map(Job::Remove))
}

/// Since when this node has known each shard as retired.
#[derive(Default)]
struct Retirements(BTreeMap<ShardId, Instant>);

impl Retirements {
    /// Returns the ids of the shards that have been retired for `linger`.
    fn due(
        &mut self,
        retired: impl Iterator<Item = ShardId>,
        now: Instant,
        linger: Duration,
    ) -> Vec<ShardId> {
        self.0 = retired.map(|shard| (shard, self.0.get(&shard).copied().unwrap_or(now))).collect();
        self.0.iter().filter(|(_, since)| now >= **since + linger).map(|(shard, _)| *shard).collect()
    }
}

/// Keeps fences that fail from holding up cross-shard work for more than a third of the time.
#[derive(Default)]
struct Backoff {
    aborts: u32,
    until: Option<Instant>,
}

impl Backoff {
    fn fence_timeout(&self) -> Duration {
        FENCE_TIMEOUT_MIN.saturating_mul(2u32.saturating_pow(self.aborts)).min(FENCE_TIMEOUT_MAX)
    }

    /// Migrations that began together are aborted together, which counts once.
    fn abort(&mut self, now: Instant) {
        if self.until.is_none_or(|until| until <= now) {
            *self =
                Self { aborts: self.aborts.saturating_add(1), until: Some(now + 2 * self.fence_timeout()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_abort_lengthens_the_next_fence_and_the_pause_before_it() {
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        let mut seconds = Vec::new();
        for _ in 0..4 {
            let fence = backoff.fence_timeout();
            backoff.abort(now);
            backoff.abort(now);
            let until = backoff.until.expect("it has aborted");
            seconds.push((fence.as_secs(), (until - now).as_secs()));
            now = until;
        }
        assert_eq!(seconds, [(1, 2), (2, 4), (4, 8), (4, 8)]);
    }

    #[test]
    fn each_retired_shard_lingers_from_when_it_was_first_seen() {
        let mut retirements = Retirements::default();
        let start = Instant::now();
        let [one, two] = [1, 2].map(ShardId::new);
        let mut due = |shards: &[ShardId], second| {
            retirements.due(shards.iter().copied(), start + second * SECOND, 3 * SECOND)
        };
        assert_eq!(due(&[one], 0), []);
        assert_eq!(due(&[one, two], 2), []);
        assert_eq!(due(&[one, two], 3), [one]);
        assert_eq!(due(&[two], 5), [two]);
    }
}

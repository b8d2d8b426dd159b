//! The follower of release 0.5, which copies key by key. It is frozen: it only carries a standby through the upgrade to cluster version
//! 11, and the release that no longer upgrades from 0.5 deletes this module.
//!
//! Each pass takes the keys that had changed at the source by some time, and makes them equal. When it has ended, the copy is
//! complete up to that time. What a pass leaves unfinished holds that time back.

mod completeness;
mod delayed;
mod early_policies;
mod filters;
mod jobs;
mod overlap;
mod pass;
mod past_transfers;
mod steps;
mod stream;
mod transfers;
mod values;
mod write_barrier;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::{sleep, sleep_until};

use self::completeness::Completeness;
use self::pass::Backlog;
use self::past_transfers::Search;
use super::points::Full;
use super::{POLL_INTERVAL, REFRESH_INTERVAL, Standby, WAIT_REPORTED_AFTER, metadata, position};
use crate::mirror::Pass;
use crate::progress::counted;
use crate::source::changes::ChangedKeys;
use crate::{discover, queues};

const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

impl Standby<'_> {
    /// Returns after a resync, or once points can be used.
    pub(super) async fn copy_by_key(&self, full: Option<&Full>) -> anyhow::Result<()> {
        let Self { job, live, follower, .. } = *self;
        // From this report on, the standby no longer takes its copy for a point.
        follower.reports_completeness.set(true);
        job.with_retries(async || follower.report(&job.target).await).await?;
        live.forget_changes();
        let mut backlog = Backlog::default();
        let mut completeness = Completeness::unknown();
        let mut owes_announcement = false;
        let mut topology_epoch = None;
        let mut refreshed_at = Instant::now();
        let started_at = Instant::now();
        loop {
            job.with_retries(async || self.poll().await).await?;
            let position = position(live);
            let (keys, pass) = self.changed_keys(&mut backlog).await?;
            owes_announcement |= pass == Pass::Quick;
            if topology_epoch.replace(position.topology_epoch) != Some(position.topology_epoch) {
                job.with_retries(async || metadata::copy(job, live).await).await?;
            }
            backlog = Box::pin(self.pass(keys, pass, backlog)).await?;
            follower.note_seen(live.stamps());
            if !job.queues.skipping_jobs.take().is_empty() {
                // Those jobs can be newer than the cursors that this pass has copied.
                backlog.unfinished = None;
            }
            if follower.has_discarded.take() || backlog.unfinished.is_none() {
                completeness = Completeness::unknown();
            }
            let failures = &mut backlog.failures;
            failures.extend(queues::waiting_dead_letters(job, &position));
            if let Some((key, reason)) = failures.first() {
                let problem =
                    format!("cannot copy {}, such as {key}: {reason}", counted(failures.len() as u64, "key"));
                ensure!(!job.arguments.resync, problem);
                self.report_problem(&problem);
                sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            }
            let age = follower.complete_at.get().map_or(started_at, |(_, at)| at).elapsed();
            let overdue = backlog.postponed.pop_first().filter(|_| age > WAIT_REPORTED_AFTER);
            if let Some((key, reason)) = overdue.as_ref() {
                self.report_problem(&format!("cannot finish copying {key}: {reason}"));
            }
            let time = (position.asked_at, position.time_ms);
            let Some((asked_at, complete_at)) =
                backlog.unfinished.take().and_then(|it| completeness.end_pass(time, it))
            else {
                sleep_until((position.asked_at + POLL_INTERVAL).into()).await;
                continue;
            };
            follower.complete_at.set(Some((complete_at, asked_at)));
            if overdue.is_none() {
                owes_announcement |= !follower.problem.take().is_empty();
            }
            if std::mem::take(&mut owes_announcement) {
                self.announce(complete_at).await?;
            }
            if job.arguments.resync {
                return Ok(());
            }
            if refreshed_at.elapsed() >= REFRESH_INTERVAL {
                job.with_retries(async || self.refresh_nodes().await).await?;
                if self.may_use_points(full).await? {
                    return Ok(());
                }
                refreshed_at = Instant::now();
                topology_epoch = None;
            }
            sleep_until((position.asked_at + POLL_INTERVAL).into()).await;
        }
    }

    /// If the source does not know which keys have changed, these are all keys of both sides, and a quick pass skips many of them.
    /// The backlog then gets a new search, because the transfers are unknown too.
    async fn changed_keys(&self, backlog: &mut Backlog) -> anyhow::Result<(ChangedKeys, Pass)> {
        let job = self.job;
        if let Some(mut keys) = self.live.take_changes() {
            keys.all.retain(|key| job.arguments.selects(&key.name.0));
            return Ok((keys, Pass::Thorough));
        }
        let mut keys = job.with_retries(async || discover::keys(job, self.live).await).await?;
        let mut copied = job.with_retries(async || discover::keys_of_target(job, None).await).await?;
        let is_first_copy = copied.is_empty() && self.follower.complete_at.get().is_none();
        // A resync has saved all that it may remove.
        backlog.search = Some(Search::new(!is_first_copy && !job.arguments.resync));
        keys.append(&mut copied);
        job.progress.begin_keys("Looking up", keys.len(), "key");
        Ok((ChangedKeys { all: keys, created: BTreeSet::new() }, Pass::Quick))
    }
}

//! Runs the follower of `rivermark_standby` over the import's connections, and reports what it does.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use rivermark_commands::point::{PointError, Selection};
use rivermark_output::human;
use rivermark_standby::{Copied, Failure, Follower, Options, RoleInfo, Site};
use tokio::sync::Mutex;

use super::moves::Contents;
use super::{REFRESH_INTERVAL, Standby, WAIT_REPORTED_AFTER, metadata};
use crate::discover;
use crate::fault::{Fault, if_supported};
use crate::model::{Key, Name};
use crate::progress::{counted, note};

const FIRST_CHECK_AFTER: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Sending less again is cheaper than a comparison of all keys.
const RESUMED_BYTES_MIN: u64 = 8 << 20;

/// Ends the follower of a standby that was copied key by key, and cannot hold its first point beside that copy.
#[derive(Debug, thiserror::Error)]
#[error(
    "the standby's copy was made key by key, so it is not one instant, and the standby lacks the room to hold its first point beside \
     it. The copy is unchanged and can be promoted, but is no longer updated. Give the standby up to {} of free maxmemory and disk \
     space, and start the follower again. Or run the import once with --resync, which needs that room only for one copy, but leaves \
     nothing to promote until it has finished",
    human::bytes(*.source_bytes)
)]
pub(super) struct NoRoom {
    source_bytes: u64,
}

impl Standby<'_> {
    /// Copies one point after another. It returns only after the point of a resync, or with an error.
    pub(super) async fn copy_points(&self) -> anyhow::Result<()> {
        let Self { job, live, session, .. } = *self;
        Box::pin(self.handle_unselected_keys()).await?;
        let follower = Mutex::new(Follower::new(self.options()?));
        let step = async || match follower.lock().await.step(job, session).await {
            result @ (Ok(_)
            | Err(Failure::Point(_) | Failure::Damaged | Failure::NoRoomForFirstPoint { .. })) => Ok(result),
            Err(failure) => Err(failure.into()),
        };
        let mut copied_at = None;
        let started_at = Instant::now();
        let mut refreshed_at = started_at;
        let mut topology_epoch = None;
        let mut may_start_over = job.arguments.resync;
        job.progress.status("Copying");
        loop {
            let epoch = session.topology_epoch();
            if topology_epoch.replace(epoch) != Some(epoch) {
                job.with_retries(async || metadata::copy(job, live, session).await).await?;
            }
            let result = job.with_retries(&step).await?;
            let age = copied_at.unwrap_or(started_at).elapsed();
            match result {
                Ok(copied) => {
                    let is_first = copied_at.replace(Instant::now()).is_none();
                    self.note_copied(&copied, is_first).await?;
                    if job.arguments.resync {
                        return Ok(());
                    }
                }
                Err(Failure::NoRoomForFirstPoint { source_bytes }) => bail!(NoRoom { source_bytes }),
                Err(Failure::Point(PointError::Full)) if may_start_over && self.is_incomplete().await? => {
                    may_start_over = false;
                    Box::pin(self.delete_copy()).await?;
                }
                Err(failure) => self.note_failure(failure, age)?,
            }
            if refreshed_at.elapsed() >= REFRESH_INTERVAL {
                job.with_retries(async || self.refresh_nodes().await).await?;
                refreshed_at = Instant::now();
                topology_epoch = None;
            }
        }
    }

    async fn is_incomplete(&self) -> anyhow::Result<bool> {
        let role = self.job.with_retries(async || Ok(RoleInfo::read(self.job, Site::Standby).await?)).await?;
        Ok(role.complete_at.is_none())
    }

    /// Deletes the selected keys, of which a resync has saved what the source lacks. A copy that is changed in place can outgrow both its
    /// old size and its new one, because keys are copied in the order of their slots. A new copy never does.
    async fn delete_copy(&self) -> anyhow::Result<()> {
        let job = self.job;
        note("The standby is full, so the resync deletes its incomplete copy and starts over.");
        let keys = job.with_retries(async || discover::keys_of_target(job, None).await).await?;
        if let Some((key, reason)) = self.delete(&keys, &mut Contents::new()).await?.first() {
            bail!("cannot delete {key}: {reason}");
        }
        Ok(())
    }

    /// Warns of the keys that are not selected, or deletes them with `--prune`. They may be copies from a wider selection, but also all
    /// that is left of a flushed database, or an old site's own keys. So only the operator can decide to delete them.
    async fn handle_unselected_keys(&self) -> anyhow::Result<()> {
        let job = self.job;
        if job.selects_all_keys() {
            return Ok(());
        }
        let list = async || discover::unselected_keys_of_standby(job).await;
        let mut keys = job.with_retries(async || if_supported(list().await)).await?.unwrap_or_default();
        // Such a stream has a selected name at the source, and the first point renames it.
        keys.retain(|key| !key.is_temporary());
        let Some(example) = keys.first() else { return Ok(()) };
        let what = format!(
            "{} that the follower does not copy, such as {example}",
            counted(keys.len() as u64, "key")
        );
        if !job.arguments.prune {
            note(&format!(
                "Warning: the standby has {what}. Programs would find them, out of date, after a promotion. To delete them, start the \
                 follower once with --prune."
            ));
            return Ok(());
        }
        if let Some((key, reason)) = self.delete(&keys, &mut Contents::new()).await?.first() {
            bail!("cannot delete {key}: {reason}");
        }
        note(&format!("Deleted {what}."));
        Ok(())
    }

    fn options(&self) -> anyhow::Result<Options> {
        let job = self.job;
        let patterns = |all: &[String]| all.iter().cloned().map(Bytes::from).collect();
        let id: String =
            self.facts.target.cluster_id.chars().filter(char::is_ascii_hexdigit).take(16).collect();
        Ok(Options {
            reader: u64::from_str_radix(&id, 16).context("the target has no cluster id")?,
            resumed_bytes_min: RESUMED_BYTES_MIN,
            selection: Selection {
                patterns: patterns(&job.arguments.patterns),
                excluded: patterns(&job.arguments.exclude),
                databases: job.databases.chosen().map(Vec::from_iter),
            },
            first_check_after: FIRST_CHECK_AFTER,
            check_interval: CHECK_INTERVAL,
        })
    }

    async fn note_copied(&self, copied: &Copied, is_first: bool) -> anyhow::Result<()> {
        let session = self.session;
        if is_first || copied.is_verified {
            session.warning.take();
        }
        if let Some(key) = &copied.differing {
            let key = Key { database: key.database().get().into(), name: Name(key.name().to_vec()) };
            self.report_warning(format!(
                "the last comparison found that the copy of {key} differed from the source. The follower repairs all such keys. \
                 Check the standby's disks and memory, and report this"
            ));
        }
        let had_problem = !session.problem.take().is_empty();
        if is_first || had_problem {
            self.job.progress.status("");
            self.announce(copied.time.get()).await?;
        }
        Ok(())
    }

    /// Reports a failure that lasts, or needs an operator. A busy source has short ones all the time. `age` is the time since the last point.
    fn note_failure(&self, failure: Failure<Fault>, age: Duration) -> anyhow::Result<()> {
        let arguments = self.job.arguments;
        let (cause, needs_operator) = match failure {
            Failure::Point(full @ PointError::Full) => (
                format!(
                    "{full} (OOM). Raise its maxmemory or its disk space, or copy less with --match and --prune"
                ),
                true,
            ),
            Failure::Point(error) => (error.to_string(), matches!(error, PointError::Unreadable(_))),
            other => (Fault::from(other).to_string(), false),
        };
        let problem = format!("cannot copy the source's changes: {cause}");
        ensure!(!arguments.resync || (!needs_operator && age < arguments.retry_for), problem);
        if needs_operator || age > WAIT_REPORTED_AFTER {
            self.report_problem(&problem);
        }
        Ok(())
    }

    fn report_warning(&self, warning: String) {
        note(&format!("Warning: {warning}."));
        self.session.warning.replace(warning);
    }
}

//! Runs the follower of `rivermark_standby` over the import's connections, and reports what it does.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use redis::cmd;
use rivermark_commands::point::{PointError, Selection};
use rivermark_output::human;
use rivermark_standby::{Copied, CopyState, Failure, Follower, Options, Registration, Site, Sites};
use rivermark_types::versions;
use tokio::sync::Mutex;

use super::moves::Contents;
use super::{REFRESH_INTERVAL, Standby, WAIT_REPORTED_AFTER, metadata, position};
use crate::discover;
use crate::fault::{Fault, Result, if_supported};
use crate::job::follower::RoleInfo;
use crate::model::{Key, Name, bytes};
use crate::progress::{counted, note};
use crate::server::Server;

const FIRST_CHECK_AFTER: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// A full disk may have been enlarged, which does not show in the standby's settings.
const FULL_RETRY_INTERVAL: Duration = Duration::from_secs(3600);

/// The standby has lacked the room for its first point.
pub(super) struct Full {
    at: Instant,
    maxmemory: u64,
}

impl Standby<'_> {
    pub(super) async fn may_use_points(&self, full: Option<&Full>) -> anyhow::Result<bool> {
        let Self { job, live, .. } = *self;
        for server in [&live.server, &job.target] {
            let version = async || info_number(server, "server", "rivermark_cluster_version").await;
            if job.with_retries(version).await? < versions::POINTS.into() {
                return Ok(false);
            }
        }
        let Some(full) = full else { return Ok(true) };
        Ok(full.at.elapsed() >= FULL_RETRY_INTERVAL
            || self.target_memory("maxmemory").await? != full.maxmemory)
    }

    /// Returns `None` after a resync, and otherwise only if the standby must go on with the copy that was made key by key.
    pub(super) async fn copy_points(&self) -> anyhow::Result<Option<Full>> {
        let Self { job, live, follower, .. } = *self;
        // The new id keeps a late write or report of the earlier kind from overtaking a point.
        follower.reports_completeness.set(false);
        job.with_retries(async || follower.register(&job.target, true).await).await?;
        Box::pin(self.handle_unselected_keys()).await?;
        let sites = Connections { standby: self, busy: RefCell::default() };
        let points = Mutex::new(Follower::new(self.options()?));
        let step = async || match points.lock().await.step(&sites).await {
            Err(Failure::Site(fault)) => Err(fault),
            other => Ok(other),
        };
        let mut copied_at = None;
        let started_at = Instant::now();
        let mut refreshed_at = started_at;
        let mut topology_epoch = None;
        job.progress.status("Copying");
        loop {
            let epoch = position(live).topology_epoch;
            if topology_epoch.replace(epoch) != Some(epoch) {
                job.with_retries(async || metadata::copy(job, live).await).await?;
            }
            let result = job.with_retries(&step).await?;
            live.forget_changes();
            let age = copied_at.unwrap_or(started_at).elapsed();
            match result {
                Ok(copied) => {
                    let is_first = copied_at.replace(Instant::now()).is_none();
                    self.note_copied(&copied, is_first).await?;
                    if job.arguments.resync {
                        return Ok(None);
                    }
                }
                Err(Failure::Point(PointError::Full)) if self.has_copy_by_key(&sites).await? => {
                    let source_bytes = points.lock().await.source_bytes();
                    return self.give_up_first_point(source_bytes).await.map(Some);
                }
                Err(failure) => self.note_failure(&failure, age)?,
            }
            if refreshed_at.elapsed() >= REFRESH_INTERVAL {
                job.with_retries(async || self.refresh_nodes().await).await?;
                (refreshed_at, topology_epoch) = (Instant::now(), None);
            }
        }
    }

    /// They may be copies from a wider selection, but also all that is left of a flushed database, or an old site's own keys. So only
    /// the operator can decide to delete them.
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
        let follower = self.follower;
        if is_first || copied.is_verified {
            follower.warning.take();
        }
        if let Some(key) = &copied.differing {
            let key = Key { database: key.database().get().into(), name: Name(key.name().to_vec()) };
            self.report_warning(format!(
                "the last comparison found that the copy of {key} differed from the source. The follower repairs all such keys. \
                 Check the standby's disks and memory, and report this"
            ));
        }
        let had_problem = !follower.problem.take().is_empty();
        if is_first || had_problem {
            self.job.progress.status("");
            self.announce(copied.time.get()).await?;
        }
        Ok(())
    }

    /// `age` is the time since the last point. A busy source has short failures all the time, so those are not reported.
    fn note_failure(&self, failure: &Failure<Fault>, age: Duration) -> anyhow::Result<()> {
        let arguments = self.job.arguments;
        let (cause, needs_operator) = match failure {
            Failure::Point(full @ PointError::Full) => (
                format!(
                    "{full} (OOM). Raise its maxmemory or its disk space, or copy less with --match and --prune"
                ),
                true,
            ),
            Failure::Point(error) => (error.to_string(), matches!(error, PointError::Unreadable(_))),
            Failure::Site(fault) => (fault.to_string(), false),
            Failure::Damaged => ("a reply was damaged on its way".to_owned(), false),
        };
        let problem = format!("cannot copy the source's changes: {cause}");
        ensure!(!arguments.resync || (!needs_operator && age < arguments.retry_for), problem);
        if needs_operator || age > WAIT_REPORTED_AFTER {
            self.report_problem(&problem);
        }
        Ok(())
    }

    async fn has_copy_by_key(&self, sites: &Connections<'_>) -> anyhow::Result<bool> {
        let state = self.job.with_retries(async || sites.copy_state().await).await?;
        Ok(state.is_complete && state.point == 0)
    }

    /// Until its first point is committed, the standby holds that point beside its old copy.
    async fn give_up_first_point(&self, source_bytes: u64) -> anyhow::Result<Full> {
        let Self { job, follower, .. } = *self;
        job.with_retries(async || follower.register(&job.target, true).await).await?;
        let maxmemory = self.target_memory("maxmemory").await?;
        let free = maxmemory.saturating_sub(self.target_memory("used_memory").await?);
        let missing = if free < source_bytes { source_bytes - free } else { source_bytes };
        self.report_warning(format!(
            "the standby lacks the room for its first point, so it is still copied key by key, which does not give one instant. \
             Add {} to its maxmemory and its disks",
            human::bytes(missing)
        ));
        Ok(Full { at: Instant::now(), maxmemory })
    }

    async fn target_memory(&self, field: &'static str) -> anyhow::Result<u64> {
        self.job.with_retries(async || info_number(&self.job.target, "memory", field).await).await
    }

    fn report_warning(&self, warning: String) {
        note(&format!("Warning: {warning}."));
        self.follower.warning.replace(warning);
    }
}

async fn info_number(server: &Server, section: &str, field: &'static str) -> Result<u64> {
    let info = server.info(&(server.seed(), 0), &[section]).await?;
    info.get(field).and_then(|text| text.parse().ok()).ok_or(Fault::Malformed(field))
}

struct Connections<'a> {
    standby: &'a Standby<'a>,
    /// A node answers the requests of a connection in order, so each request in flight has a connection of its own.
    busy: RefCell<BTreeSet<u16>>,
}

/// Frees its connection even if the request is cancelled.
struct InFlight<'a>(&'a RefCell<BTreeSet<u16>>, u16);

impl<'a> InFlight<'a> {
    fn new(busy: &'a RefCell<BTreeSet<u16>>) -> Self {
        let mut indexes = busy.borrow_mut();
        let index = (0..u16::MAX).find(|index| !indexes.contains(index)).unwrap_or(0);
        indexes.insert(index);
        Self(busy, index)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().remove(&self.1);
    }
}

impl Sites for Connections<'_> {
    type Error = Fault;

    async fn send(&self, site: Site, arguments: Vec<Bytes>) -> Result<Bytes> {
        let Standby { job, live, .. } = *self.standby;
        let server = if site == Site::Source { &live.server } else { &job.target };
        let mut command = cmd("XSTANDBY");
        for argument in &arguments {
            command.arg(&argument[..]);
        }
        let connection = InFlight::new(&self.busy);
        let reply = bytes(Box::pin(server.send_apart(connection.1, command)).await?)?;
        if site == Site::Source {
            job.throttle(reply.len()).await;
        }
        Ok(reply.into())
    }

    async fn register(&self, is_new: bool) -> Result<Registration> {
        self.standby.follower.register(&self.standby.job.target, is_new).await
    }

    async fn copy_state(&self) -> Result<CopyState> {
        let info = RoleInfo::read(&self.standby.job.target).await?;
        Ok(CopyState { point: info.point, is_complete: info.complete_at.is_some() })
    }

    async fn verify_source(&self, cluster_id: &[u8]) -> Result<()> {
        let Standby { job, live, follower, ref facts, .. } = *self.standby;
        self.standby.poll().await?;
        if cluster_id != facts.source.cluster_id.as_bytes() {
            return Err(Fault::Unavailable(
                "another cluster has answered at the source's address".to_owned(),
            ));
        }
        follower.id_for_write(&job.target, live.stamps()).await.map(drop)
    }
}

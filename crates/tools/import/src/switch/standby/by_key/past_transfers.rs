//! Finds the jobs that have moved to other streams while the follower did not know the source's changes.
//!
//! Names prove nothing about that time, because streams may have been renamed, and groups and policies removed. So the search reads all
//! that the standby lacks, and until the jobs that it finds are copied, any stream may have the standby's only copy of one.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_types::{EntryId, StreamUid};

use super::transfers::find_transfer;
use super::write_barrier::{MISSED_CHANGES, wait_for_arrival};
use crate::fault::Fault;
use crate::model::Key;
use crate::read;
use crate::source::transfers::Destination;
use crate::switch::standby::Standby;
use crate::switch::standby::moves::{self, Contents};

const RENAMED: &str = "a stream that may have received its jobs keeps being renamed at the source";

/// Usually lasts for one pass.
pub(super) struct Search {
    scope: Scope,
    /// False for a first copy and a resync. The search then only waits for the jobs in transit, which a complete copy must have.
    protects_jobs: bool,
}

/// Where the jobs may be.
enum Scope {
    /// Has the reason for the wait.
    InTransit(Fault),
    AnyStream,
    /// Those that were renamed while the search read them.
    Streams(BTreeSet<StreamUid>),
    /// Wherever the open transfers from these origins lead.
    Transfers(BTreeSet<Key>),
}

impl Search {
    pub fn new(protects_jobs: bool) -> Self {
        Self { scope: Scope::AnyStream, protects_jobs }
    }

    pub fn is_finished(&self) -> bool {
        matches!(&self.scope, Scope::Transfers(origins) if origins.is_empty())
    }

    /// Takes the origins that are still blocked after an attempt to copy all open transfers. Returns why no stream may lose a job yet.
    pub fn advance(&mut self, blocked: &BTreeMap<Key, Fault>) -> Option<Fault> {
        let fault = match &mut self.scope {
            Scope::InTransit(fault) => fault.clone(),
            Scope::AnyStream => Fault::Postponed(MISSED_CHANGES.to_owned()),
            Scope::Streams(_) => Fault::Postponed(RENAMED.to_owned()),
            Scope::Transfers(origins) => {
                origins.retain(|key| blocked.contains_key(key));
                blocked[origins.first()?].clone()
            }
        };
        self.protects_jobs.then_some(fault)
    }
}

impl Standby<'_> {
    /// Waits for the jobs in transit, and adds the keys at which they may have arrived.
    pub(super) async fn add_arrivals(
        &self,
        search: &mut Search,
        keys: &mut BTreeSet<Key>,
    ) -> anyhow::Result<()> {
        let Self { job, live, .. } = *self;
        if !matches!(search.scope, Scope::InTransit(_) | Scope::AnyStream) {
            return Ok(());
        }
        let is_selected = |key: &Key| job.arguments.selects(&key.name.0);
        let wait = async || match wait_for_arrival(live, is_selected).await {
            Err(fault @ Fault::Postponed(_)) => Ok(Scope::InTransit(fault)),
            other => other.map(|()| Scope::AnyStream),
        };
        search.scope = job.with_retries(wait).await?;
        match live.later_changes().keys() {
            Some(changed) => keys.extend(changed.iter().filter(|key| is_selected(key)).cloned()),
            None => search.scope = Scope::InTransit(Fault::Postponed(MISSED_CHANGES.to_owned())),
        }
        Ok(())
    }

    /// Searches the streams of one pass. Any other stream is unchanged since an earlier pass has searched it.
    pub(super) async fn search_streams(
        &self,
        search: &mut Search,
        contents: &Contents,
    ) -> anyhow::Result<()> {
        let Self { job, live, .. } = *self;
        let is_wanted = |uid| match &search.scope {
            Scope::InTransit(_) | Scope::AnyStream => search.protects_jobs,
            Scope::Streams(uids) => uids.contains(&uid),
            Scope::Transfers(_) => false,
        };
        let wanted = contents.iter().filter(|(_, sides)| sides.source.uid().is_some_and(is_wanted));
        self.open_transfers(wanted.map(|(key, _)| key.clone()).collect(), contents).await?;
        let renamed = live.later_changes().renamed(|name| job.arguments.selects(name));
        if let Scope::AnyStream | Scope::Streams(_) = search.scope
            && let Some(mut renamed) = renamed
        {
            renamed.retain(|uid| is_wanted(*uid));
            search.scope = if renamed.is_empty() {
                // Listed transfers count too, because a job may have left a stream just before the search read it.
                Scope::Transfers(live.transfers().origins().cloned().collect())
            } else {
                Scope::Streams(renamed)
            };
        }
        Ok(())
    }

    /// Opens a transfer to each of these streams that has received jobs, or cannot be read. The origins are unknown, so the
    /// transfer has the stream itself as its origin.
    async fn open_transfers(&self, keys: BTreeSet<Key>, contents: &Contents) -> anyhow::Result<()> {
        let Self { job, live, .. } = *self;
        let old_names: BTreeMap<_, _> =
            moves::moves(contents).into_iter().map(|(old, new)| (new, old)).collect();
        let find = async |key: &Key| {
            let old_name = old_names.get(key).unwrap_or(key);
            let mut copied = EntryId::MIN;
            if contents[old_name].target == contents[key].source {
                copied = read::stream(&job.target, old_name).await?.unwrap_or_default().summary.last_id;
            }
            Box::pin(find_transfer(job, key, copied)).await
        };
        job.progress.begin_keys("Looking for dead letters", keys.len(), "stream");
        let mut transfers = Vec::new();
        for (key, result) in job.each(&keys, find).await? {
            let to = result.unwrap_or_else(|_| Some(Destination { key: key.clone(), is_redrive: false }));
            transfers.extend(to.map(|to| (key.clone(), to)));
        }
        live.transfers().add(transfers);
        self.verify_source().await
    }
}

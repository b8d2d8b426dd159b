//! `--prune`: deletes the selected values that only the target has. Redis removes a list with its last job, so the copy of a queue
//! that has been emptied since is such a value.
//!
//! A value has no ids that would show who wrote it. So the target is looked at before the first value is written, and nothing is deleted
//! if it has changed in any way for which the import does not account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use tokio::time::sleep;

use super::findings::ValueFindings;
use super::read::Side;
use super::save;
use crate::discover;
use crate::fault::if_supported;
use crate::job::{Job, Writer};
use crate::model::Key;
use crate::plan::Conflict;
use crate::report::abbreviate;

/// How long the target is watched before any value is written.
const WATCHED_FOR: Duration = Duration::from_secs(1);
const STREAMS_ARE_AHEAD: &str = "its streams are ahead of the source's";

/// What the target held before the import wrote a value.
pub(crate) struct Pruning {
    keys: BTreeSet<Key>,
    /// Of the values that the source did not have.
    fingerprints: BTreeMap<Key, u64>,
}

impl Pruning {
    /// # Errors
    /// Programs appear to use the target.
    pub async fn begin(job: &Job<'_>, at_source: &BTreeSet<Key>, has_switched: bool) -> anyhow::Result<Self> {
        job.progress.status("Making sure that no program uses the target");
        let list = async || job.with_retries(async || discover::values_of_target(job).await).await;
        let keys = list().await?;
        let pruning = Self {
            fingerprints: fingerprints(job, &keys.difference(at_source).cloned().collect()).await?,
            keys,
        };
        let mut sign =
            if has_switched { Some(STREAMS_ARE_AHEAD.to_owned()) } else { blocked_clients(job).await? };
        if sign.is_none() && !pruning.keys.is_empty() {
            sleep(WATCHED_FOR).await;
            let mut now = list().await?;
            now.retain(|key| !at_source.contains(key) || !pruning.keys.contains(key));
            sign = pruning.change_among(job, &now).await?;
        }
        if let Some(sign) = sign {
            bail!("{}. No value was written or deleted", refusal(&sign));
        }
        Ok(pruning)
    }

    /// Saves and deletes what the report lists as only at the target.
    pub async fn finish(
        &self,
        job: &Job<'_>,
        found: &mut ValueFindings,
        has_switched: bool,
    ) -> anyhow::Result<()> {
        if found.only_at_target.is_empty() {
            return Ok(());
        }
        let changed = found.left_alone.iter().find(|(_, conflict)| **conflict == Conflict::Changed);
        let sign = match changed {
            _ if has_switched => Some(STREAMS_ARE_AHEAD.to_owned()),
            Some((key, _)) => Some(format!("another client has changed {key}")),
            None => self.change_among(job, &found.only_at_target).await?.or(blocked_clients(job).await?),
        };
        if let Some(sign) = sign {
            found.prune_refusal = Some(refusal(&sign));
            return Ok(());
        }
        job.progress.begin_values("Deleting", found.only_at_target.len());
        let mut keys = std::mem::take(&mut found.only_at_target);
        found.queues_only_at_target.clear();
        for (key, result) in job.each(&keys, async |key| save(job, key).await).await? {
            found.failed.extend(result.err().map(|reason| (key.clone(), reason)));
        }
        job.saved.sync()?;
        keys.retain(|key| !found.failed.contains_key(key));
        let delete = async |key: &Key| Writer::new(job, key).apply(vec![key.command("DEL")]).await;
        for (key, result) in job.each(&keys, delete).await? {
            match result {
                Ok(()) => found.pruned += 1,
                Err(reason) => drop(found.failed.insert(key.clone(), reason)),
            }
        }
        Ok(())
    }

    /// Names those of the target's keys that are new or have changed.
    async fn change_among(&self, job: &Job<'_>, keys: &BTreeSet<Key>) -> anyhow::Result<Option<String>> {
        let is_changed = |(key, now): &(Key, u64)| {
            !self.keys.contains(key) || self.fingerprints.get(key).is_some_and(|before| before != now)
        };
        let changed: BTreeSet<Key> =
            fingerprints(job, keys).await?.into_iter().filter(is_changed).map(|(key, _)| key).collect();
        Ok((!changed.is_empty()).then(|| format!("another client has written {}", abbreviate(&changed))))
    }
}

/// Leaves out what is gone, and keys of other types.
async fn fingerprints(job: &Job<'_>, keys: &BTreeSet<Key>) -> anyhow::Result<BTreeMap<Key, u64>> {
    let read = async |key: &Key| {
        Ok(Side::target(job).load(key).await?.0.value().map(|contents| contents.fingerprint.lasting))
    };
    let results = job.each(keys, read).await?.into_iter();
    Ok(results.filter_map(|(key, fingerprint)| Some((key.clone(), fingerprint.ok()??))).collect())
}

/// INFO does not say what clients wait for. So if only some keys are selected, they may belong to other programs, and do not count.
async fn blocked_clients(job: &Job<'_>) -> anyhow::Result<Option<String>> {
    if !job.arguments.patterns.is_empty() || job.databases.chosen().is_some() {
        return Ok(None);
    }
    let ask = async || if_supported(job.target.info(&(job.target.seed(), 0), &["clients"]).await);
    let fields = job.with_retries(ask).await?.unwrap_or_default();
    let is_positive = |name: &str| fields.get(name).is_some_and(|count| count != "0");
    Ok((is_positive("blocked_clients") || is_positive("total_blocking_keys"))
        .then(|| "clients are waiting there for jobs".to_owned()))
}

fn refusal(sign: &str) -> String {
    format!(
        "--prune is refused, because programs appear to be using the target: {sign}. Stop them, or select only the keys of other \
         programs with --match"
    )
}

//! Saves all that only the target has. Only when that is on disk does the standby let any follower overwrite it.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use rivermark_standby::Cursor;

use super::keys::Failures;
use super::moves::{self, Contents};
use super::{Standby, metadata, saved_groups};
use crate::fault::{Fault, Result};
use crate::job::{Job, Writer};
use crate::mirror::saving::Saving;
use crate::model::{Content, Key};
use crate::report::print;
use crate::source::Live;
use crate::source::changes::Changes;
use crate::{discover, read, values};

/// Fails if the patterns leave out a temporary name, which a cluster has that was promoted during a swap. The stream would look
/// deleted, and a resync would delete the target's copy.
pub(super) async fn ensure_temporary_names_are_selected(job: &Job<'_>, live: &Live) -> anyhow::Result<()> {
    if job.arguments.patterns.is_empty() && job.arguments.exclude.is_empty() {
        return Ok(());
    }
    let keys = job.with_retries(async || discover::temporary_names(job, live).await).await?;
    if let Some(key) = keys.iter().find(|key| !job.arguments.selects(&key.name.0)) {
        bail!(
            "the source's stream {key} has a temporary name, which --match or --exclude leaves out. Give it its real name with RENAMENX, \
             and run this command again. Nothing was changed"
        );
    }
    Ok(())
}

impl Standby<'_> {
    pub(super) async fn save(&self) -> anyhow::Result<()> {
        let Self { job, live, session, .. } = *self;
        job.with_retries(async || metadata::save_functions(job, &live.server).await).await?;
        if job.arguments.resync {
            job.with_retries(async || saved_groups::save_default_policies(job).await).await?;
        }
        Box::pin(self.release_dead_letters()).await?;
        let mut keys = job.with_retries(async || discover::keys_of_target(job, None).await).await?;
        let mut contents = Contents::new();
        if !keys.is_empty() {
            let streams = job.with_retries(async || discover::streams(job).await).await?;
            contents = self.read_contents(&keys | &streams).await?;
        }
        // A stream that either site has renamed is compared under the source's name, or all its entries would look unseen.
        let moves = moves::moves(&contents);
        keys.retain(|key| !moves.contains_key(key));
        self.save_keys(&keys, &mut contents).await?;
        while let Some(renames) = moves::next_renames(&contents, |_| true) {
            // A flush makes keys look absent, and a rename does not ask the source.
            job.with_retries(async || Ok(session.verify_source(job).await?)).await?;
            if self.facts.target.point != 0 {
                job.with_retries(async || Ok(session.report_incomplete(job).await?)).await?;
            }
            ensure_none(&self.rename(renames, &mut contents).await?, "rename")?;
        }
        job.saved.forget_ids();
        self.save_keys(&moves.into_values().collect(), &mut contents).await?;
        if job.arguments.resync && job.saved.describe().is_empty() {
            print("The target had nothing that the source lacks.");
        }
        job.with_retries(async || Ok(session.accept_losses(job).await?)).await
    }

    /// Waits for the dead letters in transit, and then saves and deletes the values behind which others wait. A dead letter can be saved
    /// only once it is in its stream.
    async fn release_dead_letters(&self) -> anyhow::Result<()> {
        let job = self.job;
        job.with_retries(async || self.target_without_messages().await).await?;
        // A shard may have answered the first request just before it received the last dead letter.
        let changes = job.with_retries(async || self.target_without_messages().await).await?;
        let mut keys = changes.blocking_values;
        keys.retain(|key| job.arguments.selects(&key.name.0));
        for key in &keys {
            job.with_retries(async || values::save(job, key).await).await?;
        }
        if !keys.is_empty() {
            self.delete_saved(&keys, &mut Contents::new()).await?;
        }
        Ok(())
    }

    /// Fails like an outage while messages are in transit, so that the caller retries.
    async fn target_without_messages(&self) -> Result<Changes> {
        let reply = self.job.target.send(&Changes::request(&Cursor::default())).await?;
        let changes = Changes::parse(reply, &self.job.databases)?;
        if changes.has_messages {
            return Err(Fault::Unavailable(
                "the target still has writes in transit between its shards".to_owned(),
            ));
        }
        Ok(changes)
    }

    /// Saves what only the target has of these keys, and then deletes the streams that must be copied again from their beginning.
    async fn save_keys(&self, keys: &BTreeSet<Key>, contents: &mut Contents) -> anyhow::Result<()> {
        let job = self.job;
        job.progress.begin_keys("Saving what only the target has", keys.len(), "key");
        let mut diverged = BTreeSet::new();
        let save = async |key: &Key| {
            let may_stay = self.save_key(key, contents[key].source).await?;
            // It comes last, so that a retry saves no group twice.
            Box::pin(saved_groups::save(job, key, self.failover_time())).await?;
            Ok(may_stay)
        };
        for (key, result) in job.each(keys, save).await? {
            let may_stay = result
                .map_err(|reason| anyhow!("cannot save {key}: {reason}. Nothing unsaved was deleted"))?;
            if !may_stay {
                diverged.insert(key.clone());
            }
        }
        self.delete_saved(&diverged, contents).await
    }

    async fn delete_saved(&self, keys: &BTreeSet<Key>, contents: &mut Contents) -> anyhow::Result<()> {
        let Self { job, session, .. } = *self;
        job.saved.sync()?;
        job.with_retries(async || Ok(session.report_incomplete(job).await?)).await?;
        ensure_none(&self.delete(keys, contents).await?, "delete")
    }

    fn failover_time(&self) -> Option<u64> {
        self.facts.source.complete_at.filter(|_| self.facts.is_failback())
    }

    /// Saves what only the target has of a key. Returns false for a stream that the source's does not continue.
    async fn save_key(&self, key: &Key, at_source: Content) -> Result<bool> {
        let job = self.job;
        let Some(target) = read::stream(&job.target, key).await? else {
            return Box::pin(values::save(job, key)).await.map(|()| true);
        };
        let source = job.source_stream(key).await?;
        let complete_at = self.failover_time();
        let has_all =
            Box::pin(Saving { job, key, source: source.as_ref(), target: &target, complete_at }.run())
                .await?;
        // The source may yet add entries at the ids that only the target has passed.
        let is_continued =
            has_all && source.is_some_and(|source| target.summary.last_id <= source.summary.last_id);
        let identity = match at_source {
            Content::Stream(identity) if is_continued => identity,
            Content::Stream(_) | Content::Value | Content::Nothing => return Ok(false),
        };
        if read::content(&self.live.server, key).await? != at_source {
            return Ok(false);
        }
        // A restore or an ordinary import may have created the stream, which then has an identity of its own.
        let set_identity = key.command("XIMPORT IDENTITY").arg(identity.to_string()).take();
        Writer::new(job, key).apply(vec![set_identity]).await?;
        Ok(true)
    }
}

fn ensure_none(failures: &Failures, action: &str) -> anyhow::Result<()> {
    if let Some((key, reason)) = failures.first() {
        bail!("cannot {action} {key}: {reason}");
    }
    Ok(())
}

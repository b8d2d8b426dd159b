//! Looks up, renames and deletes keys of the standby one by one, as a resync must before the target becomes a copy again.

use std::collections::BTreeSet;

use tokio::try_join;

use super::Standby;
use super::moves::{self, Contents, Moves, Sides};
use crate::fault::{Fault, Result};
use crate::job::Writer;
use crate::model::{Content, Key};
use crate::read;

/// Keys, each with the reason why it has failed.
pub(super) type Failures = Vec<(Key, String)>;

impl Standby<'_> {
    /// A flush or a RENAME makes keys look unchanged or absent, without any write that would have noticed it.
    pub(super) async fn verify_source(&self) -> anyhow::Result<()> {
        self.job.with_retries(async || self.live.verify().await).await?;
        Ok(self.job.ensure_standby_may_follow()?)
    }

    pub(super) async fn read_contents(&self, keys: BTreeSet<Key>) -> anyhow::Result<Contents> {
        let read = async |key: &Key| {
            let (source, target) = try_join!(self.source_content(key), read::content(&self.job.target, key))?;
            if target.uid().is_none() {
                self.mirror.forget(key);
            }
            Ok(Sides { source, target })
        };
        let sides = self.read_each(&keys, read).await?;
        Ok(keys.into_iter().zip(sides).collect())
    }

    /// The source's user may have no permission for a temporary name.
    async fn source_content(&self, key: &Key) -> Result<Content> {
        if !self.job.arguments.selects(&key.name.0) {
            return Ok(Content::Nothing);
        }
        read::content(&self.live.server, key).await
    }

    /// No step is safe while a key is unknown, because that key may hold any renamed stream. So each failure counts as an outage.
    pub(super) async fn read_each<T>(
        &self,
        keys: &BTreeSet<Key>,
        read: impl AsyncFn(&Key) -> Result<T>,
    ) -> anyhow::Result<Vec<T>> {
        let read = async |key: &Key| match read(key).await {
            Err(fault) if fault.is_about_stream() => Err(Fault::Unavailable(fault.to_string())),
            other => other,
        };
        self.job
            .each(keys, read)
            .await?
            .into_iter()
            .map(|(_, result)| result.map_err(anyhow::Error::msg))
            .collect()
    }

    /// Continues with the renames that have waited for these names. It does not ask the source meanwhile, so the loss of the source
    /// leaves no stream with a temporary name.
    pub(super) async fn rename(
        &self,
        mut renames: Moves,
        contents: &mut Contents,
    ) -> anyhow::Result<Failures> {
        loop {
            let failures = self.rename_each(&renames, contents).await?;
            match moves::next_renames(contents, |_| false) {
                Some(next) if failures.is_empty() => renames = next,
                _ => return Ok(failures),
            }
        }
    }

    async fn rename_each(&self, renames: &Moves, contents: &mut Contents) -> anyhow::Result<Failures> {
        let mut keys = renames.keys().cloned().collect();
        let failures =
            self.write_each(&keys, async |writer| writer.rename(&renames[writer.key]).await).await?;
        // A stream may have expired before its RENAME.
        keys.extend(renames.values().cloned());
        let targets = self.read_each(&keys, async |key| read::content(&self.job.target, key).await).await?;
        for (key, target) in keys.into_iter().zip(targets) {
            self.note_replaced(key, target, contents);
        }
        Ok(failures)
    }

    pub(super) async fn delete(
        &self,
        keys: &BTreeSet<Key>,
        contents: &mut Contents,
    ) -> anyhow::Result<Failures> {
        let failures =
            self.write_each(keys, async |writer| writer.apply(vec![writer.key.command("DEL")]).await).await?;
        for key in keys - &failures.iter().map(|(key, _)| key.clone()).collect() {
            self.note_replaced(key, Content::Nothing, contents);
        }
        Ok(failures)
    }

    fn note_replaced(&self, key: Key, target: Content, contents: &mut Contents) {
        self.mirror.forget(&key);
        contents.entry(key).or_insert(Sides { source: Content::Nothing, target }).target = target;
    }

    async fn write_each(
        &self,
        keys: &BTreeSet<Key>,
        write: impl AsyncFn(Writer<'_>) -> Result<()>,
    ) -> anyhow::Result<Failures> {
        let results = self
            .job
            .each(keys, async |key| write(Writer::new(self.job, key)).await.map_err(wait_for_space))
            .await?;
        Ok(results.into_iter().filter_map(|(key, result)| Some((key.clone(), result.err()?))).collect())
    }
}

/// A standby that is out of space does not stop its follower.
pub(super) fn wait_for_space(fault: Fault) -> Fault {
    if let Fault::Refused(reason) = fault { Fault::StreamRefused(reason) } else { fault }
}

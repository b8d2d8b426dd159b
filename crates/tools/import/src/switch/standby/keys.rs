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
    pub(super) async fn read_contents(&self, keys: BTreeSet<Key>) -> anyhow::Result<Contents> {
        let read = async |key: &Key| {
            let (source, target) = try_join!(self.source_content(key), read::content(&self.job.target, key))?;
            Ok(Sides { source, target })
        };
        let sides = self.read_each(&keys, read).await?;
        Ok(keys.into_iter().zip(sides).collect())
    }

    /// Looks a key up at the source if it is selected. The source's user may have no permission for a temporary name.
    async fn source_content(&self, key: &Key) -> Result<Content> {
        if !self.job.arguments.selects(&key.name.0) {
            return Ok(Content::Nothing);
        }
        read::content(&self.live.server, key).await
    }

    /// Reads each key, and takes any failure for an outage. No step is safe while a key is unknown, because it may hold any renamed stream.
    async fn read_each<T>(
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
            note_replaced(key, target, contents);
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
            note_replaced(key, Content::Nothing, contents);
        }
        Ok(failures)
    }

    async fn write_each(
        &self,
        keys: &BTreeSet<Key>,
        write: impl AsyncFn(Writer<'_>) -> Result<()>,
    ) -> anyhow::Result<Failures> {
        let results = self
            .job
            .each(keys, async |key| write(Writer::new(self.job, key)).await.map_err(blame_key))
            .await?;
        Ok(results.into_iter().filter_map(|(key, result)| Some((key.clone(), result.err()?))).collect())
    }
}

fn note_replaced(key: Key, target: Content, contents: &mut Contents) {
    contents.entry(key).or_insert(Sides { source: Content::Nothing, target }).target = target;
}

/// Makes a refusal, such as that of a full standby, the failure of one key.
fn blame_key(fault: Fault) -> Fault {
    if let Fault::Refused(reason) = fault { Fault::StreamRefused(reason) } else { fault }
}

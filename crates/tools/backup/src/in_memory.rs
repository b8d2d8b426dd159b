//! Backups and restores without a command line or a named file, for the simulation.

use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_commands::command::{MergeMode, MergeResult, Settings};
use rivermark_commands::{Batch, Command, NoBlobs, PartBuilder};
use rivermark_raft::AdminClient;
use rivermark_stream::Machine;
use rivermark_types::{SessionId, StreamKey, versions};

use crate::arguments::ClusterArguments;
use crate::catalog::Catalog;
use crate::chain::{Chain, Policies};
use crate::listing::ListedStream;
use crate::live::read_cluster;
use crate::loads::{LOAD_BYTES_TARGET, Target};
use crate::progress::Progress;
use crate::reader::BackupFile;
use crate::remote::RemoteCluster;
use crate::restore::existing::Mode;
use crate::restore::job_queues::{QueueNames, QueueState};
use crate::restore::loader::Loader;
use crate::restore::merge::merge;
use crate::restore::passes::{RestoreKind, restore_in_passes};
use crate::restore::queue_plan::plan_queues;
use crate::restore::restored::Restored;
use crate::restore::selection::Selection;
use crate::restore::source::Source;
use crate::writer::Writer;

const NAME: &str = "the backup in memory";
const WAIT_SECONDS: u64 = 30;

/// The bytes of a full backup.
pub struct InMemoryBackup(pub(crate) Vec<u8>);

impl InMemoryBackup {
    /// # Errors
    /// The cluster could not be read in time.
    pub async fn take(operator: AdminClient) -> anyhow::Result<Self> {
        let remote = connect(operator).await?;
        let writer = Arc::new(Mutex::new(Writer::new(Vec::new(), rand::random(), Vec::new())));
        let source = read_cluster(&remote, Catalog::default(), &writer, NAME, 0, false, |_, _| ()).await?;
        let mut writer = writer.lock();
        writer.finish(&source)?;
        Ok(Self(std::mem::take(&mut writer.out)))
    }

    /// A machine with all streams of the backup.
    ///
    /// # Errors
    /// The backup is damaged.
    pub fn contents(&self) -> anyhow::Result<Machine> {
        let (chain, catalog) = self.open()?;
        let mut machine = Machine::new(Settings::default());
        for target in catalog.iter().map(|listed| Target::new(listed, b"")) {
            let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
            // A machine with an earlier version refuses streams with policies or accounts.
            part.push(&Command::Version(versions::PROTOCOL_VERSION));
            for load in target.loads(LOAD_BYTES_TARGET, |span| chain.records(span)) {
                part.push(&Command::Load(load?));
            }
            machine.try_apply(
                &Batch { stamp: chain.latest().summary.moment.into(), parts: vec![part.finish()] },
                &NoBlobs,
            )?;
        }
        Ok(machine)
    }

    /// Restores some streams under names that the cluster does not have.
    ///
    /// # Errors
    /// The backup is damaged, or the cluster did not take it in time.
    pub async fn restore(
        &self,
        operator: AdminClient,
        keys: &[StreamKey],
        prefix: &[u8],
    ) -> anyhow::Result<()> {
        let (chain, catalog) = self.open()?;
        let remote = connect(operator).await?;
        let mut loader = Loader::new(&remote, &chain, Mode::Exclusive);
        loader.load(&targets(&catalog, keys, prefix), &Progress::new("restoring", 0)).await?;
        anyhow::ensure!(
            loader.modified.is_empty(),
            "changed by a client during the restore: {:?}",
            loader.modified
        );
        Ok(())
    }

    /// Merges some streams into those that have their names after a prefix.
    ///
    /// # Errors
    /// The errors of [`Self::restore`].
    pub async fn merge(
        &self,
        operator: AdminClient,
        keys: &[StreamKey],
        prefix: &[u8],
        is_dry_run: bool,
    ) -> anyhow::Result<Vec<MergeResult>> {
        let (chain, catalog) = self.open()?;
        let remote = connect(operator).await?;
        merge(
            &remote,
            &chain,
            &targets(&catalog, keys, prefix),
            if is_dry_run { MergeMode::DryRun } else { MergeMode::Whole },
            &Progress::new("merging", 0),
        )
        .await
    }

    /// Merges the keys that match a pattern as `rivermark restore --merge` does. Returns whether it has left out a BullMQ queue.
    ///
    /// # Errors
    /// The errors of [`Self::restore`], and the refusal of the pattern.
    pub async fn merge_queues(&self, operator: AdminClient, pattern: &str) -> anyhow::Result<bool> {
        let (chain, _) = self.open()?;
        let remote = connect(operator).await?;
        let source = Source {
            chain: &chain,
            catalog: &chain.latest().catalog()?,
            selection: &Selection::matching(vec![pattern.to_owned().into()]),
            policies: &Policies::new(),
            bytes: 0,
            unfinished: "",
        };
        let mut queues = plan_queues(&remote, &source, QueueNames::default()).await?;
        let progress = Progress::new("merging", 0);
        let merge_batch = async |batch: &[ListedStream], _: &mut Restored| {
            merge(&remote, &chain, &source.targets(batch), MergeMode::Whole, &progress).await.map(drop)
        };
        restore_in_passes(&remote, &source, &mut queues, RestoreKind::Merge, &progress, merge_batch).await?;
        Ok(!queues.counters(QueueState::LeftOut).is_empty())
    }

    fn open(&self) -> anyhow::Result<(Chain, Vec<ListedStream>)> {
        // The reader needs a file. This one has no name, and is never synced.
        let mut file = tempfile::tempfile()?;
        file.write_all(&self.0)?;
        let chain = Chain::of(vec![BackupFile::of(NAME.to_owned(), file)?])?;
        let catalog = chain.latest().catalog()?;
        chain.check(catalog.streams(), 0)?;
        let streams = catalog.streams().collect::<Result<_, _>>()?;
        Ok((chain, streams))
    }
}

fn targets<'a>(catalog: &'a [ListedStream], keys: &[StreamKey], prefix: &[u8]) -> Vec<Target<'a>> {
    catalog
        .iter()
        .filter(|listed| keys.contains(&listed.key))
        .map(|listed| Target::new(listed, prefix))
        .collect()
}

pub(crate) async fn connect(operator: AdminClient) -> anyhow::Result<RemoteCluster> {
    let arguments = ClusterArguments { connection: Default::default(), wait_seconds: WAIT_SECONDS };
    RemoteCluster::connect(Box::pin(async { Ok(operator) }), &arguments).await
}

//! Backups without a command line or a named file, for the simulation.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_commands::command::Settings;
use rivermark_commands::{Batch, Command, NoBlobs, PartBuilder};
use rivermark_raft::AdminClient;
use rivermark_stream::Machine;
use rivermark_types::{SessionId, UnixMillis, versions};

use crate::arguments::ClusterArguments;
use crate::catalog::Catalog;
use crate::chain::Chain;
use crate::live::read_cluster;
use crate::loads::{LOAD_BYTES_TARGET, Target};
use crate::reader::BackupFile;
use crate::remote::RemoteCluster;
use crate::writer::Writer;

const NAME: &str = "the backup in memory";
const WAIT_SECONDS: u64 = 30;

/// The bytes of a full backup.
pub struct InMemoryBackup(pub(crate) Vec<u8>);

impl InMemoryBackup {
    /// Takes a backup at this rate, or at any if it is 0.
    ///
    /// # Errors
    /// The cluster could not be read in time.
    pub async fn take(operator: AdminClient, mib_per_second: u32) -> anyhow::Result<Self> {
        let remote = connect(operator).await?;
        let writer = Arc::new(Mutex::new(Writer::new(Vec::new(), rand::random(), Vec::new())));
        let source =
            read_cluster(&remote, Catalog::default(), &writer, NAME, mib_per_second, false, |_, _| ())
                .await?;
        let mut writer = writer.lock();
        writer.finish(&source)?;
        Ok(Self(std::mem::take(&mut writer.out)))
    }

    /// The time that the backup states, if its cluster was a standby.
    ///
    /// # Errors
    /// The backup is damaged.
    pub fn time_of_source(&self) -> anyhow::Result<Option<UnixMillis>> {
        let file = BackupFile::of(NAME.to_owned(), self.to_file()?)?;
        Ok(file.topology.standby().is_read_only().then_some(file.summary.moment))
    }

    /// Loads all keys of the backup into a new machine.
    ///
    /// # Errors
    /// The backup is damaged.
    pub fn contents(&self) -> anyhow::Result<Machine> {
        let chain = Chain::of(vec![BackupFile::of(NAME.to_owned(), self.to_file()?)?])?;
        let catalog = chain.latest().catalog()?;
        chain.check(catalog.streams(), 0)?;
        let mut machine = Machine::new(Settings::default());
        for listed in catalog.streams() {
            let listed = listed?;
            let target = Target::new(&listed, b"");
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

    /// Writes the backup to a file that has no name, and is never synced.
    ///
    /// # Errors
    /// The temporary directory cannot be written.
    pub fn to_file(&self) -> io::Result<File> {
        let mut file = tempfile::tempfile()?;
        file.write_all(&self.0)?;
        Ok(file)
    }
}

pub(crate) async fn connect(operator: AdminClient) -> anyhow::Result<RemoteCluster> {
    let arguments = ClusterArguments { connection: Default::default(), wait_seconds: WAIT_SECONDS };
    RemoteCluster::connect(Box::pin(async { Ok(operator) }), &arguments).await
}

//! Reads the machines in the data folder of a stopped node, without changing the folder.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::{DecodeError, MachineKind, StateMachine};
use rivermark_fs::SharedFileSystem;
use rivermark_raft_log::{EntryCodec, Options, RaftLog, SegmentPreparation, WriterMode};
use rivermark_store::{NodeIdentity, SnapshotStore};
use rivermark_types::limits::BATCH_BYTES_MAX;
use rivermark_types::{LogIndex, ShardId};

use crate::codec::{Codec, decode_snapshot_meta};
use crate::node::data_directory::LOG_FOLDER;
use crate::node::offline::read_only_overlay::Untouched;
use crate::replica::convert::log_id_from_log;
use crate::replica::data::check_history;
use crate::replica::legacy_promise;
use crate::type_config::LogId;

/// Applies the payload of a log entry to a machine.
pub type ApplyPayload<'a> = dyn FnMut(&mut dyn StateMachine, &Bytes) -> Result<(), DecodeError> + 'a;

pub struct StoppedFolder {
    cluster: u128,
    log: RaftLog,
    snapshots: SnapshotStore,
}

/// How far a replica's history reaches. Replicas are ordered as in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reach(LogId);

impl Reach {
    pub fn index(self) -> u64 {
        self.0.index
    }
}

impl StoppedFolder {
    /// The caller makes sure that no node runs on the folder.
    ///
    /// # Errors
    /// It cannot be read, or belongs to no cluster.
    pub fn open(path: &Path) -> io::Result<Self> {
        let fs: SharedFileSystem = Arc::new(Untouched::default());
        let identity = NodeIdentity::read(&*fs, path)?;
        let identity = identity.ok_or_else(|| {
            io::Error::other("it is not the data folder of a node: it has no file `identity`")
        })?;
        let cluster =
            identity.cluster.ok_or_else(|| io::Error::other("its node never joined a cluster"))?.get();
        let options = Options {
            writer: WriterMode::Inline,
            preparation: SegmentPreparation::OnDemand,
            quiet_mark: None,
            ..Options::default()
        };
        let (log, _) =
            RaftLog::open(Arc::clone(&fs), path.join(LOG_FOLDER), options).map_err(io::Error::other)?;
        Ok(Self { cluster, log, snapshots: SnapshotStore::open(fs, path).map_err(io::Error::other)? })
    }

    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// The shards of which the folder has any trace. Some are named twice.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.log
            .shards()
            .into_iter()
            .chain(self.snapshots.shards())
            .filter(|shard| !legacy_promise::is_kept_of_another(*shard))
    }

    /// Returns `None` if the folder holds nothing of the shard.
    ///
    /// # Errors
    /// The replica is damaged.
    pub fn reach(&self, shard: ShardId) -> io::Result<Option<Reach>> {
        let logged = self.log.shard(shard).state().map_err(io::Error::other)?.last.map(log_id_from_log);
        let meta = self
            .snapshots
            .latest(shard)?
            .map(|snapshot| decode_snapshot_meta(snapshot.meta().clone()))
            .transpose()?;
        Ok(logged.max(meta.and_then(|meta| meta.last_log_id)).map(Reach))
    }

    /// Whether `other` has a committed entry that this directory's log, which reaches further, does not have. A log that cannot
    /// be read shows nothing.
    pub fn lacks_commit_of(&self, other: &Self, shard: ShardId) -> bool {
        let (own, other) = (self.log.shard(shard), other.log.shard(shard));
        let Ok(Some(committed)) = other.committed() else { return false };
        let checksums = own.checksum_of(committed).zip(other.checksum_of(committed));
        match own.id_at(committed.index) {
            Ok(Some(id)) => id != committed || checksums.is_some_and(|(own, other)| own != other),
            _ => self
                .reach(shard)
                .is_ok_and(|reach| reach.is_some_and(|reach| reach.index() < committed.index.get())),
        }
    }

    /// Applies the whole log to the latest snapshot. That includes log entries that were not known to be committed, because
    /// a follower learns that only after the client.
    ///
    /// # Errors
    /// The replica is damaged.
    pub fn replay(
        &self,
        shard: ShardId,
        kind: MachineKind,
        apply: &mut ApplyPayload<'_>,
    ) -> io::Result<Box<dyn StateMachine>> {
        let log = self.log.shard(shard);
        check_history(&log, &self.snapshots).map_err(io::Error::other)?;
        let (mut machine, mut next) = match self.snapshots.latest(shard)? {
            Some(snapshot) => {
                let mut chunks = snapshot.chunks().map(|chunk| chunk.map_err(io::Error::from));
                ((kind.restore)(&mut chunks)?, snapshot.covered().get() + 1)
            }
            None => ((kind.empty)(), 0),
        };
        let end = self.reach(shard)?.map_or(0, |reach| reach.index() + 1);
        while next < end {
            let stored = log
                .read(LogIndex::new(next)..LogIndex::new(end), BATCH_BYTES_MAX)
                .map_err(io::Error::other)?;
            if stored.first().is_none_or(|first| first.id.index.get() != next) {
                return Err(io::Error::other(format!("log entry {next} is missing")));
            }
            next += stored.len() as u64;
            for stored in stored {
                if let openraft::EntryPayload::Normal(payload) =
                    Codec::decode(log_id_from_log(stored.id), stored.payload)?.payload
                {
                    apply(&mut *machine, &payload.0).map_err(io::Error::other)?;
                }
            }
        }
        Ok(machine)
    }
}

//! Reads the machines in the data directory of a stopped node, without changing the directory.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::{ApplyError, BlobResult, Blobs, MachineKind, MissingBlob, StateMachine};
use rivermark_fs::SharedFileSystem;
use rivermark_history::HistoryStore;
use rivermark_raft_log::{EntryCodec, Options, RaftLog, SegmentPreparation, WriterMode};
use rivermark_store::{NodeIdentity, SnapshotStore, load_ack_watermarks};
use rivermark_tiering::HistoryOptions;
use rivermark_types::limits::BATCH_BYTES_MAX;
use rivermark_types::{BlobRef, LogIndex, NodeId, ShardId};

use crate::codec::{Codec, decode_snapshot_meta};
use crate::node::data_directory::LOG_DIRECTORY;
use crate::node::offline::read_only_overlay::ReadOnlyOverlay;
use crate::node::options::history_files;
use crate::replica::convert::log_id_from_log;
use crate::replica::data::check_history;
use crate::replica::legacy_promise;
use crate::replica::watermarks::AckWatermarks;
use crate::type_config::LogId;

/// Applies the payload of a log entry to a machine, or ends the replay.
pub type ApplyPayload<'a> =
    dyn FnMut(&mut dyn StateMachine, &Bytes) -> Result<ControlFlow<()>, ApplyError> + 'a;

pub struct OfflineReader {
    cluster: u128,
    node: NodeId,
    log: RaftLog,
    snapshots: SnapshotStore,
    history: HistoryStore,
    watermarks: AckWatermarks,
}

/// Entries are read in order, so the cache needs little more than the frames and sections in use.
const CACHE_BYTES: u64 = 32 << 20;

/// A stream that was moving or has migrated between shards refers to blobs of its former shard, so all shards are tried.
struct AllShards<'a>(&'a HistoryStore);

impl Blobs for AllShards<'_> {
    fn cached(&self, blob: BlobRef) -> Option<Bytes> {
        self.0.shards().iter().find_map(|shard| shard.cached(blob))
    }

    fn get(&self, blob: BlobRef) -> BlobResult<Bytes> {
        self.cached(blob)
            .or_else(|| self.0.shards().iter().find_map(|shard| shard.read(blob)))
            .ok_or(MissingBlob(blob))
    }
}

/// The id of a replica's last log entry. Ordered as in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd(LogId);

impl LogEnd {
    pub fn index(self) -> u64 {
        self.0.index
    }
}

impl OfflineReader {
    /// The caller makes sure that no node runs on the directory.
    ///
    /// # Errors
    /// The directory cannot be read, or belongs to no cluster.
    pub fn open(path: &Path) -> io::Result<Self> {
        let fs: SharedFileSystem = Arc::new(ReadOnlyOverlay::default());
        let identity = NodeIdentity::read(&*fs, path)?;
        let identity = identity.ok_or_else(|| {
            io::Error::other("it is not a node's data directory: it has no `identity` file. Correct the path, or leave it out")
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
            RaftLog::open(Arc::clone(&fs), path.join(LOG_DIRECTORY), options).map_err(io::Error::other)?;
        let history =
            HistoryStore::open(Arc::clone(&fs), path, history_files(HistoryOptions::default()), CACHE_BYTES);
        let history = history.map_err(io::Error::other)?;
        // Damaged watermarks are ignored, as they are when a node starts.
        let watermarks = AckWatermarks::decode(load_ack_watermarks(&*fs, path).unwrap_or_default());
        let snapshots = SnapshotStore::open(fs, path).map_err(io::Error::other)?;
        Ok(Self { cluster, node: identity.node, log, snapshots, history, watermarks })
    }

    /// The blobs in the directory's history files.
    pub fn blobs(&self) -> impl Blobs {
        AllShards(&self.history)
    }

    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The shards that have any data in the directory. May contain duplicates.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.log
            .shards()
            .into_iter()
            .chain(self.snapshots.shards())
            .filter(|shard| !legacy_promise::is_promise_shard(*shard))
    }

    /// Returns `None` if the directory has no data for the shard.
    ///
    /// # Errors
    /// The replica is damaged.
    pub fn log_end(&self, shard: ShardId) -> io::Result<Option<LogEnd>> {
        let logged = self.last_logged(shard)?;
        let meta = self
            .snapshots
            .latest(shard)?
            .map(|snapshot| decode_snapshot_meta(snapshot.meta().clone()))
            .transpose()?;
        Ok(logged.max(meta.and_then(|meta| meta.last_log_id).map(LogEnd)))
    }

    /// Returns the end of the log without the snapshot, which may be damaged.
    ///
    /// # Errors
    /// The log is damaged.
    pub fn last_logged(&self, shard: ShardId) -> io::Result<Option<LogEnd>> {
        let state = self.log.shard(shard).state().map_err(io::Error::other)?;
        Ok(state.last.map(log_id_from_log).map(LogEnd))
    }

    /// Whether the log has neither a vote nor an entry of the shard. A snapshot may remain.
    pub fn lacks_log(&self, shard: ShardId) -> bool {
        matches!((self.log.shard(shard).vote(), self.last_logged(shard)), (Ok(None), Ok(None)))
    }

    /// Whether the replica lacks entries that, by the watermarks in `witness`, its node has acknowledged.
    pub fn is_rolled_back(&self, witness: &Self, shard: ShardId) -> bool {
        let (Ok(vote), Ok(end)) = (self.log.shard(shard).vote(), self.log_end(shard)) else { return false };
        let last = end.map(|end| LogIndex::new(end.index()));
        let members = witness.watermarks.indexes(shard).into_iter().map(|(replica, _)| replica);
        let own = members.filter(|replica| replica.node() == self.node);
        own.filter_map(|replica| witness.watermarks.of(shard, replica))
            .any(|it| it.is_rolled_back(vote, last))
    }

    /// Whether this directory's log lacks an entry that `other` has recorded as committed. A node records a commit only after
    /// the reply, so false proves nothing.
    pub fn lacks_commit_of(&self, other: &Self, shard: ShardId) -> bool {
        let own = self.log.shard(shard);
        let other = other.log.shard(shard);
        let Ok(Some(committed)) = other.committed() else { return false };
        let checksums = own.checksum_of(committed).zip(other.checksum_of(committed));
        match own.id_at(committed.index) {
            Ok(Some(id)) => id != committed || checksums.is_some_and(|(own, other)| own != other),
            _ => self
                .log_end(shard)
                .is_ok_and(|log_end| log_end.is_some_and(|log_end| log_end.index() < committed.index.get())),
        }
    }

    /// Applies the whole log to the latest snapshot. That includes log entries that were not known to be committed, because
    /// a follower learns that only after the client. `prepare` gets the machine of the snapshot first.
    ///
    /// # Errors
    /// The replica is damaged.
    pub fn replay(
        &self,
        shard: ShardId,
        kind: MachineKind,
        prepare: &mut dyn FnMut(&mut dyn StateMachine) -> io::Result<()>,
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
        prepare(&mut *machine)?;
        let end = self.log_end(shard)?.map_or(0, |log_end| log_end.index() + 1);
        while next < end {
            let stored = log
                .read(LogIndex::new(next)..LogIndex::new(end), BATCH_BYTES_MAX)
                .map_err(io::Error::other)?;
            if stored.first().is_none_or(|first| first.id.index.get() != next) {
                return Err(io::Error::other(format!("log entry {next} is missing")));
            }
            next += stored.len() as u64;
            for stored in stored {
                match Codec::decode(log_id_from_log(stored.id), stored.payload)?.payload {
                    openraft::EntryPayload::Normal(payload) => {
                        if apply(&mut *machine, &payload.0).map_err(io::Error::other)?.is_break() {
                            return Ok(machine);
                        }
                    }
                    openraft::EntryPayload::Blank => machine.begin_term(),
                    openraft::EntryPayload::Membership(_) => {}
                }
            }
        }
        Ok(machine)
    }
}

use std::path::Path;
use std::pin::pin;

use futures_util::{FutureExt, stream};
use openraft::RaftSnapshotBuilder;
use rivermark_commands::{Batch, Command, PartBuilder};
use rivermark_fs::{OsFileSystem, SharedFileSystem};
use rivermark_history::HistoryStore;
use rivermark_raft_log::Options;
use rivermark_tiering::{HistoryContext, NodeHistory};
use rivermark_types::{Clock, DatabaseIndex, NodeId, SessionId, StreamKey, UnixMillis};
use tokio_util::sync::CancellationToken;

use crate::clocks::Clocks;
use crate::replica::apply::*;
use crate::replica::divergence::lineages::Lineages;
use crate::replica::network::ReplicaNetwork;
use crate::replica::watermarks::AckWatermarks;
use crate::transport::Peers;
use crate::transport::dialer::TcpDialer;
use crate::transport::heartbeats::Heartbeats;
use crate::type_config::{LeaderId, Payload};

struct NoopSink;

impl EffectSink for NoopSink {
    fn effects(&self, _: ShardId, _: Vec<Effect>) {}
    fn tally(&self, _: ShardId, _: &Tally) {}
    fn leadership_lost(&self, _: ShardId) {}
}

fn entry(index: u64, steps: u64) -> Entry {
    let key = StreamKey::new(DatabaseIndex::default(), Bytes::from_static(b"k"));
    let mut part = PartBuilder::new(SessionId::new(0), 0, 0);
    part.push(&Command::Delete(vec![key; steps as usize]));
    let batch = Batch { stamp: UnixMillis::new(1).into(), parts: vec![part.finish()] };
    let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1.into() }, index };
    Entry { log_id, payload: EntryPayload::Normal(Payload(batch.encode())) }
}

struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> UnixMillis {
        UnixMillis::default()
    }
}

/// The history of a replica without peers.
fn history_of(
    cell: &Arc<MachineCell>,
    log: &RaftLog,
    fs: &SharedFileSystem,
    path: &Path,
    stopping: CancellationToken,
) -> Arc<ReplicaHistory> {
    let files = rivermark_history::Options {
        open_files: 4,
        file_bytes: 1 << 20,
        frame_bytes: 1 << 10,
        window_blobs: 64,
        skips_names: false,
    };
    let node = Arc::new(NodeHistory::new(
        HistoryStore::open(Arc::clone(fs), path, files, 0).expect("opened"),
        1 << 20,
    ));
    let peers = Arc::new(Peers::new(NodeId::new(1), Arc::new(TcpDialer), Arc::default()));
    let network = ReplicaNetwork {
        shard: ShardId::new(1),
        replica: 1.into(),
        log: log.clone(),
        heartbeats: Arc::new(Heartbeats::new(
            Arc::clone(&peers),
            Arc::new(Clocks::new(Arc::new(StoppedClock))),
        )),
        peers,
        cluster: Arc::default(),
        watermarks: Arc::new(AckWatermarks::decode(Bytes::new())),
        lineages: Arc::new(Lineages::open(fs, path).expect("opened")),
        pin_snapshot: node.snapshot_pinner(),
        quorum_evidence: Arc::default(),
        log_end: Default::default(),
        urgent_commit: Default::default(),
        snapshot_transfers: Arc::default(),
        was_rolled_back: Arc::default(),
        on_rollback: Arc::new(|_| {}),
    };
    let context = HistoryContext {
        node,
        placement: Arc::new(|_| Vec::new()),
        peers_up: Arc::new(Default::default),
        is_moving_here: Arc::new(|_| false),
        move_throttle: Arc::default(),
        may_amend: Arc::new(|| false),
        on_lost: Arc::new(|_, _| {}),
        on_fatal: Arc::new(|_, _| {}),
    };
    ReplicaHistory::start(Arc::clone(cell), context, Box::new(network), stopping)
}

fn applier_in(directory: &Path, stopping: CancellationToken) -> Applier {
    let fs: SharedFileSystem = Arc::new(OsFileSystem);
    let snapshots = SnapshotStore::open(Arc::clone(&fs), directory).expect("opened");
    let options = Options { segment_bytes: 1 << 16, ..Options::default() };
    let (log, _) = RaftLog::open(Arc::clone(&fs), directory.join("log"), options).expect("opened");
    let observers = Observers {
        effects: Arc::new(NoopSink),
        metadata: Arc::new(|_| {}),
        leadership: Arc::new(|_, _, _| {}),
    };
    let cell = Arc::new(MachineCell::new(rivermark_stream::STREAMS));
    let history = history_of(&cell, &log, &fs, directory, stopping);
    Applier::new(ShardId::new(1), cell, history, snapshots, log, observers, Default::default())
}

#[tokio::test]
async fn a_snapshot_that_outlasts_its_replica_leaves_no_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let stopping = CancellationToken::new();
    let mut applier = applier_in(directory.path(), stopping.clone());
    let mut builders = Vec::new();
    for index in 0..2 {
        applier.apply(stream::iter([Ok((entry(index, 1), None))])).await.expect("applied");
        builders.push(applier.get_snapshot_builder().await);
    }
    builders[0].build_snapshot().await.expect("built");
    stopping.cancel();
    applier.history.stop().await;
    builders[1].build_snapshot().await.expect("a stop is no failure");
    let latest = applier.snapshots.latest(applier.shard).expect("readable");
    assert_eq!(latest.map(|snapshot| snapshot.covered().get()), Some(0));
}

#[tokio::test]
async fn a_replica_that_catches_up_yields_to_other_tasks() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = applier_in(directory.path(), CancellationToken::new());
    let applied = applier.cell.applied_next();
    // The engine passes each commit separately, without yielding between them.
    let mut applying = pin!(async {
        for index in 0..10 {
            applier
                .apply(stream::iter([Ok((entry(index, YIELD_BUDGET_STEPS / 4), None))]))
                .await
                .expect("applied");
        }
    });
    let mut pauses = Vec::new();
    while applying.as_mut().now_or_never().is_none() {
        pauses.push(*applied.borrow());
    }
    assert_eq!((pauses, *applied.borrow()), (vec![4, 8], 10));
}

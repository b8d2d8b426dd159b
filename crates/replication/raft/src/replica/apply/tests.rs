use std::pin::pin;

use futures_util::{FutureExt, stream};
use rivermark_commands::{Batch, Command, PartBuilder};
use rivermark_fs::{OsFileSystem, SharedFileSystem};
use rivermark_raft_log::Options;
use rivermark_types::{DatabaseIndex, SessionId, StreamKey};

use super::*;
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
    let batch = Batch { stamp: UnixMillis::new(1), parts: vec![part.finish()] };
    let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1.into() }, index };
    Entry { log_id, payload: EntryPayload::Normal(Payload(batch.encode())) }
}

#[tokio::test]
async fn a_replica_that_catches_up_yields_to_other_tasks() {
    let directory = tempfile::tempdir().expect("a directory");
    let fs: SharedFileSystem = Arc::new(OsFileSystem);
    let snapshots = SnapshotStore::open(Arc::clone(&fs), directory.path()).expect("opened");
    let options = Options { segment_bytes: 1 << 16, ..Options::default() };
    let (log, _) = RaftLog::open(fs, directory.path().join("log"), options).expect("opened");
    let observers = Observers {
        effects: Arc::new(NoopSink),
        metadata: Arc::new(|_| {}),
        leadership: Arc::new(|_, _, _| {}),
    };
    let cell = Arc::new(MachineCell::new(rivermark_stream::STREAMS));
    let applied = cell.applied_next();
    let mut applier = Applier::new(ShardId::new(1), cell, snapshots, log, observers);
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

//! A log, a machine and peers in memory for one engine. They use no threads, so time can be paused.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendError, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::{
    EmptyNode, EntryPayload, OptionalSend, RaftLogReader, RaftNetworkFactory, RaftNetworkV2,
    RaftSnapshotBuilder,
};
use parking_lot::{Mutex, MutexGuard};
use rivermark_types::ReplicaId;

use crate::type_config::{
    AppendRequest, AppendResult, Entry, LogId, RpcError, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};

pub(super) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, ()>;

/// How all peers respond.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Peers {
    #[default]
    Unreachable,
    Agree,
    /// They grant votes, and drop append requests without a response.
    OnlyVote,
    /// They refuse votes, and report this one.
    HaveVoted(Vote),
    /// They have lost their logs.
    Conflict,
    /// Each append stream fails, and its input is kept in [`State::kept_inputs`].
    KeepInput,
}

/// A call that the engine has made.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Call {
    PreVote,
    Vote { transfer_from: Option<Vote> },
    OpenStream,
    Append,
    Truncate,
    BuildSnapshot,
    InstallSnapshot,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) peers: Peers,
    pub(super) calls: Vec<Call>,
    pub(super) kept_inputs: Vec<BoxStream<'static, AppendRequest>>,
    pub(super) vote: Option<Vote>,
    pub(super) log: BTreeMap<u64, Entry>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The state of the machine.
    pub(super) applied: SnapshotMeta,
    pub(super) snapshot: Option<SnapshotMeta>,
    /// Whether the snapshots that are built have no log id.
    pub(super) builds_empty_snapshots: bool,
}

#[derive(Clone, Default)]
pub(super) struct Mock {
    state: Arc<Mutex<State>>,
    /// While a test holds this, the machine applies nothing and finishes no snapshot.
    pub(super) disk: Arc<tokio::sync::Mutex<()>>,
}

impl Mock {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn count(&self, call: Call) -> usize {
        self.state().calls.iter().filter(|made| **made == call).count()
    }

    /// Records a call, and returns how peers respond now.
    fn record(&self, call: Call) -> Peers {
        let mut state = self.state();
        state.calls.push(call);
        state.peers
    }

    fn answer_vote(&self, call: Call, vote: Vote) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.record(call) {
            Peers::Unreachable => Err(unreachable_peer()),
            Peers::HaveVoted(other) => Ok(VoteResponse::new(other, None, false)),
            _ => Ok(VoteResponse::new(vote, None, true)),
        }
    }

    fn answer_append(&self, request: &AppendRequest) -> Option<Result<AppendResult, RpcError>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        match self.record(Call::Append) {
            Peers::Agree => Some(Ok(Ok(last))),
            Peers::OnlyVote => None,
            Peers::Conflict => {
                Some(Ok(Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None })))
            }
            _ => Some(Err(unreachable_peer())),
        }
    }
}

fn unreachable_peer() -> RpcError {
    RpcError::Unreachable(Unreachable::new(&io::Error::from(io::ErrorKind::ConnectionRefused)))
}

impl RaftLogReader<TypeConfig> for Mock {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.state().log.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.state().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Mock {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.state();
        let last = state.log.values().next_back().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: last.or(state.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.state().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.state().log.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.record(Call::Truncate);
        self.state().log.retain(|index, _| last.is_some_and(|last| *index <= last.index));
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        let mut state = self.state();
        state.log.retain(|index, _| *index > last.index);
        state.purged = Some(last);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for Mock {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state().applied.clone();
        Ok((applied.last_log_id, applied.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let _disk = self.disk.lock().await;
        while let Some((entry, responder)) = entries.try_next().await? {
            self.state().applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.state().applied.last_membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(None);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, (): ()) -> io::Result<()> {
        self.record(Call::InstallSnapshot);
        let mut state = self.state();
        state.applied = meta.clone();
        state.snapshot = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.state().snapshot.clone().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Mock {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.record(Call::BuildSnapshot);
        let _disk = self.disk.lock().await;
        let mut state = self.state();
        if state.builds_empty_snapshots {
            return Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: () });
        }
        let meta = state.applied.clone();
        state.snapshot = Some(meta.clone());
        Ok(Snapshot { meta, snapshot: () })
    }
}

impl RaftNetworkFactory<TypeConfig> for Mock {
    type Network = Self;

    async fn new_client(&mut self, _: ReplicaId, _: &EmptyNode) -> Self {
        self.clone()
    }
}

impl RaftNetworkV2<TypeConfig> for Mock {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _: RPCOption,
    ) -> Result<AppendResult, RpcError> {
        self.answer_append(&request).unwrap_or_else(|| Err(unreachable_peer()))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let opened: Result<BoxStream<'s, _>, _> = match self.record(Call::OpenStream) {
            Peers::Unreachable => Err(unreachable_peer()),
            Peers::KeepInput => {
                self.state().kept_inputs.push(Box::pin(input));
                Ok(Box::pin(stream::iter([Err(unreachable_peer())])))
            }
            _ => Ok(Box::pin(
                input.filter_map(move |request| std::future::ready(self.answer_append(&request))),
            )),
        };
        Box::pin(std::future::ready(opened))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.answer_vote(Call::Vote { transfer_from: request.leadership_transfer_from }, request.vote)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.answer_vote(Call::PreVote, request.vote)
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(unreachable_peer().into())
    }
}

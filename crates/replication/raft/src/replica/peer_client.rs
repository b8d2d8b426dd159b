//! The engine's calls to other replicas. There is one client for each shard, peer and use, over the channels that all shards
//! share.
//!
//! Every call ends at its deadline, whatever the peer does, because a hung peer must not block the engine. A long
//! append stream has no deadline. It ends when its connection does.
//!
//! If a follower reports a conflict at a log entry that it had acknowledged, it has been rolled back. The engine must
//! not see that: it fails an assertion, or without assertions still counts the lost entries as stored. So the peer counts as
//! unreachable until it is rebuilt ([`crate::replica::watermarks`]).

use std::future::Future;
use std::time::Duration;

use futures_util::future::Either;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::base::{BoxFuture, BoxStream, OptionalSend};
use openraft::errors::{
    ErrorSource, NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::impls::BoxedErrorSource;
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2, StorageError, WatchSender, alias};
use rivermark_mux::Method;
use rivermark_tasks::mutants::{self, Mutant};
use rivermark_tasks::spawn;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::{ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_client::RaftClient;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::codec::encode_snapshot_meta;
use crate::replica::commit_coalescer::coalesce_commits;
use crate::replica::network::ReplicaNetwork;
use crate::replica::snapshot::SnapshotData;
use crate::replica::snapshot::sending::{SNAPSHOT_CHUNKS_AHEAD, SNAPSHOT_STALL_MAX, send_parts, stalled};
use crate::replica::{convert, mutant_faults};
use crate::type_config::{AppendRequest, AppendResult, LogId, RpcError, TypeConfig, Vote};

/// How long a stream may take to open. It may have to connect first, and the connection may be busy with other shards' log
/// entries. If the peer hangs, the connection's pings find that out.
const STREAM_OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time to wait for a heartbeat response. A distant peer is not a dead one.
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The minimum time to wait for a vote, which the peer has to store first. The engine ignores one whose election is over.
const VOTE_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// How often the members' ack watermarks are sent to a peer.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Replication,
    Heartbeat,
}

/// A client for a shard's replica on one peer.
pub(crate) struct PeerClient {
    network: ReplicaNetwork,
    peer: ReplicaId,
    purpose: Purpose,
    /// The greatest log id that the peer has acknowledged to this client.
    matched: Option<LogId>,
    reversion_reported: bool,
    /// When the members' ack watermarks were last sent to the peer.
    watermarks_sent_at: Option<Instant>,
}

impl PeerClient {
    fn new(network: &ReplicaNetwork, peer: ReplicaId, purpose: Purpose) -> Self {
        Self {
            network: network.clone(),
            peer,
            purpose,
            matched: None,
            reversion_reported: false,
            watermarks_sent_at: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for ReplicaNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: ReplicaId, _node: &openraft::EmptyNode) -> PeerClient {
        PeerClient::new(self, target, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, _node: &openraft::EmptyNode) -> PeerClient {
        PeerClient::new(self, target, Purpose::Heartbeat)
    }
}

impl PeerClient {
    fn target(&self) -> wire::Target {
        self.network.target_with_watermark(self.peer)
    }

    fn control(&self) -> Result<RaftClient<Channel>, RpcError> {
        self.over(self.network.peers.control(self.peer.node()))
    }

    fn bulk(&self) -> Result<RaftClient<Channel>, RpcError> {
        self.over(self.network.peers.channel(self.peer.node()))
    }

    fn over(&self, channel: Option<Channel>) -> Result<RaftClient<Channel>, RpcError> {
        self.network.check_watermark(None).map_err(|status| rpc_error(&status))?;
        let channel = channel.ok_or_else(|| self.no_address())?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    fn no_address(&self) -> RpcError {
        RPCError::Unreachable(Unreachable::from_string(format!("node {} has no address", self.peer.node())))
    }

    /// Waits for a call until its deadline.
    async fn within<T>(
        &self,
        action: RPCTypes,
        deadline: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout(deadline, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.network.replica,
                target: self.peer,
                timeout: deadline,
            })),
        }
    }

    async fn heartbeat(&mut self, request: AppendRequest, ttl: Duration) -> Result<AppendResult, RpcError> {
        self.matched = self.matched.max(request.prev_log_id);
        self.network.check_watermark(None).map_err(|status| rpc_error(&status))?;
        let leader = convert::leader_to_log(request.vote.leader_id);
        let mut request = convert::append_to_wire(request, Some(self.target()));
        if self.watermarks_sent_at.is_none_or(|at| at.elapsed() >= WATERMARK_INTERVAL) {
            self.watermarks_sent_at = Some(Instant::now());
            let acknowledged = self.network.watermarks.report_of(self.network.shard, leader);
            request.acknowledged = convert::acknowledged_to_wire(acknowledged);
        }
        let timeout = ttl.max(HEARTBEAT_TIMEOUT_MIN);
        let response = self.network.heartbeats.send(self.peer.node(), request, timeout).await;
        let result =
            response.and_then(convert::append_result_from_wire).map_err(|status| rpc_error(&status))?;
        self.check_reversion(result)
    }

    fn vote_response(&self, response: wire::VoteResponse) -> Result<VoteResponse<TypeConfig>, RpcError> {
        // After a pre-vote, this precedes the replica's vote for itself in a later term, which would hide a rollback.
        self.network.check_watermark(response.ack_watermark).map_err(|status| rpc_error(&status))?;
        let mut response = convert::vote_response_from_wire(response).map_err(|status| rpc_error(&status))?;
        if !response.vote_granted {
            response.vote = self.network.filter_vote(response.vote, self.peer);
        }
        Ok(response)
    }

    /// Passes a result on unless it shows that the peer has lost log entries.
    fn check_reversion(&mut self, result: AppendResult) -> Result<AppendResult, RpcError> {
        match &result {
            Ok(matched) => {
                self.matched = self.matched.max(*matched);
                self.reversion_reported = false;
            }
            Err(AppendError::Conflict { log_id, .. })
                if self.matched.is_some_and(|had| log_id.index <= had.index) =>
            {
                return Err(self.lost_log(*log_id));
            }
            Err(AppendError::HigherVote(vote)) => {
                return Ok(Err(AppendError::HigherVote(self.network.filter_vote(*vote, self.peer))));
            }
            Err(_) => {}
        }
        Ok(result)
    }

    fn lost_log(&mut self, at: LogId) -> RpcError {
        if !std::mem::replace(&mut self.reversion_reported, true) {
            tracing::error!(shard = %self.network.shard, peer = %self.peer, %at,
                "the peer lost log entries it had acknowledged");
        }
        RPCError::Unreachable(Unreachable::from_string(format!("node {} lost its log", self.peer.node())))
    }

    async fn open_append_stream(
        &mut self,
        requests: impl Stream<Item = wire::AppendRequest> + Send + 'static,
    ) -> Result<BoxStream<'static, Result<wire::AppendResponse, Status>>, RpcError> {
        let mux = self.network.peers.mux(self.peer.node()).ok_or_else(|| self.no_address())?;
        let open = async move {
            let responses = mux.connect().await?.call(Method::Append, requests).await?.boxed();
            Ok(tonic::Response::new(responses))
        };
        self.within(RPCTypes::AppendEntries, STREAM_OPEN_TIMEOUT, open).await
    }
}

/// Tells the engine whether it may retry at once or should back off first.
fn rpc_error(status: &Status) -> RpcError {
    match status.code() {
        Code::Cancelled | Code::Aborted | Code::DeadlineExceeded => {
            RPCError::Network(NetworkError::new(status))
        }
        _ => RPCError::Unreachable(Unreachable::new(status)),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult, RpcError> {
        self.heartbeat(request, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let ttl = option.soft_ttl();
        if self.purpose == Purpose::Heartbeat {
            return Box::pin(async move {
                let Some(request) = input.next().await else {
                    return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
                };
                let result = self.heartbeat(request, ttl).await;
                Ok(Box::pin(stream::once(std::future::ready(result))) as BoxStream<'s, _>)
            });
        }
        Box::pin(async move {
            // The stream is opened only for a request, because the first one carries the target and the history.
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
            };
            if mutants::is_on(Mutant::AnswerBeforeCommit) {
                let requests = stream::once(std::future::ready(first)).chain(input);
                let mux = self.network.peers.mux(self.peer.node()).ok_or_else(|| self.no_address())?;
                return Ok(mutant_faults::assume_acknowledged(requests, mux, self.target()));
            }
            let history = self.network.history().await.map_err(|status| rpc_error(&status))?;
            let first =
                wire::AppendRequest { history, ..convert::append_to_wire(first, Some(self.target())) };
            // The requests end as soon as the responses do, even while a commit index is held back.
            let (ended_with_responses, ended) = oneshot::channel::<std::convert::Infallible>();
            // Every node acts on its own replica of the metadata, so that must not lag.
            let rest = match self.network.shard {
                ShardId::METADATA => Either::Left(input),
                _ => Either::Right(coalesce_commits(
                    input,
                    self.network.log_end.subscribe(),
                    self.network.urgent_commit.subscribe(),
                )),
            };
            let rest = rest.map(|request| convert::append_to_wire(request, None)).take_until(ended);
            let requests = stream::once(std::future::ready(first)).chain(rest);
            let responses = self.open_append_stream(requests).await?;
            let state = (responses, self, ended_with_responses);
            let results = stream::unfold(Some(state), |state| async move {
                let (mut responses, client, ended) = state?;
                let result = match responses.try_next().await {
                    Ok(None) => return None,
                    Ok(Some(response)) => convert::append_result_from_wire(response)
                        .map_err(|status| rpc_error(&status))
                        .and_then(|result| client.check_reversion(result)),
                    Err(status) => Err(rpc_error(&status)),
                };
                let goes_on = matches!(result, Ok(Ok(_)));
                Some((result, goes_on.then_some((responses, client, ended))))
            });
            Ok(Box::pin(results) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = convert::vote_request_to_wire(request, self.target());
        let mut client = self.control()?;
        let timeout = option.soft_ttl().max(VOTE_TIMEOUT_MIN);
        let response = self.within(RPCTypes::Vote, timeout, client.vote(request)).await?;
        self.vote_response(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = convert::vote_request_to_wire(request, self.target());
        let mut client = self.control()?;
        let response = self.within(RPCTypes::Vote, option.soft_ttl(), client.pre_vote(request)).await?;
        self.vote_response(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Stored(data) = snapshot.snapshot else {
            unreachable!("only finished snapshots are sent")
        };
        let header = wire::SnapshotHeader {
            target: Some(self.target()),
            vote: Some(convert::vote_to_wire(&vote)),
            meta: encode_snapshot_meta(&snapshot.meta),
            history: self.network.history().await.map_err(|status| rpc_error(&status))?,
            bytes: data.bytes(),
        };
        let (parts, received) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
        // The peer fetches the snapshot's blobs before it responds. Those of a superseded one may have been collected.
        let Some((held, history_bytes)) =
            (self.network.pin_snapshot)(self.network.shard, data.covered().get())
        else {
            return Err(StreamingError::Network(NetworkError::new(&Status::aborted(
                "the snapshot was superseded",
            ))));
        };
        let transfer = self.network.snapshot_transfers.begin(self.peer, &data, history_bytes);
        let mut client = self.bulk()?;
        tracing::info!(shard = %self.network.shard, peer = %self.peer, bytes = data.bytes(), "sending snapshot");
        let reading = spawn(send_parts(header, data, parts, transfer.sent()));
        let sending = client.install_snapshot(tokio_stream::wrappers::ReceiverStream::new(received));
        let sent = transfer.sent();
        let stalled = stalled(&sent);
        tokio::pin!(cancel, stalled);
        let response = tokio::select! {
            response = sending => response,
            closed = &mut cancel => return Err(closed.into()),
            // The next attempt sends a later snapshot, and the peer keeps the files that it has fetched.
            _ = held.revoked() => {
                let status = Status::aborted("the node needs the space of the snapshot's deleted files");
                return Err(StreamingError::Network(NetworkError::new(&status)));
            }
            () = &mut stalled => return Err(StreamingError::Timeout(Timeout {
                action: RPCTypes::InstallSnapshot,
                id: self.network.replica,
                target: self.peer,
                timeout: SNAPSHOT_STALL_MAX,
            })),
        };
        // If the snapshot cannot be read here, that must not look like a failure of the peer.
        if let Ok(Err(error)) = reading.await {
            let error = StorageError::read_snapshot(None, BoxedErrorSource::from_error(&error));
            return Err(StreamingError::StorageError(error));
        }
        if response.as_ref().is_err_and(|status| status.code() == Code::ResourceExhausted) {
            self.network.snapshot_transfers.note_too_large();
        }
        let response = response.map_err(|status| StreamingError::from(rpc_error(&status)))?.into_inner();
        let vote = convert::vote_from_wire(response.vote)
            .map_err(|status| StreamingError::from(rpc_error(&status)))?;
        Ok(SnapshotResponse::new(self.network.filter_vote(vote, self.peer)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = wire::TransferLeaderRequest {
            target: Some(self.target()),
            from_leader: Some(convert::vote_to_wire(request.from_leader())),
            last: request.last_log_id().copied().map(convert::log_id_to_wire),
            successor: request.to_node_id().get(),
        };
        let mut client = self.control()?;
        let call = client.transfer_leader(request);
        let response = self.within(RPCTypes::TransferLeader, option.soft_ttl(), call).await?;
        convert::transfer_response_from_wire(response).map_err(|status| rpc_error(&status))
    }
}

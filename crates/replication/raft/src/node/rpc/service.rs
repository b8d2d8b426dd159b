//! The Raft gRPC service: dispatches each call from another node to the right replica or component.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::raft::TransferLeaderRequest;
use rivermark_cluster::logins::LoginRole;
use rivermark_cluster::{Command, Outcome, Rejection, Topology};
use rivermark_store::SnapshotStore;
use rivermark_tasks::spawn;
use rivermark_tiering::Fetcher;
use rivermark_tiering::send_frames;
use rivermark_types::limits::PEER_MESSAGE_BYTES_MAX;
use rivermark_types::{BlobId, BlobRef, NodeId, ReplicaId, ShardId};
use rivermark_wire::raft as wire;
use rivermark_wire::raft::raft_server::{Raft as RaftCalls, RaftServer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::decode_snapshot_meta;
use crate::error::ProposeError;
use crate::node::bootstrap::discovery::Discovery;
use crate::node::bootstrap::join::{JoinArgs, handle_join};
use crate::node::cluster_view::ClusterView;
use crate::node::metadata::MetadataProposer;
use crate::node::peers::updates::updates;
use crate::node::recovery::fence::fenced_by;
use crate::node::recovery::survivor::Survivor;
use crate::node::repair::comparison::take_step;
use crate::node::repair::verification::Verifier;
use crate::node::rpc::audited;
use crate::node::rpc::guest::{Caller, Guest};
use crate::node::rpc::heartbeat_handler::HeartbeatHandler;
use crate::node::rpc::replica_lookup::{ReplicaLookup, engine_stopped};
use crate::node::time::reset_time;
use crate::replica::divergence::lineage::Lineage;
use crate::replica::snapshot::SnapshotData;
use crate::replica::snapshot::receiving::{check_room, contradiction, next_part, receive};
use crate::replica::snapshot::sending::SNAPSHOT_CHUNKS_AHEAD;
use crate::replica::watermarks::AckWatermarks;
use crate::replica::{Replica, convert};
use crate::transport::dialer::Dialer;
use crate::transport::relay::pump;
use crate::type_config::TypeConfig;

type Reply<T> = Result<Response<T>, Status>;
type BoxedStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type EngineSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// How many messages of a stream may wait for the connection.
const RESPONSES_AHEAD: usize = 16;

#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) lookup: ReplicaLookup,
    pub(crate) heartbeats: HeartbeatHandler,
    pub(crate) watermarks: Arc<AckWatermarks>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) metadata: Arc<MetadataProposer>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) dialer: Arc<dyn Dialer>,
    pub(crate) survivor: Arc<Survivor>,
    pub(crate) verifier: Arc<Verifier>,
}

impl Service {
    pub(crate) fn routes(self) -> tonic::service::Routes {
        let server = RaftServer::new(self)
            .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
        tonic::service::Routes::new(server)
    }
}

#[tonic::async_trait]
impl RaftCalls for Service {
    type HeartbeatStream = BoxedStream<wire::HeartbeatResponse>;
    type WatchTopologyStream = BoxedStream<wire::TopologyUpdate>;
    type FetchBlobsStream = BoxedStream<wire::FetchBlobsResponse>;
    type RelayStream = BoxedStream<wire::RelayPart>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<wire::HeartbeatRequest>>,
    ) -> Reply<Self::HeartbeatStream> {
        let (answers, outgoing) = mpsc::channel(RESPONSES_AHEAD);
        spawn(self.heartbeats.clone().run(request.into_inner(), answers));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing).map(Ok))))
    }

    async fn vote(&self, request: Request<wire::VoteRequest>) -> Reply<wire::VoteResponse> {
        let request = request.into_inner();
        let candidate = sender(request.target.as_ref());
        let replica = self.lookup.replica(request.target)?;
        let ack_watermark = self.watermarks.of(replica.shard, candidate);
        let request = convert::vote_request_from_wire(request, replica.vote())?;
        if request.leadership_transfer_from.is_none() {
            replica.may_vote().await;
        }
        let response = replica.raft.vote(request).await.map_err(engine_stopped)?;
        Ok(Response::new(convert::vote_response_to_wire(response, ack_watermark)))
    }

    async fn pre_vote(&self, request: Request<wire::VoteRequest>) -> Reply<wire::VoteResponse> {
        let request = request.into_inner();
        let candidate = sender(request.target.as_ref());
        let replica = self.lookup.replica(request.target)?;
        let ack_watermark = self.watermarks.of(replica.shard, candidate);
        let request = convert::vote_request_from_wire(request, replica.vote())?;
        let response = replica.raft.pre_vote(request).await.map_err(engine_stopped)?;
        Ok(Response::new(convert::vote_response_to_wire(response, ack_watermark)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Reply<wire::SnapshotResponse> {
        let mut parts = request.into_inner();
        let Some(wire::snapshot_part::Part::Header(header)) = next_part(&mut parts).await? else {
            return Err(Status::invalid_argument("the snapshot header is missing"));
        };
        let from = sender(header.target.as_ref()).node();
        let replica = self.lookup.replica(header.target)?;
        let vote = convert::vote_from_wire(header.vote)?;
        let meta = decode_snapshot_meta(header.meta.clone());
        let meta = meta.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let history = Lineage::from_wire(header.history);
        replica.compare_history(convert::leader_to_log(vote.leader_id), &history).await?;
        let committed_history = history.before(meta.last_log_id.map_or(0, |id| id.index + 1));
        check_room(self.snapshots.clone(), &replica, header.bytes).await?;
        tracing::info!(shard = %replica.shard(), last = meta.last_log_id.map(|id| id.index), "receiving snapshot");
        let received = receive(self.snapshots.clone(), &replica, &meta, header.meta, parts, from).await?;
        if let Some(what) = contradiction(&replica, &meta) {
            self.lookup.hosted.fence(replica.shard(), what.clone()).await;
            return Err(Status::failed_precondition(what));
        }
        let snapshot = EngineSnapshot { meta, snapshot: SnapshotData::Received(Box::new(received)) };
        let response = replica.raft.install_full_snapshot(vote, snapshot).await.map_err(engine_stopped)?;
        if response.vote == vote {
            replica.network.lineages.learn(replica.shard, replica.id, committed_history);
        }
        Ok(Response::new(wire::SnapshotResponse { vote: Some(convert::vote_to_wire(&response.vote)) }))
    }

    /// Sends blobs to a peer. The files are served even if their replica does not run: they may have the last intact copy.
    async fn fetch_blobs(&self, request: Request<wire::FetchBlobsRequest>) -> Reply<Self::FetchBlobsStream> {
        let wire::FetchBlobsRequest { target, ids, fingerprints } = request.into_inner();
        let caller = sender(target.as_ref());
        let shard = self.lookup.shard(target)?;
        let blobs: Vec<_> = ids
            .into_iter()
            .zip(fingerprints)
            .map(|(id, fingerprint)| BlobRef { id: BlobId::new(id), fingerprint })
            .collect();
        let replica = self.lookup.hosted.get(shard);
        let files = self.lookup.directory.history.store.shard(shard);
        let (out, frames) = mpsc::channel(SNAPSHOT_CHUNKS_AHEAD);
        let mut first = wire::FetchBlobsResponse::default();
        // A replica from before a recovery will never have more than it has now.
        if fenced_by(&self.view.topology(), &self.lookup.directory, shard).is_some() {
            first.last_blob = u64::MAX;
            first.last_attach = u64::MAX;
        }
        // In a task, because a write-out must not be cancelled with the call.
        spawn(async move {
            let mut transfers = Arc::default();
            if let Some(replica) = replica {
                first = Fetcher::new(&replica.history).prepare_to_serve(caller, &blobs).await;
                transfers = Arc::clone(&replica.network.snapshot_transfers);
            }
            if out.send(first).await.is_ok() {
                send_frames(files, blobs, out, |bytes| _ = transfers.note_progress(caller, bytes)).await;
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(frames).map(Ok))))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Reply<wire::TransferLeaderResponse> {
        let request = request.into_inner();
        let replica = self.lookup.replica(request.target)?;
        let response = handle_transfer(&replica, request).await?;
        Ok(Response::new(response))
    }

    async fn propose_metadata(
        &self,
        request: Request<wire::ProposeMetadataRequest>,
    ) -> Reply<wire::ProposeMetadataResponse> {
        use wire::propose_metadata_response::{NotLeader, OutcomeUnknown, Overloaded, Result as R};
        let caller = Caller::of(&request);
        let request = request.into_inner();
        self.lookup.shard(request.target)?;
        let command = Command::decode(&request.command);
        let command = command.map_err(|error| Status::invalid_argument(error.to_string()))?;
        // A node logs the commands of its own clients, and an operator's program tries each node until it finds the leader.
        let is_operator =
            caller.guest.is_some() || sender(request.target.as_ref()).node() == NodeId::default();
        let leads = self.lookup.hosted.get(ShardId::METADATA).is_some_and(|replica| replica.is_leader());
        let event = if is_operator && leads { audited::begin(&caller, &command) } else { None };
        let is_allowed = match &caller.guest {
            Some(Guest::Login(login)) => command.is_allowed_for(login.role),
            Some(Guest::Unchecked) => false,
            None => true,
        };
        let result = if is_allowed {
            self.metadata.propose_here(&command).await
        } else {
            Ok(Outcome::Rejected(Rejection::LoginForbidden))
        };
        if let Some(event) = event {
            audited::finish(event, &result);
        }
        let result = match result {
            Ok(outcome) => R::Outcome(outcome.encode()),
            Err(ProposeError::NotLeader { leader }) => {
                R::NotLeader(NotLeader { leader: leader.map_or(0, NodeId::get) })
            }
            Err(ProposeError::OutcomeUnknown) => R::OutcomeUnknown(OutcomeUnknown {}),
            Err(ProposeError::Overloaded) => R::Overloaded(Overloaded {}),
            Err(ProposeError::ShuttingDown) => return Err(Status::unavailable("the node is shutting down")),
        };
        Ok(Response::new(wire::ProposeMetadataResponse { result: Some(result) }))
    }

    /// Refuses to release a replica. Only the first release makes this call. Its replica would come back with the same id, and vote
    /// as if it had kept its state.
    async fn release(&self, request: Request<wire::ReleaseRequest>) -> Reply<wire::ReleaseResponse> {
        self.lookup.shard(request.into_inner().target)?;
        let reason = "a damaged replica cannot be rebuilt until its node runs the same release as the others: upgrade it";
        let result = wire::release_response::Result::Refused(reason.to_owned());
        Ok(Response::new(wire::ReleaseResponse { result: Some(result) }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Reply<wire::JoinResponse> {
        use wire::join_response::{Joined, Result as R};
        let wire::JoinRequest { target, successor, replaces_replica, abandoned, recovery } =
            request.into_inner();
        let from = NodeId::new(target.as_ref().map_or(0, |target| target.from_node));
        let shard = self.lookup.shard(target)?;
        let hosted = &self.lookup.hosted;
        let topology = self.view.topology();
        let args = JoinArgs { successor, replaces_replica, abandoned };
        let result = match handle_join(hosted, shard, &topology, from, args, recovery).await {
            Ok(()) => R::Joined(Joined {}),
            Err(reason) => R::Refused(reason),
        };
        Ok(Response::new(wire::JoinResponse { result: Some(result) }))
    }

    async fn inspect_replica(
        &self,
        request: Request<wire::InspectReplicaRequest>,
    ) -> Reply<wire::InspectReplicaResponse> {
        let shard = self.lookup.shard(request.into_inner().target)?;
        Ok(Response::new(self.survivor.inspect(shard).await))
    }

    async fn recover(&self, request: Request<wire::RecoverRequest>) -> Reply<wire::RecoverResponse> {
        let caller = Caller::of(&request);
        let wire::RecoverRequest { target, replica, command } = request.into_inner();
        let event = caller.audit("cluster recover", &format!("shard {}", self.lookup.shard(target)?));
        let survivor = Arc::clone(&self.survivor);
        let taken_over = spawn(async move { survivor.take_over(replica.into(), command).await })
            .await
            .map_err(engine_stopped)?;
        event.finish(taken_over.as_ref().err().map(String::as_str));
        taken_over.map_err(Status::failed_precondition)?;
        Ok(Response::new(wire::RecoverResponse {}))
    }

    async fn reset_time(&self, request: Request<wire::ResetTimeRequest>) -> Reply<wire::ResetTimeResponse> {
        let shard = self.lookup.shard(request.get_ref().target)?;
        let replica = self.lookup.hosted.get(shard).filter(|replica| replica.is_leader());
        let replica = replica.ok_or_else(|| Status::unavailable("not the shard's leader"))?;
        let event = Caller::of(&request).audit("cluster reset-time", &format!("shard {shard}"));
        let result = reset_time(&replica, &self.view.topology()).await;
        event.finish(result.as_ref().err().map(Status::message));
        result.map(Response::new)
    }

    async fn verify(&self, request: Request<wire::VerifyRequest>) -> Reply<wire::VerifyResponse> {
        let wire::VerifyRequest { target, other_voters } = request.into_inner();
        let shard = self.lookup.shard(target)?;
        let verified = if other_voters {
            self.verifier.verify_voters(shard, sender(target.as_ref()).node()).await
        } else {
            self.verifier.verify_own(shard).await
        };
        verified.map(|()| Response::new(wire::VerifyResponse {})).map_err(Status::failed_precondition)
    }

    async fn checkpoint(&self, request: Request<wire::CheckpointRequest>) -> Reply<wire::CheckpointResponse> {
        let request = request.into_inner();
        let shard = self.lookup.shard(request.target)?;
        let step = request.step.ok_or_else(|| Status::invalid_argument("the step is missing"))?;
        let result = match take_step(&self.lookup.hosted, shard, step).await {
            Ok(result) => result,
            Err(reason) => wire::checkpoint_response::Result::Refused(reason),
        };
        Ok(Response::new(wire::CheckpointResponse { result: Some(result) }))
    }

    async fn relay(&self, request: Request<Streaming<wire::RelayPart>>) -> Reply<Self::RelayStream> {
        let mut parts = request.into_inner();
        let first =
            parts.message().await?.ok_or_else(|| Status::invalid_argument("the relay stream is empty"))?;
        self.lookup.shard(first.target)?;
        let address = address_of(&self.view.topology(), NodeId::new(first.to_node))?;
        let connecting = self.dialer.connect(address);
        let connection = connecting.await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (outgoing, responses) = mpsc::channel(RESPONSES_AHEAD);
        spawn(pump(connection, outgoing, parts));
        Ok(Response::new(Box::pin(ReceiverStream::new(responses).map(Ok))))
    }

    async fn watch_topology(
        &self,
        request: Request<wire::WatchTopologyRequest>,
    ) -> Reply<Self::WatchTopologyStream> {
        let guest = Caller::of(&request).guest;
        let source = request.remote_addr();
        // A node says who it is in its request, which a guest must not be able to claim.
        let request = if guest.is_some() { Default::default() } else { request.into_inner() };
        // An operator may read no keys, which a guessed password would allow.
        let is_operator = matches!(&guest, Some(Guest::Login(login)) if login.role == LoginRole::Operator);
        let updates = updates(&self.discovery, request, source, is_operator).await;
        if matches!(guest, Some(Guest::Unchecked)) {
            let versions =
                updates.map(|update| wire::TopologyUpdate { topology: Default::default(), ..update });
            return Ok(Response::new(Box::pin(versions.map(Ok))));
        }
        Ok(Response::new(Box::pin(updates.map(Ok))))
    }

    async fn fetch_topology(
        &self,
        request: Request<wire::FetchTopologyRequest>,
    ) -> Reply<wire::FetchTopologyResponse> {
        Ok(Response::new(self.view.exchange.answer(&self.view.topology(), request.into_inner())))
    }
}

async fn handle_transfer(
    replica: &Replica,
    request: wire::TransferLeaderRequest,
) -> Result<wire::TransferLeaderResponse, Status> {
    let from = convert::vote_from_wire(request.from_leader)?;
    let last = request.last.map(convert::log_id_from_wire);
    if request.successor != replica.id.get() {
        // The engine would drop this replica's lease, and its own election timeout could expire at once. It would then compete
        // with the successor, and win whenever its id is greater. The successor does not need that lease to be dropped, because
        // its vote request says that it is a transfer.
        return Ok(convert::transfer_response_to_wire(Ok(())));
    }
    let request = TransferLeaderRequest::new(from, replica.id, last);
    let response = replica.raft.handle_transfer_leader(request).await.map_err(engine_stopped)?;
    Ok(convert::transfer_response_to_wire(response))
}

fn address_of(topology: &Topology, node: NodeId) -> Result<String, Status> {
    let known = topology.node(node).map(|node| node.rpc_address.clone());
    known.ok_or_else(|| Status::not_found(format!("node {node} is not a member of this cluster")))
}

/// Returns the replica that a message comes from.
fn sender(target: Option<&wire::Target>) -> ReplicaId {
    target.map_or(ReplicaId::default(), |from| ReplicaId::new(NodeId::new(from.from_node), from.from_replica))
}

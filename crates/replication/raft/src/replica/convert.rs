//! Converts between the engine's messages and those sent between nodes. Incomplete and invalid messages are refused.

use openraft::EntryPayload;
use openraft::raft::{AppendError, ConflictHint, TransferLeaderError, VoteRequest, VoteResponse};
use rivermark_types::{LogIndex, ReplicaId, ShardId, Term};
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::codec::{decode_membership, encode_membership};
use crate::replica::watermarks::{Acknowledged, Watermark};
use crate::type_config::{AppendRequest, AppendResult, Entry, LeaderId, LogId, Payload, TypeConfig, Vote};

type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;

/// Returns the half of the cluster's id that calls between nodes carry.
pub(crate) fn low_half(cluster_id: u128) -> u64 {
    cluster_id as u64
}

/// Returns the header of every message between replicas, which names its sender and receiver.
pub(crate) fn target(
    shard: ShardId,
    from: ReplicaId,
    to: ReplicaId,
    cluster: u64,
    process: u64,
) -> wire::Target {
    wire::Target {
        shard: shard.get(),
        from_node: from.node().get(),
        to_node: to.node().get(),
        cluster,
        to_replica: to.number(),
        from_replica: from.number(),
        ack_watermark: None,
        from_process: process,
    }
}

pub(crate) fn watermark_to_wire(watermark: Watermark) -> wire::LogId {
    let Watermark { leader, index } = watermark;
    wire::LogId { term: leader.term.get(), node: leader.replica.get(), index: index.get() }
}

pub(crate) fn watermark_from_wire(watermark: wire::LogId) -> Watermark {
    let leader =
        rivermark_raft_log::LeaderId { term: Term::new(watermark.term), replica: watermark.node.into() };
    Watermark { leader, index: LogIndex::new(watermark.index) }
}

pub(crate) fn acknowledged_to_wire(acknowledged: Acknowledged) -> Vec<wire::Acknowledged> {
    let of = |(replica, index): (ReplicaId, Option<LogIndex>)| wire::Acknowledged {
        replica: replica.get(),
        index: index.map(LogIndex::get),
    };
    acknowledged.into_iter().map(of).collect()
}

pub(crate) fn acknowledged_from_wire(acknowledged: Vec<wire::Acknowledged>) -> Acknowledged {
    acknowledged.into_iter().map(|of| (of.replica.into(), of.index.map(LogIndex::new))).collect()
}

pub(crate) fn leader_to_log(id: LeaderId) -> rivermark_raft_log::LeaderId {
    rivermark_raft_log::LeaderId { term: Term::new(id.term), replica: id.node_id }
}

pub(crate) fn log_id_to_wire(id: LogId) -> wire::LogId {
    wire::LogId { term: id.leader_id.term, node: id.leader_id.node_id.get(), index: id.index }
}

pub(crate) fn log_id_from_wire(id: wire::LogId) -> LogId {
    LogId { leader_id: LeaderId { term: id.term, node_id: id.node.into() }, index: id.index }
}

pub(crate) fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote { term: vote.leader_id.term, node: vote.leader_id.node_id.get(), committed: vote.committed }
}

pub(crate) fn vote_from_wire(vote: Option<wire::Vote>) -> Result<Vote, Status> {
    let vote = vote.ok_or_else(|| Status::invalid_argument("a vote is missing"))?;
    let leader_id = LeaderId { term: vote.term, node_id: vote.node.into() };
    Ok(Vote { leader_id, committed: vote.committed })
}

pub(crate) fn append_to_wire(request: AppendRequest, target: Option<wire::Target>) -> wire::AppendRequest {
    wire::AppendRequest {
        target,
        vote: Some(vote_to_wire(&request.vote)),
        previous: request.prev_log_id.map(log_id_to_wire),
        committed: request.leader_commit.map(log_id_to_wire),
        entries: request.entries.into_iter().map(entry_to_wire).collect(),
        acknowledged: Vec::new(),
        history: Vec::new(),
    }
}

pub(crate) fn append_from_wire(request: wire::AppendRequest) -> Result<AppendRequest, Status> {
    Ok(AppendRequest {
        vote: vote_from_wire(request.vote)?,
        prev_log_id: request.previous.map(log_id_from_wire),
        leader_commit: request.committed.map(log_id_from_wire),
        entries: request.entries.into_iter().map(entry_from_wire).collect::<Result<_, _>>()?,
    })
}

fn entry_to_wire(entry: Entry) -> wire::Entry {
    let (kind, payload) = match entry.payload {
        EntryPayload::Blank => (wire::EntryKind::Blank, bytes::Bytes::new()),
        EntryPayload::Normal(payload) => (wire::EntryKind::Normal, payload.0),
        EntryPayload::Membership(membership) => (wire::EntryKind::Membership, encode_membership(&membership)),
    };
    wire::Entry { id: Some(log_id_to_wire(entry.log_id)), kind: kind.into(), payload }
}

fn entry_from_wire(entry: wire::Entry) -> Result<Entry, Status> {
    let kind = entry.kind();
    let id = entry.id.ok_or_else(|| Status::invalid_argument("log entry has no id"))?;
    let payload = match kind {
        wire::EntryKind::Blank => EntryPayload::Blank,
        wire::EntryKind::Normal => EntryPayload::Normal(Payload(entry.payload)),
        wire::EntryKind::Membership => {
            let membership = decode_membership(entry.payload);
            EntryPayload::Membership(membership.map_err(|e| Status::invalid_argument(e.to_string()))?)
        }
        wire::EntryKind::Unspecified => {
            return Err(Status::invalid_argument("log entry has an unknown kind"));
        }
    };
    Ok(Entry { log_id: log_id_from_wire(id), payload })
}

pub(crate) fn log_id_from_log(id: rivermark_raft_log::LogId) -> LogId {
    let leader_id = LeaderId { term: id.leader.term.get(), node_id: id.leader.replica };
    LogId { leader_id, index: id.index.get() }
}

pub(crate) fn append_result_to_wire(result: AppendResult) -> wire::AppendResponse {
    use wire::append_response::Result as R;
    let (result, hint) = match result {
        Ok(last) => (R::Matched(wire::Matched { last: last.map(log_id_to_wire) }), None),
        Err(AppendError::Conflict { log_id, hint }) => (R::Conflict(log_id_to_wire(log_id)), hint),
        Err(AppendError::HigherVote(vote)) => (R::HigherVote(vote_to_wire(&vote)), None),
    };
    let hint = hint
        .map(|hint| wire::ConflictHint { log_ids: hint.log_ids.into_iter().map(log_id_to_wire).collect() });
    wire::AppendResponse { result: Some(result), hint }
}

pub(crate) fn append_result_from_wire(response: wire::AppendResponse) -> Result<AppendResult, Status> {
    use wire::append_response::Result as R;
    match response.result {
        Some(R::Matched(matched)) => Ok(Ok(matched.last.map(log_id_from_wire))),
        Some(R::Conflict(id)) => {
            let log_ids = response.hint.map(|hint| hint.log_ids.into_iter().map(log_id_from_wire).collect());
            Ok(Err(AppendError::Conflict {
                log_id: log_id_from_wire(id),
                hint: log_ids.map(ConflictHint::new),
            }))
        }
        Some(R::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote_from_wire(Some(vote))?))),
        None => Err(Status::invalid_argument("append response has no result")),
    }
}

pub(crate) fn vote_request_to_wire(
    request: VoteRequest<TypeConfig>,
    target: wire::Target,
) -> wire::VoteRequest {
    wire::VoteRequest {
        target: Some(target),
        vote: Some(vote_to_wire(&request.vote)),
        last: request.last_log_id.map(log_id_to_wire),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_wire),
    }
}

/// `own` is the receiver's vote. Earlier releases do not say which leader a transfer is from, and mean the receiver's.
pub(crate) fn vote_request_from_wire(
    request: wire::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<TypeConfig>, Status> {
    let from = request.transfer_from.map_or(Ok(own), |from| vote_from_wire(Some(from)))?;
    Ok(VoteRequest {
        vote: vote_from_wire(request.vote)?,
        last_log_id: request.last.map(log_id_from_wire),
        leadership_transfer_from: request.leadership_transfer.then_some(from),
    })
}

/// `ack_watermark` is this node's ack watermark for the candidate.
pub(crate) fn vote_response_to_wire(
    response: VoteResponse<TypeConfig>,
    ack_watermark: Option<Watermark>,
) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_id_to_wire),
        ack_watermark: ack_watermark.map(watermark_to_wire),
    }
}

pub(crate) fn vote_response_from_wire(
    response: wire::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, Status> {
    let vote = vote_from_wire(response.vote)?;
    Ok(VoteResponse::new(vote, response.last.map(log_id_from_wire), response.granted))
}

pub(crate) fn transfer_response_to_wire(response: TransferLeaderResponse) -> wire::TransferLeaderResponse {
    use wire::transfer_leader_response::{Accepted, LogNotFlushed, Result as R, VoteChanged};
    let result = match response {
        Ok(()) => R::Accepted(Accepted {}),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => R::VoteChanged(VoteChanged {
            expected: Some(vote_to_wire(&expected)),
            actual: Some(vote_to_wire(&actual)),
        }),
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => R::LogNotFlushed(LogNotFlushed {
            expected: expected.map(log_id_to_wire),
            actual: actual.map(log_id_to_wire),
        }),
    };
    wire::TransferLeaderResponse { result: Some(result) }
}

pub(crate) fn transfer_response_from_wire(
    response: wire::TransferLeaderResponse,
) -> Result<TransferLeaderResponse, Status> {
    use wire::transfer_leader_response::Result as R;
    Ok(match response.result {
        Some(R::Accepted(_)) => Ok(()),
        Some(R::VoteChanged(changed)) => Err(TransferLeaderError::VoteChanged {
            expected: vote_from_wire(changed.expected)?,
            actual: vote_from_wire(changed.actual)?,
        }),
        Some(R::LogNotFlushed(logs)) => Err(TransferLeaderError::LogNotFlushed {
            expected: logs.expected.map(log_id_from_wire),
            actual: logs.actual.map(log_id_from_wire),
        }),
        None => return Err(Status::invalid_argument("leadership transfer response has no result")),
    })
}

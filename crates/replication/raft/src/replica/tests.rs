//! Damaged log entries and messages between nodes are refused, or decoded to something whose encoding can be decoded again.

use openraft::raft::{AppendError, ConflictHint};
use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::impls::EmptyNode;
use proptest::sample::select;
use prost::Message;
use rivermark_fuzz::decoder;
use rivermark_raft_log::{EncodedPayload, EntryCodec};
use rivermark_types::ReplicaId;
use rivermark_wire::raft as wire;
use tonic::Status;

use crate::codec::{Codec, decode_snapshot_meta, encode_snapshot_meta};
use crate::replica::convert::*;
use crate::type_config::{
    AppendRequest, AppendResult, Entry, LeaderId, LogId, Membership, Payload, SnapshotMeta, StoredMembership,
    Vote,
};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 3, node_id: 2.into() }, index }
}

fn membership() -> Membership {
    let [a, b, c, d] = [1, 2, 3, 4 << 20 | 1].map(ReplicaId::from);
    let nodes: BTreeMap<ReplicaId, EmptyNode> = [a, b, c, d].map(|id| (id, EmptyNode::new())).into();
    Membership::new(vec![[a, b, c].into(), [b, c, d].into()], nodes).expect("voters are nodes")
}

fn entries() -> Vec<Entry> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Payload(Bytes::from_static(b"a batch"))),
        EntryPayload::Membership(membership()),
    ];
    payloads.into_iter().zip(7..).map(|(payload, index)| Entry { log_id: log_id(index), payload }).collect()
}

#[test]
fn damaged_entries_are_refused_or_whole() {
    let encoded = |entry: &Entry| EncodedPayload::from(Codec::encode(entry)).into_bytes();
    let valid: Vec<Vec<u8>> = entries().iter().map(|entry| encoded(entry).to_vec()).collect();
    decoder(&format!("{CORPUS}entry"), select(valid), |bytes| {
        let payload = EncodedPayload::from(Bytes::copy_from_slice(bytes));
        let Ok(entry) = Codec::decode(log_id(9), payload) else { return };
        assert_eq!(Codec::decode(log_id(9), encoded(&entry).into()).ok(), Some(entry));
    });
}

#[test]
fn damaged_snapshot_metas_are_refused_or_whole() {
    let last_membership = StoredMembership::new(Some(log_id(4)), membership());
    let whole = SnapshotMeta { last_log_id: Some(log_id(9)), last_membership };
    let valid = [SnapshotMeta::default(), whole].map(|meta| encode_snapshot_meta(&meta).to_vec());
    decoder(&format!("{CORPUS}snapshot-meta"), select(valid.to_vec()), |bytes| {
        let Ok(meta) = decode_snapshot_meta(Bytes::copy_from_slice(bytes)) else { return };
        assert_eq!(decode_snapshot_meta(encode_snapshot_meta(&meta)).ok(), Some(meta));
    });
}

/// Checks that if the bytes are a valid message, the engine's form of it survives being sent and received.
fn passes<M, T>(bytes: &[u8], from: fn(M) -> Result<T, Status>, to: fn(T) -> M)
where
    M: Message + Default + Clone + PartialEq + Debug,
{
    let Some(value) = M::decode(bytes).ok().and_then(|message| from(message).ok()) else { return };
    let sent = to(value);
    let again = M::decode(&sent.encode_to_vec()[..]).expect("its own encoding");
    assert_eq!(to(from(again).expect("what is sent is understood")), sent);
}

fn conflict() -> AppendResult {
    Err(AppendError::Conflict {
        log_id: log_id(9),
        hint: Some(ConflictHint::new(vec![log_id(4), log_id(6)])),
    })
}

#[test]
fn conflict_hints_reach_the_leader() {
    let sent = append_result_to_wire(conflict());
    assert_eq!(append_result_from_wire(sent.clone()).expect("valid"), conflict());
    let of_earlier_release = append_result_from_wire(wire::AppendResponse { hint: None, ..sent });
    assert_eq!(
        of_earlier_release.expect("valid"),
        Err(AppendError::Conflict { log_id: log_id(9), hint: None })
    );
}

#[test]
fn a_transfer_from_an_earlier_release_overrides_the_receivers_lease() {
    let [own, other] = [3, 2].map(|term| Vote::new_committed(term, 2.into()));
    let from = |leadership_transfer, from: Option<Vote>| {
        let vote = Some(vote_to_wire(&Vote::new(4, 1.into())));
        let transfer_from = from.as_ref().map(vote_to_wire);
        let request =
            wire::VoteRequest { target: None, vote, last: None, leadership_transfer, transfer_from };
        vote_request_from_wire(request, own).expect("valid").leadership_transfer_from
    };
    assert_eq!(
        [from(false, None), from(true, None), from(true, Some(other))],
        [None, Some(own), Some(other)]
    );
}

#[test]
fn damaged_messages_are_refused_or_whole() {
    let vote = Vote { leader_id: LeaderId { term: 3, node_id: 2.into() }, committed: true };
    let append = AppendRequest {
        vote,
        prev_log_id: Some(log_id(6)),
        leader_commit: Some(log_id(5)),
        entries: entries(),
    };
    let vote = Some(vote_to_wire(&vote));
    let last = Some(log_id_to_wire(log_id(6)));
    let vote_request =
        wire::VoteRequest { target: None, vote, last, leadership_transfer: true, transfer_from: vote };
    let transferred = wire::transfer_leader_response::VoteChanged { expected: vote, actual: vote };
    let transferred = wire::transfer_leader_response::Result::VoteChanged(transferred);
    let valid = vec![
        append_to_wire(append, None).encode_to_vec(),
        append_result_to_wire(Ok(Some(log_id(6)))).encode_to_vec(),
        append_result_to_wire(conflict()).encode_to_vec(),
        vote_request.encode_to_vec(),
        wire::VoteResponse { vote, granted: true, last, ack_watermark: None }.encode_to_vec(),
        wire::TransferLeaderResponse { result: Some(transferred) }.encode_to_vec(),
    ];
    decoder(&format!("{CORPUS}message"), select(valid), |bytes| {
        passes(bytes, append_from_wire, |append| append_to_wire(append, None));
        passes(bytes, append_result_from_wire, append_result_to_wire);
        passes(
            bytes,
            |vote_request| vote_request_from_wire(vote_request, Vote::new(1, 1.into())),
            |vote_request| vote_request_to_wire(vote_request, wire::Target::default()),
        );
        passes(bytes, vote_response_from_wire, |response| vote_response_to_wire(response, None));
        passes(bytes, transfer_response_from_wire, transfer_response_to_wire);
    });
}

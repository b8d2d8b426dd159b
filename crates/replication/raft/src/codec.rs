//! Encodes Raft's own data: log entries, memberships and the metadata of snapshots. The encoding is the same on disk and between
//! nodes.
//!
//! A log entry is a tag byte and its content: 1 for a blank entry without content, 2 for a payload as its machine encoded it, 3
//! for a membership. Integers are little-endian. See "Raft entries" in docs/contributing/formats.md.
//!
//! Tags and versions never change their meaning, and unknown ones are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf, BufMut, Bytes};
use openraft::EntryPayload;
use openraft::impls::EmptyNode;
use rivermark_raft_log::{EncodedPayload, EntryCodec, LogStorage, ShardLog};
use rivermark_tasks::offload;
use rivermark_types::ReplicaId;

use crate::type_config::{
    Entry, LeaderId, LogId, Membership, Payload, SnapshotMeta, StoredMembership, TypeConfig,
};

const TAG_BLANK: u8 = 1;
const TAG_NORMAL: u8 = 2;
const TAG_MEMBERSHIP: u8 = 3;
const MEMBERSHIP_VERSION: u8 = 1;
const META_VERSION: u8 = 1;

pub(crate) type Storage = LogStorage<TypeConfig, Codec>;

/// A shard's log, with entries in this encoding.
pub(crate) fn storage(log: ShardLog) -> Storage {
    Storage::new(log).offloading(|read| Box::pin(async { offload(read).await? }))
}

/// Encodes log entries for the log. The bytes of payloads are shared, never copied.
#[derive(Debug)]
pub(crate) struct Codec;

impl EntryCodec<TypeConfig> for Codec {
    fn encode(entry: &Entry) -> Vec<Bytes> {
        match &entry.payload {
            EntryPayload::Blank => vec![Bytes::from_static(&[TAG_BLANK])],
            EntryPayload::Normal(payload) => vec![Bytes::from_static(&[TAG_NORMAL]), payload.0.clone()],
            EntryPayload::Membership(membership) => {
                vec![Bytes::from_static(&[TAG_MEMBERSHIP]), encode_membership(membership)]
            }
        }
    }

    fn decode(log_id: LogId, mut payload: EncodedPayload) -> io::Result<Entry> {
        let tag = payload.try_get_u8().map_err(|_| malformed("malformed log entry: missing tag"))?;
        let content = payload.into_bytes();
        let payload = match tag {
            TAG_BLANK if content.is_empty() => EntryPayload::Blank,
            TAG_NORMAL => EntryPayload::Normal(Payload(content)),
            TAG_MEMBERSHIP => EntryPayload::Membership(decode_membership(content)?),
            _ => return Err(malformed("malformed log entry: unknown kind")),
        };
        Ok(Entry { log_id, payload })
    }

    fn placeholder(mut entry: Entry) -> Entry {
        if let EntryPayload::Normal(payload) = &mut entry.payload {
            *payload = Payload(Bytes::new());
        }
        entry
    }
}

/// An entry whose payload is really empty would only be read once more.
pub(crate) fn is_placeholder(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(payload) if payload.0.is_empty())
}

/// The encoding has a version, the sets of voters (two while they are changing, otherwise one), and all replicas.
pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    let mut out = vec![MEMBERSHIP_VERSION];
    let configs = membership.get_joint_config();
    put_count(&mut out, configs.len());
    for config in configs {
        put_count(&mut out, config.len());
        for replica in config {
            out.put_u64_le(replica.get());
        }
    }
    let replicas: Vec<ReplicaId> = membership.nodes().map(|(replica, _)| *replica).collect();
    put_count(&mut out, replicas.len());
    for replica in &replicas {
        out.put_u64_le(replica.get());
    }
    out.into()
}

pub(crate) fn decode_membership(mut bytes: Bytes) -> io::Result<Membership> {
    let membership =
        take_membership(&mut bytes).map_err(|_| malformed("malformed membership: truncated"))??;
    if bytes.has_remaining() {
        Err(malformed("malformed membership: trailing bytes"))
    } else {
        Ok(membership)
    }
}

type Truncated = bytes::TryGetError;

fn take_membership(bytes: &mut Bytes) -> Result<io::Result<Membership>, Truncated> {
    if bytes.try_get_u8()? != MEMBERSHIP_VERSION {
        return Ok(Err(malformed("unsupported membership version")));
    }
    let mut configs: Vec<BTreeSet<ReplicaId>> = Vec::new();
    for _ in 0..bytes.try_get_u32_le()? {
        let mut config = BTreeSet::new();
        for _ in 0..bytes.try_get_u32_le()? {
            config.insert(bytes.try_get_u64_le()?.into());
        }
        configs.push(config);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..bytes.try_get_u32_le()? {
        nodes.insert(bytes.try_get_u64_le()?.into(), EmptyNode::new());
    }
    // The membership of a machine that has not applied anything is empty.
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Ok(Membership::default()));
    }
    let membership = Membership::new(configs, nodes);
    Ok(membership.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string())))
}

/// Encodes what is stored beside a snapshot's chunks: a version, the last log id, and the membership with its log id.
pub(crate) fn encode_snapshot_meta(meta: &SnapshotMeta) -> Bytes {
    let mut out = vec![META_VERSION];
    put_log_id(&mut out, meta.last_log_id.as_ref());
    put_log_id(&mut out, meta.last_membership.log_id().as_ref());
    out.extend_from_slice(&encode_membership(meta.last_membership.membership()));
    out.into()
}

pub(crate) fn decode_snapshot_meta(mut bytes: Bytes) -> io::Result<SnapshotMeta> {
    let truncated = |_| malformed("malformed snapshot metadata: truncated");
    if bytes.try_get_u8().map_err(truncated)? != META_VERSION {
        return Err(malformed("unsupported snapshot metadata version"));
    }
    let last_log_id = take_log_id(&mut bytes).map_err(truncated)?;
    let membership_log_id = take_log_id(&mut bytes).map_err(truncated)?;
    let membership = decode_membership(bytes)?;
    Ok(SnapshotMeta { last_log_id, last_membership: StoredMembership::new(membership_log_id, membership) })
}

fn put_log_id(out: &mut Vec<u8>, id: Option<&LogId>) {
    out.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        out.put_u64_le(id.leader_id.term);
        out.put_u64_le(id.leader_id.node_id.get());
        out.put_u64_le(id.index);
    }
}

fn take_log_id(bytes: &mut Bytes) -> Result<Option<LogId>, Truncated> {
    if bytes.try_get_u8()? == 0 {
        return Ok(None);
    }
    let leader_id = LeaderId { term: bytes.try_get_u64_le()?, node_id: bytes.try_get_u64_le()?.into() };
    Ok(Some(LogId { leader_id, index: bytes.try_get_u64_le()? }))
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("memberships are small"));
}

pub(crate) fn malformed(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 3, node_id: 2.into() }, index }
    }

    fn membership() -> Membership {
        let [a, b, c, d] = [1, 2, 3, 4 << 20 | 1].map(ReplicaId::from);
        let nodes: BTreeMap<ReplicaId, EmptyNode> = [a, b, c, d].map(|id| (id, EmptyNode::new())).into();
        Membership::new(vec![[a, b, c].into(), [b, c, d].into()], nodes).expect("voters are nodes")
    }

    #[test]
    fn entries_round_trip_and_payloads_are_shared() {
        let body = Bytes::from(vec![7; 100]);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Payload(body.clone())),
            EntryPayload::Normal(Payload(Bytes::new())),
            EntryPayload::Membership(membership()),
        ];
        for payload in payloads {
            let entry = Entry { log_id: log_id(9), payload };
            let in_memory = EncodedPayload::from(Codec::encode(&entry));
            let on_disk = EncodedPayload::from(in_memory.clone().into_bytes());
            for encoded in [in_memory, on_disk] {
                assert_eq!(Codec::decode(log_id(9), encoded).unwrap(), entry);
            }
        }
        let entry = Entry { log_id: log_id(1), payload: EntryPayload::Normal(Payload(body.clone())) };
        let decoded = Codec::decode(log_id(1), Codec::encode(&entry).into()).unwrap();
        let EntryPayload::Normal(payload) = decoded.payload else { panic!("a normal entry") };
        assert_eq!(payload.0.as_ptr(), body.as_ptr(), "not copied");
    }

    #[test]
    fn unknown_and_damaged_entries_are_refused() {
        for bytes in [&[][..], &[0], &[9, 1], &[TAG_BLANK, 1], &[TAG_MEMBERSHIP], &[TAG_MEMBERSHIP, 2, 0]] {
            let encoded = EncodedPayload::from(Bytes::copy_from_slice(bytes));
            assert!(Codec::decode(log_id(1), encoded).is_err(), "{bytes:?}");
        }
        let whole = encode_membership(&membership());
        for length in 0..whole.len() {
            assert!(decode_membership(whole.slice(..length)).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn snapshot_metadata_round_trips() {
        let stored = StoredMembership::new(Some(log_id(4)), membership());
        for meta in
            [SnapshotMeta::default(), SnapshotMeta { last_log_id: Some(log_id(9)), last_membership: stored }]
        {
            assert_eq!(decode_snapshot_meta(encode_snapshot_meta(&meta)).unwrap(), meta);
        }
    }
}

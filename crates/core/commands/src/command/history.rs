//! Commands about stored bytes: those that no replica can read any more, and those that nobody may.

use rivermark_types::{BlobId, BlobRef, EntryId, GroupName, SessionId, StreamKey};

use super::MessageId;
use crate::codec::{DecodeError, Reader, WireValue, wire_struct};

/// Removes the entries in this range that the log has recorded as damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XDelDamaged {
    pub key: StreamKey,
    pub start: EntryId,
    pub end: EntryId,
}

/// Gives up lost entries for an earlier log entry that no replica can apply without them. See decision 0037.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amend {
    /// The index of the earlier log entry. The entries are removed just before it.
    pub index: u64,
    /// The blob that it waits for. Only the first amendment for an index and a blob counts.
    pub blob: BlobRef,
    pub ranges: Vec<AmendedRange>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmendedRange {
    pub key: StreamKey,
    /// Whether the stream is still on its way from another shard.
    pub is_arriving: bool,
    pub first: EntryId,
    pub last: EntryId,
    pub entries: u64,
    /// How many entries each group had got before the amended log entry; `u64::MAX` if it had passed the range.
    pub delivered: Vec<(GroupName, u64)>,
}

/// Drops what a shard may still hold of the values of removed entries. It names what a replica has found, and skips what is gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erase {
    /// Blocks whose deleted entries still have their values, each by one of its live entries.
    pub blocks: Vec<(StreamKey, EntryId)>,
    /// Sessions that remember entries, each with the sequence below which it forgets its outcomes.
    pub sessions: Vec<(SessionId, u64)>,
    pub receipts: Vec<MessageId>,
}

impl WireValue for BlobRef {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.id.get(), self.fingerprint).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        WireValue::decode(reader).map(|(id, fingerprint)| Self { id: BlobId::new(id), fingerprint })
    }
}

wire_struct! {
    XDelDamaged { key, start, end }
    Amend { index, blob, ranges }
    AmendedRange { key, is_arriving, first, last, entries, delivered }
    Erase { blocks, sessions, receipts }
}

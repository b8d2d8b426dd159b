//! XREADGROUP, and the limits on how much a read may return.

use rivermark_types::{ConsumerName, EntryId, GroupName, StreamKey};

use crate::codec::{
    DecodeError, EXTENDED, Reader, WireValue as Wire, decode_connection, encode_connection, take_mark,
    wire_enum, wire_struct,
};

/// Which entries XREADGROUP reads from one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupReadFrom {
    /// `>`: entries never delivered to the group.
    New,
    /// The consumer's own pending entries after this id.
    Pending(EntryId),
}

/// Whether delivered entries are recorded as pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// Deliveries stay pending until XACK.
    Explicit,
    /// NOACK: deliveries are not recorded.
    Implicit,
}

/// MAXCOUNT and MAXSIZE, which limit the whole reply. Streams are served in the order given until a limit is
/// reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadBudget {
    /// MAXCOUNT.
    pub entries: Option<u64>,
    /// MAXSIZE, in bytes of the reply.
    pub bytes: Option<u64>,
    pub first: FirstEntry,
}

/// What to do if the very first entry exceeds MAXSIZE. In a batch of reads: if the first reply exceeds the batch's size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstEntry {
    /// The entry is returned; otherwise a reader would never get past it.
    #[default]
    Always,
    /// The entry is held back like any other entry, because the reply already has entries from another shard.
    IfItFits,
}

impl ReadBudget {
    pub const UNLIMITED: Self = Self { entries: None, bytes: None, first: FirstEntry::Always };
}

/// Arguments of XREADGROUP, for the streams of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XReadGroup {
    /// Applies to every stream.
    pub group: GroupName,
    /// Created when it is first named.
    pub consumer: ConsumerName,
    /// COUNT, which applies to each stream; `None` means no limit.
    pub count: Option<u64>,
    pub budget: ReadBudget,
    /// CLAIM: before new entries, also read pending entries of the whole group that have been idle for at
    /// least this long.
    pub claim_min_idle_ms: Option<u64>,
    pub acknowledgement: Acknowledgement,
    /// In the order given.
    pub streams: Vec<(StreamKey, GroupReadFrom)>,
    /// The number of the client's connection, for CLOSEWAIT. The router sets it from `versions::QUEUES` on.
    pub connection: Option<u64>,
}

wire_enum! {
    GroupReadFrom { 0 => New, 1 => Pending(id) }
    Acknowledgement { 0 => Explicit, 1 => Implicit }
    FirstEntry { 0 => Always, 1 => IfItFits }
}

wire_struct! {
    ReadBudget { entries, bytes, first }
}

/// Written as in the first release if there is neither CLAIM nor a budget. Otherwise a mark, which is not a
/// tag of an optional count, and these two come before the count. A connection comes before the acknowledgement.
impl Wire for XReadGroup {
    fn encode(&self, out: &mut Vec<u8>) {
        self.group.encode(out);
        self.consumer.encode(out);
        if (self.budget, self.claim_min_idle_ms) != (ReadBudget::UNLIMITED, None) {
            out.push(EXTENDED);
            self.budget.encode(out);
            self.claim_min_idle_ms.encode(out);
        }
        self.count.encode(out);
        encode_connection(self.connection, out);
        self.acknowledgement.encode(out);
        self.streams.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let group = Wire::decode(reader)?;
        let consumer = Wire::decode(reader)?;
        let (budget, claim_min_idle_ms) = match take_mark(reader)? {
            true => (Wire::decode(reader)?, Wire::decode(reader)?),
            false => (ReadBudget::UNLIMITED, None),
        };
        Ok(Self {
            group,
            consumer,
            count: Wire::decode(reader)?,
            connection: decode_connection(reader)?,
            budget,
            claim_min_idle_ms,
            acknowledgement: Wire::decode(reader)?,
            streams: Wire::decode(reader)?,
        })
    }
}

//! Commands that change which consumer has an entry pending: XCLAIM, XAUTOCLAIM, XNACK.

use rivermark_types::EntryId;

use super::{ConsumerRef, GroupRef};
use crate::codec::{
    DecodeError, Reader, WireValue as Wire, decode_connection, encode_connection, wire_enum, wire_struct,
};

/// The delivery time that a claim records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryTime {
    /// Neither IDLE nor TIME was given: the batch's stamp.
    Now,
    /// IDLE: this many milliseconds before the stamp.
    IdleMs(i64),
    /// TIME: at this Unix millisecond.
    AtUnixMs(i64),
}

/// What a claim returns, and whether it counts as a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimReply {
    /// The entries. The delivery count goes up.
    Entries,
    /// JUSTID: only the ids. The delivery count stays the same.
    Ids,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XClaim {
    /// The claiming consumer.
    pub target: ConsumerRef,
    /// The least idle time of an entry. A negative value is parsed as zero.
    pub min_idle_ms: u64,
    /// In the order given.
    pub ids: Vec<EntryId>,
    pub delivery_time: DeliveryTime,
    pub retry_count: Option<u64>,
    pub force: Force,
    pub reply: ClaimReply,
    /// LASTID: moves the group's cursor forward to this id, never back.
    pub last_id: Option<EntryId>,
    /// See [`super::XReadGroup::connection`].
    pub connection: Option<u64>,
}

/// FORCE of XCLAIM and XNACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// Entries that are not pending are skipped.
    No,
    /// Entries that are not pending become pending.
    Yes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAutoClaim {
    /// The claiming consumer.
    pub target: ConsumerRef,
    /// The least idle time of an entry. A negative value is parsed as zero.
    pub min_idle_ms: u64,
    /// The first id to look at, inclusive.
    pub start: EntryId,
    /// COUNT, at least 1; 100 if not given.
    pub count: u64,
    pub reply: ClaimReply,
    /// See [`super::XReadGroup::connection`].
    pub connection: Option<u64>,
}

/// How XNACK affects the delivery count of an entry that it releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackMode {
    /// SILENT: the delivery is not counted.
    Silent,
    /// FAIL: the delivery is counted.
    Fail,
    /// FATAL: no delivery can succeed, so the count is set to its maximum.
    Fatal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XNack {
    pub target: GroupRef,
    pub mode: NackMode,
    /// In the order given, including repeats.
    pub ids: Vec<EntryId>,
    /// RETRYCOUNT: sets the delivery count, whatever the mode.
    pub retry_count: Option<u64>,
    pub force: Force,
}

wire_enum! {
    DeliveryTime { 0 => Now, 1 => IdleMs(ms), 2 => AtUnixMs(ms) }
    ClaimReply { 0 => Entries, 1 => Ids }
    NackMode { 0 => Silent, 1 => Fail, 2 => Fatal }
    Force { 0 => No, 1 => Yes }
}

wire_struct! { XNack { target, mode, ids, retry_count, force } }

/// A connection comes before the reply, behind a mark that is not one of its tags.
impl Wire for XClaim {
    fn encode(&self, out: &mut Vec<u8>) {
        self.target.encode(out);
        self.min_idle_ms.encode(out);
        self.ids.encode(out);
        self.delivery_time.encode(out);
        self.retry_count.encode(out);
        self.force.encode(out);
        encode_connection(self.connection, out);
        self.reply.encode(out);
        self.last_id.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            target: Wire::decode(reader)?,
            min_idle_ms: Wire::decode(reader)?,
            ids: Wire::decode(reader)?,
            delivery_time: Wire::decode(reader)?,
            retry_count: Wire::decode(reader)?,
            force: Wire::decode(reader)?,
            connection: decode_connection(reader)?,
            reply: Wire::decode(reader)?,
            last_id: Wire::decode(reader)?,
        })
    }
}

/// The connection is written as in [`XClaim`].
impl Wire for XAutoClaim {
    fn encode(&self, out: &mut Vec<u8>) {
        self.target.encode(out);
        self.min_idle_ms.encode(out);
        self.start.encode(out);
        self.count.encode(out);
        encode_connection(self.connection, out);
        self.reply.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            target: Wire::decode(reader)?,
            min_idle_ms: Wire::decode(reader)?,
            start: Wire::decode(reader)?,
            count: Wire::decode(reader)?,
            connection: decode_connection(reader)?,
            reply: Wire::decode(reader)?,
        })
    }
}

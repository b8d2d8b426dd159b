//! Commands that change which consumer has an entry pending: XCLAIM, XAUTOCLAIM, XNACK.

use bytes::Bytes;
use rivermark_types::EntryId;

use super::{ConsumerRef, GroupRef};
use crate::codec::{wire_enum, wire_struct};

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
    pub details: NackDetails,
}

/// What a policy uses of an XNACK.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NackDetails {
    /// See [`super::XReadGroup::connection`]. The router sets it from `versions::ACCOUNTS` on.
    pub connection: Option<u64>,
    /// DELAY, which replaces BACKOFF.
    pub delay_ms: Option<u64>,
    pub reason: Option<Bytes>,
}

impl NackDetails {
    pub fn needs_policy(&self) -> bool {
        self.delay_ms.is_some() || self.reason.is_some()
    }
}

wire_enum! {
    DeliveryTime { 0 => Now, 1 => IdleMs(ms), 2 => AtUnixMs(ms) }
    ClaimReply { 0 => Entries, 1 => Ids }
    NackMode { 0 => Silent, 1 => Fail, 2 => Fatal }
    Force { 0 => No, 1 => Yes }
}

// A connection comes before the reply, because its mark is not one of the reply's tags.
wire_struct! {
    XClaim { target, min_idle_ms, ids, delivery_time, retry_count, force, connection: marked, reply, last_id }
    XAutoClaim { target, min_idle_ms, start, count, connection: marked, reply }
    XNack { target, mode, ids, retry_count, details: extended, force }
    NackDetails { connection, delay_ms, reason }
}

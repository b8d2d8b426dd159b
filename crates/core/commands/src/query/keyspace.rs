//! Queries about keys as such: TTL, KEYS, SCAN, OBJECT, and the slots of CLUSTER.

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, KeyPosition, Slot, StreamKey};

use crate::codec::{wire_enum, wire_struct};
use crate::outcome::KeyType;

/// How a key's deadline is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadlineForm {
    /// TTL: seconds left, rounded as Redis does.
    SecondsLeft,
    /// PTTL.
    MillisLeft,
    /// EXPIRETIME.
    UnixSeconds,
    /// PEXPIRETIME.
    UnixMillis,
}

/// Arguments of TTL and its relatives. The outcome is -2 if the key is missing and -1 if it has no deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    pub key: StreamKey,
    pub form: DeadlineForm,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    pub database: DatabaseIndex,
    /// A glob pattern, as in Redis.
    pub pattern: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub database: DatabaseIndex,
    /// Where to continue, inclusive.
    pub from: KeyPosition,
    /// About how many keys to look at; at least 1.
    pub count: u64,
    /// TYPE. It needs [`VALUES`](rivermark_types::versions::VALUES).
    pub key_type: Option<KeyType>,
    pub pattern: Option<Bytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysInSlot {
    pub slot: Slot,
    /// The most keys to return.
    pub count: u64,
}

/// A property of a key that OBJECT or MEMORY USAGE reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// OBJECT REFCOUNT.
    ReferenceCount,
    /// OBJECT IDLETIME, which is not tracked.
    IdleTime,
    /// OBJECT FREQ, which is not tracked.
    AccessFrequency,
    /// MEMORY USAGE: about how many bytes the key takes.
    MemoryBytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyProperty {
    pub key: StreamKey,
    pub property: Property,
}

wire_enum! {
    Property { 0 => ReferenceCount, 1 => IdleTime, 2 => AccessFrequency, 3 => MemoryBytes }
    DeadlineForm { 0 => SecondsLeft, 1 => MillisLeft, 2 => UnixSeconds, 3 => UnixMillis }
}

wire_struct! {
    KeyProperty { key, property }
    TimeToLive { key, form }
    Keys { database, pattern }
    Scan { database, from, count, key_type: extended, pattern }
    KeysInSlot { slot, count }
}

//! Queries: reads, which change nothing. The leader serves them behind a read barrier, or they run as steps
//! of a transaction.
//!
//! A new query is a variant of [`Query`], and the compiler then asks for its tag, its keys and the shards it goes
//! to, all in this file. Its arguments are in a file of `query/`.

mod inspecting;
mod keyspace;
mod reading;

use rivermark_types::{DatabaseIndex, GroupName, ShardId, Slot, StreamKey};

use crate::codec::wire_enum;
use crate::command::{FirstEntry, MemoryCheck, MessageId};
use crate::request_keys::{Keys as KeysOf, RequestKeys};

pub use inspecting::{PendingRange, PendingSummary, XInfoConsumers, XInfoStreamFull};
pub use keyspace::{DeadlineForm, KeyProperty, Keys, KeysInSlot, Property, Scan, TimeToLive};
pub use reading::{Direction, GroupsExist, ReadFrom, XRange, XRangeByScore, XRead};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    XLen(StreamKey),
    /// XRANGE or XREVRANGE.
    XRange(XRange),
    XRangeByScore(XRangeByScore),
    /// XRANGE or XREVRANGE with DELAYED.
    XRangeDelayed(XRange),
    /// One attempt of an XREAD; the host decides whether to wait.
    XRead(XRead),
    /// `XPENDING key group`.
    XPendingSummary(PendingSummary),
    /// `XPENDING key group start end count`.
    XPendingRange(PendingRange),
    XInfoStream(StreamKey),
    XInfoStreamFull(XInfoStreamFull),
    XInfoGroups(StreamKey),
    XInfoConsumers(XInfoConsumers),
    XInfoPolicy(StreamKey, Option<GroupName>),
    /// Whether every stream has the group. An XREADGROUP over several shards checks this before it reads
    /// anywhere. The outcome is `Done`, or the rejection that XREADGROUP would give.
    GroupsExist(GroupsExist),
    /// EXISTS: how many of the keys exist, with repeats counted.
    Exists(Vec<StreamKey>),
    /// TYPE.
    KeyType(StreamKey),
    /// TTL, PTTL, EXPIRETIME, PEXPIRETIME.
    TimeToLive(TimeToLive),
    /// KEYS, for this shard.
    Keys(Keys),
    /// SCAN: one page of this shard.
    Scan(Scan),
    /// DBSIZE, for this shard; `None` means all databases.
    KeyCount(Option<DatabaseIndex>),
    /// INFO keyspace: how many keys each database has, and how many of them expire.
    KeyspaceCounts,
    CountKeysInSlot(Slot),
    KeysInSlot(KeysInSlot),
    /// DUMP: the stream as bytes, or null if the key is missing.
    Dump(StreamKey),
    /// OBJECT REFCOUNT, IDLETIME, FREQ and MEMORY USAGE: a number, or null if the key is missing.
    KeyProperty(KeyProperty),
    /// WATCH: for each key a number that changes whenever the key does; 0 while the key does not exist.
    KeyVersions(Vec<StreamKey>),
    /// The outcome of a stream that this shard posted: `Nil` while it is pending in the outbox, then `Done` or a
    /// rejection.
    Receipt(MessageId),
    /// Ends a read batch: the leader may stop answering the queries before it once their responses are large. In that
    /// case the last outcome is the estimated size of the next query. The argument says whether the first query is
    /// answered regardless of its size.
    ReadBatch(FirstEntry),
    /// Whether the shard would accept a command for these keys now: `Done`, or the rejection.
    Admission {
        shard: ShardId,
        keys: Vec<StreamKey>,
        memory: MemoryCheck,
    },
    /// For the receiver of a move: `Waiting` while it has a reservation, and `Done` after that.
    Reservation(MessageId),
    /// After all other queries: the progress of the shard's moves while it answered them.
    MoveWatermarks,
    /// `Done` if the shard has a slot map of this epoch or a later one, and no cross-shard work is left that involves a fenced
    /// shard. Otherwise `Waiting`.
    Drained {
        epoch: u64,
    },
    /// A marker: the slot epoch for which the queries of a request were planned. The host checks it.
    SlotEpoch(u64),
}

wire_enum! {
    Query {
        1 => XLen(key),
        2 => XRange(arguments),
        3 => XRead(arguments),
        4 => XPendingSummary(arguments),
        5 => XPendingRange(arguments),
        6 => XInfoStream(key),
        7 => XInfoStreamFull(arguments),
        8 => XInfoGroups(key),
        9 => XInfoConsumers(arguments),
        10 => GroupsExist(arguments),
        11 => XRangeByScore(arguments),
        12 => XRangeDelayed(arguments),
        13 => XInfoPolicy(key, group),
        32 => Exists(keys),
        33 => KeyType(key),
        34 => TimeToLive(arguments),
        35 => Keys(arguments),
        36 => Scan(arguments),
        37 => KeyCount(database),
        38 => KeyspaceCounts,
        39 => CountKeysInSlot(slot),
        40 => KeysInSlot(arguments),
        41 => KeyVersions(keys),
        42 => Dump(key),
        43 => KeyProperty(arguments),
        64 => Receipt(message_id),
        65 => ReadBatch(first),
        66 => Admission { shard, keys, memory },
        67 => Reservation(message_id),
        68 => MoveWatermarks,
        69 => Drained { epoch },
        70 => SlotEpoch(epoch),
    }
}

/// The shards that must answer a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuerySpread {
    /// The shard that owns the query's only key.
    OneKey(Query),
    /// The shard that owns this slot.
    Slot(Slot, Query),
    /// The shard that the query names.
    Shard(ShardId, Query),
    /// Each shard, for the streams that it owns.
    Read(XRead),
    /// Each shard, for the streams that it owns.
    GroupsExist(GroupsExist),
    /// Each shard, for the keys that it owns.
    Exists(Vec<StreamKey>),
    /// Each shard, for the keys that it owns.
    KeyVersions(Vec<StreamKey>),
    /// Every shard.
    Everywhere(Query, Total),
}

/// How the outcomes of all shards are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Total {
    Sum,
    /// The keys of all shards, concatenated.
    Keys,
    /// The sum for each database.
    Counts,
}

impl Query {
    pub fn keys(&self) -> RequestKeys<'_> {
        RequestKeys::new(match self {
            Self::XLen(key) | Self::XInfoStream(key) | Self::XInfoGroups(key) | Self::KeyType(key) => {
                KeysOf::One(Some(key))
            }
            Self::XRange(query) | Self::XRangeDelayed(query) => KeysOf::One(Some(&query.key)),
            Self::XRangeByScore(query) => KeysOf::One(Some(&query.key)),
            Self::XRead(query) => KeysOf::Read(query.streams.iter()),
            Self::XPendingSummary(query) => KeysOf::One(Some(&query.key)),
            Self::XPendingRange(query) => KeysOf::One(Some(&query.key)),
            Self::Dump(key) | Self::XInfoPolicy(key, _) => KeysOf::One(Some(key)),
            Self::KeyProperty(query) => KeysOf::One(Some(&query.key)),
            Self::XInfoStreamFull(query) => KeysOf::One(Some(&query.key)),
            Self::XInfoConsumers(query) => KeysOf::One(Some(&query.key)),
            Self::GroupsExist(query) => KeysOf::List(query.keys.iter()),
            Self::Exists(keys) | Self::KeyVersions(keys) | Self::Admission { keys, .. } => {
                KeysOf::List(keys.iter())
            }
            Self::TimeToLive(query) => KeysOf::One(Some(&query.key)),
            Self::Keys(_)
            | Self::Scan(_)
            | Self::KeyCount(_)
            | Self::KeyspaceCounts
            | Self::CountKeysInSlot(_)
            | Self::Receipt(_)
            | Self::ReadBatch(_)
            | Self::Reservation(_)
            | Self::MoveWatermarks
            | Self::Drained { .. }
            | Self::SlotEpoch(_)
            | Self::KeysInSlot(_) => KeysOf::One(None),
        })
    }

    /// The keys that count as hits or misses. As in Redis, WATCH and MEMORY USAGE count none, and XREADGROUP counts its
    /// keys itself.
    pub fn keys_read(&self) -> RequestKeys<'_> {
        match self {
            Self::GroupsExist(_)
            | Self::KeyVersions(_)
            | Self::Admission { .. }
            | Self::KeyProperty(KeyProperty { property: Property::MemoryBytes, .. }) => {
                RequestKeys::new(KeysOf::One(None))
            }
            _ => self.keys(),
        }
    }

    pub fn spread(self) -> QuerySpread {
        match self {
            Self::XRead(read) => QuerySpread::Read(read),
            Self::GroupsExist(exist) => QuerySpread::GroupsExist(exist),
            Self::Exists(keys) => QuerySpread::Exists(keys),
            Self::KeyVersions(keys) => QuerySpread::KeyVersions(keys),
            Self::Keys(_) => QuerySpread::Everywhere(self, Total::Keys),
            Self::KeyCount(_)
            | Self::ReadBatch(_)
            | Self::MoveWatermarks
            | Self::Drained { .. }
            | Self::SlotEpoch(_) => QuerySpread::Everywhere(self, Total::Sum),
            Self::KeyspaceCounts => QuerySpread::Everywhere(self, Total::Counts),
            Self::Receipt(message_id) => QuerySpread::Shard(message_id.shard_pair.from, self),
            Self::Reservation(message_id) => QuerySpread::Shard(message_id.shard_pair.to, self),
            Self::Admission { shard, .. } => QuerySpread::Shard(shard, self),
            Self::Scan(Scan { from, .. }) => QuerySpread::Slot(from.slot(), self),
            Self::CountKeysInSlot(slot) | Self::KeysInSlot(KeysInSlot { slot, .. }) => {
                QuerySpread::Slot(slot, self)
            }
            Self::XLen(_)
            | Self::XRange(_)
            | Self::XRangeByScore(_)
            | Self::XRangeDelayed(_)
            | Self::XInfoPolicy(..)
            | Self::XPendingSummary(_)
            | Self::XPendingRange(_)
            | Self::XInfoStream(_)
            | Self::XInfoStreamFull(_)
            | Self::XInfoGroups(_)
            | Self::XInfoConsumers(_)
            | Self::KeyType(_)
            | Self::TimeToLive(_)
            | Self::Dump(_)
            | Self::KeyProperty(_) => QuerySpread::OneKey(self),
        }
    }
}

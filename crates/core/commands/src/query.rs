//! Queries: reads, which change nothing. The leader serves them behind a read barrier, or they run as steps
//! of a transaction.
//!
//! The arguments of a query are in a file of `query/`, and its properties in `query/properties.rs`.

mod inspecting;
mod keyspace;
mod properties;
mod reading;
mod value;

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, ShardId, Slot, Stamp, StreamKey};

use crate::codec::wire_enum;
use crate::command::{FirstEntry, MemoryCheck, MessageId, QueueTable};
use crate::value::{Combination, End};

pub use inspecting::{PendingRange, PendingSummary, XInfoConsumers, XInfoStreamFull};
pub use keyspace::{DeadlineForm, KeyProperty, Keys, KeysInSlot, Property, Scan, TimeToLive};
pub use properties::{QuerySpread, ReplySize, Total};
pub use reading::{Direction, GroupsExist, ReadFrom, XRange, XRangeByScore, XRead};
pub use value::{
    CombinationReply, FindItem, HashRead, ListRead, RandomMembers, ReadProperties, SetRead, SortedSetRead,
    StringRead, ValueQuery, ValueRead,
};

/// The version of a missing key is this plus the version that its shard has issued last. It is 0 while the shard does not remember
/// removed keys.
pub const MISSING_SINCE: u64 = 1 << 63;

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
    /// XINFO POLICY with ACCOUNT.
    XInfoAccount(StreamKey, GroupName),
    /// One page of rows, from an id on.
    XInfoExport(StreamKey, QueueTable, EntryId),
    XInfoIdentity(StreamKey),
    /// The number of entries from the first id to the second, inclusive.
    XInfoCount(StreamKey, EntryId, EntryId),
    /// Whether every stream has the group. An XREADGROUP over several shards checks this before it reads
    /// anywhere. The outcome is `Done`, or the rejection that XREADGROUP would give.
    GroupsExist(GroupsExist),
    /// Like [`Self::GroupsExist`], for an XREADGROUP with NOACK.
    GroupsAllowNoAck(GroupsExist),
    /// GET, HGET and all others that read one value.
    Value(Box<ValueQuery>),
    /// MGET.
    Strings(Vec<StreamKey>),
    /// SUNION, ZUNION and the like.
    Combine(Box<Combination>, CombinationReply),
    /// PFCOUNT.
    CountDistinct(Vec<StreamKey>),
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
    /// Like [`Self::KeyspaceCounts`], for the hashes that have fields with deadlines.
    ExpiringHashCounts,
    CountKeysInSlot(Slot),
    KeysInSlot(KeysInSlot),
    /// DUMP: the stream or the value as bytes, or null if the key is missing.
    Dump(StreamKey),
    /// OBJECT REFCOUNT, IDLETIME, FREQ and MEMORY USAGE: a number, or null if the key is missing.
    KeyProperty(KeyProperty),
    /// WATCH: for each key a number that changes whenever the key does; see [`MISSING_SINCE`].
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
    /// Like [`Self::Admission`], for a packed part of a transaction that adds entries, for which a stream may be too full.
    PartAdmission {
        shard: ShardId,
        keys: Vec<StreamKey>,
        part: Bytes,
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
    /// WAIT: how many followers have all committed writes. The host answers it, and waits for `wanted` of them.
    Followers {
        wanted: u64,
        timeout_ms: u64,
    },
    /// What another replica must have applied to answer reads itself, and the shard's time. The host answers it.
    ReadIndex,
    /// The keys that log entries after this index have changed.
    Changes {
        after: u64,
        /// The stamp of an earlier answer.
        seen: Option<Stamp>,
    },
    /// Some of the streams that an import has suspended.
    Importing,
    /// Has the leader decode a value, so that no write waits for that when the RESTORE of this payload follows.
    PrepareRestore(StreamKey, Bytes),
    /// A read-only script, which the leader's host runs. If its rejection [sends it to the log](crate::Rejection::needs_log), the router
    /// proposes it.
    Script(Box<crate::command::ScriptCall>),
    /// SCRIPT KILL. The host answers it, with a number that says whether a script has ended.
    KillScript,
    /// Only a leader answers it, with [`crate::Outcome::Bytes`].
    Point(Box<crate::point::PointQuery>),
    /// Whether the leader is working on a script, so that waiting for it is no reason to give up. The host answers it, with 1 or 0.
    IsBusy,
    /// Waits until the leader has sent the messages with these numbers, or without numbers all that it has applied. The host answers it,
    /// with the receivers of each.
    Published(Vec<u64>),
    /// For a join: the encoded end at which workers take the items of a list, if this replica can tell.
    ListEnd(StreamKey),
    /// For a join: the encoded hashes of some items of a list, from one end on. There are none after the last item.
    ListHashes {
        key: StreamKey,
        from: End,
        skipped: u64,
    },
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
        14 => XInfoAccount(key, group),
        // 15 is reserved.
        16 => GroupsAllowNoAck(arguments),
        20 => XInfoExport(key, table, start),
        21 => Value(query),
        22 => Strings(keys),
        23 => Combine(combination, reply),
        24 => XInfoIdentity(key),
        25 => XInfoCount(key, start, end),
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
        71 => PartAdmission { shard, keys, part },
        72 => Followers { wanted, timeout_ms },
        73 => ReadIndex,
        74 => Changes { after, seen },
        75 => Importing,
        76 => PrepareRestore(key, payload),
        77 => KillScript,
        80 => Point(query),
        78 => IsBusy,
        79 => Published(numbers),
        81 => ListEnd(key),
        82 => ListHashes { key, from, skipped },
        83 => CountDistinct(keys),
        84 => ExpiringHashCounts,
        85 => Script(call),
    }
}

//! What routers, leaders and machines must know about each query, besides its answer.

use rivermark_types::versions::{
    ACCOUNTS, BOUNDS, COUNTED_FOLLOWERS, FIRST, ORDERED_OUTBOX, OUTBOX, QUEUES, RESHARDING, SELECTION,
    VALUES, WHOLE_REFUSALS,
};
use rivermark_types::{KeyPosition, ShardId, Slot, StreamKey};

use self::QuerySpread::{Everywhere, OfSlot, Owner, Shard};
use super::{GroupsExist, Property, Query, XRead};
use crate::command::Fence::{self, Exempt, Planned};
use crate::command::MemoryCheck;
use crate::request_keys::Reach::{Database, InSlot, Matching, Named};
use crate::request_keys::RequestKeys::{Keyless, List};
use crate::request_keys::{Reach, RequestKeys, one};

use crate::table;

const COUNTED: bool = true;
const UNCOUNTED: bool = false;

/// The shards that must answer a query.
pub enum QuerySpread<'a> {
    /// The shard that owns the query's only key.
    Owner,
    OfSlot(Slot),
    Shard(ShardId),
    /// Each shard, for the streams that it owns.
    Read(&'a XRead),
    /// Each shard, for the streams that it owns. The function makes its query.
    GroupsExist(&'a GroupsExist, fn(GroupsExist) -> Query),
    /// Each shard, for the keys that it owns.
    Exists(&'a [StreamKey]),
    /// Each shard, for the keys that it owns.
    KeyVersions(&'a [StreamKey]),
    /// Each shard, for the keys that it owns.
    Strings(&'a [StreamKey]),
    Everywhere(Total),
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
    table! {
        columns {
            pub fn keys(&self) -> RequestKeys<'_>;
            pub fn reach(&self) -> Reach<'_>;
            pub fn spread(&self) -> QuerySpread<'_>;
            /// The first cluster version in which every node knows it. A query of a transaction enters the log.
            pub fn version(&self) -> u32;
            pub fn fence(&self) -> Fence;
            /// Whether its keys count as hits or misses. As in Redis, those of WATCH and MEMORY USAGE do not.
            pub fn counts_lookups(&self) -> bool;
        }
        match self {
            Self::XLen(key) => one(key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XRange(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XRangeByScore(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XRangeDelayed(it) => one(&it.key), Named, Owner, QUEUES, Planned, COUNTED;
            Self::XRead(it) => RequestKeys::Read(it.streams.iter()), Named, QuerySpread::Read(it), FIRST, Planned, COUNTED;
            Self::XPendingSummary(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XPendingRange(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XInfoStream(key) => one(key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XInfoStreamFull(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XInfoGroups(key) => one(key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XInfoConsumers(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::XInfoPolicy(key, _) => one(key), Named, Owner, QUEUES, Planned, COUNTED;
            Self::XInfoAccount(key, _) => one(key), Named, Owner, ACCOUNTS, Planned, COUNTED;
            Self::XInfoExport(key, ..) => one(key), Named, Owner, ACCOUNTS, Planned, COUNTED;
            Self::GroupsExist(it) =>
                List(it.keys.iter()), Named, QuerySpread::GroupsExist(it, Self::GroupsExist), FIRST, Planned, UNCOUNTED;
            Self::GroupsAllowNoAck(it) =>
                List(it.keys.iter()), Named, QuerySpread::GroupsExist(it, Self::GroupsAllowNoAck), SELECTION, Planned, UNCOUNTED;
            Self::TryTrim(it) => one(&it.key), Named, Owner, ACCOUNTS, Planned, UNCOUNTED;
            Self::Value(it) => one(&it.key), Named, Owner, VALUES, Planned, COUNTED;
            Self::Strings(keys) => List(keys.iter()), Named, QuerySpread::Strings(keys), VALUES, Planned, COUNTED;
            Self::Exists(keys) => List(keys.iter()), Named, QuerySpread::Exists(keys), FIRST, Planned, COUNTED;
            Self::KeyVersions(keys) => List(keys.iter()), Named, QuerySpread::KeyVersions(keys), FIRST, Planned, UNCOUNTED;
            Self::KeyType(key) => one(key), Named, Owner, FIRST, Planned, COUNTED;
            Self::TimeToLive(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED;
            Self::Dump(key) => one(key), Named, Owner, FIRST, Planned, COUNTED;
            Self::KeyProperty(it) => one(&it.key), Named, Owner, FIRST, Planned, it.property != Property::MemoryBytes;
            Self::Keys(it) =>
                Keyless, Matching(it.database, KeyPosition::START, Some(&it.pattern)), Everywhere(Total::Keys), FIRST,
                Planned, UNCOUNTED;
            Self::Scan(it) =>
                Keyless, Matching(it.database, it.from, it.pattern.as_deref()), OfSlot(it.from.slot()), FIRST,
                Planned, UNCOUNTED;
            Self::KeyCount(database) => Keyless, Database(*database), Everywhere(Total::Sum), FIRST, Planned, UNCOUNTED;
            // It waits for no move, because monitoring must keep working.
            Self::KeyspaceCounts => Keyless, Named, Everywhere(Total::Counts), FIRST, Planned, UNCOUNTED;
            Self::CountKeysInSlot(slot) => Keyless, InSlot(*slot), OfSlot(*slot), FIRST, Planned, UNCOUNTED;
            Self::KeysInSlot(it) => Keyless, InSlot(it.slot), OfSlot(it.slot), FIRST, Planned, UNCOUNTED;
            Self::Receipt(id) => Keyless, Named, Shard(id.shard_pair.from), OUTBOX, Exempt, UNCOUNTED;
            Self::Reservation(id) => Keyless, Named, Shard(id.shard_pair.to), ORDERED_OUTBOX, Exempt, UNCOUNTED;
            Self::Admission { shard, keys, .. } =>
                List(keys.iter()), Named, Shard(*shard), ORDERED_OUTBOX, Fence::CrossShard(Vec::new()), UNCOUNTED;
            Self::PartAdmission { shard, keys, .. } =>
                List(keys.iter()), Named, Shard(*shard), WHOLE_REFUSALS, Fence::CrossShard(Vec::new()), UNCOUNTED;
            Self::ReadBatch(_) => Keyless, Named, Everywhere(Total::Sum), BOUNDS, Planned, UNCOUNTED;
            Self::MoveWatermarks => Keyless, Named, Everywhere(Total::Sum), ORDERED_OUTBOX, Planned, UNCOUNTED;
            Self::Drained { .. } => Keyless, Named, Everywhere(Total::Sum), RESHARDING, Exempt, UNCOUNTED;
            Self::Followers { .. } => Keyless, Named, Everywhere(Total::Sum), COUNTED_FOLLOWERS, Exempt, UNCOUNTED;
            Self::SlotEpoch(_) => Keyless, Named, Everywhere(Total::Sum), RESHARDING, Planned, UNCOUNTED;
        }
    }

    /// Whether it asks for the admission of something that a shard without memory or disk space refuses.
    pub fn needs_memory(&self) -> bool {
        matches!(self, Self::Admission { memory: MemoryCheck::Enforce, .. } | Self::PartAdmission { .. })
    }

    /// Whether it is refused if one of its keys holds a value.
    pub fn needs_streams(&self) -> bool {
        !matches!(
            self,
            Self::Value(_)
                | Self::Strings(_)
                | Self::Exists(_)
                | Self::KeyVersions(_)
                | Self::KeyType(_)
                | Self::TimeToLive(_)
                | Self::Dump(_)
                | Self::KeyProperty(_)
                | Self::Admission { .. }
                | Self::PartAdmission { .. }
        )
    }
}

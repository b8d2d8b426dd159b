//! What routers, leaders and machines must know about each query, besides its answer.

use rivermark_types::versions::{
    ACCOUNTS, BOUNDS, COUNTED_FOLLOWERS, FIELD_DEADLINES, FIRST, JOINED_COLLECTIONS, LOGGED_MESSAGES,
    LONG_SCRIPTS, ORDERED_OUTBOX, OUTBOX, POINTS, PREPARED_RESTORE, QUEUES, READ_INDEX, READ_SCRIPTS,
    REDIS_8_VALUES, RESHARDING, SELECTION, STANDBY, VALUES, WHOLE_REFUSALS,
};
use rivermark_types::{EntryId, KeyPosition, ShardId, Slot, StreamKey};

use self::QuerySpread::{Everywhere, OfSlot, Owner, Shard};
use self::ReplySize::{Bounded, Fixed, Unknown, Variable};
use super::{Direction, GroupsExist, Property, Query, ReadFrom, XRange, XRead};
use crate::command::Fence::{self, Exempt, Planned};
use crate::command::MemoryCheck;
use crate::request_keys::Reach::{Database, InSlot, Matching, Named};
use crate::request_keys::RequestKeys::{Keyless, List};
use crate::request_keys::{Reach, RequestKeys, one};
use crate::table;

const COUNTED: bool = true;
const UNCOUNTED: bool = false;
/// The most entries or values that a [`ReplySize::Bounded`] query may ask for.
const BOUNDED_ITEMS_MAX: u64 = 100;

/// The shards that must answer a query.
pub enum QuerySpread<'a> {
    /// One shard, which must own all its keys.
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

/// What the query alone says about the size of its reply. Only a small read may enter the log with the writes of its pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplySize {
    /// A number or a word.
    Fixed,
    /// A few values, or a stream's newest entries.
    Bounded,
    /// Only a replica can tell how large the reply is, and whether it needs the disk.
    Variable,
    /// The work may be far larger than the reply, or only the leader can answer.
    Unknown,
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
            pub fn reply_size(&self) -> ReplySize;
        }
        match self {
            Self::XLen(key) => one(key), Named, Owner, FIRST, Planned, COUNTED, Fixed;
            Self::XRange(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, size_of_range(it);
            Self::XRangeByScore(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Unknown;
            Self::XRangeDelayed(it) => one(&it.key), Named, Owner, QUEUES, Planned, COUNTED, Unknown;
            Self::XRead(it) => RequestKeys::Read(it.streams.iter()), Named, QuerySpread::Read(it), FIRST, Planned, COUNTED, size_of_read(it);
            Self::XPendingSummary(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Bounded;
            Self::XPendingRange(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Variable;
            Self::XInfoStream(key) => one(key), Named, Owner, FIRST, Planned, COUNTED, Variable;
            Self::XInfoStreamFull(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Unknown;
            Self::XInfoGroups(key) => one(key), Named, Owner, FIRST, Planned, COUNTED, Bounded;
            Self::XInfoConsumers(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Variable;
            Self::XInfoPolicy(key, _) => one(key), Named, Owner, QUEUES, Planned, COUNTED, Unknown;
            Self::XInfoAccount(key, _) => one(key), Named, Owner, ACCOUNTS, Planned, COUNTED, Unknown;
            Self::XInfoExport(key, ..) => one(key), Named, Owner, ACCOUNTS, Planned, COUNTED, Unknown;
            Self::XInfoIdentity(key) => one(key), Named, Owner, STANDBY, Planned, COUNTED, Fixed;
            Self::XInfoCount(key, ..) => one(key), Named, Owner, STANDBY, Planned, COUNTED, Variable;
            Self::GroupsExist(it) =>
                List(it.keys.iter()), Named, QuerySpread::GroupsExist(it, Self::GroupsExist), FIRST, Planned, UNCOUNTED, Unknown;
            Self::GroupsAllowNoAck(it) =>
                List(it.keys.iter()), Named, QuerySpread::GroupsExist(it, Self::GroupsAllowNoAck), SELECTION, Planned, UNCOUNTED, Unknown;
            Self::Value(it) => one(&it.key), Named, Owner, it.read.properties().version, Planned, COUNTED,
                it.read.properties().reply_size;
            Self::Combine(it, reply) => List(it.keys.iter()), Named, Owner, reply.version(it), Planned, COUNTED, Unknown;
            Self::CountDistinct(keys) => List(keys.iter()), Named, Owner, REDIS_8_VALUES, Planned, COUNTED, Unknown;
            Self::Strings(keys) => List(keys.iter()), Named, QuerySpread::Strings(keys), VALUES, Planned, COUNTED, size_of_many(keys.len());
            Self::Exists(keys) => List(keys.iter()), Named, QuerySpread::Exists(keys), FIRST, Planned, COUNTED, Fixed;
            Self::KeyVersions(keys) => List(keys.iter()), Named, QuerySpread::KeyVersions(keys), FIRST, Planned, UNCOUNTED, Unknown;
            Self::KeyType(key) => one(key), Named, Owner, FIRST, Planned, COUNTED, Fixed;
            Self::TimeToLive(it) => one(&it.key), Named, Owner, FIRST, Planned, COUNTED, Fixed;
            Self::Dump(key) => one(key), Named, Owner, FIRST, Planned, COUNTED, Unknown;
            Self::KeyProperty(it) => one(&it.key), Named, Owner, FIRST, Planned, it.property != Property::MemoryBytes, Unknown;
            Self::Keys(it) =>
                Keyless, Matching(it.database, KeyPosition::START, Some(&it.pattern)), Everywhere(Total::Keys), FIRST,
                Planned, UNCOUNTED, Unknown;
            Self::Scan(it) =>
                Keyless, Matching(it.database, it.from, it.pattern.as_deref()), OfSlot(it.from.slot()), FIRST,
                Planned, UNCOUNTED, Unknown;
            Self::KeyCount(database) => Keyless, Database(*database), Everywhere(Total::Sum), FIRST, Planned, UNCOUNTED, Unknown;
            // This query waits for no move, because monitoring must keep working.
            Self::KeyspaceCounts => Keyless, Named, Everywhere(Total::Counts), FIRST, Planned, UNCOUNTED, Unknown;
            Self::ExpiringHashCounts => Keyless, Named, Everywhere(Total::Counts), FIELD_DEADLINES, Planned, UNCOUNTED, Unknown;
            Self::CountKeysInSlot(slot) => Keyless, InSlot(*slot), OfSlot(*slot), FIRST, Planned, UNCOUNTED, Unknown;
            Self::KeysInSlot(it) => Keyless, InSlot(it.slot), OfSlot(it.slot), FIRST, Planned, UNCOUNTED, Unknown;
            Self::Receipt(id) => Keyless, Named, Shard(id.shard_pair.from), OUTBOX, Exempt, UNCOUNTED, Unknown;
            Self::Reservation(id) => Keyless, Named, Shard(id.shard_pair.to), ORDERED_OUTBOX, Exempt, UNCOUNTED, Unknown;
            Self::Admission { shard, keys, .. } =>
                List(keys.iter()), Named, Shard(*shard), ORDERED_OUTBOX, Fence::CrossShard(Vec::new()), UNCOUNTED, Unknown;
            Self::PartAdmission { shard, keys, .. } =>
                List(keys.iter()), Named, Shard(*shard), WHOLE_REFUSALS, Fence::CrossShard(Vec::new()), UNCOUNTED, Unknown;
            Self::ReadBatch(_) => Keyless, Named, Everywhere(Total::Sum), BOUNDS, Planned, UNCOUNTED, Unknown;
            Self::MoveWatermarks => Keyless, Named, Everywhere(Total::Sum), ORDERED_OUTBOX, Planned, UNCOUNTED, Unknown;
            Self::Drained { .. } => Keyless, Named, Everywhere(Total::Sum), RESHARDING, Exempt, UNCOUNTED, Unknown;
            Self::Followers { .. } => Keyless, Named, Everywhere(Total::Sum), COUNTED_FOLLOWERS, Exempt, UNCOUNTED, Unknown;
            Self::ReadIndex => Keyless, Named, Everywhere(Total::Sum), READ_INDEX, Exempt, UNCOUNTED, Unknown;
            // It waits for a key that has left another shard, or a follower would find that key nowhere.
            Self::Changes { .. } => Keyless, Database(None), Everywhere(Total::Sum), STANDBY, Planned, UNCOUNTED, Unknown;
            // It waits too, or a promotion would not resume a stream that the follower is renaming.
            Self::Importing => Keyless, Database(None), Everywhere(Total::Keys), STANDBY, Planned, UNCOUNTED, Unknown;
            Self::PrepareRestore(key, _) => one(key), Named, Owner, PREPARED_RESTORE, Planned, UNCOUNTED, Unknown;
            Self::ListEnd(key) | Self::ListHashes { key, .. } => one(key), Named, Owner, JOINED_COLLECTIONS, Planned, UNCOUNTED, Unknown;
            Self::Point(_) => Keyless, Named, Everywhere(Total::Sum), POINTS, Exempt, UNCOUNTED, Unknown;
            Self::Script(it) => it.routing_keys(), Named, Owner, READ_SCRIPTS, Planned, UNCOUNTED, Unknown;
            Self::KillScript | Self::IsBusy => Keyless, Named, Everywhere(Total::Sum), LONG_SCRIPTS, Exempt, UNCOUNTED, Unknown;
            Self::Published(_) => Keyless, Named, Everywhere(Total::Sum), LOGGED_MESSAGES, Exempt, UNCOUNTED, Unknown;
            Self::SlotEpoch(_) => Keyless, Named, Everywhere(Total::Sum), RESHARDING, Planned, UNCOUNTED, Unknown;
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
                | Self::Combine(..)
                | Self::CountDistinct(_)
                | Self::Script(_)
                | Self::Strings(_)
                | Self::Exists(_)
                | Self::KeyVersions(_)
                | Self::XInfoIdentity(_)
                | Self::KeyType(_)
                | Self::TimeToLive(_)
                | Self::Dump(_)
                | Self::PrepareRestore(..)
                | Self::ListEnd(_)
                | Self::ListHashes { .. }
                | Self::KeyProperty(_)
                | Self::Admission { .. }
                | Self::PartAdmission { .. }
        )
    }
}

pub(super) fn size_of_many(items: usize) -> ReplySize {
    if items as u64 <= BOUNDED_ITEMS_MAX { Bounded } else { Variable }
}

fn size_of_range(range: &XRange) -> ReplySize {
    let begins_at_newest = range.direction != Direction::Forward && range.end == EntryId::MAX;
    if begins_at_newest && range.count.is_some_and(|count| count <= BOUNDED_ITEMS_MAX) {
        Bounded
    } else {
        Variable
    }
}

fn size_of_read(read: &XRead) -> ReplySize {
    if read.streams.iter().any(|(_, from)| matches!(from, ReadFrom::After(_))) {
        Variable
    } else {
        size_of_many(read.streams.len())
    }
}

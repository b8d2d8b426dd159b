//! Commands: everything that changes a shard.
//!
//! Commands enter the Raft log in this form, never as RESP text, so replicas cannot disagree about the grammar.
//! XREADGROUP, which Redis calls a read, changes pending entries and is therefore a command.
//!
//! The arguments of a command are in a file of `command/`, and its properties in `command/properties.rs`.

mod bound;
mod claiming;
mod deletion;
mod entries;
mod groups;
mod history;
mod idempotence;
mod keyspace;
mod load;
mod lock;
mod merge;
mod migration;
mod moves;
mod multi_key;
mod outbox;
mod properties;
mod queue;
mod reading;
mod role;
mod script;
mod settings;
mod slice;
mod standby;
mod transaction;
mod value;

use rivermark_types::{DatabaseIndex, EntryId, StreamKey};

use crate::codec::wire_enum;
use crate::script::Publish;

pub use bound::Bound;
pub use claiming::{ClaimReply, DeliveryTime, Force, NackDetails, NackMode, XAutoClaim, XClaim, XNack};
pub use deletion::{References, XAckDel, XDelEx};
pub use entries::{MissingKey, NewEntryId, Trim, TrimKeep, TrimPrecision, XAdd, XDel, XSetId, XTrim};
pub use groups::{ConsumerRef, GroupRef, GroupStart, XAck, XGroupCreate, XGroupSetId};
pub use history::{Amend, AmendedRange, Erase, XDelDamaged};
pub use idempotence::{IdempotentId, LoadBatch, XCfgSet, XIdmpRecord};
pub use keyspace::{CopyKey, Deadline, ExistingOnly, Expire, ExpireCondition, IfExists, Rename, Restore};
pub use load::{Load, StreamCounters, StreamTotals};
pub use lock::{Extension, Lock, LockAction};
pub use merge::{
    Behind, CollectionMerge, Cursors, GroupsChoice, Join, Joined, Merge, MergeMode, MergeRefusal,
    MergeResult, Merged, RecordedMerge, RestoredGroup,
};
pub use migration::{MigrationCommand, Route, SlotMap};
pub use moves::{MemoryCheck, Move, MoveKind, MoveTarget, MoveWatermarks, Reservation, Scope};
pub use multi_key::{MultiKeyWrite, Pop};
pub use outbox::{DeliveryPath, InboxMessage, MessageId, OutboxCommand, Resume, ShardPair};
pub use properties::{CommandSpread, Fence, Slicing};
pub use queue::{ClusterInfo, QueueCommand, QueueTable};
pub use reading::{Acknowledgement, FirstEntry, GroupReadFrom, ReadBudget, XReadGroup};
pub use role::{AssignedRole, NO_FOLLOWER, Role};
pub use script::{Caller, Evaluated, PackedWrites, ScriptCall};
pub use settings::{ResetTime, Settings};
pub use slice::{ReadProgress, Slice};
pub use standby::{Fragment, StageMode, StandbyCommand};
pub use transaction::{Step, Transaction};
pub use value::{
    BoundedIncrement, Comparison, Existing, HashWrite, ListWrite, SetCondition, SetExpiry, SetReply,
    SetString, SetWrite, SortedSetWrite, StringWrite, ValueCommand, ValueWrite, WriteProperties, ZAddOptions,
};

/// One replicated change. Each variant is one Redis command or subcommand, unless its comment says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    XAdd(XAdd),
    XTrim(XTrim),
    XDel(XDel),
    XSetId(XSetId),
    XGroupCreate(XGroupCreate),
    XGroupSetId(XGroupSetId),
    XGroupDestroy(GroupRef),
    XGroupCreateConsumer(ConsumerRef),
    XGroupDelConsumer(ConsumerRef),
    /// One attempt of an XREADGROUP; the host decides whether to wait.
    XReadGroup(XReadGroup),
    XAck(XAck),
    XClaim(XClaim),
    XAutoClaim(XAutoClaim),
    /// The outcome is -1, 1 or 2 for each id.
    XDelEx(XDelEx),
    /// The outcome is -1, 1 or 2 for each id.
    XAckDel(XAckDel),
    /// The outcome is the number of entries that no longer belong to a consumer.
    XNack(XNack),
    XCfgSet(XCfgSet),
    XIdmpRecord(XIdmpRecord),
    XDelDamaged(XDelDamaged),
    /// SET, HSET and all others that change a value.
    Value(Box<ValueCommand>),
    MultiKey(Box<MultiKeyWrite>),
    Script(Box<ScriptCall>),
    Evaluated(Box<Evaluated>),
    /// Among the writes of an [`Evaluated`].
    Packed(PackedWrites),
    /// Among those writes: the script has got this TIME, in microseconds. The next one must get a later one.
    ScriptTime(u64),
    /// PUBLISH, among those writes or in a transaction. The machine numbers the message, and the leader sends it once it is applied.
    Publish(Publish),
    /// EVAL or EVALSHA of a lock script that release 0.4.0 knows.
    Lock(Box<Lock>),
    /// DEL and UNLINK. The outcome is how many of the keys existed.
    Delete(Vec<StreamKey>),
    /// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT.
    Expire(Expire),
    Persist(StreamKey),
    /// RENAME and RENAMENX.
    Rename(Rename),
    Copy(CopyKey),
    Restore(Restore),
    /// A piece of a stream or a value from a backup.
    Load(Load),
    /// The last step of `rivermark restore --merge` for one key.
    Merge(Box<Merge>),
    /// FLUSHDB, for this shard.
    FlushDatabase(DatabaseIndex),
    /// FLUSHALL, for this shard.
    FlushAll,
    /// CONFIG SET of replicated parameters: replaces the shard's settings.
    Configure(Settings),
    /// Changes the shard's slots or its memory limit.
    Bound(Bound),
    /// Records the cluster version in the shard. It never decreases.
    Version(u32),
    /// What a leader proposes in place of a command that needs this range of lost entries, so that the session has no gap. It
    /// changes nothing.
    Refused(EntryId, EntryId),
    /// What a leader proposes if a committed log entry needs lost entries.
    Amend(Box<Amend>),
    /// A step of `rivermark erase-deleted`.
    Erase(Box<Erase>),
    /// Sets the shard's time back. Its outcome is `Nil` while keys are on their way between shards.
    ResetTime(ResetTime),
    SetRole(AssignedRole),
    Standby(Box<StandbyCommand>),
    /// A slice of a command that reads or removes many entries or keys.
    Slice(Box<Slice>),
    /// EXEC: applies all steps, or none if a watched key has changed.
    Transaction(Transaction),
    /// A step of a cross-shard operation.
    Outbox(Box<OutboxCommand>),
    /// A command about policies or dead letters.
    Queue(Box<QueueCommand>),
    /// Replaces what the shard knows of the cluster's metadata.
    ClusterInfo(Box<ClusterInfo>),
    /// A step of a migration of slots.
    Migration(Box<MigrationCommand>),
}

impl From<OutboxCommand> for Command {
    fn from(command: OutboxCommand) -> Self {
        Self::Outbox(Box::new(command))
    }
}

// Tag 96 announces a route (`codec/batch.rs`).
wire_enum! {
    Command {
        1 => XAdd(arguments),
        2 => XTrim(arguments),
        3 => XDel(arguments),
        4 => XSetId(arguments),
        5 => XGroupCreate(arguments),
        6 => XGroupSetId(arguments),
        7 => XGroupDestroy(target),
        8 => XGroupCreateConsumer(target),
        9 => XGroupDelConsumer(target),
        10 => XReadGroup(arguments),
        11 => XAck(arguments),
        12 => XClaim(arguments),
        13 => XAutoClaim(arguments),
        32 => Delete(keys),
        33 => Expire(arguments),
        34 => Persist(key),
        35 => FlushDatabase(database),
        36 => FlushAll,
        38 => Configure(settings),
        39 => Rename(arguments),
        40 => Copy(arguments),
        41 => Restore(arguments),
        42 => Load(arguments),
        43 => Bound(bound),
        44 => Slice(slice),
        45 => Version(version),
        46 => Refused(first, last),
        47 => Queue(command),
        48 => ClusterInfo(info),
        49 => Migration(command),
        50 => Amend(amendment),
        51 => Erase(found),
        52 => Merge(arguments),
        53 => Value(command),
        54 => Lock(arguments),
        55 => ResetTime(arguments),
        56 => MultiKey(write),
        57 => Script(call),
        58 => Evaluated(evaluated),
        59 => SetRole(role),
        60 => Packed(writes),
        61 => ScriptTime(micros),
        62 => Publish(message),
        66 => Standby(command),
        19 => XDelDamaged(arguments),
        14 => XDelEx(arguments),
        15 => XAckDel(arguments),
        16 => XNack(arguments),
        17 => XCfgSet(arguments),
        18 => XIdmpRecord(arguments),
        64 => Transaction(transaction),
        65 => Outbox(command),
        ; formerly 37 => crate::codec::legacy_configure,
    }
}

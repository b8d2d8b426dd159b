//! Commands: everything that changes a shard.
//!
//! Commands enter the Raft log in this form, never as RESP text, so replicas cannot disagree about the grammar.
//! XREADGROUP, which Redis calls a read, changes pending entries and is therefore a command.
//!
//! A new command is a variant of [`Command`], and the compiler then asks for its tag, its keys and the shards
//! it goes to, all in this file. Its arguments are in a file of `command/`.

mod bound;
mod claiming;
mod deletion;
mod entries;
mod groups;
mod idempotence;
mod keyspace;
mod load;
mod migration;
mod moves;
mod outbox;
mod queue;
mod reading;
mod settings;
mod slice;
mod transaction;

use rivermark_types::{DatabaseIndex, EntryId, ShardId, StreamKey};

use crate::codec::wire_enum;
use crate::request_keys::{Keys, RequestKeys};

pub use bound::Bound;
pub use claiming::{ClaimReply, DeliveryTime, Force, NackMode, XAutoClaim, XClaim, XNack};
pub use deletion::{References, XAckDel, XDelEx};
pub use entries::{MissingKey, NewEntryId, Trim, TrimKeep, TrimPrecision, XAdd, XDel, XSetId, XTrim};
pub use groups::{ConsumerRef, GroupRef, GroupStart, XAck, XGroupCreate, XGroupSetId};
pub use idempotence::{IdempotentId, XCfgSet, XIdmpRecord};
pub use keyspace::{CopyKey, Deadline, ExistingOnly, Expire, ExpireCondition, IfExists, Rename, Restore};
pub use load::{Load, StreamCounters, StreamTotals};
pub use migration::{MigrationCommand, Route, SlotMap};
pub use moves::{MemoryCheck, Move, MoveKind, MoveTarget, MoveWatermarks, Reservation, Scope};
pub use outbox::{DeliveryPath, InboxMessage, MessageId, OutboxCommand, ShardPair};
pub use queue::{ClusterInfo, QueueCommand};
pub use reading::{Acknowledgement, FirstEntry, GroupReadFrom, ReadBudget, XReadGroup};
pub use settings::Settings;
pub use slice::{ReadProgress, Slice};
pub use transaction::{Step, Transaction};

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
    /// DEL and UNLINK. The outcome is how many of the keys existed.
    Delete(Vec<StreamKey>),
    /// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT.
    Expire(Expire),
    Persist(StreamKey),
    /// RENAME and RENAMENX.
    Rename(Rename),
    Copy(CopyKey),
    Restore(Restore),
    /// A piece of a stream from a backup.
    Load(Load),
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
    /// changes nothing. Needs `versions::HISTORY`.
    Refused(EntryId, EntryId),
    /// A slice of a command that reads or removes many entries or keys.
    Slice(Box<Slice>),
    /// EXEC: applies all steps, or none if a watched key has changed.
    Transaction(Transaction),
    /// A step of a cross-shard operation.
    Outbox(Box<OutboxCommand>),
    /// A command about policies or dead letters.
    Queue(Box<QueueCommand>),
    /// Replaces what the shard knows of the cluster's metadata. Needs `versions::QUEUES`.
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

/// The shards that must execute a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandSpread {
    /// The shard that owns the command's only key.
    OneKey(Command),
    /// One shard, which must own all keys of the command, because it accesses them atomically.
    Together(Command),
    /// One shard, which must own all keys of the steps.
    Transaction(Transaction),
    /// Each shard, for the keys that it owns.
    Delete(Vec<StreamKey>),
    /// Each shard, for the streams that it owns.
    ReadGroup(XReadGroup),
    /// Every shard.
    Everywhere(Command),
    /// The shard that the command names.
    Shard(ShardId, Command),
}

impl Command {
    /// Includes watched keys, but not those inside outbox messages.
    pub fn keys(&self) -> RequestKeys<'_> {
        RequestKeys::new(match self {
            Self::XAdd(command) => Keys::One(Some(&command.key)),
            Self::XTrim(command) => Keys::One(Some(&command.key)),
            Self::XDel(command) => Keys::One(Some(&command.key)),
            Self::XSetId(command) => Keys::One(Some(&command.key)),
            Self::XGroupCreate(command) => Keys::One(Some(&command.target.key)),
            Self::XGroupSetId(command) => Keys::One(Some(&command.target.key)),
            Self::XGroupDestroy(target) => Keys::One(Some(&target.key)),
            Self::XGroupCreateConsumer(target) | Self::XGroupDelConsumer(target) => {
                Keys::One(Some(&target.key))
            }
            Self::XReadGroup(command) => Keys::ReadGroup(command.streams.iter()),
            Self::XAck(command) => Keys::One(Some(&command.target.key)),
            Self::XClaim(command) => Keys::One(Some(&command.target.key)),
            Self::XAutoClaim(command) => Keys::One(Some(&command.target.key)),
            Self::XDelEx(command) => Keys::One(Some(&command.key)),
            Self::XAckDel(command) => Keys::One(Some(&command.target.key)),
            Self::XNack(command) => Keys::One(Some(&command.target.key)),
            Self::XCfgSet(command) => Keys::One(Some(&command.key)),
            Self::XIdmpRecord(command) => Keys::One(Some(&command.key)),
            Self::Delete(keys) => Keys::List(keys.iter()),
            Self::Expire(command) => Keys::One(Some(&command.key)),
            Self::Persist(key) => Keys::One(Some(key)),
            Self::Rename(command) => Keys::Two([&command.from, &command.to].into_iter()),
            Self::Copy(command) => Keys::Two([&command.from, &command.to].into_iter()),
            Self::Restore(command) => Keys::One(Some(&command.key)),
            Self::Slice(slice) => match &**slice {
                Slice::DeleteConsumer(target) => Keys::One(Some(&target.key)),
                Slice::Trim { trim, .. } => Keys::One(Some(&trim.key)),
                Slice::Flush { .. } => Keys::One(None),
                Slice::Read { read, .. } => Keys::ReadGroup(read.streams.iter()),
            },
            Self::Load(command) => Keys::One(Some(&command.key)),
            Self::Queue(command) => Keys::One(Some(command.key())),
            Self::FlushDatabase(_)
            | Self::FlushAll
            | Self::Configure(_)
            | Self::Bound(_)
            | Self::ClusterInfo(_)
            | Self::Migration(_)
            | Self::Refused(..)
            | Self::Version(_) => Keys::One(None),
            Self::Transaction(transaction) => transaction.keys(),
            Self::Outbox(command) => command.keys(),
        })
    }

    /// The commands that Redis flags as `denyoom`. An outbox message is never refused once it is posted, because its
    /// sender has already committed to it.
    pub fn needs_memory(&self) -> bool {
        match self {
            Self::XAdd(_)
            | Self::XSetId(_)
            | Self::XGroupCreate(_)
            | Self::XGroupCreateConsumer(_)
            | Self::Copy(_)
            | Self::Restore(_)
            | Self::Load(_) => true,
            Self::Transaction(transaction) => transaction.needs_memory(),
            Self::Outbox(command) => match &**command {
                OutboxCommand::Post { own, others, .. } => {
                    let mut others = others.iter().flat_map(|(_, part)| Transaction::unpack(part));
                    own.needs_memory() || others.any(|part| part.needs_memory())
                }
                OutboxCommand::PostStream(_, moved) | OutboxCommand::BeginMove { moved, .. } => {
                    moved.kind == MoveKind::Copy
                }
                _ => false,
            },
            _ => false,
        }
    }

    pub fn spread(self) -> CommandSpread {
        match self {
            Self::Delete(keys) => CommandSpread::Delete(keys),
            Self::XReadGroup(read) => CommandSpread::ReadGroup(read),
            Self::Transaction(transaction) => CommandSpread::Transaction(transaction),
            Self::Outbox(ref command) => CommandSpread::Shard(command.shard(), self),
            Self::Slice(ref slice) if matches!(**slice, Slice::Flush { .. }) => {
                CommandSpread::Everywhere(self)
            }
            Self::Rename(_) | Self::Copy(_) | Self::Slice(_) => CommandSpread::Together(self),
            Self::FlushDatabase(_)
            | Self::FlushAll
            | Self::Configure(_)
            | Self::Bound(_)
            | Self::ClusterInfo(_)
            | Self::Migration(_)
            | Self::Refused(..)
            | Self::Version(_) => CommandSpread::Everywhere(self),
            Self::XAdd(_)
            | Self::XTrim(_)
            | Self::XDel(_)
            | Self::XSetId(_)
            | Self::XGroupCreate(_)
            | Self::XGroupSetId(_)
            | Self::XGroupDestroy(_)
            | Self::XGroupCreateConsumer(_)
            | Self::XGroupDelConsumer(_)
            | Self::XAck(_)
            | Self::XClaim(_)
            | Self::XAutoClaim(_)
            | Self::XDelEx(_)
            | Self::XAckDel(_)
            | Self::XNack(_)
            | Self::XCfgSet(_)
            | Self::XIdmpRecord(_)
            | Self::Expire(_)
            | Self::Persist(_)
            | Self::Queue(_)
            | Self::Load(_)
            | Self::Restore(_) => CommandSpread::OneKey(self),
        }
    }
}

//! The refusals among the outcomes.

use bytes::Bytes;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, ShardId, StreamKey};

use crate::command::MessageId;
use crate::limit::Limit;
use crate::script::ScriptLimit;

/// Why a command was refused. The protocol crate has the wording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    NoSuchKey,
    /// XGROUP on a missing key.
    KeyRequiredByXGroup,
    GroupExists,
    /// XPENDING, XCLAIM, XAUTOCLAIM: the key or the group is missing.
    NoKeyOrGroup(StreamKey, GroupName),
    /// XREADGROUP: the key or the group is missing.
    NoKeyOrGroupToRead(StreamKey, GroupName),
    /// XGROUP SETID and the like, XINFO CONSUMERS: the key exists but the group does not.
    NoGroup(StreamKey, GroupName),
    /// XADD: the id is not greater than the last one.
    IdTooSmall,
    /// XADD: the greatest possible id is already used.
    IdsExhausted,
    /// XSETID: the new last id is below the given MAXDELETEDID.
    SetIdBelowGivenMaxDeleted,
    /// XSETID: the new last id is below the stream's max deleted id.
    SetIdBelowMaxDeleted,
    /// XSETID: the new last id is below that of the last live entry.
    SetIdBelowLastEntry,
    /// XSETID: ENTRIESADDED is below the stream's length.
    EntriesAddedBelowLength,
    /// XIDMPRECORD: the entry does not exist.
    NoSuchEntry,
    /// XIDMPRECORD: the producer's id already belongs to another entry.
    IdempotentIdTaken,
    /// RESTORE: the key already exists.
    KeyExists,
    /// RESTORE: the payload is damaged, or does not come from DUMP.
    PayloadInvalid,
    /// DUMP: the payload would be too large to restore.
    DumpTooLarge,
    /// XRANGE: the range is larger than a reply may be.
    RangeTooLarge,
    IdleTimeNotTracked,
    AccessFrequencyNotTracked,
    /// Too many bytes are pending in the outbox for this shard.
    OutboxFull(ShardId),
    /// Cross-shard RENAMENX: both keys were created while the stream was in transit, so it got this key.
    Displaced(StreamKey),
    /// The shard does not own the slot of a key.
    ForeignSlot,
    /// The shard stores more than `maxmemory` allows.
    OutOfMemory,
    /// The database stores more than this limit allows.
    DatabaseFull(DatabaseIndex, Limit),
    /// A replica's host is low on memory.
    MemoryShort,
    /// This move has reserved a key that the request accesses. The router retries when the stream has arrived.
    Reserved(MessageId),
    /// The command would have overtaken an earlier one that has not been applied, or is a script that must wait for a later batch.
    Skipped,
    /// A move conflicted with another move or a lease, and was cancelled. Its router starts over.
    MoveContended,
    /// A replica's host is low on disk space.
    DiskShort,
    /// A move would write this many bytes to this node, whose disk has no room for them.
    NoDiskSpace {
        node: u64,
        bytes: u64,
    },
    /// No replica has an intact copy of the entries from the first id to the second.
    EntriesDamaged(EntryId, EntryId),
    PolicyNeedsAckWait,
    MaxDeliverNeedsDeadLetter,
    DeadLetterIsSource,
    /// XADD: the value of this DELAY-FIELD is no time.
    InvalidDueTime(Bytes),
    /// XADD: a delayed entry has the id.
    DelayedIdTaken,
    DelayWithPastId,
    /// An id that may be a distant time or a number, in a stream with DELAY-FIELD.
    AmbiguousDueId,
    /// FULL-ERROR.
    QueueFull,
    NackNeedsPolicy,
    NotImporting,
    InvalidRow,
    /// XREAD with GAP-ERROR: entries after the first id were trimmed, and none is left before the second.
    Trimmed(EntryId, EntryId),
    /// The request was planned for another slot epoch than the shard's. Its router plans it again.
    Resharded,
    /// The request would begin cross-shard work with a shard whose slots are changing. Its router retries.
    Fenced,
    /// The key holds another type than the command is for.
    WrongType(StreamKey),
    /// DELEX with a condition: the key holds no string.
    ComparedNoString,
    /// INCR and the like: the string is no integer.
    NotAnInteger,
    /// HINCRBY: the field's value is no integer.
    FieldNotAnInteger,
    IncrementOverflow,
    /// ZADD with INCR would add two infinities of opposite signs.
    ScoreNotANumber,
    /// LSET.
    IndexOutOfRange,
    /// The members or strings are larger than a reply may be.
    ReplyTooLarge,
    /// SET would replace a stream of dead letters.
    HoldsDeadLetters,
    /// NOACK, in a group with ORDERFIELD.
    OrderNeedsAck,
    /// The change of a policy would strand this many queued entries.
    EntriesQueued(u64),
    /// ORDERFIELD would have to read this many pending entries, which are too many or too large.
    TooManyToOrder(u64),
    /// A read or a claim, in a group whose ORDERFIELD or FILTER an import has suspended.
    SelectionSuspended,
    /// An earlier run of the load may have added the entry, and the stream has forgotten its idempotent ids.
    LoadExpired,
    /// A string lacks the header of a HyperLogLog.
    NotAHyperLogLog,
    /// It has the header, but not the registers.
    HyperLogLogCorrupted,
    /// A field would expire after `FIELD_DEADLINE_MS_MAX`.
    FieldDeadlineTooLate,
    /// IFDEQ or IFDNE has something else than a digest.
    InvalidDigest,
    /// INCREX: the difference between the number and the bound is no integer.
    AppliedIncrementOverflow,
    /// INCRBYFLOAT: the string or the increment is no number.
    NotAFloat,
    /// HINCRBYFLOAT: the field's value is no number.
    FieldNotAFloat,
    SumNotFinite,
    StringTooLong,
    /// A client's write to a standby.
    ReadOnly,
    /// The write of an import that the shard's role does not admit.
    NotFollower,
    ScriptExceeded(ScriptLimit),
    /// The limit had been extended as far as it may be.
    ScriptExceededCap(ScriptLimit),
    /// The limit was not extended, because the script has recently failed with an extension.
    ScriptExceededInitial(ScriptLimit),
    ScriptKilled,
    /// The leader does not know the hash of a script. The router sends the call again with its source.
    SourceMissing,
    /// The scripts before it have used up the batch. Unlike [`Self::Skipped`], it shows that the leader makes progress.
    Postponed,
    /// A script has used a key of another shard. If it has declared and used none before, its router sends it to that key's shard.
    ScriptCrossesShards {
        first_key: Option<StreamKey>,
    },
    /// Like that, for a script that cannot be sent elsewhere: a key of its own shard, and the key of the other one.
    ScriptUsesOtherShard(Box<(StreamKey, StreamKey)>),
}

impl Rejection {
    /// Whether the router sends the command again by itself.
    #[inline]
    pub fn defers(&self) -> bool {
        matches!(self, Self::Reserved(_) | Self::Skipped | Self::SourceMissing | Self::Postponed)
    }

    /// Whether a [`crate::Query::Script`] must be proposed instead. [`Self::Postponed`] says that the script itself is the reason.
    pub fn needs_log(&self) -> bool {
        matches!(self, Self::Skipped | Self::SourceMissing | Self::Postponed)
    }

    /// Whether a correct command is refused until others have caught up or made room. Programs do not expect that from one command
    /// among several, so it refuses a whole transaction, and keeps a pipeline from acknowledging its jobs.
    pub fn depends_on_load(&self) -> bool {
        match self {
            Self::OutboxFull(..)
            | Self::OutOfMemory
            | Self::DatabaseFull(..)
            | Self::MemoryShort
            | Self::DiskShort
            | Self::NoDiskSpace { .. }
            | Self::QueueFull => true,
            Self::NoSuchKey
            | Self::KeyRequiredByXGroup
            | Self::GroupExists
            | Self::NoKeyOrGroup(..)
            | Self::NoKeyOrGroupToRead(..)
            | Self::NoGroup(..)
            | Self::IdTooSmall
            | Self::IdsExhausted
            | Self::SetIdBelowGivenMaxDeleted
            | Self::SetIdBelowMaxDeleted
            | Self::SetIdBelowLastEntry
            | Self::EntriesAddedBelowLength
            | Self::NoSuchEntry
            | Self::IdempotentIdTaken
            | Self::KeyExists
            | Self::PayloadInvalid
            | Self::DumpTooLarge
            | Self::RangeTooLarge
            | Self::IdleTimeNotTracked
            | Self::AccessFrequencyNotTracked
            | Self::Displaced(..)
            | Self::ForeignSlot
            | Self::Reserved(..)
            | Self::Skipped
            | Self::MoveContended
            | Self::EntriesDamaged(..)
            | Self::PolicyNeedsAckWait
            | Self::MaxDeliverNeedsDeadLetter
            | Self::DeadLetterIsSource
            | Self::InvalidDueTime(..)
            | Self::DelayedIdTaken
            | Self::DelayWithPastId
            | Self::AmbiguousDueId
            | Self::NackNeedsPolicy
            | Self::NotImporting
            | Self::InvalidRow
            | Self::Trimmed(..)
            | Self::Resharded
            | Self::Fenced
            | Self::WrongType(..)
            | Self::ComparedNoString
            | Self::NotAnInteger
            | Self::FieldNotAnInteger
            | Self::IncrementOverflow
            | Self::ScoreNotANumber
            | Self::IndexOutOfRange
            | Self::ReplyTooLarge
            | Self::HoldsDeadLetters
            | Self::OrderNeedsAck
            | Self::EntriesQueued(..)
            | Self::TooManyToOrder(..)
            | Self::NotAFloat
            | Self::FieldNotAFloat
            | Self::SumNotFinite
            | Self::StringTooLong
            | Self::ScriptExceeded(_)
            | Self::ScriptExceededCap(_)
            | Self::ScriptExceededInitial(_)
            | Self::ScriptKilled
            | Self::SourceMissing
            | Self::Postponed
            | Self::ReadOnly
            | Self::NotFollower
            | Self::ScriptCrossesShards { .. }
            | Self::ScriptUsesOtherShard(_)
            | Self::NotAHyperLogLog
            | Self::HyperLogLogCorrupted
            | Self::FieldDeadlineTooLate
            | Self::InvalidDigest
            | Self::AppliedIncrementOverflow
            | Self::LoadExpired
            | Self::SelectionSuspended => false,
        }
    }
}

//! The error for each rejection by a shard.

use bytes::Bytes;
use rivermark_commands::Rejection;
use rivermark_commands::script::ScriptLimit;

use super::ReplyError;

impl From<&Rejection> for ReplyError {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::NoSuchKey => Self::NoSuchKey,
            Rejection::KeyRequiredByXGroup => Self::KeyRequiredByXGroup,
            Rejection::GroupExists => Self::GroupExists,
            Rejection::NoKeyOrGroup(key, group) => {
                Self::NoKeyOrGroup(key.name().clone(), group.as_bytes().clone())
            }
            Rejection::NoKeyOrGroupToRead(key, group) => {
                Self::NoKeyOrGroupToRead(key.name().clone(), group.as_bytes().clone())
            }
            Rejection::NoGroup(key, group) => Self::NoGroup(group.as_bytes().clone(), key.name().clone()),
            Rejection::IdTooSmall => Self::EntryIdTooSmall,
            Rejection::IdsExhausted => Self::EntryIdsExhausted,
            Rejection::SetIdBelowGivenMaxDeleted => Self::SetIdBelowGivenMaxDeleted,
            Rejection::SetIdBelowMaxDeleted => Self::SetIdBelowMaxDeleted,
            Rejection::SetIdBelowLastEntry => Self::SetIdBelowLastEntry,
            Rejection::EntriesAddedBelowLength => Self::EntriesAddedBelowLength,
            Rejection::NoSuchEntry => Self::NoSuchEntry,
            Rejection::IdempotentIdTaken => Self::IdempotentIdTaken,
            Rejection::KeyExists => Self::KeyExists,
            Rejection::PayloadInvalid => Self::PayloadInvalid,
            Rejection::DumpTooLarge => Self::DumpTooLarge,
            Rejection::RangeTooLarge => Self::RangeTooLarge,
            Rejection::IdleTimeNotTracked => Self::IdleTimeNotTracked,
            Rejection::AccessFrequencyNotTracked => Self::AccessFrequencyNotTracked,
            Rejection::OutboxFull(shard) => Self::OutboxFull(text(shard)),
            Rejection::ForeignSlot => Self::SlotNotServed,
            Rejection::MemoryShort => Self::MemoryShort,
            Rejection::DiskShort => Self::DiskShort,
            Rejection::NoDiskSpace { node, bytes } => {
                Self::NoDiskSpace(text(&bytes.div_ceil(1 << 20)), text(node))
            }
            Rejection::EntriesDamaged(first, last) => Self::EntriesDamaged(text(first), text(last)),
            Rejection::DatabaseFull(database, limit) => {
                Self::DatabaseFull(text(&database.get()), limit.name().into())
            }
            Rejection::OutOfMemory => Self::OutOfMemory,
            Rejection::Reserved(message) => Self::KeyReserved(text(&message.shard_pair.from)),
            Rejection::Resharded => Self::Resharded,
            Rejection::Fenced => Self::Fenced,
            Rejection::Skipped | Rejection::Postponed => Self::Skipped,
            Rejection::MoveContended => Self::MoveContended,
            Rejection::Displaced(key) => Self::Displaced(key.name().clone()),
            Rejection::PolicyNeedsAckWait => Self::PolicyNeedsAckWait,
            Rejection::MaxDeliverNeedsDeadLetter => Self::MaxDeliverNeedsDeadLetter,
            Rejection::DeadLetterIsSource => Self::DeadLetterIsSource,
            Rejection::InvalidDueTime(field) => Self::InvalidDueTime(field.clone()),
            Rejection::DelayedIdTaken => Self::DelayedIdTaken,
            Rejection::AmbiguousDueId => Self::AmbiguousDueId,
            Rejection::NotImporting => Self::NotImporting,
            Rejection::InvalidRow => Self::InvalidRow,
            Rejection::QueueFull => Self::QueueFull,
            Rejection::NackNeedsPolicy => Self::NackNeedsPolicy,
            Rejection::DelayWithPastId => Self::DelayWithPastId,
            Rejection::WrongType(_) => Self::WrongType,
            Rejection::ComparedNoString => Self::ComparedNoString,
            Rejection::NotAnInteger => Self::NotAnInteger,
            Rejection::FieldNotAnInteger => Self::FieldNotAnInteger,
            Rejection::IncrementOverflow => Self::IncrementOverflow,
            Rejection::ScoreNotANumber => Self::ScoreNotANumber,
            Rejection::IndexOutOfRange => Self::IndexOutOfRange,
            Rejection::ReplyTooLarge => Self::ReplyTooLarge,
            Rejection::HoldsDeadLetters => Self::HoldsDeadLetters,
            Rejection::NotAFloat => Self::NotAFloat,
            Rejection::FieldNotAFloat => Self::FieldNotAFloat,
            Rejection::SumNotFinite => Self::SumNotFinite,
            Rejection::StringTooLong => Self::StringTooLong,
            Rejection::ScriptExceeded(ScriptLimit::Time) => Self::ScriptTimedOut,
            Rejection::ScriptExceeded(ScriptLimit::Memory) => Self::ScriptOutOfMemory,
            Rejection::ScriptExceeded(ScriptLimit::Output) => Self::ScriptOutputTooLarge,
            Rejection::ScriptExceeded(ScriptLimit::Depth)
            | Rejection::ScriptExceededCap(ScriptLimit::Depth)
            | Rejection::ScriptExceededInitial(ScriptLimit::Depth) => Self::ScriptReplyTooDeep,
            Rejection::ScriptExceededCap(ScriptLimit::Time) => Self::ScriptTimedOutAtCap,
            Rejection::ScriptExceededCap(ScriptLimit::Memory) => Self::ScriptOutOfMemoryAtCap,
            Rejection::ScriptExceededCap(ScriptLimit::Output) => Self::ScriptOutputTooLargeAtCap,
            Rejection::ScriptExceededInitial(ScriptLimit::Time) => Self::ScriptNotExtended("time".into()),
            Rejection::ScriptExceededInitial(ScriptLimit::Memory) => Self::ScriptNotExtended("memory".into()),
            Rejection::ScriptExceededInitial(ScriptLimit::Output) => Self::ScriptNotExtended("output".into()),
            Rejection::ScriptKilled => Self::ScriptKilled,
            Rejection::SourceMissing => Self::NoScript,
            Rejection::ReadOnly => Self::ReadOnly,
            Rejection::NotFollower => Self::NotFollower,
            Rejection::ScriptCrossesShards { .. } | Rejection::ScriptUsesOtherShard(_) => Self::CrossShard,
            Rejection::NotAHyperLogLog => Self::NotAHyperLogLog,
            Rejection::HyperLogLogCorrupted => Self::HyperLogLogCorrupted,
            Rejection::FieldDeadlineTooLate => Self::FieldDeadlineTooLate,
            Rejection::InvalidDigest => Self::InvalidDigest,
            Rejection::AppliedIncrementOverflow => Self::AppliedIncrementOverflow,
            Rejection::OrderNeedsAck => Self::OrderNeedsAck,
            Rejection::SelectionSuspended => Self::SelectionSuspended,
            Rejection::LoadExpired => Self::LoadExpired,
            Rejection::EntriesQueued(count) => Self::EntriesQueued(text(count)),
            Rejection::TooManyToOrder(count) => Self::TooManyToOrder(text(count)),
            Rejection::Trimmed(after, first) => Self::Trimmed(text(after), text(first)),
        }
    }
}

fn text(value: &impl ToString) -> Bytes {
    value.to_string().into()
}

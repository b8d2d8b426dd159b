//! Tags of outcomes.

use super::reader::{DecodeError, Reader};
use super::wire::{Wire, wire_enum, wire_struct};
use crate::batch::PartOutcome;
use crate::outcome::{
    AutoClaimed, Changes, Claimed, ConsumerFull, ConsumerInfo, DatabaseCount, Delivery, GroupFull, GroupInfo,
    IdempotenceInfo, KeyType, Loss, Outcome, PartialTrim, PendingEntry, PendingRecord, PendingSummary,
    Rejection, ScanPage, StreamClaims, StreamEntries, StreamFull, StreamHead, StreamInfo, StreamsRead,
    Transfer, Transfers,
};
use rivermark_types::{Stamp, StreamIdentity};

wire_enum! {
    Outcome {
        1 => Done,
        2 => Integer(value),
        3 => Nil,
        4 => NilArray,
        5 => EntryId(id),
        6 => EntryIds(ids),
        7 => Entries(entries),
        8 => Streams(streams),
        9 => AutoClaimed(claimed),
        10 => PendingSummary(summary),
        11 => PendingRange(entries),
        21 => StreamInfo(info),
        22 => StreamFull(info),
        14 => Groups(groups),
        15 => Consumers(consumers),
        16 => KeyType(kind),
        17 => Keys(keys),
        18 => ScanPage(page),
        19 => KeyspaceCounts(counts),
        20 => KeyVersions(versions),
        23 => StreamsClaimed(streams),
        24 => Integers(values),
        25 => Bytes(bytes),
        64 => Transaction(outcomes),
        65 => WatchFailed,
        66 => Rejected(rejection),
        67 => Posted { numbers, own },
        68 => Unfinished { removed, read, next },
        69 => Waiting { progress },
        70 => MoveWatermarks(watermarks),
        71 => PartialTrim(partial),
        26 => GroupPolicy(info),
        27 => StreamPolicy(info),
        28 => Account(info),
        29 => Loss(loss),
        30 => Value(outcome),
        31 => Script(outcome),
        32 => Changes(changes),
        33 => Published(number),
        ; formerly 12 => super::legacy::stream_info, 13 => super::legacy::stream_full,
    }
    Rejection {
        1 => NoSuchKey,
        2 => KeyRequiredByXGroup,
        3 => GroupExists,
        4 => NoKeyOrGroup(key, group),
        5 => NoKeyOrGroupToRead(key, group),
        6 => NoGroup(key, group),
        7 => IdTooSmall,
        8 => IdsExhausted,
        9 => SetIdBelowGivenMaxDeleted,
        10 => SetIdBelowMaxDeleted,
        11 => SetIdBelowLastEntry,
        12 => EntriesAddedBelowLength,
        13 => NoSuchEntry,
        14 => IdempotentIdTaken,
        15 => KeyExists,
        16 => PayloadInvalid,
        17 => DumpTooLarge,
        18 => RangeTooLarge,
        19 => IdleTimeNotTracked,
        20 => AccessFrequencyNotTracked,
        21 => OutboxFull(shard),
        22 => Displaced(key),
        23 => ForeignSlot,
        24 => OutOfMemory,
        25 => MemoryShort,
        26 => Reserved(message_id),
        27 => Skipped,
        28 => MoveContended,
        29 => DiskShort,
        30 => EntriesDamaged(first, last),
        31 => PolicyNeedsAckWait,
        32 => MaxDeliverNeedsDeadLetter,
        33 => DeadLetterIsSource,
        34 => InvalidDueTime(field),
        35 => DelayedIdTaken,
        36 => Trimmed(after, first),
        37 => DelayWithPastId,
        38 => Resharded,
        39 => Fenced,
        40 => AmbiguousDueId,
        41 => QueueFull,
        42 => NackNeedsPolicy,
        50 => NotImporting,
        51 => InvalidRow,
        52 => NoDiskSpace { node, bytes },
        53 => WrongType(key),
        54 => ComparedNoString,
        55 => NotAnInteger,
        56 => FieldNotAnInteger,
        57 => IncrementOverflow,
        58 => ScoreNotANumber,
        59 => IndexOutOfRange,
        60 => ReplyTooLarge,
        61 => HoldsDeadLetters,
        62 => OrderNeedsAck,
        63 => EntriesQueued(count),
        64 => TooManyToOrder(count),
        65 => SelectionSuspended,
        66 => NotAFloat,
        67 => FieldNotAFloat,
        68 => SumNotFinite,
        69 => StringTooLong,
        70 => ScriptExceeded(limit),
        71 => ScriptCrossesShards { first_key },
        72 => ReadOnly,
        73 => NotFollower,
        74 => ScriptExceededCap(limit),
        75 => ScriptExceededInitial(limit),
        76 => ScriptKilled,
        77 => SourceMissing,
        78 => Postponed,
        79 => ScriptUsesOtherShard(keys),
        80 => DatabaseFull(database, limit),
        81 => NotAHyperLogLog,
        82 => HyperLogLogCorrupted,
        83 => FieldDeadlineTooLate,
        84 => InvalidDigest,
        85 => AppliedIncrementOverflow,
        86 => LoadExpired,
    }
    Claimed { 0 => Entries(entries), 1 => Ids(ids) }
    KeyType { 0 => None, 1 => Stream, 2 => Value(kind) }
    PartOutcome { 1 => Applied(outcomes), 2 => Gap { expected }, 3 => SessionUnknown }
}

wire_struct! {
    StreamEntries { index, key, entries }
    StreamsRead { streams, resolved }
    AutoClaimed { cursor, claimed, deleted }
    PendingSummary { count, range, consumers }
    Delivery { idle_ms, delivery_count }
    StreamClaims { read, deliveries }
    IdempotenceInfo { duration_s, pairs_max, producers, pairs, added, duplicates }
    StreamHead { length, blocks, last_id, max_deleted_id, entries_added, first_id, idempotence }
    StreamInfo { head, groups, first_entry, last_entry }
    StreamFull { head, entries, groups }
    GroupFull { name, last_delivered_id, entries_read, lag, pending_count, nacked_count, pending, consumers }
    PendingRecord { id, consumer, delivery_time_ms, delivery_count }
    ConsumerFull { name, seen_time_ms, active_time_ms, pending_count, pending }
    GroupInfo { name, consumers, pending, last_delivered_id, entries_read, lag }
    ConsumerInfo { name, pending, idle_ms, inactive_ms }
    ScanPage { next, keys }
    Loss { entries, ranges, groups }
    PartialTrim { added, removed, rest }
    DatabaseCount { database, keys, expiring }
}

/// Written as in the first release. An impossibly long idle time marks an entry that XNACK released.
impl Wire for PendingEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        self.consumer.encode(out);
        self.idle_ms.unwrap_or(u64::MAX).encode(out);
        self.delivery_count.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: Wire::decode(reader)?,
            consumer: Wire::decode(reader)?,
            idle_ms: Some(reader.varint()?).filter(|idle_ms| *idle_ms != u64::MAX),
            delivery_count: Wire::decode(reader)?,
        })
    }
}

wire_struct! {
    Changes { index, keys, renames, losses, stamp, is_rolled_back, blocking_values, has_messages, transfers }
    Transfers { sent, in_outbox, in_inbox, held }
    Transfer { from, to, is_redrive }
    Stamp { epoch, at }
    StreamIdentity { uid, generation }
}

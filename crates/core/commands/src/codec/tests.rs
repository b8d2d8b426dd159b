//! Every value can be encoded and decoded again.

mod migrations;
mod queries;
mod queues;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use rivermark_types::{
    ConsumerName, DatabaseIndex, EntryId, GroupName, KeyPosition, Score, SessionId, ShardId, Slot, StreamKey,
    UnixMillis,
};

use super::wire::Wire;
use super::*;
use crate::batch::{Batch, PartOutcome};
use crate::command::*;
use crate::fields::{Entries, EntriesBuilder, Fields};
use crate::outcome;
use crate::outcome::*;
use crate::query;
use crate::query::*;

fn bytes() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..12).prop_map(Bytes::from)
}

fn key() -> impl Strategy<Value = StreamKey> {
    (0u8..16, bytes()).prop_map(|(database, name)| {
        StreamKey::new(DatabaseIndex::new(database).expect("below the bound"), name)
    })
}

fn group() -> impl Strategy<Value = GroupName> {
    bytes().prop_map(GroupName::new)
}

fn consumer() -> impl Strategy<Value = ConsumerName> {
    bytes().prop_map(ConsumerName::new)
}

fn id() -> impl Strategy<Value = EntryId> {
    (any::<u64>(), any::<u64>()).prop_map(|(ms, seq)| EntryId::new(ms, seq))
}

fn fields() -> impl Strategy<Value = Fields> {
    vec((vec(any::<u8>(), 0..9), vec(any::<u8>(), 0..9)), 1..4)
        .prop_map(|pairs| Fields::from_pairs(pairs.iter().map(|(f, v)| (&f[..], &v[..]))))
}

fn entries() -> impl Strategy<Value = Entries> {
    vec((id(), option::of(fields())), 0..4).prop_map(|list| {
        let mut builder = EntriesBuilder::default();
        for (id, fields) in list {
            match fields {
                None => builder.deleted(id),
                Some(fields) => {
                    builder.begin(id, fields.pairs());
                    for (field, value) in fields.iter() {
                        builder.pair(field, value);
                    }
                }
            }
        }
        builder.finish()
    })
}

fn trim() -> impl Strategy<Value = Trim> {
    let keep = prop_oneof![any::<u64>().prop_map(TrimKeep::MaxLength), id().prop_map(TrimKeep::MinId)];
    let precision = prop_oneof![
        Just(TrimPrecision::Exact),
        option::of(any::<u64>()).prop_map(|limit| TrimPrecision::Blocks { limit }),
    ];
    (keep, precision, references()).prop_map(|(keep, precision, references)| Trim {
        keep,
        precision,
        references,
    })
}

fn references() -> impl Strategy<Value = References> {
    prop_oneof![Just(References::Keep), Just(References::Drop), Just(References::Acknowledged)]
}

fn pair() -> impl Strategy<Value = IdempotentId> {
    (bytes(), bytes()).prop_map(|(producer, id)| IdempotentId { producer, id })
}

fn budget() -> impl Strategy<Value = ReadBudget> {
    let first = prop_oneof![Just(FirstEntry::Always), Just(FirstEntry::IfItFits)];
    let bounded = (option::of(any::<u64>()), option::of(any::<u64>()), first)
        .prop_map(|(entries, bytes, first)| ReadBudget { entries, bytes, first });
    prop_oneof![Just(ReadBudget::UNLIMITED), bounded]
}

fn force() -> impl Strategy<Value = Force> {
    prop_oneof![Just(Force::No), Just(Force::Yes)]
}

fn if_exists() -> impl Strategy<Value = IfExists> {
    prop_oneof![Just(IfExists::Replace), Just(IfExists::Keep)]
}

fn group_ref() -> impl Strategy<Value = GroupRef> {
    (key(), group()).prop_map(|(key, group)| GroupRef { key, group })
}

fn consumer_ref() -> impl Strategy<Value = ConsumerRef> {
    (key(), group(), consumer()).prop_map(|(key, group, consumer)| ConsumerRef { key, group, consumer })
}

fn missing_key() -> impl Strategy<Value = MissingKey> {
    prop_oneof![Just(MissingKey::Create), Just(MissingKey::Keep)]
}

fn group_start() -> impl Strategy<Value = GroupStart> {
    prop_oneof![Just(GroupStart::Last), id().prop_map(GroupStart::After)]
}

fn claim_reply() -> impl Strategy<Value = ClaimReply> {
    prop_oneof![Just(ClaimReply::Entries), Just(ClaimReply::Ids)]
}

fn xadd() -> impl Strategy<Value = Command> {
    let new_id = prop_oneof![
        Just(NewEntryId::Auto),
        any::<u64>().prop_map(NewEntryId::AutoSequence),
        id().prop_map(NewEntryId::Exact),
        pair().prop_map(NewEntryId::Idempotent),
        (pair(), any::<[u64; 3]>()).prop_map(|(pair, [load, run, accepted])| {
            NewEntryId::Loaded(Box::new((pair, crate::command::LoadBatch { load, run, accepted })))
        }),
    ];
    (key(), missing_key(), option::of(trim()), new_id, fields()).prop_map(
        |(key, missing_key, trim, id, fields)| Command::XAdd(XAdd { key, missing_key, trim, id, fields }),
    )
}

fn xreadgroup() -> impl Strategy<Value = XReadGroup> {
    let from = prop_oneof![Just(GroupReadFrom::New), id().prop_map(GroupReadFrom::Pending)];
    let acknowledgement = prop_oneof![Just(Acknowledgement::Explicit), Just(Acknowledgement::Implicit)];
    let bounds = (option::of(any::<u64>()), budget(), option::of(any::<u64>()));
    (group(), consumer(), bounds, acknowledgement, vec((key(), from), 0..3), any::<Option<u64>>()).prop_map(
        |(group, consumer, (count, budget, claim_min_idle_ms), acknowledgement, streams, connection)| {
            XReadGroup {
                group,
                consumer,
                count,
                budget,
                claim_min_idle_ms,
                acknowledgement,
                streams,
                connection,
            }
        },
    )
}

fn slice() -> impl Strategy<Value = Slice> {
    let progress = any::<(u32, u64, u64, Option<u64>)>().prop_map(|(stream, taken, kept_bytes, began)| {
        ReadProgress { stream, taken, kept_bytes, began: began.map(UnixMillis::new) }
    });
    prop_oneof![
        consumer_ref().prop_map(Slice::DeleteConsumer),
        (key(), trim(), id()).prop_map(|(key, trim, from)| Slice::Trim { trim: XTrim { key, trim }, from }),
        (key(), trim(), id(), id()).prop_map(|(key, trim, from, last)| Slice::BoundedTrim {
            trim: XTrim { key, trim },
            from,
            last
        }),
        key().prop_map(|key| Slice::Flush { database: key.database(), from: key.position() }),
        (xreadgroup(), progress).prop_map(|(read, progress)| Slice::Read { read, progress }),
    ]
}

fn xclaim() -> impl Strategy<Value = Command> {
    let time = prop_oneof![
        Just(DeliveryTime::Now),
        any::<i64>().prop_map(DeliveryTime::IdleMs),
        any::<i64>().prop_map(DeliveryTime::AtUnixMs),
    ];
    let counts = (any::<u64>(), option::of(any::<u64>()), option::of(any::<u64>()));
    (consumer_ref(), counts, vec(id(), 0..3), time, force(), claim_reply(), option::of(id())).prop_map(
        |(target, (min_idle_ms, retry_count, connection), ids, delivery_time, force, reply, last_id)| {
            Command::XClaim(XClaim {
                target,
                min_idle_ms,
                ids,
                delivery_time,
                retry_count,
                force,
                reply,
                last_id,
                connection,
            })
        },
    )
}

fn newer_command() -> impl Strategy<Value = Command> {
    let mode = prop_oneof![Just(NackMode::Silent), Just(NackMode::Fail), Just(NackMode::Fatal)];
    let xnack = (group_ref(), mode, vec(id(), 0..3), option::of(any::<u64>()), force()).prop_map(
        |(target, mode, ids, retry_count, force)| {
            Command::XNack(XNack { details: Default::default(), target, mode, ids, retry_count, force })
        },
    );
    let deadline = prop_oneof![
        Just(None),
        any::<i64>().prop_map(|ms| Some(Deadline::InMs(ms))),
        any::<i64>().prop_map(|ms| Some(Deadline::AtUnixMs(ms))),
    ];
    prop_oneof![
        (key(), references(), vec(id(), 0..3)).prop_map(|(key, references, ids)| Command::XDelEx(XDelEx {
            key,
            references,
            ids
        })),
        (group_ref(), references(), vec(id(), 0..3))
            .prop_map(|(target, references, ids)| Command::XAckDel(XAckDel { target, references, ids })),
        xnack,
        slice().prop_map(|slice| Command::Slice(Box::new(slice))),
        (key(), option::of(any::<u32>()), option::of(any::<u32>())).prop_map(
            |(key, duration_s, pairs_max)| Command::XCfgSet(XCfgSet { key, duration_s, pairs_max })
        ),
        (key(), pair(), id()).prop_map(|(key, pair, entry)| Command::XIdmpRecord(XIdmpRecord {
            key,
            pair,
            entry
        })),
        (key(), key(), if_exists()).prop_map(|(from, to, if_exists)| Command::Rename(Rename {
            from,
            to,
            if_exists
        })),
        (key(), key(), if_exists()).prop_map(|(from, to, if_exists)| Command::Copy(CopyKey {
            from,
            to,
            if_exists
        })),
        (key(), deadline, bytes(), if_exists()).prop_map(|(key, deadline, payload, if_exists)| {
            Command::Restore(Restore { key, deadline, payload, if_exists })
        }),
    ]
}

fn expire() -> impl Strategy<Value = Command> {
    let deadline =
        prop_oneof![any::<i64>().prop_map(Deadline::InMs), any::<i64>().prop_map(Deadline::AtUnixMs)];
    let condition = prop_oneof![
        Just(ExpireCondition::Always),
        Just(ExpireCondition::IfNone),
        Just(ExpireCondition::IfSome),
        Just(ExpireCondition::IfLater),
        Just(ExpireCondition::IfEarlier),
    ];
    let existing_only = prop_oneof![Just(ExistingOnly::No), Just(ExistingOnly::Yes)];
    (key(), deadline, condition, existing_only).prop_map(|(key, deadline, condition, existing_only)| {
        Command::Expire(Expire { key, deadline, condition, existing_only })
    })
}

fn group_command() -> impl Strategy<Value = Command> {
    let create = (group_ref(), group_start(), missing_key(), option::of(any::<u64>())).prop_map(
        |(target, start, missing_key, entries_read)| {
            Command::XGroupCreate(XGroupCreate { target, start, missing_key, entries_read })
        },
    );
    let set_id =
        (group_ref(), group_start(), option::of(any::<u64>())).prop_map(|(target, start, entries_read)| {
            Command::XGroupSetId(XGroupSetId { target, start, entries_read })
        });
    let autoclaim = (consumer_ref(), any::<u64>(), id(), any::<u64>(), claim_reply()).prop_map(
        |(target, min_idle_ms, start, count, reply)| {
            Command::XAutoClaim(XAutoClaim { target, min_idle_ms, start, count, reply, connection: None })
        },
    );
    prop_oneof![
        create,
        set_id,
        group_ref().prop_map(Command::XGroupDestroy),
        consumer_ref().prop_map(Command::XGroupCreateConsumer),
        consumer_ref().prop_map(Command::XGroupDelConsumer),
        xreadgroup().prop_map(Command::XReadGroup),
        (group_ref(), vec(id(), 0..3)).prop_map(|(target, ids)| Command::XAck(XAck { target, ids })),
        xclaim(),
        autoclaim,
    ]
}

fn plain_command() -> impl Strategy<Value = Command> {
    let xsetid = (key(), id(), option::of(any::<u64>()), option::of(id())).prop_map(
        |(key, last_id, entries_added, max_deleted_id)| {
            Command::XSetId(XSetId { key, last_id, entries_added, max_deleted_id })
        },
    );
    let settings = (any::<u32>(), any::<u32>(), any::<u32>(), any::<u32>()).prop_map(
        |(block_entries_max, block_bytes_max, idempotent_s, idempotent_pairs_max)| Settings {
            block_entries_max,
            block_bytes_max,
            idempotent_s,
            idempotent_pairs_max,
        },
    );
    prop_oneof![
        xadd(),
        (key(), trim()).prop_map(|(key, trim)| Command::XTrim(XTrim { key, trim })),
        (key(), vec(id(), 0..3)).prop_map(|(key, ids)| Command::XDel(XDel { key, ids })),
        xsetid,
        newer_command(),
        queues::queue_command(),
        group_command(),
        vec(key(), 0..3).prop_map(Command::Delete),
        expire(),
        key().prop_map(Command::Persist),
        key().prop_map(|key| Command::FlushDatabase(key.database())),
        (key(), any::<Option<u64>>(), any::<u64>()).prop_flat_map(|(key, max, ms)| {
            let bounds = [
                Bound::Slots(vec![(key.slot(), key.slot())]),
                Bound::Bytes(max),
                Bound::HoldMs(ms),
                Bound::DiskHoldMs(ms),
            ];
            proptest::sample::select(bounds.map(Command::Bound).to_vec())
        }),
        Just(Command::FlushAll),
        settings.prop_map(Command::Configure),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let step = prop_oneof![plain_command().prop_map(Step::Command), queries::query().prop_map(Step::Query)];
    let transaction = (vec((key(), any::<u64>()), 0..3), vec(step, 0..4))
        .prop_map(|(watches, steps)| Command::Transaction(Transaction { watches, steps }));
    prop_oneof![4 => plain_command(), 1 => transaction, 1 => outbox_command().prop_map(Command::from)]
}

fn outbox_command() -> impl Strategy<Value = OutboxCommand> {
    (any::<(u32, u32, u64, u64)>(), bytes(), key(), key()).prop_flat_map(
        |((from, to, number, index), bytes, old, new)| {
            let shard_pair = ShardPair { from: ShardId::new(from), to: ShardId::new(to) };
            let message_id = MessageId { shard_pair, number };
            let if_exists = IfExists::Keep;
            let own = Transaction { watches: Vec::new(), steps: vec![Step::Query(Query::XLen(old.clone()))] };
            let shard = shard_pair.from;
            let memory = MemoryCheck::Enforce;
            let via = DeliveryPath::Router;
            let moved = Move { from: old.clone(), to: new.clone(), kind: MoveKind::Rename, if_exists };
            let reserve = InboxMessage::Reserve(Reservation { key: new.clone(), bytes: index, memory });
            proptest::sample::select(vec![
                OutboxCommand::BeginFollowerMove { shard_pair, moved: moved.clone(), memory, follower: 7 },
                OutboxCommand::BeginMove { shard_pair, moved, memory },
                OutboxCommand::AttachStream { message_id, records: bytes.clone() },
                OutboxCommand::CommitStream { message_id, attempt: index },
                OutboxCommand::Deliver { message_id, message: reserve, via },
                OutboxCommand::Deliver { message_id, message: InboxMessage::Part(bytes.clone()), via },
                OutboxCommand::Deliver { message_id, message: InboxMessage::Cancel, via },
                OutboxCommand::Deliver {
                    message_id,
                    message: InboxMessage::Barrier { is_answer: true },
                    via,
                },
                OutboxCommand::Resume(Resume {
                    shard,
                    recovery: number,
                    now: UnixMillis::new(index),
                    peers: vec![shard_pair.to],
                    slot_epoch: index,
                    slots: vec![(Slot::of(&bytes), Slot::of(&bytes))],
                }),
                OutboxCommand::Decide {
                    message_id,
                    target: MoveTarget::Refused(Rejection::Reserved(message_id)),
                },
                OutboxCommand::Collect { shard, message_id },
                OutboxCommand::Expedite(shard_pair),
                OutboxCommand::Lease { shard, id: index, scope: Scope::Keys(vec![new.clone()]) },
                OutboxCommand::Release { shard, id: index },
                OutboxCommand::Post {
                    from: shard_pair.from,
                    own,
                    others: vec![(shard_pair.to, bytes.clone())],
                },
                OutboxCommand::PostStream(
                    shard_pair,
                    Move { from: old, to: new, kind: MoveKind::Copy, if_exists },
                ),
                OutboxCommand::Receive { message_id, part: bytes.clone(), via: DeliveryPath::OutboxRelay },
                OutboxCommand::ReceivePiece { message_id, index, piece: bytes, if_exists },
                OutboxCommand::Acknowledge { message_id, rejection: Some(Rejection::KeyExists) },
            ])
        },
    )
}

fn head() -> impl Strategy<Value = StreamHead> {
    let idempotence =
        (any::<[u64; 6]>()).prop_map(|[duration_s, pairs_max, producers, pairs, added, duplicates]| {
            IdempotenceInfo { duration_s, pairs_max, producers, pairs, added, duplicates }
        });
    (any::<u64>(), any::<u64>(), id(), id(), any::<u64>(), id(), idempotence).prop_map(
        |(length, blocks, last_id, max_deleted_id, entries_added, first_id, idempotence)| StreamHead {
            idempotence,
            length,
            blocks,
            last_id,
            max_deleted_id,
            entries_added,
            first_id,
        },
    )
}

fn pending_record() -> impl Strategy<Value = outcome::PendingRecord> {
    (id(), consumer(), any::<u64>(), any::<u64>()).prop_map(
        |(id, consumer, delivery_time_ms, delivery_count)| outcome::PendingRecord {
            id,
            consumer,
            delivery_time_ms,
            delivery_count,
        },
    )
}

fn stream_full() -> impl Strategy<Value = Outcome> {
    let consumer =
        (consumer(), any::<u64>(), option::of(any::<u64>()), any::<u64>(), vec(pending_record(), 0..3));
    let consumer = consumer.prop_map(|(name, seen_time_ms, active_time_ms, pending_count, pending)| {
        ConsumerFull { name, seen_time_ms, active_time_ms, pending_count, pending }
    });
    let group = (group(), id(), option::of(any::<u64>()), vec(pending_record(), 0..3), vec(consumer, 0..3));
    let group = group.prop_map(|(name, last_delivered_id, entries_read, pending, consumers)| GroupFull {
        name,
        last_delivered_id,
        entries_read,
        lag: entries_read,
        pending_count: pending.len() as u64,
        nacked_count: pending.len() as u64 / 2,
        pending,
        consumers,
    });
    (head(), entries(), vec(group, 0..3)).prop_map(|(head, entries, groups)| {
        Outcome::StreamFull(Box::new(StreamFull { head, entries, groups }))
    })
}

fn rejection() -> impl Strategy<Value = Rejection> {
    prop_oneof![
        Just(Rejection::NoSuchKey),
        Just(Rejection::KeyRequiredByXGroup),
        Just(Rejection::GroupExists),
        (key(), group()).prop_map(|(key, group)| Rejection::NoKeyOrGroup(key, group)),
        (key(), group()).prop_map(|(key, group)| Rejection::NoKeyOrGroupToRead(key, group)),
        (key(), group()).prop_map(|(key, group)| Rejection::NoGroup(key, group)),
        Just(Rejection::IdTooSmall),
        Just(Rejection::IdsExhausted),
        Just(Rejection::SetIdBelowGivenMaxDeleted),
        Just(Rejection::SetIdBelowMaxDeleted),
        Just(Rejection::SetIdBelowLastEntry),
        Just(Rejection::EntriesAddedBelowLength),
        Just(Rejection::NoSuchEntry),
        Just(Rejection::IdempotentIdTaken),
        Just(Rejection::KeyExists),
        Just(Rejection::PayloadInvalid),
        Just(Rejection::DumpTooLarge),
        Just(Rejection::RangeTooLarge),
        Just(Rejection::DiskShort),
        Just(Rejection::EntriesDamaged(EntryId::new(1, 2), EntryId::MAX)),
        Just(Rejection::IdleTimeNotTracked),
        Just(Rejection::AccessFrequencyNotTracked),
    ]
}

fn stream_outcome() -> impl Strategy<Value = Outcome> {
    let stream = (any::<u32>(), key(), entries())
        .prop_map(|(index, key, entries)| StreamEntries { index, key, entries })
        .boxed();
    let delivery = (any::<u64>(), any::<u64>())
        .prop_map(|(idle_ms, delivery_count)| Delivery { idle_ms, delivery_count });
    let claims = (stream.clone(), vec(delivery, 0..3))
        .prop_map(|(read, deliveries)| StreamClaims { read, deliveries });
    let streams = (vec(stream, 0..3), vec(id(), 0..3))
        .prop_map(|(streams, resolved)| Outcome::Streams(StreamsRead { streams, resolved }));
    let claimed = prop_oneof![entries().prop_map(Claimed::Entries), vec(id(), 0..3).prop_map(Claimed::Ids)];
    let auto = (id(), claimed, vec(id(), 0..3)).prop_map(|(cursor, claimed, deleted)| {
        Outcome::AutoClaimed(AutoClaimed { cursor, claimed, deleted })
    });
    let summary = (any::<u64>(), option::of((id(), id())), vec((consumer(), any::<u64>()), 0..3)).prop_map(
        |(count, range, consumers)| {
            Outcome::PendingSummary(outcome::PendingSummary { count, range, consumers })
        },
    );
    let pending = (id(), consumer(), option::of(0..u64::MAX), any::<u64>()).prop_map(
        |(id, consumer, idle_ms, delivery_count)| PendingEntry { id, consumer, idle_ms, delivery_count },
    );
    let info =
        (head(), any::<u64>(), entries(), entries()).prop_map(|(head, groups, first_entry, last_entry)| {
            Outcome::StreamInfo(Box::new(StreamInfo { head, groups, first_entry, last_entry }))
        });
    let group = (group(), any::<u64>(), any::<u64>(), id(), option::of(any::<u64>())).prop_map(
        |(name, consumers, pending, last_delivered_id, lag)| GroupInfo {
            name,
            consumers,
            pending,
            last_delivered_id,
            entries_read: lag,
            lag,
        },
    );
    let consumer = (consumer(), any::<u64>(), any::<u64>(), option::of(any::<u64>())).prop_map(
        |(name, pending, idle_ms, inactive_ms)| ConsumerInfo { name, pending, idle_ms, inactive_ms },
    );
    prop_oneof![
        streams,
        auto,
        summary,
        vec(pending, 0..3).prop_map(Outcome::PendingRange),
        vec(claims, 0..3).prop_map(Outcome::StreamsClaimed),
        info,
        stream_full(),
        vec(group, 0..3).prop_map(Outcome::Groups),
        vec(consumer, 0..3).prop_map(Outcome::Consumers),
    ]
}

fn plain_outcome() -> impl Strategy<Value = Outcome> {
    let counts = (any::<u8>(), any::<u64>(), any::<u64>())
        .prop_map(|(database, keys, expiring)| DatabaseCount { database, keys, expiring });
    let page = (option::of(any::<u64>()), vec(key(), 0..3))
        .prop_map(|(next, keys)| Outcome::ScanPage(ScanPage { next: next.map(KeyPosition::new), keys }));
    prop_oneof![
        Just(Outcome::Done),
        any::<i64>().prop_map(Outcome::Integer),
        Just(Outcome::Nil),
        Just(Outcome::NilArray),
        id().prop_map(Outcome::EntryId),
        vec(id(), 0..3).prop_map(Outcome::EntryIds),
        entries().prop_map(Outcome::Entries),
        stream_outcome(),
        prop_oneof![Just(KeyType::None), Just(KeyType::Stream)].prop_map(Outcome::KeyType),
        vec(key(), 0..3).prop_map(Outcome::Keys),
        page,
        vec(counts, 0..3).prop_map(Outcome::KeyspaceCounts),
        vec(any::<u64>(), 0..3).prop_map(Outcome::KeyVersions),
        vec(any::<i64>(), 0..3).prop_map(Outcome::Integers),
        bytes().prop_map(Outcome::Bytes),
        (option::of(id()), any::<i64>(), slice()).prop_map(|(added, removed, rest)| {
            Outcome::PartialTrim(Box::new(PartialTrim { added, removed, rest }))
        }),
        Just(Outcome::WatchFailed),
        rejection().prop_map(Outcome::Rejected),
    ]
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![4 => plain_outcome(), 1 => vec(plain_outcome(), 0..4).prop_map(Outcome::Transaction)]
}

fn part_outcome() -> impl Strategy<Value = PartOutcome> {
    prop_oneof![
        vec(outcome(), 0..4).prop_map(PartOutcome::Applied),
        any::<u64>().prop_map(|expected| PartOutcome::Gap { expected }),
        Just(PartOutcome::SessionUnknown),
    ]
}

fn assert_round_trip<T: Wire + PartialEq + std::fmt::Debug>(value: &T) {
    let mut encoded = vec![0xff];
    value.encode(&mut encoded);
    let encoded = Bytes::from(encoded).slice(1..);
    let mut reader = Reader::new(&encoded);
    assert_eq!(T::decode(&mut reader).as_ref(), Ok(value));
    assert!(reader.is_empty());
    let cut = encoded.slice(..encoded.len() - 1);
    assert!(T::decode(&mut Reader::new(&cut)).is_err(), "a truncated value was decoded");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn commands_round_trip(command in command()) {
        assert_round_trip(&command);
    }

    #[test]
    fn queries_round_trip(query in queries::query()) {
        assert_round_trip(&query);
    }

    #[test]
    fn outcomes_round_trip(outcome in part_outcome()) {
        assert_round_trip(&outcome);
    }

    #[test]
    fn batches_round_trip(
        stamp: u64,
        parts in vec((any::<u64>(), any::<u64>(), any::<u64>(), vec(command(), 0..4)), 0..4),
    ) {
        let mut builder = BatchBuilder::new(UnixMillis::new(stamp));
        let mut expected = Vec::new();
        for (session, first_sequence, acknowledged_below, commands) in &parts {
            let mut part = PartBuilder::new(SessionId::new(*session), *first_sequence, *acknowledged_below);
            commands.iter().for_each(|command| part.push(command));
            let part = part.finish();
            prop_assert_eq!(part.check(), Ok(()));
            let read: Result<Vec<_>, _> = part.iter().collect();
            prop_assert_eq!(read.as_ref(), Ok(commands));
            let mut encoded = Vec::new();
            part.encode(&mut encoded);
            builder.push_encoded_part(&encoded);
            expected.push(part);
        }
        let batch = Batch { stamp: UnixMillis::new(stamp).into(), parts: expected };
        let encoded = builder.finish();
        prop_assert_eq!(&encoded, &batch.encode());
        prop_assert_eq!(Batch::decode(&encoded), Ok(batch));
    }
}

#[test]
fn transactions_do_not_nest() {
    let inner = Command::Transaction(Transaction { watches: Vec::new(), steps: Vec::new() });
    let outer = Transaction { watches: Vec::new(), steps: vec![Step::Command(inner)] };
    let mut encoded = Vec::new();
    encode_command(&Command::Transaction(outer), &mut encoded);
    let decoded = decode_command(&mut Reader::new(&Bytes::from(encoded)));
    assert_eq!(decoded, Err(DecodeError::Invalid("step of a transaction")));
}

#[test]
fn deep_nesting_and_false_lengths_are_refused() {
    let nested = Bytes::from([64u8, 1].repeat(100_000));
    assert_eq!(decode_outcome(&mut Reader::new(&nested)), Err(DecodeError::NestedTooDeep));
    let mut long = vec![32];
    crate::varint::put_varint(&mut long, u64::MAX);
    assert_eq!(decode_command(&mut Reader::new(&Bytes::from(long))), Err(DecodeError::UnexpectedEnd));
}

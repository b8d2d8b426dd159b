//! Outbox and inbox as records of a snapshot. A shard that has never used them has no such records.
//!
//! The record of a leaving or arriving stream is followed by the records of that stream.

use std::borrow::Cow;
use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_commands::command::{InboxMessage, MessageId, Move, Scope, ShardPair};
use rivermark_types::{StreamKey, UnixMillis};

use crate::keyspace::object::Object;
use crate::outbox::held::HeldDeadLetter;
use crate::outbox::inbox::ArrivingStream;
use crate::outbox::leases::Lease;
use crate::outbox::outgoing::{LeavingStream, Outbox, OutboxMessage, PendingMove};
use crate::outbox::{CrossShardState, Receipt};
use crate::snapshot::RestoreError;
use crate::snapshot::record::{Record, tag};
use crate::snapshot::stream_records::snapshot_records;
use crate::version::Version;

#[derive(Default, PartialEq)]
struct Sequences {
    next: Vec<MessageId>,
    marks: Vec<(ShardPair, u64)>,
    ahead: Vec<MessageId>,
    move_balance: u64,
}

struct ArrivingHead {
    message_id: MessageId,
    pieces: u64,
    waiting: Bytes,
}

#[derive(Default, PartialEq)]
struct Watermarks {
    moved_below: Vec<(ShardPair, u64)>,
    reserved_below: Vec<(ShardPair, u64)>,
}

wire_struct! {
    Watermarks { moved_below, reserved_below }
    PendingMove { moved, reservation }
    Sequences { next, marks, ahead, move_balance }
    ArrivingHead { message_id, pieces, waiting }
    Receipt { outcome, until }
}

pub(crate) fn cross_shard_records(
    cross_shard: &CrossShardState,
    version: Version,
) -> impl Iterator<Item = Record<'_>> {
    let CrossShardState { outbox, inbox, receipts, move_balance, .. } = cross_shard;
    let sequences = Sequences {
        next: outbox.next_ids(),
        marks: inbox.marks.clone().into_iter().collect(),
        ahead: inbox.ahead.iter().copied().collect(),
        move_balance: *move_balance,
    };
    let sequences = (sequences != Sequences::default()).then(|| Record::of(tag::SEQUENCES, &sequences));
    let outgoing = outbox.oldest(usize::MAX).flat_map(move |(id, message)| {
        let (head, stream) = match message {
            OutboxMessage::Part(part) => (Record::of(tag::OUTBOX_PART, &(id, part.clone())), None),
            OutboxMessage::Move(pending) => {
                (Record::of(tag::PENDING_MOVE, &(id, PendingMove::clone(pending))), None)
            }
            OutboxMessage::Cancel => (Record::of(tag::OUTBOX_CANCEL, &id), None),
            OutboxMessage::Barrier { is_answer } => {
                (Record::of(tag::OUTBOX_BARRIER, &(id, *is_answer)), None)
            }
            OutboxMessage::Stream(leaving) => (
                Record::of(tag::LEAVING, &(id, leaving.moved.clone())),
                Some(snapshot_records(Cow::Borrowed(&leaving.moved.to), leaving.object.view(), version)),
            ),
        };
        once(head).chain(stream.into_iter().flatten())
    });
    let arriving = inbox.arriving.iter().flat_map(move |(&message_id, arriving)| {
        let head =
            ArrivingHead { message_id, pieces: arriving.pieces, waiting: arriving.waiting.clone().into() };
        let stream = arriving
            .object
            .iter()
            .flat_map(move |(key, object)| snapshot_records(Cow::Borrowed(key), object.view(), version));
        once(Record::of(tag::ARRIVING, &head)).chain(stream)
    });
    let receipts = receipts.iter().map(|(id, receipt)| Record::of(tag::RECEIPT, &(*id, receipt.clone())));
    let held = cross_shard.held.iter().map(|letter| Record::of(tag::HELD_DEAD_LETTER, &letter.part));
    sequences
        .into_iter()
        .chain(outgoing)
        .chain(arriving)
        .chain(receipts)
        .chain(ordering_records(cross_shard))
        .chain(held)
}

/// The records that version 2 does not know.
fn ordering_records(cross_shard: &CrossShardState) -> impl Iterator<Item = Record<'_>> + Send {
    let CrossShardState { inbox, reservations, leases, moved_below, .. } = cross_shard;
    let watermarks = Watermarks {
        moved_below: moved_below.clone().into_iter().collect(),
        reserved_below: reservations.reserved_below.clone().into_iter().collect(),
    };
    let watermarks = (watermarks != Watermarks::default()).then(|| Record::of(tag::WATERMARKS, &watermarks));
    let queued = inbox.queued().map(|(id, message)| Record::of(tag::QUEUED, &(id, message.clone())));
    let reserved = reservations.iter().map(|(id, key)| Record::of(tag::RESERVATION, &(id, key.clone())));
    let leases = leases
        .0
        .iter()
        .map(|(id, lease)| Record::of(tag::LEASE, &(*id, (lease.since, Scope::clone(&lease.scope)))));
    watermarks.into_iter().chain(queued).chain(reserved).chain(leases)
}

#[derive(Debug, Default)]
pub(crate) struct CrossShardRestore {
    cross_shard: CrossShardState,
    /// The message that the next stream belongs to.
    expected: Option<ExpectedStream>,
}

#[derive(Debug)]
enum ExpectedStream {
    Leaving(MessageId, Move),
    Arriving(MessageId),
}

impl CrossShardRestore {
    /// Takes a record with one of the tags above. The stream before it must have been closed.
    pub fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        self.expect_no_stream()?;
        // Copied, because a slice would keep the whole chunk in memory.
        let record = Bytes::copy_from_slice(record);
        let mut reader = Reader::new(&record);
        match reader.byte()? {
            tag::SEQUENCES => {
                let Sequences { next, marks, ahead, move_balance } = Sequences::decode(&mut reader)?;
                self.cross_shard.outbox = Outbox::continuing(next);
                self.cross_shard.inbox.marks = marks.into_iter().collect();
                self.cross_shard.inbox.ahead = ahead.into_iter().collect();
                self.cross_shard.move_balance = move_balance;
            }
            tag::OUTBOX_PART => {
                let (id, part) = WireValue::decode(&mut reader)?;
                self.restore_message(id, OutboxMessage::Part(part))?;
            }
            tag::LEAVING => {
                let (id, moved) = WireValue::decode(&mut reader)?;
                self.expected = Some(ExpectedStream::Leaving(id, moved));
            }
            tag::ARRIVING => {
                let ArrivingHead { message_id, pieces, waiting } = ArrivingHead::decode(&mut reader)?;
                let arriving = ArrivingStream { pieces, waiting: waiting.into(), object: None };
                self.cross_shard.inbox.arriving.insert(message_id, arriving);
                self.expected = Some(ExpectedStream::Arriving(message_id));
            }
            tag::RECEIPT => {
                let (id, receipt) = WireValue::decode(&mut reader)?;
                self.cross_shard.receipts.insert(id, receipt);
            }
            tag::HELD_DEAD_LETTER => {
                let letter = HeldDeadLetter::new(Bytes::decode(&mut reader)?);
                self.cross_shard
                    .held
                    .push(letter.ok_or(RestoreError::Contradiction("a held message is no dead letter"))?);
            }
            kind => self.take_ordering(kind, &mut reader)?,
        }
        Ok(reader.finish()?)
    }

    fn take_ordering(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        match kind {
            tag::PENDING_MOVE => {
                let (id, pending) = WireValue::decode(reader)?;
                self.restore_message(id, OutboxMessage::Move(Arc::new(pending)))?;
            }
            tag::OUTBOX_CANCEL => self.restore_message(MessageId::decode(reader)?, OutboxMessage::Cancel)?,
            tag::OUTBOX_BARRIER => {
                let (id, is_answer) = WireValue::decode(reader)?;
                self.restore_message(id, OutboxMessage::Barrier { is_answer })?;
            }
            tag::QUEUED => {
                let (id, message): (_, InboxMessage) = WireValue::decode(reader)?;
                self.cross_shard.inbox.enqueue(id, &message);
            }
            tag::RESERVATION => {
                let (id, (key, bytes)): (_, (StreamKey, _)) = WireValue::decode(reader)?;
                if !self.cross_shard.reservations.insert(id, &key, bytes) {
                    return Err(RestoreError::Contradiction("duplicate reservation"));
                }
            }
            tag::LEASE => {
                let (id, (since, scope)): (_, (UnixMillis, Scope)) = WireValue::decode(reader)?;
                self.cross_shard.leases.0.insert(id, Lease { scope: Arc::new(scope), since });
            }
            _ => {
                let Watermarks { moved_below, reserved_below } = Watermarks::decode(reader)?;
                self.cross_shard.moved_below = moved_below.into_iter().collect();
                self.cross_shard.reservations.reserved_below = reserved_below.into_iter().collect();
            }
        }
        Ok(())
    }

    pub fn expects_stream(&self) -> bool {
        self.expected.is_some()
    }

    pub fn take_stream(&mut self, key: StreamKey, object: Object) -> Result<(), RestoreError> {
        match self
            .expected
            .take()
            .ok_or(RestoreError::Contradiction("a stream without its outbox message"))?
        {
            ExpectedStream::Leaving(id, moved) => {
                self.restore_message(id, OutboxMessage::Stream(Arc::new(LeavingStream { moved, object })))
            }
            ExpectedStream::Arriving(id) => {
                self.cross_shard.inbox.arriving.entry(id).or_default().object = Some((key, object));
                Ok(())
            }
        }
    }

    pub fn finish(mut self) -> Result<CrossShardState, RestoreError> {
        self.expect_no_stream().map(|()| self.cross_shard)
    }

    fn expect_no_stream(&mut self) -> Result<(), RestoreError> {
        match self.expected.take() {
            Some(ExpectedStream::Leaving(..)) => {
                Err(RestoreError::Contradiction("an outbox message without its stream"))
            }
            // The first record of an arriving stream may still be incomplete.
            Some(ExpectedStream::Arriving(_)) | None => Ok(()),
        }
    }

    fn restore_message(&mut self, id: MessageId, message: OutboxMessage) -> Result<(), RestoreError> {
        let is_new = self.cross_shard.outbox.insert(id, message);
        is_new.then_some(()).ok_or(RestoreError::Contradiction("invalid outbox message number"))
    }
}

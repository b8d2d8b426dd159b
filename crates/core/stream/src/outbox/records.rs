//! Outbox and inbox as records of a snapshot. A shard that has never used them has no such records.
//!
//! The record of a leaving or arriving stream is followed by the records of that stream.

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{Reader, WireValue, wire_struct};
use rivermark_commands::command::{Lane, Message, Move, ParcelId, Scope};
use rivermark_types::{StreamKey, UnixMillis};

use crate::outbox::inbox::ArrivingStream;
use crate::outbox::leases::Lease;
use crate::outbox::outgoing::{LeavingStream, Outbox, Parcel, PendingMove};
use crate::outbox::{Receipt, Transfers};
use crate::snapshot::RestoreError;
use crate::snapshot::record::{Record, stream_records, tag};
use crate::stream::Stream;

#[derive(Default, PartialEq)]
struct Lanes {
    next: Vec<ParcelId>,
    marks: Vec<(Lane, u64)>,
    ahead: Vec<ParcelId>,
    move_balance: u64,
}

struct ArrivingHead {
    parcel: ParcelId,
    pieces: u64,
    waiting: Bytes,
}

#[derive(Default, PartialEq)]
struct Watermarks {
    moved_below: Vec<(Lane, u64)>,
    reserved_below: Vec<(Lane, u64)>,
}

wire_struct! {
    Watermarks { moved_below, reserved_below }
    PendingMove { moved, reservation }
    Lanes { next, marks, ahead, move_balance }
    ArrivingHead { parcel, pieces, waiting }
    Receipt { outcome, until }
}

pub(crate) fn transfer_records(transfers: &Transfers) -> impl Iterator<Item = Record<'_>> + Send {
    let Transfers { outbox, inbox, receipts, move_balance, .. } = transfers;
    let lanes = Lanes {
        next: outbox.next_ids(),
        marks: inbox.marks.clone().into_iter().collect(),
        ahead: inbox.ahead.iter().copied().collect(),
        move_balance: *move_balance,
    };
    let lanes = (lanes != Lanes::default()).then(|| Record::of(tag::LANES, &lanes));
    let owed = outbox.oldest(usize::MAX).flat_map(|(id, parcel)| {
        let (head, stream) = match parcel {
            Parcel::Part(part) => (Record::of(tag::OWED_PART, &(id, part.clone())), None),
            Parcel::Move(pending) => {
                (Record::of(tag::PENDING_MOVE, &(id, PendingMove::clone(pending))), None)
            }
            Parcel::Cancel => (Record::of(tag::OWED_CANCEL, &id), None),
            Parcel::Stream(leaving) => (
                Record::of(tag::LEAVING, &(id, leaving.moved.clone())),
                Some(stream_records(&leaving.moved.to, &leaving.stream)),
            ),
        };
        once(head).chain(stream.into_iter().flatten())
    });
    let arriving = inbox.arriving.iter().flat_map(|(&parcel, arriving)| {
        let head = ArrivingHead { parcel, pieces: arriving.pieces, waiting: arriving.waiting.clone().into() };
        let stream = arriving.stream.iter().flat_map(|(key, stream)| stream_records(key, stream));
        once(Record::of(tag::ARRIVING, &head)).chain(stream)
    });
    let receipts = receipts.iter().map(|(id, receipt)| Record::of(tag::RECEIPT, &(*id, receipt.clone())));
    lanes.into_iter().chain(owed).chain(arriving).chain(receipts).chain(ordering_records(transfers))
}

/// The records that version 2 does not know.
fn ordering_records(transfers: &Transfers) -> impl Iterator<Item = Record<'_>> + Send {
    let Transfers { inbox, reservations, leases, moved_below, .. } = transfers;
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
pub(crate) struct TransfersRestore {
    transfers: Transfers,
    /// Whose stream comes next.
    expected: Option<Expected>,
}

#[derive(Debug)]
enum Expected {
    Leaving(ParcelId, Move),
    Arriving(ParcelId),
}

impl TransfersRestore {
    /// Takes a record with one of the tags above. The stream before it must have been closed.
    pub fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        self.expect_no_stream()?;
        // Copied, because what is kept would keep the whole chunk in memory.
        let record = Bytes::copy_from_slice(record);
        let mut reader = Reader::new(&record);
        match reader.byte()? {
            tag::LANES => {
                let Lanes { next, marks, ahead, move_balance } = Lanes::decode(&mut reader)?;
                self.transfers.outbox = Outbox::continuing(next);
                self.transfers.inbox.marks = marks.into_iter().collect();
                self.transfers.inbox.ahead = ahead.into_iter().collect();
                self.transfers.move_balance = move_balance;
            }
            tag::OWED_PART => {
                let (id, part) = WireValue::decode(&mut reader)?;
                self.owe(id, Parcel::Part(part))?;
            }
            tag::LEAVING => {
                let (id, moved) = WireValue::decode(&mut reader)?;
                self.expected = Some(Expected::Leaving(id, moved));
            }
            tag::ARRIVING => {
                let ArrivingHead { parcel, pieces, waiting } = ArrivingHead::decode(&mut reader)?;
                let arriving = ArrivingStream { pieces, waiting: waiting.into(), stream: None };
                self.transfers.inbox.arriving.insert(parcel, arriving);
                self.expected = Some(Expected::Arriving(parcel));
            }
            tag::RECEIPT => {
                let (id, receipt) = WireValue::decode(&mut reader)?;
                self.transfers.receipts.insert(id, receipt);
            }
            kind => self.take_ordering(kind, &mut reader)?,
        }
        Ok(reader.finish()?)
    }

    fn take_ordering(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        match kind {
            tag::PENDING_MOVE => {
                let (id, pending) = WireValue::decode(reader)?;
                self.owe(id, Parcel::Move(Arc::new(pending)))?;
            }
            tag::OWED_CANCEL => self.owe(ParcelId::decode(reader)?, Parcel::Cancel)?,
            tag::QUEUED => {
                let (id, message): (_, Message) = WireValue::decode(reader)?;
                self.transfers.inbox.enqueue(id, &message);
            }
            tag::RESERVATION => {
                let (id, (key, bytes)): (_, (StreamKey, _)) = WireValue::decode(reader)?;
                if !self.transfers.reservations.insert(id, &key, bytes) {
                    return Err(RestoreError::Contradiction("the same reservation twice"));
                }
            }
            tag::LEASE => {
                let (id, (since, scope)): (_, (UnixMillis, Scope)) = WireValue::decode(reader)?;
                self.transfers.leases.0.insert(id, Lease { scope: Arc::new(scope), since });
            }
            _ => {
                let Watermarks { moved_below, reserved_below } = Watermarks::decode(reader)?;
                self.transfers.moved_below = moved_below.into_iter().collect();
                self.transfers.reservations.reserved_below = reserved_below.into_iter().collect();
            }
        }
        Ok(())
    }

    pub fn expects_stream(&self) -> bool {
        self.expected.is_some()
    }

    pub fn take_stream(&mut self, key: StreamKey, stream: Stream) -> Result<(), RestoreError> {
        match self.expected.take().ok_or(RestoreError::Contradiction("a stream without its parcel"))? {
            Expected::Leaving(id, moved) => {
                self.owe(id, Parcel::Stream(Arc::new(LeavingStream { moved, stream })))
            }
            Expected::Arriving(id) => {
                self.transfers.inbox.arriving.entry(id).or_default().stream = Some((key, stream));
                Ok(())
            }
        }
    }

    pub fn finish(mut self) -> Result<Transfers, RestoreError> {
        self.expect_no_stream().map(|()| self.transfers)
    }

    fn expect_no_stream(&mut self) -> Result<(), RestoreError> {
        match self.expected.take() {
            Some(Expected::Leaving(..)) => Err(RestoreError::Contradiction("a parcel without its stream")),
            // The first record of an arriving stream may still be incomplete.
            Some(Expected::Arriving(_)) | None => Ok(()),
        }
    }

    fn owe(&mut self, id: ParcelId, parcel: Parcel) -> Result<(), RestoreError> {
        let is_new = self.transfers.outbox.insert(id, parcel);
        is_new.then_some(()).ok_or(RestoreError::Contradiction("a parcel's number"))
    }
}

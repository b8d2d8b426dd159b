//! What a shard owes to other shards, and what it has received from them.

pub(crate) mod inbox;
pub(crate) mod leases;
pub(crate) mod outgoing;
mod pieces;
pub(crate) mod records;
pub(crate) mod reservations;

use std::collections::BTreeMap;

use rivermark_commands::Outcome;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{Lane, MoveWatermarks, ParcelId};
use rivermark_types::UnixMillis;
use rivermark_types::limits::RECEIPT_MS_MAX;

use self::inbox::Inbox;
use self::leases::Leases;
use self::reservations::Reservations;
use crate::digest::Digest;
use crate::outbox::outgoing::Outbox;

/// Receipts are searched for old ones whenever the stamp passes a multiple of this.
const SWEEP_MS: u64 = 60_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    pub outbox: Outbox,
    pub inbox: Inbox,
    pub reservations: Reservations,
    pub leases: Leases,
    /// Outcomes that somebody may still ask for. A part that took the usual way leaves none.
    pub receipts: BTreeMap<ParcelId, Receipt>,
    /// For each lane, the number after the last move whose stream this shard has taken or stored.
    pub moved_below: BTreeMap<Lane, u64>,
    /// See [`crate::Machine::move_balance`].
    pub move_balance: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub outcome: Outcome,
    /// `None` for the rejection of a stream, which is kept for good: without it, the stream would count as delivered.
    pub until: Option<UnixMillis>,
}

impl Transfers {
    /// What waits in the outbox and in the inbox, and what is reserved for streams in transit.
    pub fn memory_bytes(&self) -> usize {
        let waiting = self.outbox.memory_bytes() + self.inbox.queued_bytes();
        waiting.saturating_add(self.reservations.memory_bytes())
    }

    /// Keeps an outcome for the router that will collect it.
    pub fn keep_receipt(&mut self, parcel: ParcelId, outcome: Outcome, now: UnixMillis) {
        let until = Some(UnixMillis::new(now.get().saturating_add(RECEIPT_MS_MAX)));
        self.receipts.insert(parcel, Receipt { outcome, until });
    }

    /// Notes that clients of this shard can see the effect of a move from now on.
    pub fn note_moved(&mut self, parcel: ParcelId) {
        let below = self.moved_below.entry(parcel.lane).or_default();
        *below = parcel.number.saturating_add(1).max(*below);
    }

    /// Lanes on which nothing has ever moved are left out.
    pub fn watermarks(&self) -> Vec<MoveWatermarks> {
        let high = |lane| self.moved_below.get(lane).copied().unwrap_or(0);
        let reserved = &self.reservations.reserved_below;
        let received =
            reserved.iter().map(|(lane, low)| MoveWatermarks { lane: *lane, low: *low, high: high(lane) });
        let sent =
            self.moved_below.iter().filter(|(lane, _)| !reserved.contains_key(lane)).map(|(&lane, &high)| {
                MoveWatermarks {
                    lane,
                    low: self.outbox.first_undecided(lane).map_or(high, |first| first.min(high)),
                    high,
                }
            });
        received.chain(sent).collect()
    }

    /// The outcome of whatever waits for a stream. Its number rises while the stream makes progress.
    pub fn waiting_for(&self, parcel: ParcelId) -> Outcome {
        Outcome::Waiting { progress: self.inbox.arriving.get(&parcel).map_or(0, |arriving| arriving.pieces) }
    }

    /// Notes that this shard, as the sender or as the receiver, is done with a stream.
    pub fn end_move(&mut self, parcel: ParcelId, outcome: Outcome) {
        let (mut encoded, mut digest) = (Vec::new(), Digest::default());
        parcel.encode(&mut encoded);
        digest.update(&encoded);
        self.move_balance ^= digest.value();
        if outcome != Outcome::Done {
            self.receipts.insert(parcel, Receipt { outcome, until: None });
        }
    }

    /// What became of a stream: `Nil` while this shard owes it.
    pub fn outcome_of_move(&self, parcel: ParcelId) -> Outcome {
        if self.outbox.get(parcel).is_some() {
            return Outcome::Nil;
        }
        self.receipts.get(&parcel).map_or(Outcome::Done, |receipt| receipt.outcome.clone())
    }

    pub fn pass_time(&mut self, before: UnixMillis, now: UnixMillis) {
        if before.get() / SWEEP_MS != now.get() / SWEEP_MS {
            self.receipts.retain(|_, receipt| receipt.until.is_none_or(|until| now < until));
            self.leases.forget_abandoned(now);
        }
    }
}

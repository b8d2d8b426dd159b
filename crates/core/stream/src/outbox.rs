//! A shard's cross-shard state: its outbox, its inbox, and the reservations and leases of moves.

pub(crate) mod held;
pub(crate) mod inbox;
pub(crate) mod leases;
pub(crate) mod outgoing;
pub(crate) mod pieces;
pub(crate) mod records;
pub(crate) mod reservations;
pub(crate) mod sharing;

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_commands::Outcome;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::{GroupRef, MessageId, MoveWatermarks, ShardPair};
use rivermark_types::limits::RECEIPT_MS_MAX;
use rivermark_types::{StreamKey, UnixMillis};

use self::held::HeldDeadLetters;
use self::inbox::Inbox;
use self::leases::Leases;
use self::reservations::Reservations;
use crate::digest::Digest;
use crate::outbox::outgoing::Outbox;
use crate::staging::StagedPoint;
use crate::stream::Stream;

/// Expired receipts are removed whenever the stamp passes a multiple of this.
const SWEEP_MS: u64 = 60_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct CrossShardState {
    pub outbox: Outbox,
    pub held: HeldDeadLetters,
    pub inbox: Inbox,
    pub reservations: Reservations,
    pub leases: Leases,
    /// Outcomes that a router may still collect. A part that its router delivered in order leaves none.
    pub receipts: BTreeMap<MessageId, Receipt>,
    /// For each shard pair, the number after the last move whose stream this shard has taken or stored.
    pub moved_below: BTreeMap<ShardPair, u64>,
    /// See [`crate::Machine::move_balance`].
    pub move_balance: u64,
    /// On a standby, this shard's part of a point that is not swapped in yet.
    pub staged: Option<Box<StagedPoint>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub outcome: Outcome,
    /// `None` for the rejection of a stream, which is kept forever: without it, the stream would count as delivered.
    pub until: Option<UnixMillis>,
}

impl CrossShardState {
    /// The bytes queued in the outbox and the inbox, and those reserved for streams in transit.
    pub fn memory_bytes(&self) -> usize {
        let waiting = self.outbox.memory_bytes() + self.held.memory_bytes() + self.inbox.queued_bytes();
        let staged = self.staged.as_ref().map_or(0, |staged| staged.bytes as usize);
        (waiting + staged).saturating_add(self.reservations.memory_bytes())
    }

    /// How many dead letters of a group have yet to reach its dead-letter stream.
    pub fn in_transit_from(&self, group: &GroupRef) -> u64 {
        self.outbox.in_transit_from(group) + self.held.in_transit_from(group)
    }

    /// The streams that are leaving or arriving, each with its new key.
    pub fn streams(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        let leaving = self.outbox.streams().filter_map(|it| Some((&it.moved.to, it.object.stream()?)));
        leaving.chain(self.inbox.streams()).chain(self.staged_streams())
    }

    pub fn staged_streams(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.staged.iter().flat_map(|staged| staged.streams())
    }

    /// Changes the blobs of those [`Self::streams`] that match the predicate, but not their entries.
    pub fn change_blobs(&mut self, predicate: impl Fn(&Stream) -> bool, mut change: impl FnMut(&mut Stream)) {
        if let Some(staged) = &mut self.staged {
            staged.change_blobs(&predicate, &mut change);
        }
        let leaving =
            self.outbox.streams_mut().filter(|leaving| leaving.object.stream().is_some_and(&predicate));
        let arriving = self.inbox.arriving.values_mut().filter_map(|arriving| arriving.object.as_mut());
        let arriving =
            arriving.filter_map(|(_, object)| object.stream_mut()).filter(|stream| predicate(stream));
        leaving
            .filter_map(|leaving| Arc::make_mut(leaving).object.stream_mut())
            .chain(arriving)
            .for_each(change);
    }

    /// Keeps an outcome for the router that will collect it.
    pub fn keep_receipt(&mut self, message_id: MessageId, outcome: Outcome, now: UnixMillis) {
        let until = Some(UnixMillis::new(now.get().saturating_add(RECEIPT_MS_MAX)));
        self.receipts.insert(message_id, Receipt { outcome, until });
    }

    /// Records that clients of this shard can see the effect of a move from now on.
    pub fn record_move(&mut self, message_id: MessageId) {
        let below = self.moved_below.entry(message_id.shard_pair).or_default();
        *below = message_id.number.saturating_add(1).max(*below);
    }

    /// Shard pairs without any move so far are left out.
    pub fn watermarks(&self) -> Vec<MoveWatermarks> {
        let high = |shard_pair| self.moved_below.get(shard_pair).copied().unwrap_or(0);
        let reserved = &self.reservations.reserved_below;
        let received = reserved.iter().map(|(shard_pair, low)| MoveWatermarks {
            shard_pair: *shard_pair,
            low: *low,
            high: high(shard_pair),
        });
        let sent = self.moved_below.iter().filter(|(shard_pair, _)| !reserved.contains_key(shard_pair)).map(
            |(&shard_pair, &high)| MoveWatermarks {
                shard_pair,
                low: self.outbox.first_undecided(shard_pair).map_or(high, |first| first.min(high)),
                high,
            },
        );
        received.chain(sent).collect()
    }

    /// The outcome for a request that waits for a stream. Its number increases while the stream makes progress.
    pub fn waiting_for(&self, message_id: MessageId) -> Outcome {
        Outcome::Waiting {
            progress: self.inbox.arriving.get(&message_id).map_or(0, |arriving| arriving.pieces),
        }
    }

    /// Records that this shard, as the sender or as the receiver, is done with a stream.
    pub fn end_move(&mut self, message_id: MessageId, outcome: Outcome) {
        let mut encoded = Vec::new();
        let mut digest = Digest::default();
        message_id.encode(&mut encoded);
        digest.update(&encoded);
        self.move_balance ^= digest.value();
        if outcome != Outcome::Done {
            self.receipts.insert(message_id, Receipt { outcome, until: None });
        }
    }

    /// The outcome of a move: `Nil` while its stream is in this shard's outbox.
    pub fn outcome_of_move(&self, message_id: MessageId) -> Outcome {
        if self.outbox.get(message_id).is_some() {
            return Outcome::Nil;
        }
        self.receipts.get(&message_id).map_or(Outcome::Done, |receipt| receipt.outcome.clone())
    }

    pub fn advance_time(&mut self, before: UnixMillis, now: UnixMillis) {
        if before.get() / SWEEP_MS != now.get() / SWEEP_MS {
            self.receipts.retain(|_, receipt| receipt.until.is_none_or(|until| now < until));
            self.leases.forget_abandoned(now);
        }
    }
}

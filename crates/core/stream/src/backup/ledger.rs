//! Compares what replicas of different shards have sent and received, when they stopped at different moments.
//!
//! A receiver that is behind lacks messages. Its sender has them in the outbox, or had them before its log settled them.
//! A receiver that is ahead has *orphans*: parts and streams that its sender's replica has not posted or decided.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::command::{Lane, Message, ParcelId, Transfer};
use rivermark_commands::{Batch, Command, Part};
use rivermark_types::ShardId;

use crate::machine::Machine;
use crate::outbox::Transfers;
use crate::outbox::outgoing::Parcel;

#[derive(Default)]
pub struct Ledger {
    shards: BTreeMap<ShardId, Transfers>,
    /// Messages that have left their sender's outbox, and that their receiver lacks.
    recovered: BTreeMap<ParcelId, Parcel>,
}

impl Ledger {
    /// Records a shard at the end of its log. All shards must be added before anything is asked.
    pub fn add(&mut self, shard: ShardId, machine: &Machine) {
        self.shards.insert(shard, machine.transfers.clone());
    }

    /// The lanes with settled messages that the receiver lacks, and that [`Self::recover`] has not found.
    pub fn lanes_with_gaps(&self) -> BTreeSet<Lane> {
        let has_gap = |sender: &Transfers, next: ParcelId| {
            let Some(receiver) = self.shards.get(&next.lane.to) else { return false };
            let reserved = receiver.reservations.iter().map(|(id, _)| id).filter(|id| id.lane == next.lane);
            let numbers = receiver.inbox.next_of(next.lane).number..next.number;
            reserved.filter(|id| *id < next).chain(numbers.map(|number| ParcelId { number, ..next })).any(
                |id| {
                    self.is_lacking(id)
                        && sender.outbox.get(id).is_none()
                        && !self.recovered.contains_key(&id)
                },
            )
        };
        let lanes = self.shards.values().flat_map(|sender| {
            sender.outbox.next_ids().into_iter().filter(move |next| has_gap(sender, *next))
        });
        lanes.map(|next| next.lane).collect()
    }

    /// The lanes that were ever used between a shard that was added and one that was not.
    pub fn lanes_of_missing_shards(&self) -> BTreeSet<Lane> {
        let used = self.shards.values().flat_map(|shard| {
            let sent = shard.outbox.next_ids().into_iter().map(|next| next.lane);
            sent.chain(shard.inbox.marks.keys().copied()).chain(shard.inbox.queued_lanes())
        });
        used.filter(|lane| !self.shards.contains_key(&lane.from) || !self.shards.contains_key(&lane.to))
            .collect()
    }

    /// Keeps the messages that `sender` is about to settle with this batch, if their receivers lack them.
    pub fn recover(&mut self, sender: &Machine, batch: &Batch) {
        for command in batch.parts.iter().flat_map(Part::iter).flatten() {
            if let Command::Transfer(transfer) = command
                && let Transfer::Settle { parcel, rejection } = *transfer
                && self.is_lacking(parcel)
                && let Some(message) = sender.parcel(parcel)
            {
                // A rejected stream has stayed with its sender.
                let message = if rejection.is_some() { Parcel::Cancel } else { message };
                self.recovered.entry(parcel).or_insert(message);
            }
        }
    }

    /// The messages for a shard, as [`Machine::complete`] takes them.
    pub fn incoming(&self, shard: ShardId) -> BTreeMap<ParcelId, Parcel> {
        let unsettled = self.shards.values().flat_map(|sender| sender.outbox.oldest(usize::MAX));
        let all = unsettled.chain(self.recovered.iter().map(|(id, message)| (*id, message)));
        all.filter(|(id, _)| id.lane.to == shard).map(|(id, message)| (id, message.clone())).collect()
    }

    fn is_lacking(&self, id: ParcelId) -> bool {
        self.shards.get(&id.lane.to).is_some_and(|receiver| {
            let is_queued = matches!(receiver.inbox.get_queued(id), Some(Message::Part(_) | Message::Cancel));
            receiver.reservations.key_of(id).is_some() || !(receiver.inbox.has(id) || is_queued)
        })
    }

    pub(super) fn is_orphan(&self, id: ParcelId) -> bool {
        self.shards.get(&id.lane.from).is_some_and(|sender| {
            id.number >= sender.outbox.next_number(id.lane)
                || matches!(sender.outbox.get(id), Some(Parcel::Move(_)))
        })
    }

    /// The lanes on which a machine may have received orphans. It does not remember which numbers were cancelled moves.
    pub(super) fn lanes_with_orphans(&self, shard: ShardId, machine: &Machine) -> BTreeSet<Lane> {
        let Transfers { inbox, reservations, .. } = &machine.transfers;
        let senders = || self.shards.iter().filter(|(from, _)| **from != shard);
        let undecided = senders().flat_map(|(_, sender)| sender.outbox.oldest(usize::MAX)).map(|(id, _)| id);
        let unposted = senders().flat_map(|(from, sender)| {
            let lane = Lane { from: *from, to: shard };
            (sender.outbox.next_number(lane)..inbox.next_of(lane).number)
                .map(move |number| ParcelId { lane, number })
        });
        let applied = undecided.chain(unposted).chain(inbox.ahead.iter().copied());
        let queued = inbox.queued().filter(|(_, message)| matches!(message, Message::Part(_)));
        applied
            .filter(|id| inbox.has(*id) && reservations.key_of(*id).is_none())
            .chain(queued.map(|(id, _)| id))
            .filter(|id| self.is_orphan(*id))
            .map(|id| id.lane)
            .collect()
    }
}

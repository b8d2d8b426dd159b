//! Compares what replicas of different shards have sent and received, when they stopped at different moments.
//!
//! A receiver that is behind lacks messages. Its sender has them in the outbox, or had them before its log acknowledged
//! them. A receiver that is ahead has *orphans*: parts and streams that its sender's replica has not posted or decided.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_commands::command::{InboxMessage, MessageId, OutboxCommand, ShardPair};
use rivermark_commands::{Batch, Command, Part};
use rivermark_types::ShardId;

use crate::machine::Machine;
use crate::outbox::CrossShardState;
use crate::outbox::outgoing::OutboxMessage;

#[derive(Default)]
pub struct Ledger {
    shards: BTreeMap<ShardId, CrossShardState>,
    /// Messages that have left their sender's outbox, and that their receiver lacks.
    recovered: BTreeMap<MessageId, OutboxMessage>,
}

impl Ledger {
    /// Records a shard at the end of its log. All shards must be added before any other method is called.
    pub fn add(&mut self, shard: ShardId, machine: &Machine) {
        self.shards.insert(shard, machine.cross_shard.clone());
    }

    /// The shard pairs with acknowledged messages that the receiver lacks, and that [`Self::recover`] has not found.
    pub fn pairs_with_gaps(&self) -> BTreeSet<ShardPair> {
        let has_gap = |sender: &CrossShardState, next: MessageId| {
            let Some(receiver) = self.shards.get(&next.shard_pair.to) else { return false };
            let reserved =
                receiver.reservations.iter().map(|(id, _)| id).filter(|id| id.shard_pair == next.shard_pair);
            let numbers = receiver.inbox.next_of(next.shard_pair).number..next.number;
            reserved.filter(|id| *id < next).chain(numbers.map(|number| MessageId { number, ..next })).any(
                |id| {
                    self.is_lacking(id)
                        && sender.outbox.get(id).is_none()
                        && !self.recovered.contains_key(&id)
                },
            )
        };
        let pairs = self.shards.values().flat_map(|sender| {
            sender.outbox.next_ids().into_iter().filter(move |next| has_gap(sender, *next))
        });
        pairs.map(|next| next.shard_pair).collect()
    }

    /// The shard pairs that were ever used between a shard that was added and one that was not.
    pub fn pairs_of_missing_shards(&self) -> BTreeSet<ShardPair> {
        let used = self.shards.values().flat_map(|shard| {
            let sent = shard.outbox.next_ids().into_iter().map(|next| next.shard_pair);
            sent.chain(shard.inbox.marks.keys().copied()).chain(shard.inbox.queued_pairs())
        });
        used.filter(|shard_pair| {
            !self.shards.contains_key(&shard_pair.from) || !self.shards.contains_key(&shard_pair.to)
        })
        .collect()
    }

    /// Keeps the messages that this batch is about to acknowledge at `sender`, if their receivers lack them.
    pub fn recover(&mut self, sender: &Machine, batch: &Batch) {
        for command in batch.parts.iter().flat_map(Part::iter).flatten() {
            if let Command::Outbox(outbox_command) = command
                && let OutboxCommand::Acknowledge { message_id, rejection } = *outbox_command
                && self.is_lacking(message_id)
                && let Some(message) = sender.outbox_message(message_id)
            {
                // A rejected stream has stayed with its sender.
                let message = if rejection.is_some() { OutboxMessage::Cancel } else { message };
                self.recovered.entry(message_id).or_insert(message);
            }
        }
    }

    /// The messages for a shard, as [`Machine::complete`] takes them.
    pub fn incoming(&self, shard: ShardId) -> BTreeMap<MessageId, OutboxMessage> {
        let unacknowledged = self.shards.values().flat_map(|sender| sender.outbox.oldest(usize::MAX));
        let all = unacknowledged.chain(self.recovered.iter().map(|(id, message)| (*id, message)));
        all.filter(|(id, _)| id.shard_pair.to == shard).map(|(id, message)| (id, message.clone())).collect()
    }

    fn is_lacking(&self, id: MessageId) -> bool {
        self.shards.get(&id.shard_pair.to).is_some_and(|receiver| {
            let is_queued =
                matches!(receiver.inbox.get_queued(id), Some(InboxMessage::Part(_) | InboxMessage::Cancel));
            receiver.reservations.key_of(id).is_some() || !(receiver.inbox.has(id) || is_queued)
        })
    }

    pub(super) fn is_orphan(&self, id: MessageId) -> bool {
        self.shards.get(&id.shard_pair.from).is_some_and(|sender| {
            id.number >= sender.outbox.next_number(id.shard_pair)
                || matches!(sender.outbox.get(id), Some(OutboxMessage::Move(_)))
        })
    }

    /// The shard pairs on which a machine may have received orphans. It does not remember which numbers were cancelled
    /// moves.
    pub(super) fn pairs_with_orphans(&self, shard: ShardId, machine: &Machine) -> BTreeSet<ShardPair> {
        let CrossShardState { inbox, reservations, .. } = &machine.cross_shard;
        let senders = || self.shards.iter().filter(|(from, _)| **from != shard);
        let undecided = senders().flat_map(|(_, sender)| sender.outbox.oldest(usize::MAX)).map(|(id, _)| id);
        let unposted = senders().flat_map(|(from, sender)| {
            let shard_pair = ShardPair { from: *from, to: shard };
            (sender.outbox.next_number(shard_pair)..inbox.next_of(shard_pair).number)
                .map(move |number| MessageId { shard_pair, number })
                // One is enough, and a recovery may have skipped a trillion.
                .find(|id| reservations.key_of(*id).is_none())
        });
        let applied = undecided.chain(unposted).chain(inbox.ahead.iter().copied());
        let queued = inbox.queued().filter(|(_, message)| matches!(message, InboxMessage::Part(_)));
        applied
            .filter(|id| inbox.has(*id) && reservations.key_of(*id).is_none())
            .chain(queued.map(|(id, _)| id))
            .filter(|id| self.is_orphan(*id))
            .map(|id| id.shard_pair)
            .collect()
    }
}

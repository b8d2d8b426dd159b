//! The messages that a shard has posted to other shards and that are not yet acknowledged.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::command::{
    GroupRef, IfExists, MessageId, Move, MoveKind, QueueCommand, Reservation, ShardPair,
};
use rivermark_commands::varint::put_varint;
use rivermark_types::limits::{RESTORE_PAYLOAD_BYTES_MAX, SHARD_PAIR_BYTES_MAX};
use rivermark_types::{GroupName, StreamKey};

use crate::keyspace::object::Object;
use crate::sizes;
use crate::snapshot::stream_records::{group_records, head_records, reference_records};

/// Cheap to clone.
#[derive(Clone, Debug)]
pub enum OutboxMessage {
    /// A part of a transaction, packed.
    Part(Bytes),
    /// A move that is not decided. It becomes one of the next two.
    Move(Arc<PendingMove>),
    Stream(Arc<LeavingStream>),
    Cancel,
    /// See [`rivermark_commands::command::InboxMessage::Barrier`].
    Barrier {
        is_answer: bool,
    },
}

#[derive(Clone, Debug)]
pub struct PendingMove {
    pub(crate) moved: Move,
    pub reservation: Reservation,
}

/// A stream or a value on its way to another shard.
#[derive(Clone, Debug)]
pub struct LeavingStream {
    pub(crate) moved: Move,
    pub(crate) object: Object,
}

impl PendingMove {
    pub fn kind(&self) -> MoveKind {
        self.moved.kind
    }
}

impl LeavingStream {
    pub fn kind(&self) -> MoveKind {
        self.moved.kind
    }

    /// What the receiver does if the new key exists.
    pub fn if_exists(&self) -> IfExists {
        self.moved.if_exists
    }

    /// The accounted size of its entries.
    pub fn entry_bytes(&self) -> u64 {
        self.object.stream().map_or(0, |stream| stream.entries.memory_bytes() as u64)
    }

    /// The records for `AttachStream`; `None` for a value, or if they do not fit into a command.
    pub fn shared_records(&self) -> Option<Bytes> {
        let stream = self.object.stream()?;
        let mut out = Vec::new();
        let mut encoded = Vec::new();
        for record in
            head_records(&self.moved.to, stream).chain(reference_records(stream)).chain(group_records(stream))
        {
            encoded.clear();
            record.encode(&mut encoded);
            put_varint(&mut out, encoded.len() as u64);
            out.extend_from_slice(&encoded);
            if out.len() > RESTORE_PAYLOAD_BYTES_MAX {
                return None;
            }
        }
        Some(out.into())
    }
}

impl OutboxMessage {
    /// The command, if the message carries a dead letter. No router delivers such a message.
    pub fn letter(&self) -> Option<QueueCommand> {
        if let Self::Part(part) = self { QueueCommand::unpack_dead_letter(part) } else { None }
    }

    /// The group that owes this message to its dead-letter stream.
    fn source_group(&self) -> Option<(StreamKey, GroupName)> {
        let QueueCommand::AddDeadLetter { source, .. } = self.letter()? else { return None };
        Some((source.key.detached(), source.group.detached()))
    }

    /// The bytes that count against [`SHARD_PAIR_BYTES_MAX`].
    fn part_bytes(&self) -> usize {
        if let Self::Part(part) = self { part.len() } else { 0 }
    }

    /// A copy shares its memory with the original.
    fn memory_bytes(&self) -> usize {
        sizes::OUTBOX_MESSAGE
            + match self {
                Self::Stream(leaving) if leaving.moved.kind == MoveKind::Rename => {
                    leaving.object.view().memory_bytes()
                }
                other => other.part_bytes(),
            }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    queues: BTreeMap<ShardPair, Queue>,
    /// How many dead letters each group has here.
    in_transit: BTreeMap<(StreamKey, GroupName), u64>,
    memory_bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct Queue {
    next: u64,
    messages: BTreeMap<u64, OutboxMessage>,
    /// The numbers of the moves that are not decided.
    undecided: BTreeSet<u64>,
    bytes: usize,
}

impl Outbox {
    /// An empty outbox that continues with these numbers.
    pub fn continuing(next: Vec<MessageId>) -> Self {
        let shard_pair = |next: MessageId| (next.shard_pair, Queue { next: next.number, ..Queue::default() });
        Self { queues: next.into_iter().map(shard_pair).collect(), ..Self::default() }
    }

    /// The id of the next message of each shard pair.
    pub fn next_ids(&self) -> Vec<MessageId> {
        self.queues
            .iter()
            .map(|(shard_pair, queue)| MessageId { shard_pair: *shard_pair, number: queue.next })
            .collect()
    }

    pub fn next_number(&self, shard_pair: ShardPair) -> u64 {
        self.queues.get(&shard_pair).map_or(0, |queue| queue.next)
    }

    pub fn is_full(&self, shard_pair: ShardPair) -> bool {
        self.queues.get(&shard_pair).is_some_and(|queue| queue.bytes >= SHARD_PAIR_BYTES_MAX)
    }

    /// Returns the message's number.
    pub fn post(&mut self, shard_pair: ShardPair, message: OutboxMessage) -> u64 {
        let queue = self.queues.entry(shard_pair).or_default();
        let number = queue.next;
        queue.next = number.saturating_add(1);
        self.insert(MessageId { shard_pair, number }, message);
        number
    }

    /// Makes later messages get at least this number.
    pub fn skip_to(&mut self, shard_pair: ShardPair, number: u64) {
        let queue = self.queues.entry(shard_pair).or_default();
        queue.next = queue.next.max(number);
    }

    /// Puts a message under its id. False if the number was never issued, or is in use.
    pub fn insert(&mut self, id: MessageId, message: OutboxMessage) -> bool {
        let Some(queue) = self.queues.get_mut(&id.shard_pair).filter(|queue| id.number < queue.next) else {
            return false;
        };
        queue.bytes += message.part_bytes();
        if matches!(message, OutboxMessage::Move(_)) {
            queue.undecided.insert(id.number);
        }
        self.memory_bytes += message.memory_bytes();
        if let Some(group) = message.source_group() {
            *self.in_transit.entry(group).or_default() += 1;
        }
        queue.messages.insert(id.number, message).is_none()
    }

    pub fn get(&self, id: MessageId) -> Option<&OutboxMessage> {
        self.queues.get(&id.shard_pair)?.messages.get(&id.number)
    }

    pub fn remove(&mut self, id: MessageId) -> Option<OutboxMessage> {
        let queue = self.queues.get_mut(&id.shard_pair)?;
        let message = queue.messages.remove(&id.number)?;
        queue.bytes -= message.part_bytes();
        queue.undecided.remove(&id.number);
        self.memory_bytes -= message.memory_bytes();
        if let Some(Entry::Occupied(mut in_transit)) =
            message.source_group().map(|group| self.in_transit.entry(group))
        {
            *in_transit.get_mut() -= 1;
            if *in_transit.get() == 0 {
                in_transit.remove();
            }
        }
        Some(message)
    }

    pub fn in_transit_from(&self, group: &GroupRef) -> u64 {
        self.in_transit.get(&(group.key.clone(), group.group.clone())).copied().unwrap_or(0)
    }

    /// Returns, for each shard pair, the numbers of the first and the last message that carries a dead letter.
    pub fn letter_numbers(&self) -> impl Iterator<Item = (ShardPair, (u64, u64))> {
        self.queues.iter().filter_map(|(shard_pair, queue)| {
            let letters = || queue.messages.iter().filter(|(_, message)| message.letter().is_some());
            Some((*shard_pair, (*letters().next()?.0, *letters().next_back()?.0)))
        })
    }

    pub fn first_undecided(&self, shard_pair: ShardPair) -> Option<u64> {
        self.queues.get(&shard_pair)?.undecided.first().copied()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn streams(&self) -> impl Iterator<Item = &LeavingStream> {
        self.oldest(usize::MAX).filter_map(|(_, message)| match message {
            OutboxMessage::Stream(leaving) => Some(&**leaving),
            _ => None,
        })
    }

    /// Returns the leaving streams. The sizes of the streams must not change.
    pub fn streams_mut(&mut self) -> impl Iterator<Item = &mut Arc<LeavingStream>> {
        self.queues.values_mut().flat_map(|queue| queue.messages.values_mut()).filter_map(|message| {
            match message {
                OutboxMessage::Stream(leaving) => Some(leaving),
                _ => None,
            }
        })
    }

    /// Like [`Self::oldest`], without the barriers that have to wait for earlier messages.
    pub fn sendable(&self, count: usize) -> impl Iterator<Item = (MessageId, &OutboxMessage)> {
        let mut previous = None;
        self.oldest(count).filter(move |(id, message)| {
            previous.replace(id.shard_pair) != Some(id.shard_pair)
                || !matches!(message, OutboxMessage::Barrier { .. })
        })
    }

    /// The oldest messages of each shard pair, at most `count` of each.
    pub fn oldest(&self, count: usize) -> impl Iterator<Item = (MessageId, &OutboxMessage)> {
        self.queues.iter().flat_map(move |(&shard_pair, queue)| {
            queue
                .messages
                .iter()
                .take(count)
                .map(move |(&number, message)| (MessageId { shard_pair, number }, message))
        })
    }
}

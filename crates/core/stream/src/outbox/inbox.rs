//! The messages that a shard has received. It remembers their numbers forever, because a sender may be down for any
//! time.
//!
//! Messages may arrive out of order, but all of them arrive unless a barrier says otherwise. One that is early is queued. Version 2 applies it at once,
//! so the applied numbers of a shard pair are those below a mark, and a few above it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::codec::Reader;
use rivermark_commands::command::{InboxMessage, MessageId, QueueCommand, Reservation, ShardPair};
use rivermark_types::StreamKey;

use crate::keyspace::object::Object;
use crate::sizes;
use crate::snapshot::RestoreError;
use crate::snapshot::object_restore::ObjectRestore;
use crate::snapshot::record::{frame, tag};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

#[derive(Clone, Debug, Default)]
pub(crate) struct Inbox {
    /// For each shard pair, the lowest number that has not been applied.
    pub marks: BTreeMap<ShardPair, u64>,
    /// Messages that were applied ahead of their shard pair's mark.
    pub ahead: BTreeSet<MessageId>,
    pub arriving: BTreeMap<MessageId, ArrivingStream>,
    queued: BTreeMap<MessageId, InboxMessage>,
    queued_bytes: usize,
    /// The ids of the queued messages that are barriers.
    barriers: BTreeSet<MessageId>,
}

/// A stream or a value of which only some pieces are here. Clients do not see it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArrivingStream {
    pub pieces: u64,
    /// The beginning of a record whose end is in a later piece.
    pub waiting: Vec<u8>,
    /// As restored from the complete records.
    pub object: Option<(StreamKey, Object)>,
}

impl ArrivingStream {
    /// Takes the next piece. After the last one, returns the object and its new key.
    pub fn push(
        &mut self,
        piece: &[u8],
        context: &BlobContext<'_>,
    ) -> Result<Option<(StreamKey, Object)>, RestoreError> {
        self.pieces = self.pieces.saturating_add(1);
        self.waiting.extend_from_slice(piece);
        if frame(&self.waiting).is_none() {
            return Ok(None);
        }
        let resumed = self.object.take().map(|(key, object)| ObjectRestore::resume(key, object));
        let mut restore = resumed.unwrap_or_default();
        let mut rest = Bytes::from(std::mem::take(&mut self.waiting));
        while let Some((start, end)) = frame(&rest) {
            let record = rest.split_to(end).slice(start..);
            let mut reader = Reader::new(&record);
            match reader.byte()? {
                tag::END => return restore.pause()?.ok_or(RestoreError::Incomplete).map(Some),
                kind => restore.take(kind, &mut reader, context)?,
            }
            reader.finish()?;
        }
        self.object = restore.pause()?;
        self.waiting = rest.to_vec();
        Ok(None)
    }
}

impl Inbox {
    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub fn has(&self, message_id: MessageId) -> bool {
        self.marks.get(&message_id.shard_pair).is_some_and(|mark| message_id.number < *mark)
            || self.ahead.contains(&message_id)
    }

    /// The id of the next message to apply.
    pub fn next_of(&self, shard_pair: ShardPair) -> MessageId {
        MessageId { shard_pair, number: self.marks.get(&shard_pair).copied().unwrap_or(0) }
    }

    /// The next message to apply, if it is queued. It first passes over the messages that a barrier has declared lost.
    pub fn advance(&mut self, shard_pair: ShardPair) -> Option<(MessageId, InboxMessage)> {
        let next = self.next_of(shard_pair);
        if self.has_barrier_after(next) {
            let (&first, _) = self.queued.range(next..).next()?;
            self.marks.insert(shard_pair, first.number);
            self.ahead.retain(|id| !(next..first).contains(id));
        }
        let next = self.next_of(shard_pair);
        self.queued.get(&next).map(|message| (next, message.clone()))
    }

    pub fn has_barrier_after(&self, id: MessageId) -> bool {
        self.barriers.range(id..).next().is_some_and(|barrier| barrier.shard_pair == id.shard_pair)
    }

    /// Replaces any message that is queued under the same number.
    pub fn enqueue(&mut self, message_id: MessageId, message: &InboxMessage) {
        // Copied, because it would keep the whole log entry in memory.
        let message = match message {
            InboxMessage::Part(part) => InboxMessage::Part(Bytes::copy_from_slice(part)),
            InboxMessage::Reserve(reservation) => {
                InboxMessage::Reserve(Reservation { key: reservation.key.detached(), ..*reservation })
            }
            InboxMessage::Cancel | InboxMessage::Barrier { .. } => message.clone(),
        };
        if matches!(message, InboxMessage::Barrier { .. }) {
            self.barriers.insert(message_id);
        }
        self.queued_bytes += bytes_of(&message);
        self.queued_bytes -= self.queued.insert(message_id, message).as_ref().map_or(0, bytes_of);
    }

    pub fn is_queued(&self, message_id: MessageId) -> bool {
        self.queued.contains_key(&message_id)
    }

    pub fn get_queued(&self, message_id: MessageId) -> Option<&InboxMessage> {
        self.queued.get(&message_id)
    }

    /// For each shard pair, the numbers of the first and the last queued message that carries a dead letter.
    pub fn letter_numbers(&self) -> impl Iterator<Item = (ShardPair, (u64, u64))> {
        let mut numbers = BTreeMap::new();
        for (MessageId { shard_pair, number }, message) in self.queued() {
            if matches!(message, InboxMessage::Part(part) if QueueCommand::unpack_dead_letter(part).is_some())
            {
                numbers.entry(shard_pair).or_insert((number, number)).1 = number;
            }
        }
        numbers.into_iter()
    }

    pub fn queued(&self) -> impl Iterator<Item = (MessageId, &InboxMessage)> {
        self.queued.iter().map(|(message_id, message)| (*message_id, message))
    }

    /// The streams that are arriving, each with its key.
    pub fn streams(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.arriving
            .values()
            .filter_map(|arriving| arriving.object.as_ref())
            .filter_map(|(key, object)| Some((key, object.stream()?)))
    }

    pub fn queued_pairs(&self) -> BTreeSet<ShardPair> {
        self.queued.keys().map(|message_id| message_id.shard_pair).collect()
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Records that a message has been applied.
    pub fn add(&mut self, message_id: MessageId) {
        self.queued_bytes -= self.queued.remove(&message_id).as_ref().map_or(0, bytes_of);
        self.barriers.remove(&message_id);
        self.ahead.insert(message_id);
        let mark = self.marks.entry(message_id.shard_pair).or_default();
        while self.ahead.remove(&MessageId { number: *mark, ..message_id }) {
            *mark = mark.saturating_add(1);
        }
    }
}

fn bytes_of(message: &InboxMessage) -> usize {
    sizes::OUTBOX_MESSAGE + if let InboxMessage::Part(part) = message { part.len() } else { 0 }
}

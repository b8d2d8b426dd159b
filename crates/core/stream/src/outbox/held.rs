//! Dead letters that have no receiver yet, because the slot of their stream may be about to move. The outbox relay does not see
//! them. They are sent when a later slot map names the receiver.

use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_commands::command::{GroupRef, QueueCommand};
use rivermark_types::StreamKey;
use rivermark_types::limits::SHARD_PAIR_BYTES_MAX;

use crate::sizes;

#[derive(Clone, Debug)]
pub(crate) struct HeldDeadLetter {
    /// The dead-letter stream.
    pub to: StreamKey,
    pub source: GroupRef,
    /// The outbox message that it will become.
    pub part: Bytes,
}

impl HeldDeadLetter {
    /// `None` unless the message adds a dead letter.
    pub fn new(part: Bytes) -> Option<Self> {
        let QueueCommand::AddDeadLetter { key, source, .. } = QueueCommand::unpack_dead_letter(&part)? else {
            return None;
        };
        Some(Self { to: key, source, part })
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct HeldDeadLetters {
    /// Oldest first.
    letters: Vec<HeldDeadLetter>,
    streams: BTreeSet<StreamKey>,
    bytes: usize,
}

impl HeldDeadLetters {
    pub fn push(&mut self, letter: HeldDeadLetter) {
        self.bytes += sizes::OUTBOX_MESSAGE + letter.part.len();
        self.streams.insert(letter.to.clone());
        self.letters.push(letter);
    }

    /// Removes all dead letters.
    pub fn take(&mut self) -> Vec<HeldDeadLetter> {
        std::mem::take(self).letters
    }

    /// Removes the dead letters that match the predicate.
    pub fn extract(&mut self, predicate: impl Fn(&HeldDeadLetter) -> bool) -> Self {
        let mut extracted = Self::default();
        for letter in self.take() {
            if predicate(&letter) { extracted.push(letter) } else { self.push(letter) }
        }
        extracted
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &HeldDeadLetter> {
        self.letters.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= SHARD_PAIR_BYTES_MAX
    }

    /// The dead-letter streams.
    pub fn streams(&self) -> impl Iterator<Item = &StreamKey> {
        self.streams.iter()
    }

    /// If so, a later dead letter for this stream must wait behind them.
    pub fn has_any_for(&self, stream: &StreamKey) -> bool {
        self.streams.contains(stream)
    }

    pub fn in_transit_from(&self, group: &GroupRef) -> u64 {
        self.letters.iter().filter(|letter| letter.source == *group).count() as u64
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }
}

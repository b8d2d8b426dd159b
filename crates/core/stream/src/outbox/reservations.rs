//! The target keys of incoming moves. Every request for such a key waits until the stream has arrived, or until its
//! move is cancelled.

use std::collections::BTreeMap;

use rivermark_commands::command::{MessageId, Scope, ShardPair, Transaction};
use rivermark_commands::{Command, Query, Reach, RequestKeys};
use rivermark_types::StreamKey;
use rivermark_types::glob::glob_matches;

#[derive(Clone, Debug, Default)]
pub(crate) struct Reservations {
    by_key: BTreeMap<StreamKey, MessageId>,
    /// Each key with the size of its stream.
    by_move: BTreeMap<MessageId, (StreamKey, u64)>,
    bytes: u128,
    /// For each shard pair, the number after the last move that has reserved a key.
    pub reserved_below: BTreeMap<ShardPair, u64>,
}

impl Reservations {
    /// False if the key or the move has a reservation already.
    pub fn insert(&mut self, message_id: MessageId, key: &StreamKey, bytes: u64) -> bool {
        if self.by_key.contains_key(key) || self.by_move.contains_key(&message_id) {
            return false;
        }
        let key = key.detached();
        self.by_key.insert(key.clone(), message_id);
        self.by_move.insert(message_id, (key, bytes));
        self.bytes += u128::from(bytes);
        self.count_as_reserved(message_id);
        true
    }

    pub fn count_as_reserved(&mut self, message_id: MessageId) {
        let below = self.reserved_below.entry(message_id.shard_pair).or_default();
        *below = message_id.number.saturating_add(1).max(*below);
    }

    /// False if the move has none.
    pub fn remove(&mut self, message_id: MessageId) -> bool {
        let Some((key, bytes)) = self.by_move.remove(&message_id) else { return false };
        self.by_key.remove(&key);
        self.bytes -= u128::from(bytes);
        true
    }

    pub fn key_of(&self, message_id: MessageId) -> Option<&StreamKey> {
        self.by_move.get(&message_id).map(|(key, _)| key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (MessageId, &(StreamKey, u64))> {
        self.by_move.iter().map(|(message_id, reserved)| (*message_id, reserved))
    }

    /// The whole size of each stream counts from the start, so that concurrent moves cannot claim the same free memory.
    pub fn memory_bytes(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }

    pub fn of_key(&self, key: &StreamKey) -> Option<MessageId> {
        self.by_key.get(key).copied()
    }

    pub fn in_scope(&self, scope: &Scope) -> Option<MessageId> {
        match scope {
            Scope::Keys(keys) => self.of_any(keys.iter()),
            _ => self.find(|key| scope.contains(key)),
        }
    }

    /// A move that a command must wait for.
    #[inline]
    pub fn blocking_command(&self, command: &Command) -> Option<MessageId> {
        if self.by_key.is_empty() { None } else { self.blocking(command.reach(), command.keys()) }
    }

    pub fn blocking(&self, reach: Reach<'_>, named: RequestKeys<'_>) -> Option<MessageId> {
        match reach {
            Reach::Named => self.of_any(named),
            Reach::Steps(transaction) => self.blocking_transaction(transaction),
            Reach::Database(database) => self.in_scope(&database.map_or(Scope::All, Scope::Database)),
            Reach::Matching(database, from, pattern) => self.find(|key| {
                key.database() == database
                    && key.position() >= from
                    && pattern.is_none_or(|pattern| glob_matches(pattern, key.name()))
            }),
            Reach::InSlot(slot) => self.find(|key| key.slot() == slot),
        }
    }

    pub fn blocking_transaction(&self, transaction: &Transaction) -> Option<MessageId> {
        let watched = self.of_any(transaction.watches.iter().map(|(key, _)| key));
        watched.or_else(|| transaction.steps.iter().find_map(|step| self.blocking(step.reach(), step.keys())))
    }

    pub fn blocking_query(&self, query: &Query) -> Option<MessageId> {
        if self.by_key.is_empty() { None } else { self.blocking(query.reach(), query.keys()) }
    }

    fn of_any<'a>(&self, mut keys: impl Iterator<Item = &'a StreamKey>) -> Option<MessageId> {
        keys.find_map(|key| self.of_key(key))
    }

    fn find(&self, predicate: impl Fn(&StreamKey) -> bool) -> Option<MessageId> {
        self.by_key.iter().find(|(key, _)| predicate(key)).map(|(_, message_id)| *message_id)
    }
}

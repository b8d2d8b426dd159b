//! The keys to which streams of other shards are moving. Whatever concerns such a key waits until the stream has arrived, or
//! until its move is cancelled.

use std::collections::BTreeMap;

use rivermark_commands::command::{Lane, ParcelId, Scope, Slice, Step, Transaction, Transfer};
use rivermark_commands::{Command, Query};
use rivermark_types::StreamKey;
use rivermark_types::glob::glob_matches;

#[derive(Clone, Debug, Default)]
pub(crate) struct Reservations {
    by_key: BTreeMap<StreamKey, ParcelId>,
    /// Each key with the size of its stream.
    by_move: BTreeMap<ParcelId, (StreamKey, u64)>,
    bytes: u128,
    /// For each lane, the number after the last move that has reserved a key.
    pub reserved_below: BTreeMap<Lane, u64>,
}

impl Reservations {
    /// False if the key or the move has a reservation already.
    pub fn insert(&mut self, parcel: ParcelId, key: &StreamKey, bytes: u64) -> bool {
        if self.by_key.contains_key(key) || self.by_move.contains_key(&parcel) {
            return false;
        }
        let key = key.detached();
        self.by_key.insert(key.clone(), parcel);
        self.by_move.insert(parcel, (key, bytes));
        self.bytes += u128::from(bytes);
        let below = self.reserved_below.entry(parcel.lane).or_default();
        *below = parcel.number.saturating_add(1).max(*below);
        true
    }

    /// False if the move has none.
    pub fn remove(&mut self, parcel: ParcelId) -> bool {
        let Some((key, bytes)) = self.by_move.remove(&parcel) else { return false };
        self.by_key.remove(&key);
        self.bytes -= u128::from(bytes);
        true
    }

    pub fn key_of(&self, parcel: ParcelId) -> Option<&StreamKey> {
        self.by_move.get(&parcel).map(|(key, _)| key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ParcelId, &(StreamKey, u64))> {
        self.by_move.iter().map(|(parcel, reserved)| (*parcel, reserved))
    }

    /// The whole size of each stream counts from the start, so that moves at the same time cannot share the same free memory.
    pub fn memory_bytes(&self) -> usize {
        usize::try_from(self.bytes).unwrap_or(usize::MAX)
    }

    pub fn of_key(&self, key: &StreamKey) -> Option<ParcelId> {
        self.by_key.get(key).copied()
    }

    pub fn in_scope(&self, scope: &Scope) -> Option<ParcelId> {
        match scope {
            Scope::Keys(keys) => self.of_any(keys.iter()),
            _ => self.find(|key| scope.contains(key)),
        }
    }

    /// A move that a command must wait for.
    #[inline]
    pub fn blocking_command(&self, command: &Command) -> Option<ParcelId> {
        if self.by_key.is_empty() { None } else { self.search(command) }
    }

    fn search(&self, command: &Command) -> Option<ParcelId> {
        match command {
            Command::FlushAll => self.in_scope(&Scope::All),
            Command::FlushDatabase(database) => self.in_scope(&Scope::Database(*database)),
            Command::Slice(slice) if let Slice::Flush { database, .. } = **slice => {
                self.in_scope(&Scope::Database(database))
            }
            Command::Transaction(transaction) => self.blocking_transaction(transaction),
            Command::Transfer(transfer) if let Transfer::Post { own, .. } = &**transfer => {
                self.blocking_transaction(own)
            }
            _ => self.of_any(command.keys()),
        }
    }

    pub fn blocking_transaction(&self, transaction: &Transaction) -> Option<ParcelId> {
        let of_step = |step: &Step| match step {
            Step::Command(command) => self.blocking_command(command),
            Step::Query(query) => self.blocking_query(query),
        };
        let watched = self.of_any(transaction.watches.iter().map(|(key, _)| key));
        watched.or_else(|| transaction.steps.iter().find_map(of_step))
    }

    /// INFO keyspace never waits, because monitoring must go on.
    pub fn blocking_query(&self, query: &Query) -> Option<ParcelId> {
        if self.by_key.is_empty() {
            return None;
        }
        match query {
            Query::Keys(keys) => {
                self.find(|key| key.database() == keys.database && glob_matches(&keys.pattern, key.name()))
            }
            Query::Scan(scan) => self.find(|key| {
                key.database() == scan.database
                    && key.position() >= scan.from
                    && scan.pattern.as_ref().is_none_or(|pattern| glob_matches(pattern, key.name()))
            }),
            Query::KeyCount(database) => self.in_scope(&database.map_or(Scope::All, Scope::Database)),
            Query::CountKeysInSlot(slot) => self.find(|key| key.slot() == *slot),
            Query::KeysInSlot(keys) => self.find(|key| key.slot() == keys.slot),
            _ => self.of_any(query.keys()),
        }
    }

    fn of_any<'a>(&self, mut keys: impl Iterator<Item = &'a StreamKey>) -> Option<ParcelId> {
        keys.find_map(|key| self.of_key(key))
    }

    fn find(&self, is_concerned: impl Fn(&StreamKey) -> bool) -> Option<ParcelId> {
        self.by_key.iter().find(|(key, _)| is_concerned(key)).map(|(_, parcel)| *parcel)
    }
}

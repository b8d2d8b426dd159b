//! All keys of the shard: their streams and values, deadlines, versions and counts.
//!
//! Invariants: no key is in both `streams` and `values`; `deadlines` holds exactly the keys that have a deadline; `counts` and
//! `totals` agree with the keys; `fresh` has the key of every stream with fresh blobs; no key's version is above `version`. To
//! keep them, deadlines and counts change only in this module.

mod flushing;
pub(crate) mod object;
mod objects;
mod removed;
mod splitting;
mod stream_mut;
mod values;

use std::sync::Arc;

use rivermark_commands::DeferredDrop;
use rivermark_commands::command::MissingKey;
use rivermark_types::limits::DATABASES;
use rivermark_types::{BlobId, DatabaseIndex, StreamKey, UnixMillis};

pub(crate) use self::removed::RemovedKeys;
pub(crate) use self::stream_mut::{StreamMut, Watchers};
pub use self::values::ValueTotals;
use self::values::Values;
use crate::alarms::AlarmIndex;
use crate::chunk_map::ChunkMap;
use crate::keyspace::object::ObjectRef;
use crate::stream::Stream;
use crate::usage::Usage;
use crate::value::Letters;

/// How many streams one step of a release looks at.
const RELEASED_STREAMS_MAX: usize = 1024;

/// Key counts of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub keys: u64,
    pub expiring: u64,
}

impl Counts {
    fn add(&mut self, object: ObjectRef<'_>) {
        self.keys += 1;
        self.expiring += u64::from(object.deadline().is_some());
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Keyspace {
    streams: ChunkMap<StreamKey, Arc<Stream>>,
    values: Values,
    /// The dead letters of values that were just removed. It is empty between commands.
    pub freed_letters: Vec<(StreamKey, Arc<Letters>)>,
    deadlines: ChunkMap<(UnixMillis, StreamKey), ()>,
    counts: [Counts; DATABASES as usize],
    totals: Totals,
    /// `None` before the cluster has the version for it.
    pub removed_keys: Option<RemovedKeys>,
    /// How many keys this replica has removed. Not part of the replicated state.
    removed: u64,
    /// What the last batch removed and is expensive to drop.
    pub discarded: Vec<DeferredDrop>,
    /// Set in a copy whose changes are thrown away.
    pub is_scratch: bool,
}

/// What any change of a stream may affect.
#[derive(Clone, Debug, Default)]
struct Totals {
    /// The version handed out last.
    version: u64,
    usage: Usage,
    /// See [`rivermark_commands::Footprint::garbage`].
    garbage: u64,
    /// So that a write-out need not visit all streams. Keys stay until the next release, even if their streams no longer have
    /// fresh blobs.
    fresh: ChunkMap<StreamKey, ()>,
    alarms: AlarmIndex<StreamKey>,
    /// The streams with policies that the current batch has changed.
    changed_queues: Vec<StreamKey>,
}

impl Totals {
    /// Returns the stream's usage after the change.
    fn recount(&mut self, shared: &mut Arc<Stream>, change: impl FnOnce(&mut Stream)) -> Usage {
        let stream = Arc::make_mut(shared);
        self.usage -= Usage::of(stream);
        change(stream);
        self.usage += Usage::of(stream);
        Usage::of(stream)
    }
}

impl Keyspace {
    pub fn get(&self, key: &StreamKey) -> Option<&Stream> {
        self.streams.get(key).map(|stream| &**stream)
    }

    pub fn get_mut(&mut self, key: &StreamKey) -> Option<StreamMut<'_>> {
        let (key, shared) = self.streams.get_key_value_mut(key)?;
        // If a snapshot shares the stream, the indexes move to the new copy: the snapshot does not need them,
        // and cloning them would be wasted work.
        let is_shared = Arc::strong_count(shared) > 1;
        let indexes = is_shared
            .then(|| if self.is_scratch { Default::default() } else { shared.entries.take_indexes() });
        let stream = Arc::make_mut(shared);
        if let Some(indexes) = indexes {
            stream.entries.put_indexes(indexes);
        }
        Some(StreamMut::new(key, stream, &mut self.totals))
    }

    /// Lets `act` change the stream of a key. Returns `None` if the key is missing and is not to be created.
    /// A key that exists is looked up only once.
    pub fn change<T>(
        &mut self,
        key: &StreamKey,
        missing_key: MissingKey,
        act: impl FnOnce(StreamMut<'_>) -> T,
    ) -> Option<T> {
        if let Some(stream) = self.get_mut(key) {
            return Some(act(stream));
        }
        (missing_key == MissingKey::Create).then(|| act(self.get_or_create(key)))
    }

    /// The stream of a key, which must not hold a value. If the key was missing, it gets an empty stream and a new version.
    pub fn get_or_create(&mut self, key: &StreamKey) -> StreamMut<'_> {
        if !self.streams.contains_key(key) {
            let stream = Stream { version: self.totals.version + 1, ..Stream::default() };
            self.restore(key.detached(), stream.into());
        }
        self.get_mut(key).expect("the key was just made")
    }

    /// The key with the earliest deadline, if that is at or before `now`.
    pub fn first_expired(&self, now: UnixMillis) -> Option<&StreamKey> {
        self.deadlines.first().filter(|((deadline, _), ())| *deadline <= now).map(|((_, key), ())| key)
    }

    pub fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    pub fn alarms(&self) -> &AlarmIndex<StreamKey> {
        &self.totals.alarms
    }

    /// The streams with policies that have changed since the last call, with repeats.
    pub fn take_changed_queues(&mut self) -> Vec<StreamKey> {
        std::mem::take(&mut self.totals.changed_queues)
    }

    pub fn len(&self) -> usize {
        self.streams.len() + self.values.by_key().len()
    }

    pub fn values(&self) -> &Values {
        &self.values
    }

    #[inline]
    pub fn has_values(&self) -> bool {
        !self.values.by_key().is_empty()
    }

    /// The counts of a database at `now`, without the keys that have expired by then.
    pub fn counts(&self, database: DatabaseIndex, now: UnixMillis) -> Counts {
        let Counts { keys, expiring } = self.counts[usize::from(database.get())];
        let expired = self
            .deadlines()
            .take_while(|(deadline, _)| *deadline <= now)
            .filter(|(_, key)| key.database() == database)
            .take(usize::try_from(expiring).unwrap_or(usize::MAX))
            .count() as u64;
        Counts { keys: keys - expired, expiring: expiring - expired }
    }

    /// The streams, in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.streams.iter().map(|(key, stream)| (key, &**stream))
    }

    pub fn version(&self) -> u64 {
        self.totals.version
    }

    pub fn changes(&self) -> u64 {
        self.totals.version.wrapping_add(self.removed)
    }

    pub fn restore_version(&mut self, version: u64) {
        self.totals.version = self.totals.version.max(version);
    }

    /// In deadline order.
    pub fn deadlines(&self) -> impl Iterator<Item = &(UnixMillis, StreamKey)> {
        self.deadlines.iter().map(|(deadline, ())| deadline)
    }

    /// A clone of this map shares all streams, which is how a snapshot takes them.
    pub fn streams(&self) -> &ChunkMap<StreamKey, Arc<Stream>> {
        &self.streams
    }

    /// Whether the counts agree with the keys; for [`crate::invariants`].
    pub fn counts_are_valid(&self) -> bool {
        let mut counts = [Counts::default(); DATABASES as usize];
        for (key, object) in self.objects() {
            counts[usize::from(key.database().get())].add(object);
        }
        counts == self.counts
            && self.values.are_valid()
            && self.fresh_streams().map(|stream| Usage::of(stream).fresh_bytes).sum::<u64>()
                == self.totals.usage.fresh_bytes
            && self.iter().map(|(key, stream)| Usage::with_key(key, stream)).sum::<Usage>()
                == self.totals.usage
    }

    pub fn memory_bytes(&self) -> usize {
        self.totals.usage.bytes + self.values.memory_bytes()
    }

    /// That of the streams.
    pub fn usage(&self) -> Usage {
        self.totals.usage
    }

    pub fn garbage(&self) -> u64 {
        self.totals.garbage
    }

    /// Counts the cold blobs of a stream that is dropped.
    pub fn count_garbage(&mut self, object: ObjectRef<'_>) {
        self.totals.garbage += object.stream().map_or(0, |stream| Usage::of(stream).cold_bytes);
    }

    /// Changes the streams that match the predicate, but not their entries or alarms.
    pub fn change_where(&mut self, predicate: impl Fn(&Stream) -> bool, mut change: impl FnMut(&mut Stream)) {
        self.streams
            .change_where(|stream| predicate(stream), |shared| _ = self.totals.recount(shared, &mut change));
    }

    /// Those that may have fresh blobs, in key order.
    pub fn fresh_streams(&self) -> impl Iterator<Item = &Stream> {
        self.totals.fresh.iter().filter_map(|(key, ())| self.get(key))
    }

    /// Makes the blobs up to an id cold, in some streams from a key on. Returns the key to continue from.
    pub fn release(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        let start = from.cloned().or_else(|| self.totals.fresh.first().map(|(key, ())| key.clone()))?;
        let mut keys: Vec<_> = self
            .totals
            .fresh
            .iter_from(start)
            .take(RELEASED_STREAMS_MAX + 1)
            .map(|(key, ())| key.clone())
            .collect();
        let next = (keys.len() > RELEASED_STREAMS_MAX).then(|| keys.pop()).flatten();
        for key in keys {
            let shared = self.streams.get_mut(&key).filter(|stream| Usage::of(stream).fresh_bytes > 0);
            let usage = shared
                .map(|shared| self.totals.recount(shared, |stream| stream.entries.blocks.release(upto)));
            if usage.is_none_or(|usage| usage.fresh_bytes == 0) {
                self.totals.fresh.remove(&key);
            }
        }
        next
    }

    fn counts_mut(&mut self, key: &StreamKey) -> &mut Counts {
        &mut self.counts[usize::from(key.database().get())]
    }
}

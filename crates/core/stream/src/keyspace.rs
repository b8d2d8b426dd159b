//! All keys of the shard: their streams, deadlines, versions and counts.
//!
//! Invariants: `deadlines` holds exactly the keys whose stream has a deadline; `counts` and `totals` agree with `streams`;
//! `fresh` has the key of every stream with fresh blobs; no stream's version is above `version`. To keep them, deadlines and counts change only in this module.

mod splitting;
mod stream_mut;

use std::sync::Arc;

use rivermark_commands::DeferredDrop;
use rivermark_commands::command::MissingKey;
use rivermark_types::limits::{DATABASES, SLICE_ENTRIES};
use rivermark_types::{BlobId, DatabaseIndex, KeyPosition, StreamKey, UnixMillis};

pub(crate) use self::stream_mut::{StreamMut, Watchers};
use crate::alarms::{AlarmIndex, Alarms};
use crate::chunk_map::ChunkMap;
use crate::stream::Stream;
use crate::usage::Usage;

/// Anything smaller is freed at once.
const DISCARDED_BYTES_MIN: usize = 256 * 1024;
/// How many keys a slice of FLUSHDB looks at. Skipping a key costs much less than removing it.
const FLUSH_SEEN_MAX: u64 = 16 * SLICE_ENTRIES;

/// How many streams one step of a release looks at.
const RELEASED_STREAMS_MAX: usize = 1024;

/// Key counts of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub keys: u64,
    pub expiring: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Keyspace {
    streams: ChunkMap<StreamKey, Arc<Stream>>,
    deadlines: ChunkMap<(UnixMillis, StreamKey), ()>,
    counts: [Counts; DATABASES as usize],
    totals: Totals,
    /// How many keys this replica has removed. Not part of the replicated state.
    removed: u64,
    /// Values that the last batch removed and that are expensive to drop.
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

    /// The stream of a key. If the key was missing, it gets an empty stream and a new version.
    pub fn get_or_create(&mut self, key: &StreamKey) -> StreamMut<'_> {
        if !self.streams.contains_key(key) {
            self.totals.version += 1;
            let stream = Stream { version: self.totals.version, ..Stream::default() };
            self.restore(key.detached(), stream);
        }
        self.get_mut(key).expect("the key was just made")
    }

    /// Adds a key with its stream exactly as given, deadline and version included; false if the key already
    /// exists.
    pub fn restore(&mut self, key: StreamKey, stream: Stream) -> bool {
        if self.streams.contains_key(&key) {
            return false;
        }
        let counts = self.counts_mut(&key);
        counts.keys += 1;
        if let Some(deadline) = stream.deadline {
            counts.expiring += 1;
            self.deadlines.insert((deadline, key.clone()), ());
        }
        self.totals.version = self.totals.version.max(stream.version);
        let usage = Usage::with_key(&key, &stream);
        self.totals.usage += usage;
        if usage.fresh_bytes > 0 {
            self.totals.fresh.insert(key.clone(), ());
        }
        self.totals.alarms.update(&key, &Alarms::NONE, &stream.alarms());
        self.streams.insert(key, Arc::new(stream));
        true
    }

    pub fn remove(&mut self, key: &StreamKey) -> bool {
        self.detach(key).map(|stream| self.discard(stream.memory_bytes(), stream)).is_some()
    }

    /// Drops a removed value of this size, or leaves that to the host if it is large.
    pub fn discard(&mut self, bytes: usize, removed: DeferredDrop) {
        if bytes >= DISCARDED_BYTES_MIN {
            self.discarded.push(removed);
        }
    }

    pub fn take(&mut self, key: &StreamKey) -> Option<Stream> {
        self.detach(key).map(Arc::unwrap_or_clone)
    }

    /// Stores a stream under a key and gives it a new version. Any other stream there is replaced.
    pub fn put(&mut self, key: &StreamKey, mut stream: Stream) {
        self.remove(key);
        self.totals.version += 1;
        stream.version = self.totals.version;
        self.restore(key.detached(), stream);
    }

    fn detach(&mut self, key: &StreamKey) -> Option<Arc<Stream>> {
        let stream = self.streams.remove(key)?;
        self.totals.usage -= Usage::with_key(key, &stream);
        self.totals.alarms.update(key, &stream.alarms(), &Alarms::NONE);
        self.totals.fresh.remove(key);
        self.count_garbage(&stream);
        self.removed += 1;
        let counts = self.counts_mut(key);
        counts.keys -= 1;
        if let Some(deadline) = stream.deadline {
            counts.expiring -= 1;
            self.deadlines.remove(&(deadline, key.clone()));
        }
        Some(stream)
    }

    /// Sets or clears a key's deadline. Does nothing if the key is missing.
    pub fn set_deadline(&mut self, key: &StreamKey, deadline: Option<UnixMillis>) {
        let Some(mut stream) = self.get_mut(key) else { return };
        let before = std::mem::replace(&mut stream.deadline, deadline);
        stream.touch();
        drop(stream);
        if let Some(before) = before {
            self.deadlines.remove(&(before, key.clone()));
            self.counts_mut(key).expiring -= 1;
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, key.detached()), ());
            self.counts_mut(key).expiring += 1;
        }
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

    /// Whether no other database has keys.
    pub fn has_only(&self, database: DatabaseIndex) -> bool {
        self.counts[usize::from(database.get())].keys == self.len() as u64
    }

    pub fn flush(&mut self, database: DatabaseIndex) {
        if self.has_only(database) {
            return self.flush_all();
        }
        let of_database = |(key, _): &&(StreamKey, Arc<Stream>)| key.database() == database;
        let keys: Vec<StreamKey> =
            self.streams.iter().filter(of_database).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.remove(&key);
        }
    }

    /// Removes about [`SLICE_ENTRIES`] keys of a database from a position on. Returns where to continue if there may be
    /// more.
    pub fn flush_slice(&mut self, database: DatabaseIndex, from: KeyPosition) -> Option<KeyPosition> {
        if self.has_only(database) {
            self.flush_all();
            return None;
        }
        let total = self.counts[usize::from(database.get())].keys;
        let (mut to_remove, mut seen, mut next) = (Vec::new(), 0, None);
        self.visit_from(from, |key, _| {
            let is_full = to_remove.len() as u64 >= SLICE_ENTRIES || seen >= FLUSH_SEEN_MAX;
            // Keys may share a position, and the next slice must begin at a later one.
            next = Some(key.position()).filter(|position| is_full && *position != from);
            seen += 1;
            if next.is_none() && key.database() == database {
                to_remove.push(key.clone());
            }
            next.is_none() && (to_remove.len() as u64) < total
        });
        for key in to_remove {
            self.remove(&key);
        }
        next
    }

    /// Removes all keys. Versions continue from where they were, so that WATCH notices a key that is created
    /// again.
    pub fn flush_all(&mut self) {
        let Totals { version, usage, garbage, .. } = self.totals;
        let empty = Self {
            totals: Totals { version, garbage: garbage + usage.cold_bytes, ..Totals::default() },
            removed: self.removed + self.len() as u64,
            discarded: std::mem::take(&mut self.discarded),
            ..Self::default()
        };
        let flushed = std::mem::replace(self, empty);
        self.discard(usage.bytes, Arc::new(flushed));
    }

    pub fn len(&self) -> usize {
        self.streams.len()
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

    /// In key order.
    pub fn iter(&self) -> impl Iterator<Item = (&StreamKey, &Stream)> {
        self.streams.iter().map(|(key, stream)| (key, &**stream))
    }

    /// Calls `visit` for each key in order, starting at a position, until it returns false.
    pub fn visit_from(&self, from: KeyPosition, mut visit: impl FnMut(&StreamKey, &Stream) -> bool) {
        let start = StreamKey::lower_bound(from);
        for (key, stream) in self.streams.range_from(&start) {
            if !visit(key, stream) {
                break;
            }
        }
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

    /// Whether `counts` agree with the streams; for [`crate::invariants`].
    pub fn counts_are_valid(&self) -> bool {
        let mut counts = [Counts::default(); DATABASES as usize];
        for (key, stream) in self.iter() {
            let one = &mut counts[usize::from(key.database().get())];
            one.keys += 1;
            one.expiring += u64::from(stream.deadline.is_some());
        }
        counts == self.counts
            && self.fresh_streams().map(|stream| Usage::of(stream).fresh_bytes).sum::<u64>()
                == self.totals.usage.fresh_bytes
            && self.iter().map(|(key, stream)| Usage::with_key(key, stream)).sum::<Usage>()
                == self.totals.usage
    }

    pub fn memory_bytes(&self) -> usize {
        self.totals.usage.bytes
    }

    pub fn usage(&self) -> Usage {
        self.totals.usage
    }

    pub fn garbage(&self) -> u64 {
        self.totals.garbage
    }

    /// Counts the cold blobs of a stream that is dropped.
    pub fn count_garbage(&mut self, stream: &Stream) {
        self.totals.garbage += Usage::of(stream).cold_bytes;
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

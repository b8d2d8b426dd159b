//! All keys of the shard: their streams and values, deadlines, versions and counts.
//!
//! Invariants: no key is in both `streams` and `values`; `deadlines` holds exactly the keys that have a deadline; `counts` and
//! `totals` agree with the keys; `fresh` has the key of every stream with fresh blobs; no key's version is above `version`. To
//! keep them, deadlines and counts change only in this module.

mod changes;
mod copying;
pub(crate) mod flows;
mod identities;
mod list_ends;
pub(crate) mod merged;
pub(crate) mod object;
mod prepared;
mod removed;
mod stream_mut;
mod stream_usage;
mod terms;
pub(crate) mod value_key;
mod values;

use std::borrow::Cow;
use std::sync::Arc;

use rivermark_commands::DeferredDrop;
use rivermark_commands::command::MissingKey;
use rivermark_commands::limit::DatabaseUsage;
use rivermark_commands::outcome::Losses;
use rivermark_commands::query::MISSING_SINCE;
use rivermark_types::limits::{DATABASES, SLICE_ENTRIES};
use rivermark_types::{BlobId, DatabaseIndex, KeyPosition, Slot, StreamKey, UnixMillis};

use self::changes::RecentChanges;
use self::flows::Flows;
pub(crate) use self::identities::identity_of;
use self::list_ends::ListEnds;
use self::merged::MergedCollections;
use self::object::{Object, ObjectRef, in_key_order};
use self::prepared::PreparedValue;
pub(crate) use self::removed::RemovedKeys;
pub(crate) use self::stream_mut::{StreamMut, Watchers};
use self::stream_usage::StreamUsage;
pub(crate) use self::terms::TermTimes;
pub use self::values::ValueTotals;
use self::values::Values;
use crate::chunk_map::ChunkMap;
use crate::stream::Stream;
use crate::timers::{Timer, TimerIndex, Timers};
use crate::usage::Usage;
use crate::value::{Letters, Value};

/// How many streams one step of a release looks at.
const RELEASED_STREAMS_MAX: usize = 1024;
/// Anything smaller is freed at once.
const DISCARDED_BYTES_MIN: usize = 256 * 1024;
/// How many keys a slice of FLUSHDB looks at. Skipping a key costs much less than removing it.
const FLUSH_SEEN_MAX: u64 = 16 * SLICE_ENTRIES;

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
    pub freed_dead_letters: Vec<(StreamKey, Arc<Letters>)>,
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
    pub recent: RecentChanges,
    pub flows: Flows,
    pub list_ends: ListEnds,
    pub merged: MergedCollections,
    pub losses: Losses,
    pub terms: TermTimes,
    pub prepared: PreparedValue,
}

/// What any change of a stream may affect.
#[derive(Clone, Debug, Default)]
struct Totals {
    /// The version handed out last.
    version: u64,
    usage: StreamUsage,
    /// See [`rivermark_commands::Footprint::garbage`].
    garbage: u64,
    /// So that a write-out need not visit all streams. Keys stay until the next release, even if their streams no longer have
    /// fresh blobs.
    fresh: ChunkMap<StreamKey, ()>,
    timers: TimerIndex<StreamKey>,
    /// The streams with policies that the current batch has changed.
    changed_queues: Vec<StreamKey>,
}

impl Totals {
    /// Returns the stream's usage after the change.
    fn recount(
        &mut self,
        key: &StreamKey,
        shared: &mut Arc<Stream>,
        change: impl FnOnce(&mut Stream),
    ) -> Usage {
        let stream = Arc::make_mut(shared);
        self.usage.subtract(key, Usage::of(stream));
        change(stream);
        self.usage.add(key, Usage::of(stream));
        Usage::of(stream)
    }
}

impl Keyspace {
    pub fn get(&self, key: &StreamKey) -> Option<&Stream> {
        self.streams.get(key).map(|stream| &**stream)
    }

    pub fn get_mut(&mut self, key: &StreamKey) -> Option<StreamMut<'_>> {
        let (key, shared) = self.streams.get_key_value_mut(key)?;
        self.recent.record(key);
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
            let mut stream = Stream { version: self.totals.version + 1, ..Stream::default() };
            self.note_arrival(key, &mut stream);
            self.restore(key.detached(), stream.into());
        }
        self.get_mut(key).expect("the key was just made")
    }

    /// The key with the earliest deadline, if that is at or before `now`.
    pub fn first_expired(&self, now: UnixMillis) -> Option<&StreamKey> {
        self.deadlines.first().filter(|((deadline, _), ())| *deadline <= now).map(|((_, key), ())| key)
    }

    /// The hash whose field has the earliest deadline, if that is at or before `now`.
    #[inline]
    pub fn first_with_expired_field(&self, now: UnixMillis) -> Option<&StreamKey> {
        self.values.next_field_deadline().filter(|(deadline, _)| *deadline <= now).map(|(_, key)| key)
    }

    /// Of a key or of a field.
    pub fn next_deadline(&self) -> Option<UnixMillis> {
        let of_key = self.deadlines.first().map(|((deadline, _), ())| *deadline);
        of_key.into_iter().chain(self.values.next_field_deadline().map(|(deadline, _)| *deadline)).min()
    }

    pub fn timers(&self) -> &TimerIndex<StreamKey> {
        &self.totals.timers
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
                == self.usage().fresh_bytes
            && StreamUsage::count(self.iter()) == self.totals.usage
    }

    pub fn memory_bytes(&self) -> usize {
        self.usage().bytes + self.values.memory_bytes()
    }

    /// What it counts for towards `maxmemory` in a cluster of this version.
    pub fn counted_bytes(&self, version: u32) -> usize {
        self.usage().bytes + self.values.counted_bytes(version)
    }

    /// The usage of the streams.
    pub fn usage(&self) -> Usage {
        self.totals.usage.all()
    }

    /// It includes the keys that have expired and are not removed yet.
    pub fn usage_of(&self, database: DatabaseIndex) -> DatabaseUsage {
        let streams = self.totals.usage.of(database);
        let disk_bytes = streams.bytes + self.values.bytes_in(database);
        DatabaseUsage {
            keys: self.counts[usize::from(database.get())].keys,
            memory_bytes: disk_bytes - streams.entry_bytes,
            disk_bytes,
        }
    }

    pub fn garbage(&self) -> u64 {
        self.totals.garbage
    }

    /// Counts about so many bytes of blobs that no key refers to.
    pub fn note_garbage(&mut self, bytes: u64) {
        self.totals.garbage += bytes;
    }

    /// Counts the cold blobs of a stream that is dropped.
    pub fn count_garbage(&mut self, object: ObjectRef<'_>) {
        self.totals.garbage += object.stream().map_or(0, |stream| Usage::of(stream).cold_bytes);
    }

    /// Changes the streams that match the predicate, but not their entries or timers.
    pub fn change_where(&mut self, predicate: impl Fn(&Stream) -> bool, mut change: impl FnMut(&mut Stream)) {
        self.recent.record_all();
        let keys: Vec<_> =
            self.iter().filter(|(_, stream)| predicate(stream)).map(|(key, _)| key.clone()).collect();
        for key in keys {
            let shared = self.streams.get_mut(&key).expect("the key was just found");
            self.totals.recount(&key, shared, &mut change);
        }
    }

    /// The streams that may have fresh blobs, in key order.
    pub fn fresh_streams(&self) -> impl Iterator<Item = &Stream> {
        self.totals.fresh.iter().filter_map(|(key, ())| self.get(key))
    }

    /// Makes the blobs up to an id cold, in some streams from a key on. Returns the key to continue from.
    pub fn release(&mut self, upto: BlobId, from: Option<&StreamKey>) -> Option<StreamKey> {
        let start = from.cloned().or_else(|| self.totals.fresh.first().map(|(key, ())| key.clone()))?;
        let mut keys: Vec<_> = self
            .totals
            .fresh
            .range_from(&start)
            .take(RELEASED_STREAMS_MAX + 1)
            .map(|(key, ())| key.clone())
            .collect();
        let next = (keys.len() > RELEASED_STREAMS_MAX).then(|| keys.pop()).flatten();
        for key in keys {
            let shared = self.streams.get_mut(&key).filter(|stream| Usage::of(stream).fresh_bytes > 0);
            let usage = shared.map(|shared| {
                self.totals.recount(&key, shared, |stream| stream.entries.blocks.release(upto))
            });
            if usage.is_none_or(|usage| usage.fresh_bytes == 0) {
                self.totals.fresh.remove(&key);
            }
        }
        next
    }

    fn counts_mut(&mut self, key: &StreamKey) -> &mut Counts {
        &mut self.counts[usize::from(key.database().get())]
    }

    pub fn record_loss(&mut self, database: DatabaseIndex, now: UnixMillis) {
        match self.losses.binary_search_by_key(&database, |(database, _)| *database) {
            Ok(index) => self.losses[index].1 = now.max(self.losses[index].1.plus_ms(1)),
            Err(index) => self.losses.insert(index, (database, now)),
        }
    }

    /// The streams that an import has suspended.
    pub fn importing(&self) -> impl ExactSizeIterator<Item = &StreamKey> {
        self.totals.timers.all(Timer::Import)
    }

    /// What WATCH records for a key that does not exist.
    pub fn version_of_missing(&self) -> u64 {
        if self.removed_keys.is_some() { MISSING_SINCE | self.version() } else { 0 }
    }

    /// `watched` is what WATCH has recorded.
    pub fn is_unchanged(&self, key: &StreamKey, watched: u64) -> bool {
        match (self.object(key), &self.removed_keys, watched.checked_sub(MISSING_SINCE)) {
            (Some(object), ..) => object.version() == watched,
            (None, Some(removed), Some(since)) => !removed.may_have_existed_after(key, since),
            (None, ..) => watched == 0,
        }
    }
}

/// Adds, finds and removes keys of any type.
impl Keyspace {
    pub fn object(&self, key: &StreamKey) -> Option<ObjectRef<'_>> {
        self.get(key).map(ObjectRef::Stream).or_else(|| self.value(key).map(ObjectRef::Value))
    }

    pub fn contains(&self, key: &StreamKey) -> bool {
        self.object(key).is_some()
    }

    /// In key order.
    pub fn objects(&self) -> impl Iterator<Item = (Cow<'_, StreamKey>, ObjectRef<'_>)> {
        in_key_order(self.iter(), self.values.by_key().iter())
    }

    /// Calls `visit` for each key in order, starting at a position, until it returns false.
    pub fn visit_from(&self, from: KeyPosition, mut visit: impl FnMut(&StreamKey, ObjectRef<'_>) -> bool) {
        let start = StreamKey::lower_bound(from);
        let streams = self.streams.range_from(&start).map(|(key, stream)| (key, &**stream));
        _ = in_key_order(streams, self.values.range_from(&start)).all(|(key, it)| visit(&key, it));
    }

    /// Adds a key exactly as given, deadline and version included; false if it already exists.
    pub fn restore(&mut self, key: StreamKey, object: Object) -> bool {
        if self.contains(&key) {
            return false;
        }
        self.recent.record_creation(&key);
        self.counts_mut(&key).keys += 1;
        self.index_deadline(&key, None, object.view().deadline());
        self.restore_version(object.view().version());
        match object {
            Object::Value(value) => self.values.insert(&key, value),
            Object::Stream(stream) => {
                let usage = Usage::with_key(&key, &stream);
                self.totals.usage.add(&key, usage);
                if usage.fresh_bytes > 0 {
                    self.totals.fresh.insert(key.clone(), ());
                }
                self.totals.timers.update(&key, &Timers::NONE, &stream.timers());
                self.streams.insert(key, Arc::new(stream));
            }
        }
        true
    }

    /// Stores an object under a key and gives it a new version. Whatever else is there is replaced.
    pub fn put(&mut self, key: &StreamKey, mut object: Object) {
        if let Object::Value(value) = &mut object
            && self.values.has_dead_letters(key)
        {
            self.values.change(key, |replaced| value.inherit_dead_letters(replaced));
        }
        self.remove_unrecorded(key);
        object.set_version(self.totals.version + 1);
        if let Object::Stream(stream) = &mut object {
            self.note_arrival(key, stream);
        }
        self.restore(key.detached(), object);
    }

    pub fn remove(&mut self, key: &StreamKey) -> bool {
        self.record_removal(key);
        self.remove_unrecorded(key)
    }

    /// For a key that is replaced, or that no client can have seen.
    pub fn remove_unrecorded(&mut self, key: &StreamKey) -> bool {
        if let Some(stream) = self.detach_stream(key) {
            self.discard(stream.memory_bytes(), stream);
            return true;
        }
        let Some(value) = self.detach_value(key) else { return false };
        if value.memory_bytes() >= DISCARDED_BYTES_MIN || value.has_stale_names() {
            self.discarded.push(Arc::new(value));
        }
        true
    }

    /// Like [`Self::remove`], but the dead letters that wait for the key are dropped too.
    pub fn remove_with_dead_letters(&mut self, key: &StreamKey) {
        let freed = self.freed_dead_letters.len();
        self.remove(key);
        self.freed_dead_letters.truncate(freed);
    }

    /// For RENAME.
    pub fn take(&mut self, key: &StreamKey) -> Option<Object> {
        self.record_removal(key);
        let Some(stream) = self.detach_stream(key) else { return self.detach_value(key).map(Object::Value) };
        let mut stream = Arc::unwrap_or_clone(stream);
        self.note_departure(key, &mut stream);
        Some(stream.into())
    }

    /// Drops something removed of this size, or leaves that to the host if it is large.
    pub fn discard(&mut self, bytes: usize, removed: DeferredDrop) {
        if bytes >= DISCARDED_BYTES_MIN {
            self.discarded.push(removed);
        }
    }

    /// Sets or clears a key's deadline. Does nothing if the key is missing.
    pub fn set_deadline(&mut self, key: &StreamKey, deadline: Option<UnixMillis>) {
        let of_stream = self.get_mut(key).map(|mut stream| {
            stream.touch();
            std::mem::replace(&mut stream.deadline, deadline)
        });
        let of_value = |value: &mut Value| {
            let before = value.deadline();
            value.set_deadline(deadline);
            (before, true)
        };
        if let Some(before) = of_stream.or_else(|| self.change_value(key, of_value)) {
            self.index_deadline(key, before, deadline);
        }
    }

    pub fn value(&self, key: &StreamKey) -> Option<&Value> {
        self.values.get(key)
    }

    /// Lets `change` edit a value, but not its deadline. It also returns whether WATCH is to notice.
    pub fn change_value<T>(
        &mut self,
        key: &StreamKey,
        change: impl FnOnce(&mut Value) -> (T, bool),
    ) -> Option<T> {
        // A cheap change may make a set so small that it is rebuilt, which drops any number of stale names.
        let unswept = self.values.unswept(key).cloned();
        let result = self.values.change(key, |value| {
            self.recent.record(&key.detached());
            let (result, is_noticed) = change(value);
            if is_noticed {
                self.totals.version += 1;
                value.version = self.totals.version;
            }
            result
        });
        if let Some(before) = unswept
            && self.values.unswept(key).is_none()
        {
            self.discarded.push(Arc::new(before));
        }
        result
    }

    /// Frees some of what was removed from values, which changes no key.
    pub fn sweep_values(&mut self) {
        self.values.sweep();
    }

    fn detach_stream(&mut self, key: &StreamKey) -> Option<Arc<Stream>> {
        let stream = self.streams.remove(key)?;
        self.totals.usage.subtract(key, Usage::with_key(key, &stream));
        self.totals.timers.update(key, &stream.timers(), &Timers::NONE);
        self.totals.fresh.remove(key);
        self.count_garbage(ObjectRef::Stream(&stream));
        self.count_removal(key, stream.deadline);
        Some(stream)
    }

    fn detach_value(&mut self, key: &StreamKey) -> Option<Value> {
        let mut value = self.values.remove(key)?;
        self.freed_dead_letters.extend(value.take_dead_letters().map(|letters| (key.detached(), letters)));
        self.count_removal(key, value.deadline());
        Some(value)
    }

    fn record_removal(&mut self, key: &StreamKey) {
        if let (Some(version), Some(removed)) =
            (self.object(key).map(ObjectRef::version), &mut self.removed_keys)
        {
            removed.record(key, version);
        }
    }

    fn count_removal(&mut self, key: &StreamKey, deadline: Option<UnixMillis>) {
        self.recent.record(&key.detached());
        self.removed += 1;
        self.counts_mut(key).keys -= 1;
        self.index_deadline(key, deadline, None);
    }

    fn index_deadline(&mut self, key: &StreamKey, before: Option<UnixMillis>, after: Option<UnixMillis>) {
        if let Some(before) = before {
            self.deadlines.remove(&(before, key.clone()));
            self.counts_mut(key).expiring -= 1;
        }
        if let Some(after) = after {
            self.deadlines.insert((after, key.detached()), ());
            self.counts_mut(key).expiring += 1;
        }
    }
}

/// FLUSHDB and FLUSHALL. They also drop the dead letters that wait for a key, as they do those in a stream.
impl Keyspace {
    /// Whether no other database has keys.
    pub fn has_only(&self, database: DatabaseIndex) -> bool {
        self.counts[usize::from(database.get())].keys == self.len() as u64
    }

    pub fn flush(&mut self, database: DatabaseIndex) {
        if self.has_only(database) {
            return self.flush_all();
        }
        let keys = self.objects().map(|(key, _)| key).filter(|key| key.database() == database);
        for key in &keys.map(Cow::into_owned).collect::<Vec<StreamKey>>() {
            self.remove_with_dead_letters(key);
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
        let mut to_remove = Vec::new();
        let mut seen = 0;
        let mut next = None;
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
        for key in &to_remove {
            self.remove_with_dead_letters(key);
        }
        next
    }

    /// Removes all keys. Versions continue from where they were, so that WATCH notices a key that is created
    /// again.
    pub fn flush_all(&mut self) {
        let Totals { version, garbage, .. } = self.totals;
        let mut removed_keys = self.removed_keys.take();
        if let Some(removed) = &mut removed_keys {
            if self.len() as u64 > SLICE_ENTRIES {
                *removed = RemovedKeys::all_up_to(version);
            } else {
                for (key, object) in self.objects() {
                    removed.record(&key, object.version());
                }
            }
        }
        self.recent.record_all();
        let empty = Self {
            removed_keys,
            recent: self.recent.clone(),
            list_ends: self.list_ends.clone(),
            merged: self.merged.clone(),
            losses: self.losses.clone(),
            terms: self.terms.clone(),
            totals: Totals { version, garbage: garbage + self.usage().cold_bytes, ..Totals::default() },
            removed: self.removed + self.len() as u64,
            discarded: std::mem::take(&mut self.discarded),
            ..Self::default()
        };
        let flushed = std::mem::replace(self, empty);
        self.discard(flushed.memory_bytes(), Arc::new(flushed));
    }
}

/// Splits a keyspace and merges two. The streams and values are shared, and keep their versions, deadlines and timers.
impl Keyspace {
    /// A copy with only these keys.
    pub fn excerpt<'a>(&self, keys: impl Iterator<Item = &'a StreamKey>) -> Self {
        let removed_keys = self.removed_keys.as_ref().map(|_| RemovedKeys::all_up_to(self.version()));
        let mut excerpt = Self { removed_keys, prepared: self.prepared.clone(), ..Self::default() };
        excerpt.restore_version(self.version());
        for key in keys {
            if let Some(object) = self.object(key).filter(|_| !excerpt.contains(key)) {
                excerpt.restore(key.clone(), object.to_object());
            }
        }
        excerpt
    }

    /// Removes the keys of some slots. The result continues with the same version.
    pub fn extract(&mut self, leaves: impl Fn(Slot) -> bool) -> Self {
        self.recent.record_all();
        let predicate = |key: &StreamKey| leaves(key.slot());
        let timers = self.totals.timers.extract(predicate);
        let mut extracted = Self {
            removed_keys: self.removed_keys.as_mut().map(|removed| removed.extract(&leaves)),
            merged: self.merged.extract(&leaves),
            streams: self.streams.extract(predicate),
            values: self.values.extract(&leaves),
            deadlines: self.deadlines.extract(|(_, key)| predicate(key)),
            totals: Totals {
                version: self.totals.version,
                fresh: self.totals.fresh.extract(predicate),
                timers,
                ..Totals::default()
            },
            ..Self::default()
        };
        let mut counts = extracted.counts;
        for (key, object) in extracted.objects() {
            counts[usize::from(key.database().get())].add(object);
        }
        extracted.counts = counts;
        extracted.totals.usage = StreamUsage::count(extracted.iter());
        for (own, gone) in self.counts.iter_mut().zip(extracted.counts) {
            own.keys -= gone.keys;
            own.expiring -= gone.expiring;
        }
        self.totals.usage.remove(&extracted.totals.usage);
        extracted
    }

    /// Adds the keys of another keyspace, which replace any of the same name. Later versions are above those of both, so that
    /// WATCH notices every change.
    pub fn merge(&mut self, other: &Self) {
        for (key, _) in other.objects() {
            self.remove_with_dead_letters(&key);
        }
        if let Some(removed) = &other.removed_keys {
            self.removed_keys.get_or_insert_default().merge(removed);
        }
        self.merged.merge(&other.merged, self.len() > 0);
        self.recent.record_all();
        self.values.merge(&other.values);
        self.streams.merge(&other.streams);
        self.deadlines.merge(&other.deadlines);
        self.totals.fresh.merge(&other.totals.fresh);
        self.totals.timers.merge(&other.totals.timers);
        self.totals.usage.merge(&other.totals.usage);
        self.restore_version(other.totals.version);
        for (own, added) in self.counts.iter_mut().zip(other.counts) {
            own.keys += added.keys;
            own.expiring += added.expiring;
        }
    }

    /// Counts the blobs of extracted keys that are dropped. The host may have written out the fresh ones too.
    pub fn count_as_garbage(&mut self, extracted: &Self) {
        self.totals.garbage += extracted.usage().cold_bytes + extracted.usage().fresh_bytes;
    }
}

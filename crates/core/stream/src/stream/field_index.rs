//! Indexes of a stream's entries by the value of one field, which serve XRANGEBYSCORE.
//!
//! An index is not part of the replicated state. It follows from the entries alone, so a read may build it on demand on
//! the replica that answers, and replicas need not have the same indexes: snapshots, digests, dumps and command
//! outcomes do not depend on them. Building an index takes a scan of the whole stream. From then on
//! [`EntryLog`](crate::stream::entries::EntryLog), which adds and removes all entries, keeps it up to date at the cost of one
//! search per change.
//!
//! Trimming does not read cold blocks, so an index may keep entries that are gone. Reads skip them, and they are swept
//! once they are half of the index.
//!
//! A stream has at most [`FIELD_INDEXES_MAX`] indexes. An index is dropped when it has not been read for as
//! many changes of the stream as it has entries (and at least [`FIELD_INDEX_UNREAD_CHANGES_MIN`]). So a
//! replica that is no longer the leader does not keep its indexes, and rebuilding one costs no more than was
//! saved by dropping it.
//!
//! If an entry repeats a field, the first occurrence counts. An entry without the field is not in the index.
//! One whose value is not a [`Score`] is only counted, so that operators learn of jobs that will never be due.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rivermark_commands::fields::Fields;
use rivermark_types::limits::{FIELD_INDEX_UNREAD_CHANGES_MIN, FIELD_INDEXES_MAX};
use rivermark_types::{EntryId, Score};

use crate::chunk_map::ChunkMap;
use crate::stream::block::BlockEntry;

/// The memory that an index takes for each entry.
pub(crate) const PLACE_BYTES: usize = size_of::<((Score, EntryId), ())>();

/// Live entries ordered by score, then id. Clones share their content until either side changes it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FieldIndex {
    places: ChunkMap<(Score, EntryId), ()>,
    /// The entries whose value is not a score.
    invalid: ChunkMap<EntryId, ()>,
}

/// The entries that XRANGEBYSCORE can never return, because the queried field holds neither a number nor a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InvalidTimes {
    /// An entry counts once for each such field.
    pub count: u64,
    /// The oldest of the entries, and its field.
    pub first: Option<(EntryId, Bytes)>,
}

/// The indexes a stream currently has, least recently read first. The lock is for reads, which may build an
/// index; changes have exclusive access to the stream.
#[derive(Debug, Default)]
pub(crate) struct FieldIndexes(Mutex<Vec<CachedIndex>>);

#[derive(Clone, Debug)]
struct CachedIndex {
    field: Bytes,
    index: Arc<FieldIndex>,
    /// Entries added or removed since the index was last read.
    changes_unread: u64,
}

impl FieldIndex {
    /// Builds an index of entries with their scores.
    pub fn of(mut places: Vec<(Option<Score>, EntryId)>) -> Self {
        let mut index = Self::default();
        places.sort_unstable();
        for (score, id) in places {
            index.insert(score, id);
        }
        index
    }

    /// Ordered by score, then id.
    pub fn range(&self, scores: RangeInclusive<Score>) -> impl Iterator<Item = (Score, EntryId)> {
        let (start, end) = scores.into_inner();
        self.places
            .range_from(&(start, EntryId::MIN))
            .map(|(place, ())| *place)
            .take_while(move |(score, _)| *score <= end)
    }

    /// `value` is `None` if the entry does not have the field.
    pub fn add(&mut self, value: Option<&[u8]>, id: EntryId) {
        if let Some(value) = value {
            self.insert(Score::parse(value), id);
        }
    }

    pub fn remove(&mut self, field: &[u8], entry: &BlockEntry<'_>) {
        match entry.value(field).map(Score::parse) {
            Some(Some(score)) => self.places.remove(&(score, entry.id)),
            Some(None) => self.invalid.remove(&entry.id),
            None => None,
        };
    }

    /// Forgets entries before the stream's first, where that is cheap or they have become many.
    pub fn sweep(&mut self, first: Option<EntryId>, length: u64) {
        let is_gone = |id: EntryId| first.is_none_or(|first| id < first);
        while self.invalid.first().is_some_and(|(id, ())| is_gone(*id)) {
            self.invalid.pop_first();
        }
        if self.places.len() as u64 > length.saturating_mul(2) {
            let all = std::mem::take(&mut self.places);
            for (place, ()) in all.iter().filter(|((_, id), ())| !is_gone(*id)) {
                self.places.insert(*place, ());
            }
        }
    }

    /// Whether it is in order, and has all entries of another index.
    pub fn includes(&self, other: &Self) -> bool {
        self.places.is_valid()
            && other.places.iter().all(|(place, ())| self.places.contains_key(place))
            && other.invalid.iter().all(|(id, ())| self.invalid.contains_key(id))
    }

    fn insert(&mut self, score: Option<Score>, id: EntryId) {
        match score {
            Some(score) => self.places.insert((score, id), ()),
            None => self.invalid.insert(id, ()),
        };
    }

    fn len(&self) -> usize {
        self.places.len() + self.invalid.len()
    }
}

impl FieldIndexes {
    /// Keeps the index of a field as the one that was read last.
    pub fn keep(&self, field: &[u8], index: &Arc<FieldIndex>) {
        let mut cached = self.lock();
        cached.retain(|one| one.field != field);
        let surplus = (cached.len() + 1).saturating_sub(FIELD_INDEXES_MAX);
        cached.drain(..surplus);
        // The name is copied, because a slice would keep a whole network buffer in memory.
        cached.push(CachedIndex {
            field: Bytes::copy_from_slice(field),
            index: Arc::clone(index),
            changes_unread: 0,
        });
    }

    pub fn drop_larger_than(&self, entries: u64) {
        self.lock().retain(|one| one.index.len() as u64 <= entries);
    }

    /// Each with its field.
    pub fn all(&self) -> Vec<(Bytes, Arc<FieldIndex>)> {
        self.lock().iter().map(|one| (one.field.clone(), Arc::clone(&one.index))).collect()
    }

    pub fn find(&self, field: &[u8]) -> Option<Arc<FieldIndex>> {
        self.lock().iter().find(|one| one.field == field).map(|one| Arc::clone(&one.index))
    }

    /// `None` without indexes: no field is known to hold times.
    pub fn invalid_times(&self) -> Option<InvalidTimes> {
        let cached = self.lock();
        let first =
            cached.iter().filter_map(|one| Some((one.index.invalid.first()?.0, one.field.clone()))).min();
        let count = cached.iter().map(|one| one.index.invalid.len() as u64).sum();
        (!cached.is_empty()).then_some(InvalidTimes { count, first })
    }

    /// Must be called for every entry that is added.
    pub fn added(&mut self, id: EntryId, fields: &Fields) {
        self.change(|field, index| {
            let value = fields.iter().find(|(name, _)| *name == field).map(|(_, value)| value);
            if value.is_some() {
                Arc::make_mut(index).add(value, id);
            }
        });
    }

    /// Must be called for every entry that is removed, unless it is trimmed without being read.
    pub fn removed(&mut self, entry: &BlockEntry<'_>) {
        self.change(|field, index| {
            if entry.value(field).is_some() {
                Arc::make_mut(index).remove(field, entry);
            }
        });
    }

    /// See [`FieldIndex::sweep`].
    pub fn sweep(&mut self, first: Option<EntryId>, length: u64) {
        for one in self.cached().iter_mut() {
            Arc::make_mut(&mut one.index).sweep(first, length);
        }
    }

    /// Whether there are no indexes, so that changes need not be reported.
    pub fn is_empty(&mut self) -> bool {
        self.cached().is_empty()
    }

    /// Moves the indexes out and leaves none behind. Used when only a snapshot still needs the stream's old
    /// state.
    pub fn take(&self) -> Self {
        Self(Mutex::new(std::mem::take(&mut *self.lock())))
    }

    /// Bytes in memory, without allocator overhead.
    pub fn memory_bytes(&self) -> usize {
        self.lock()
            .iter()
            .map(|one| size_of::<CachedIndex>() + one.field.len() + one.index.len() * PLACE_BYTES)
            .sum()
    }

    fn change(&mut self, mut update: impl FnMut(&[u8], &mut Arc<FieldIndex>)) {
        self.cached().retain_mut(|one| {
            one.changes_unread += 1;
            let is_read = one.changes_unread <= FIELD_INDEX_UNREAD_CHANGES_MIN.max(one.index.len() as u64);
            if is_read {
                update(&one.field, &mut one.index);
            }
            is_read
        });
    }

    /// Ignores poisoning: an index is stored only once it is complete, so a reader that panics leaves the
    /// list intact.
    fn lock(&self) -> MutexGuard<'_, Vec<CachedIndex>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cached(&mut self) -> &mut Vec<CachedIndex> {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Clones share the indexes until either side changes them.
impl Clone for FieldIndexes {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.lock().clone()))
    }
}

#[cfg(test)]
mod tests {
    use rivermark_commands::command::Settings;
    use rivermark_types::limits::{BLOCK_ENTRIES_DEFAULT, RANGE_BYTES_MAX};

    use super::*;
    use crate::stream::blob::BlobContext;
    use crate::stream::block::unpacked;
    use crate::stream::entries::{EntryLog, ScoreRead};
    use rivermark_commands::NoBlobs;

    fn score(value: u64) -> Score {
        Score::new(value as f64).expect("a number")
    }

    fn fields(field: &str, value: &str) -> Fields {
        Fields::from_pairs([(field.as_bytes(), value.as_bytes())])
    }

    /// Entry `n` of `count` has the score `count - n`.
    fn log_of(count: u64) -> EntryLog {
        let mut log = EntryLog::default();
        let context = BlobContext::detached();
        for n in 1..=count {
            log.append(
                EntryId::new(n, 0),
                &fields("at", &(count - n).to_string()),
                &Settings::default(),
                &context,
            )
            .expect("fresh");
        }
        log
    }

    /// This context's ids are above those of [`log_of`].
    fn later_context() -> BlobContext<'static> {
        BlobContext { last_id: rivermark_types::BlobId::new(1 << 32).into(), ..BlobContext::detached() }
    }

    fn ids(log: &EntryLog, field: &str, start: Score, end: Score, count: u64) -> Vec<u64> {
        let read = ScoreRead {
            field: field.as_bytes(),
            scores: start..=end,
            only: None,
            count,
            bytes_max: RANGE_BYTES_MAX,
        };
        log.read_by_score(&read, &NoBlobs)
            .expect("fresh")
            .expect("little is read")
            .iter()
            .map(|entry| entry.id.ms)
            .collect()
    }

    fn unpacked(act: impl FnOnce()) -> u64 {
        let before = unpacked::COUNT.get();
        act();
        unpacked::COUNT.get() - before
    }

    #[test]
    fn read_cost_is_proportional_to_the_result() {
        let answer = 10;
        let costs = [1_000, 10_000, 60_000].map(|count| {
            let mut log = log_of(count);
            let first = unpacked(|| assert_eq!(ids(&log, "at", score(0), score(0), 1), [count]));
            assert!(first >= count, "the first read scans the stream");
            let newest = EntryId::new(count + 1, 0);
            let context = later_context();
            let changes = unpacked(|| {
                log.append(newest, &fields("at", "5"), &Settings::default(), &context).expect("fresh");
                assert_eq!(log.delete(newest, &context), Ok(true));
            });
            let again = unpacked(|| {
                let middle = count / 2;
                let found = ids(&log, "at", score(middle), Score::MAX, answer);
                assert_eq!(found.len() as u64, answer);
                assert_eq!(found[0], count - middle);
            });
            // Each of the two changes, and each entry that is returned, takes a scan of one block.
            let block = u64::from(BLOCK_ENTRIES_DEFAULT);
            assert!(changes <= 4 * block, "{changes} entries looked at to change one of {count}");
            assert!(again <= (answer + 1) * (block + 1), "{again} entries looked at of {count}");
            again
        });
        assert!(costs.iter().all(|cost| cost.abs_diff(costs[0]) <= answer * 100), "{costs:?}");
    }

    #[test]
    fn an_empty_result_reads_no_blocks() {
        let log = log_of(1000);
        ids(&log, "at", score(0), score(0), 1);
        assert_eq!(unpacked(|| assert!(ids(&log, "at", score(5000), Score::MAX, 10).is_empty())), 0);
        assert_eq!(unpacked(|| assert!(ids(&log, "at", Score::MAX, Score::MIN, 10).is_empty())), 0);
    }

    #[test]
    fn an_oversized_result_is_refused_instead_of_truncated() {
        let log = log_of(10);
        let bytes_of = |bytes_max| {
            let read =
                ScoreRead { field: b"at", scores: Score::MIN..=Score::MAX, only: None, count: 5, bytes_max };
            log.read_by_score(&read, &NoBlobs).expect("fresh")
        };
        let bytes = bytes_of(RANGE_BYTES_MAX).expect("little is read").packed().len();
        assert!(bytes_of(bytes).is_some());
        assert!(bytes_of(bytes - 1).is_none());
    }

    #[test]
    fn the_first_occurrence_counts_and_ties_go_by_id() {
        let mut log = EntryLog::default();
        let context = BlobContext::detached();
        let pairs: [&[(&str, &str)]; 5] = [
            &[("at", "2"), ("at", "1")],
            &[("x", "0"), ("at", "1")],
            &[("at", "soon"), ("at", "1")],
            &[("at", "1")],
            &[("at", "1970-01-01T00:00:00.001Z")],
        ];
        for (n, pairs) in (1..).zip(pairs) {
            let pairs = pairs.iter().map(|(field, value)| (field.as_bytes(), value.as_bytes()));
            log.append(EntryId::new(n, 0), &Fields::from_pairs(pairs), &Settings::default(), &context)
                .expect("fresh");
        }
        assert_eq!(ids(&log, "at", Score::MIN, Score::MAX, 9), [2, 4, 5, 1]);
        assert_eq!(ids(&log, "at", Score::MIN, Score::MAX, 2), [2, 4]);
    }

    #[test]
    fn the_least_recently_read_index_is_evicted() {
        let log = log_of(200);
        let scans = |field: &str| unpacked(|| drop(ids(&log, field, Score::MAX, Score::MAX, 1))) > 0;
        let names: Vec<String> = (0..FIELD_INDEXES_MAX).map(|n| format!("field{n}")).collect();
        assert!(names.iter().all(|name| scans(name)));
        assert!(!names.iter().any(|name| scans(name)), "the bound itself is kept");
        assert!(scans("one more"));
        assert!(!scans(&names[1]));
        assert!(scans(&names[0]), "the least recently read was forgotten");
        assert!(!scans(&names[1]));
        assert!(scans(&names[2]));
    }

    #[test]
    fn an_unread_index_is_dropped() {
        let mut log = log_of(10);
        let scans = |log: &EntryLog| unpacked(|| drop(ids(log, "at", Score::MAX, Score::MAX, 1))) > 0;
        let settings = Settings::default();
        let context = later_context();
        let mut next = 11;
        let mut change = |log: &mut EntryLog, times: u64| {
            for _ in 0..times {
                log.append(EntryId::new(next, 0), &fields("other", "1"), &settings, &context).expect("fresh");
                next += 1;
            }
        };
        assert!(scans(&log));
        change(&mut log, FIELD_INDEX_UNREAD_CHANGES_MIN);
        assert!(!scans(&log), "it was read in time");
        change(&mut log, FIELD_INDEX_UNREAD_CHANGES_MIN);
        assert_ne!(log.index_bytes(), 0);
        change(&mut log, 1);
        assert_eq!(log.index_bytes(), 0);
        assert!(scans(&log));
    }

    #[test]
    fn clones_share_until_one_changes() {
        let mut log = log_of(100);
        ids(&log, "at", score(0), score(0), 1);
        let copy = log.clone();
        assert_eq!(log.delete(EntryId::new(100, 0), &later_context()), Ok(true));
        assert_eq!(ids(&log, "at", score(0), score(1), 9), [99]);
        assert_eq!(ids(&copy, "at", score(0), score(1), 9), [100, 99]);
        assert_eq!((log.is_valid(&NoBlobs), copy.is_valid(&NoBlobs)), (Ok(true), Ok(true)));
    }
}

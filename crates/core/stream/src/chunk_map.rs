//! An ordered map made of small sorted runs, which makes it cheap to clone.
//!
//! A clone copies pointers to the runs, not the runs themselves; a shared run is copied when it is changed
//! (`Arc::make_mut`). So a snapshot is a clone, and apply continues while it is written out. Appending at the
//! end and removing at the front, the most frequent changes of streams and pending lists, touch only one run.
//!
//! Invariants: no run is empty; keys ascend within a run and from run to run; a run's key in the outer map is
//! not above the run's first key, and is above every key of the previous run. Where runs are cut is not part
//! of a map's value, since it depends on the order of changes.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

/// The most items a run may hold.
const RUN_MAX: usize = 64;
/// A run with fewer items than this is joined with a neighbour if the result is not too long.
const RUN_SHORT: usize = 16;
/// The most items a joined run may have. This leaves room to grow before it splits again.
const RUN_JOINED_MAX: usize = 48;
/// For how many more items a run gets room when one is inserted into it.
const RUN_GROWTH: usize = 4;

type Run<K, V> = Arc<Vec<(K, V)>>;

/// `K` and `V` are cloned when a shared run is changed, so both should be cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ChunkMap<K, V> {
    runs: BTreeMap<K, Run<K, V>>,
    len: usize,
}

impl<K, V> Default for ChunkMap<K, V> {
    fn default() -> Self {
        Self { runs: BTreeMap::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        // Most maps have one run, and most keys are recent. The last run is found much faster than a range.
        let last = self.runs.last_key_value().filter(|(outer, _)| *outer <= key);
        let (_, run) = last.or_else(|| self.runs.range(..=key).next_back())?;
        let at = find(run, key).ok()?;
        Some(&run[at].1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.get_key_value_mut(key).map(|(_, value)| value)
    }

    pub fn get_key_value_mut(&mut self, key: &K) -> Option<(&K, &mut V)> {
        let run = if self.runs.last_key_value()?.0 <= key {
            self.runs.last_entry()?.into_mut()
        } else {
            self.runs.range_mut(..=key).next_back()?.1
        };
        let at = find(run, key).ok()?;
        let (key, value) = &mut Arc::make_mut(run)[at];
        Some((key, value))
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The item with the greatest key not above `key`.
    pub fn floor(&self, key: &K) -> Option<&(K, V)> {
        // A run's outer key may be below its first key, so the item may be the last one of the previous run.
        self.runs.range(..=key).rev().find_map(|(_, run)| {
            let above = run.partition_point(|(k, _)| k <= key);
            above.checked_sub(1).map(|at| &run[at])
        })
    }

    /// The item with the lowest key above `key`.
    pub fn above(&self, key: &K) -> Option<&(K, V)> {
        // Runs are not empty, so the item is in the key's run or is the first one of the next run.
        let own = self.runs.range(..=key).next_back();
        let within = own.and_then(|(_, run)| run.get(run.partition_point(|(k, _)| k <= key)));
        within.or_else(|| {
            let after = (Bound::Excluded(key), Bound::Unbounded);
            self.runs.range(after).next().and_then(|(_, run)| run.first())
        })
    }

    pub fn first(&self) -> Option<&(K, V)> {
        self.runs.first_key_value().and_then(|(_, run)| run.first())
    }

    pub fn last(&self) -> Option<&(K, V)> {
        self.runs.last_key_value().and_then(|(_, run)| run.last())
    }

    /// Changes the values that match the predicate. The runs without any stay shared with clones.
    pub fn change_where(&mut self, predicate: impl Fn(&V) -> bool, mut change: impl FnMut(&mut V)) {
        for run in self.runs.values_mut().filter(|run| run.iter().any(|(_, value)| predicate(value))) {
            let values = Arc::make_mut(run).iter_mut().map(|(_, value)| value);
            values.filter(|value| predicate(value)).for_each(&mut change);
        }
    }

    /// Sets the value of `key` and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if self.last().is_none_or(|(last, _)| *last < key) {
            self.append(key, value);
            return None;
        }
        let Some((outer, run)) = self.runs.range_mut(..=&key).next_back() else {
            self.insert_below_all(key, value);
            return None;
        };
        match find(run, &key) {
            Ok(at) => Some(std::mem::replace(&mut Arc::make_mut(run)[at].1, value)),
            Err(at) => {
                let items = Arc::make_mut(run);
                // With doubling, most of the memory of a large keyspace would be spare capacity.
                if items.len() == items.capacity() {
                    items.reserve_exact(RUN_GROWTH);
                }
                items.insert(at, (key, value));
                self.len += 1;
                if run.len() > RUN_MAX {
                    let outer = outer.clone();
                    self.split(&outer);
                }
                None
            }
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        // Entries are mostly acknowledged in the order of their delivery.
        if self.first()?.0 == *key {
            return self.pop_first().map(|(_, value)| value);
        }
        let (outer, run) = self.runs.range_mut(..=key).next_back()?;
        let at = find(run, key).ok()?;
        let (_, value) = Arc::make_mut(run).remove(at);
        self.len -= 1;
        // Once is enough: a neighbour that becomes short later triggers its own check.
        if run.len() == RUN_SHORT - 1 || run.is_empty() {
            let outer = outer.clone();
            self.rebalance(&outer);
        }
        Some(value)
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        let mut entry = self.runs.first_entry()?;
        let item = Arc::make_mut(entry.get_mut()).remove(0);
        self.len -= 1;
        if entry.get().is_empty() {
            entry.remove();
        }
        Some(item)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(K, V)> {
        self.runs.values().flat_map(|run| run.iter())
    }

    /// Items with `from <= key <= to`, in order; none if `from > to`.
    pub fn range<'a>(&'a self, from: &'a K, to: &'a K) -> impl DoubleEndedIterator<Item = &'a (K, V)> {
        // The run that may hold `from` has an outer key at or below it.
        let lower = self.runs.range(..=from).next_back().map_or(from, |(outer, _)| outer);
        self.runs.range(lower..=to.max(lower)).flat_map(move |(_, run)| {
            let start = run.partition_point(|(key, _)| key < from);
            let end = run.partition_point(|(key, _)| key <= to);
            run[start..end.max(start)].iter()
        })
    }

    /// Items with `from <= key`, in order.
    pub fn range_from<'a>(&'a self, from: &'a K) -> impl DoubleEndedIterator<Item = &'a (K, V)> {
        let lower = self.runs.range(..=from).next_back().map_or(from, |(outer, _)| outer);
        self.runs.range(lower..).flat_map(move |(_, run)| {
            let start = run.partition_point(|(key, _)| key < from);
            run[start..].iter()
        })
    }

    /// Items with `from <= key < below`, in order.
    pub fn between(&self, from: K, below: Option<K>) -> impl DoubleEndedIterator<Item = &(K, V)> {
        let lower = self.runs.range(..=&from).next_back().map_or(&from, |(outer, _)| outer);
        let upper = below.as_ref().map_or(Bound::Unbounded, |below| Bound::Included(below.max(lower)));
        let runs = self.runs.range((Bound::Included(lower), upper)).map(|(_, run)| run);
        // Only these are searched, so counting or skipping the items takes no look into the runs between them.
        let (first, last) = (runs.clone().next(), runs.clone().next_back());
        let start = first.map_or(0, |run| run.partition_point(|(key, _)| *key < from));
        let end = last.zip(below).map(|(run, below)| run.partition_point(|(key, _)| *key < below));
        runs.flat_map(move |run| {
            let is = |edge: Option<&Run<K, V>>| edge.is_some_and(|edge| Arc::ptr_eq(edge, run));
            let start = if is(first) { start } else { 0 };
            run[start..end.filter(|_| is(last)).unwrap_or(run.len()).max(start)].iter()
        })
    }

    /// The items at these positions, which must exist. Whole runs are skipped, from the nearer end.
    pub fn at(&self, positions: Range<usize>) -> Vec<&(K, V)> {
        let behind = self.len - positions.end;
        if positions.start <= behind {
            return self.iter().skip(positions.start).take(positions.len()).collect();
        }
        let mut items: Vec<_> = self.iter().rev().skip(behind).take(positions.len()).collect();
        items.reverse();
        items
    }

    /// Like [`Self::range_from`], for a key that does not outlive the call.
    pub fn iter_from(&self, from: K) -> impl Iterator<Item = &(K, V)> {
        let lower = self.runs.range(..=&from).next_back().map_or(&from, |(outer, _)| outer).clone();
        self.runs
            .range(lower..)
            .flat_map(move |(_, run)| run[run.partition_point(|(key, _)| *key < from)..].iter())
    }

    /// Removes the items whose keys match the predicate. A run is copied only if some of its keys match and others do not.
    pub fn extract(&mut self, predicate: impl Fn(&K) -> bool) -> Self {
        let mut extracted = Self::default();
        for run in std::mem::take(self).runs.into_values() {
            match run.iter().filter(|(key, _)| predicate(key)).count() {
                0 => self.append_run(run),
                matching if matching == run.len() => extracted.append_run(run),
                _ => {
                    for (key, value) in Arc::unwrap_or_clone(run) {
                        if predicate(&key) { extracted.append(key, value) } else { self.append(key, value) }
                    }
                }
            }
        }
        extracted
    }

    /// Adds the items of a map that has none of these keys. A run is copied only if keys of the other map lie within it.
    pub fn merge(&mut self, other: &Self) {
        let own = std::mem::take(self);
        // For each map, its remaining runs and the position in the first of them.
        let mut sides = [(own.runs.values().peekable(), 0), (other.runs.values().peekable(), 0)];
        loop {
            let [left, right] =
                sides.each_mut().map(|(runs, at)| runs.peek().copied().map(|run| &run[*at].0));
            let is_left = right.is_none_or(|right| left.is_some_and(|left| left < right));
            let ((runs, at), limit) = if is_left { (&mut sides[0], right) } else { (&mut sides[1], left) };
            let Some(run) = runs.peek().copied() else { return };
            let end = run.partition_point(|(key, _)| limit.is_none_or(|limit| key <= limit));
            if end - *at == run.len() {
                self.append_run(Arc::clone(run));
            } else {
                run[*at..end].iter().for_each(|(key, value)| self.append(key.clone(), value.clone()));
            }
            *at = end % run.len();
            runs.next_if(|_| end == run.len());
        }
    }

    fn append_run(&mut self, run: Run<K, V>) {
        self.len += run.len();
        self.runs.insert(run[0].0.clone(), run);
    }

    fn append(&mut self, key: K, value: V) {
        self.len += 1;
        if let Some(mut entry) = self.runs.last_entry()
            && entry.get().len() < RUN_MAX
        {
            Arc::make_mut(entry.get_mut()).push((key, value));
            return;
        }
        self.runs.insert(key.clone(), Arc::new(vec![(key, value)]));
    }

    fn insert_below_all(&mut self, key: K, value: V) {
        self.len += 1;
        match self.runs.pop_first() {
            Some((_, mut run)) if run.len() < RUN_MAX => {
                Arc::make_mut(&mut run).insert(0, (key.clone(), value));
                self.runs.insert(key, run);
            }
            full => {
                self.runs.extend(full);
                self.runs.insert(key.clone(), Arc::new(vec![(key, value)]));
            }
        }
    }

    fn split(&mut self, outer: &K) {
        let run = Arc::make_mut(self.runs.get_mut(outer).expect("the caller found the run"));
        let upper = run.split_off(run.len() / 2);
        run.shrink_to(run.len() + RUN_GROWTH);
        self.runs.insert(upper[0].0.clone(), Arc::new(upper));
    }

    /// Drops an empty run, or joins a short one with a neighbour.
    fn rebalance(&mut self, outer: &K) {
        if self.runs[outer].is_empty() {
            self.runs.remove(outer);
            return;
        }
        let before = self.runs.range(..outer).next_back().map(|(before, _)| before.clone());
        let joined = before.is_some_and(|before| self.join_next(&before));
        if !joined {
            self.join_next(outer);
        }
    }

    /// Joins a run with the next one if the result is not too long. Returns whether it did.
    fn join_next(&mut self, outer: &K) -> bool {
        let mut runs = self.runs.range(outer..);
        let (Some((_, run)), Some((next, next_run))) = (runs.next(), runs.next()) else { return false };
        if run.len() + next_run.len() > RUN_JOINED_MAX {
            return false;
        }
        let next = next.clone();
        let joined = self.runs.remove(&next).expect("the run was just found");
        let run = self.runs.get_mut(outer).expect("the run was just found");
        Arc::make_mut(run).extend(joined.iter().cloned());
        true
    }

    /// Whether the invariants hold; for tests and [`crate::invariants`].
    pub fn is_valid(&self) -> bool {
        let ascending = self.iter().map(|(key, _)| key).is_sorted_by(|a, b| a < b);
        let outer_fits =
            self.runs.iter().all(|(outer, run)| run.first().is_some_and(|(key, _)| outer <= key));
        let mut runs = self.runs.iter().peekable();
        let mut apart = true;
        while let Some((_, run)) = runs.next() {
            if let (Some((last, _)), Some((next, _))) = (run.last(), runs.peek()) {
                apart &= last < *next;
            }
        }
        let counted = self.runs.values().map(|run| run.len()).sum::<usize>() == self.len;
        ascending && outer_fits && apart && counted && self.runs.values().all(|run| run.len() <= RUN_MAX)
    }
}

fn find<K: Ord, V>(run: &[(K, V)], key: &K) -> Result<usize, usize> {
    run.binary_search_by(|(k, _)| k.cmp(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Change {
        Insert(u16),
        Append,
        Remove(u16),
        PopFirst,
        Clone,
    }

    fn change() -> impl Strategy<Value = Change> {
        prop_oneof![
            3 => (0u16..600).prop_map(Change::Insert),
            6 => Just(Change::Append),
            3 => (0u16..600).prop_map(Change::Remove),
            3 => Just(Change::PopFirst),
            1 => Just(Change::Clone),
        ]
    }

    fn same(map: &ChunkMap<u16, u32>, model: &BTreeMap<u16, u32>) {
        assert!(map.is_valid());
        assert!(map.iter().map(|(k, v)| (k, v)).eq(model.iter()));
        assert!(map.iter().rev().map(|(k, v)| (k, v)).eq(model.iter().rev()));
        assert_eq!(map.first().map(|(k, _)| k), model.keys().next());
        assert_eq!(map.last().map(|(k, _)| k), model.keys().next_back());
    }

    proptest! {
        #[test]
        fn behaves_as_a_btreemap(
            changes in prop::collection::vec(change(), 0..400),
            probes in prop::collection::vec((0u16..700, 0u16..700), 8),
        ) {
            let mut map = ChunkMap::default();
            let mut model = BTreeMap::new();
            let mut frozen = None;
            for (step, change) in (0u32..).zip(changes) {
                match change {
                    Change::Insert(key) => assert_eq!(map.insert(key, step), model.insert(key, step)),
                    Change::Append => {
                        let key = model.keys().next_back().map_or(100, |last| last + 1);
                        assert_eq!(map.insert(key, step), model.insert(key, step));
                    }
                    Change::Remove(key) => assert_eq!(map.remove(&key), model.remove(&key)),
                    Change::PopFirst => assert_eq!(map.pop_first(), model.pop_first()),
                    Change::Clone => frozen = Some((map.clone(), model.clone())),
                }
            }
            same(&map, &model);
            if let Some((map, model)) = frozen {
                same(&map, &model);
            }
            for (from, to) in probes {
                assert_eq!(map.get(&from), model.get(&from));
                assert_eq!(map.get_mut(&from), model.get_mut(&from));
                assert_eq!(map.floor(&from).map(|(k, _)| k), model.range(..=from).next_back().map(|(k, _)| k));
                let expected: Vec<_> =
                    if from <= to { model.range(from..=to).collect() } else { Vec::new() };
                let found: Vec<_> = map.range(&from, &to).map(|(k, v)| (k, v)).collect();
                assert_eq!(&found, &expected);
                let backward: Vec<_> = map.range(&from, &to).rev().map(|(k, v)| (k, v)).collect();
                assert!(backward.iter().eq(expected.iter().rev()));
                let between = map.between(from, Some(to)).map(|(k, v)| (k, v));
                assert!(between.eq(expected.iter().copied().filter(|(key, _)| **key < to)));
                assert!(map.between(from, None).rev().map(|(k, v)| (k, v)).eq(model.range(from..).rev()));
                assert!(map.range_from(&from).map(|(k, v)| (k, v)).eq(model.range(from..)));
            }
        }
    }

    proptest! {
        #[test]
        fn merging_reverses_extracting(
            model in prop::collection::btree_map(0u16..2000, any::<u32>(), 0..600),
            stripe in 1u16..700,
        ) {
            let mut map = ChunkMap::default();
            model.iter().rev().for_each(|(key, value)| _ = map.insert(*key, *value));
            let (frozen, matches) = (map.clone(), |key: &u16| (key / stripe).is_multiple_of(2));
            let extracted = map.extract(matches);
            let (expected, kept) = model.clone().into_iter().partition(|(key, _)| matches(key));
            same(&extracted, &expected);
            same(&map, &kept);
            map.merge(&extracted);
            same(&map, &model);
            same(&frozen, &model);
        }
    }

    #[test]
    fn extracting_and_merging_a_range_copies_only_the_runs_at_its_ends() {
        let mut map = ChunkMap::default();
        (0..6400u32).for_each(|key| _ = map.insert(key, ()));
        let before = map.clone();
        let extracted = map.extract(|key| (1000..5000).contains(key));
        map.merge(&extracted);
        let is_shared = |run: &&Run<u32, ()>| map.runs.values().any(|own| Arc::ptr_eq(own, run));
        assert_eq!(before.runs.values().filter(is_shared).count(), 98);
    }

    #[test]
    fn appended_runs_are_full_and_removals_leave_few_short_runs() {
        for stride in [1, 6399, 2477] {
            let mut map = ChunkMap::default();
            for key in 0..6400u32 {
                map.insert(key, ());
            }
            assert_eq!(map.runs.len(), 100);
            for key in (0..6400).map(|step| step * stride % 6400).filter(|key| key % 16 != 0) {
                map.remove(&key);
            }
            assert!(map.is_valid());
            assert!(map.runs.len() <= 40, "{} runs for 400 items", map.runs.len());
        }
    }

    thread_local! {
        static COMPARISONS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
    }

    /// A key that counts how often it is compared.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Counted(u64);

    impl Ord for Counted {
        fn cmp(&self, other: &Self) -> std::cmp::Ordering {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted {
        fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
            Some(self.cmp(other))
        }
    }

    #[test]
    fn searches_and_changes_take_logarithmic_time() {
        let compared = |act: &mut dyn FnMut()| {
            let before = COMPARISONS.get();
            act();
            COMPARISONS.get() - before
        };
        for items in [1_000u64, 32_000] {
            let mut map = ChunkMap::default();
            // An odd multiplier scatters the keys over the whole range.
            let key = |n: u64| Counted(n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            for n in 0..items {
                map.insert(key(n), ());
            }
            let logarithm = u64::from(items.ilog2());
            let last = Counted(u64::MAX);
            let middle = key(items / 2);
            let ranged = compared(&mut || assert_eq!(map.range(&middle, &last).take(20).count(), 20));
            // A range searches for both its ends in each run it touches, and twenty items span only a few
            // runs.
            assert!(ranged <= 20 * logarithm, "{ranged} comparisons to range over {items}");
            let changed = compared(&mut || {
                map.insert(key(items + 1), ());
                map.remove(&middle);
            });
            assert!(changed <= 20 * logarithm, "{changed} comparisons to change {items}");
        }
    }
}

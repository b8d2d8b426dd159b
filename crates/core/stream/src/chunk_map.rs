//! An ordered map whose clones share their memory: a B-tree with small sorted runs as leaves.
//!
//! A clone copies one pointer, and a change copies the shared nodes on its path (`Arc::make_mut`). So a snapshot is a clone, and so
//! is the copy on which a leader runs scripts. Each subtree knows its size, so positions and ranks take logarithmic time. With `()`
//! as its key, it is a list.
//!
//! Invariants: no node is empty; all runs have the same depth; keys ascend; a subtree's `first` and `len` agree with its node. Where
//! runs are cut is not part of a map's value, since it depends on the order of changes.

mod changes;

use std::cmp::Ordering;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

pub(crate) use self::changes::side_by_side;

/// The most items that a run may hold, and the most children of a branch.
const NODE_MAX: usize = 64;

/// A node with fewer is joined with a neighbour if the result is not too long.
const NODE_SHORT: usize = 16;

/// The most that a joined node may have. This leaves room to grow before it splits again.
const NODE_JOINED_MAX: usize = 48;

/// For how many more items a run gets room when one is inserted into it.
const RUN_GROWTH: usize = 4;

/// `K` and `V` are cloned when a shared node is changed, so both should be cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ChunkMap<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    Run(Vec<(K, V)>),
    Branch(Vec<Subtree<K, V>>),
}

#[derive(Clone, Debug)]
struct Subtree<K, V> {
    first: K,
    len: usize,
    node: Arc<Node<K, V>>,
}

impl<K, V> Default for ChunkMap<K, V> {
    fn default() -> Self {
        Self { root: None, len: 0 }
    }
}

/// Access by key.
impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.get_by(|own| own.cmp(key))
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.get_key_value_mut(key).map(|(_, value)| value)
    }

    pub fn get_key_value_mut(&mut self, key: &K) -> Option<(&K, &mut V)> {
        self.get_mut_by(|own| own.cmp(key))
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// The item with the greatest key not above `key`.
    pub fn floor(&self, key: &K) -> Option<&(K, V)> {
        let run = self.run_of(|own| own.cmp(key))?;
        run[..run.partition_point(|(own, _)| own <= key)].last()
    }

    /// The item with the lowest key above `key`.
    pub fn above(&self, key: &K) -> Option<&(K, V)> {
        self.nth(self.count_up_to(key))
    }

    pub fn first(&self) -> Option<&(K, V)> {
        self.nth(0)
    }

    pub fn last(&self) -> Option<&(K, V)> {
        self.nth(self.len.checked_sub(1)?)
    }

    /// Changes the values that match the predicate. The runs without any stay shared with clones.
    pub fn change_where(&mut self, predicate: impl Fn(&V) -> bool, mut change: impl FnMut(&mut V)) {
        let keys: Vec<K> =
            self.iter().filter(|(_, value)| predicate(value)).map(|(key, _)| key.clone()).collect();
        for key in keys {
            change(self.get_mut(&key).expect("the key was just found"));
        }
    }

    /// Sets the value of `key` and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let is_last = self.last().is_none_or(|(last, _)| *last < key);
        match if is_last { Err(self.len) } else { self.search(&key) } {
            Ok(_) => self.get_mut(&key).map(|old| std::mem::replace(old, value)),
            Err(position) => {
                self.insert_at(position, (key, value));
                None
            }
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        // Entries are mostly acknowledged in the order of their delivery.
        let position = if self.first()?.0 == *key { 0 } else { self.search(key).ok()? };
        Some(self.remove_at(position).1)
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(0)) }
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        self.at(0..self.len)
    }

    /// Items with `from <= key <= to`, in order; none if `from > to`.
    pub fn range(&self, from: &K, to: &K) -> Iter<'_, K, V> {
        self.at(self.rank(from)..self.count_up_to(to))
    }

    /// Items with `from <= key`, in order.
    pub fn range_from(&self, from: &K) -> Iter<'_, K, V> {
        self.at(self.rank(from)..self.len)
    }

    /// Items with `from <= key < below`, in order.
    pub fn between(&self, from: K, below: Option<K>) -> Iter<'_, K, V> {
        self.at(self.rank(&from)..below.map_or(self.len, |below| self.rank(&below)))
    }

    /// How many keys are below this one.
    pub fn rank(&self, key: &K) -> usize {
        self.search(key).unwrap_or_else(|position| position)
    }

    /// How many keys are not above this one.
    pub fn count_up_to(&self, key: &K) -> usize {
        self.search(key).map_or_else(|position| position, |position| position + 1)
    }

    fn search(&self, key: &K) -> Result<usize, usize> {
        self.search_by(|own| own.cmp(key))
    }
}

/// Access by a key that has another type than the stored ones. `compare` tells how a stored key compares with it.
impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    pub fn get_by(&self, compare: impl Fn(&K) -> Ordering + Copy) -> Option<&V> {
        let run = self.run_of(compare)?;
        Some(&run[find(run, compare).ok()?].1)
    }

    pub fn get_mut_by(&mut self, compare: impl Fn(&K) -> Ordering + Copy) -> Option<(&K, &mut V)> {
        let mut node = self.root.as_mut()?;
        while let Node::Branch(children) = &**node {
            let index = child_of(children, compare)?;
            node = &mut Arc::make_mut(node).children_mut()[index].node;
        }
        let at = find(node.items(), compare).ok()?;
        let Node::Run(items) = Arc::make_mut(node) else { unreachable!("the loop ends at a run") };
        let (key, value) = &mut items[at];
        Some((key, value))
    }

    /// Like a slice's `binary_search_by`.
    pub fn search_by(&self, compare: impl Fn(&K) -> Ordering + Copy) -> Result<usize, usize> {
        let mut node = self.root.as_deref().ok_or(0_usize)?;
        let mut before = 0;
        while let Node::Branch(children) = node {
            let index = child_of(children, compare).ok_or(before)?;
            before += total_len(&children[..index]);
            node = &children[index].node;
        }
        find(node.items(), compare).map(|at| before + at).map_err(|at| before + at)
    }

    /// The only run that may hold the key.
    fn run_of(&self, compare: impl Fn(&K) -> Ordering + Copy) -> Option<&[(K, V)]> {
        let mut node = self.root.as_deref()?;
        while let Node::Branch(children) = node {
            node = &children[child_of(children, compare)?].node;
        }
        Some(node.items())
    }
}

/// Access by position.
impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    pub fn nth(&self, position: usize) -> Option<&(K, V)> {
        let (run, offset) = self.run_at(position)?;
        run.items().get(offset)
    }

    /// The items at these positions, which must exist.
    pub fn at(&self, positions: Range<usize>) -> Iter<'_, K, V> {
        Iter { map: self, front: [].iter(), middle: positions, back: [].iter() }
    }

    /// The key must belong at this position.
    pub fn insert_at(&mut self, position: usize, item: (K, V)) {
        match &mut self.root {
            None => self.root = Some(Arc::new(Node::Run(vec![item]))),
            Some(root) => {
                if let Some(upper) = Arc::make_mut(root).insert(position, self.len, item) {
                    *root = Arc::new(Node::Branch(vec![Subtree::of(Arc::clone(root)), upper]));
                }
            }
        }
        self.len += 1;
    }

    /// # Panics
    /// If there is no such position.
    pub fn remove_at(&mut self, position: usize) -> (K, V) {
        let root = self.root.as_mut().expect("the position exists");
        let item = Arc::make_mut(root).remove(position, self.len);
        self.len -= 1;
        while let Node::Branch(children) = &**root
            && let [only] = &children[..]
        {
            *root = Arc::clone(&only.node);
        }
        if self.len == 0 {
            self.root = None;
        }
        item
    }

    /// A long range takes time for each run that stays, and none for its items.
    pub fn remove_range(&mut self, positions: Range<usize>) {
        if positions.len() * NODE_MAX <= self.len.max(NODE_MAX * NODE_SHORT) {
            for position in positions.rev() {
                self.remove_at(position);
            }
            return;
        }
        let mut kept = Builder::default();
        kept.copy(self, 0..positions.start);
        kept.copy(self, positions.end..self.len);
        *self = kept.finish();
    }

    /// The items at these positions, as a map that shares their runs.
    pub fn slice(&self, positions: Range<usize>) -> Self {
        let mut slice = Builder::default();
        slice.copy(self, positions);
        slice.finish()
    }

    /// The items of this map and then those of another, whose keys must not be less. It shares their runs.
    pub fn followed_by(&self, other: &Self) -> Self {
        let mut both = Builder::default();
        both.copy(self, 0..self.len);
        both.copy(other, 0..other.len);
        both.finish()
    }

    /// Also returns the position within the run.
    fn run_at(&self, mut position: usize) -> Option<(&Arc<Node<K, V>>, usize)> {
        let mut node = self.root.as_ref().filter(|_| position < self.len)?;
        let mut len = self.len;
        while let Node::Branch(children) = &**node {
            let (index, offset) = child_at(children, position, len);
            position = offset;
            len = children[index].len;
            node = &children[index].node;
        }
        Some((node, position))
    }
}

/// Work on whole maps.
impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    /// The keys must ascend.
    pub fn from_sorted(items: impl Iterator<Item = (K, V)>) -> Self {
        let mut builder = Builder::default();
        for item in items {
            builder.push(item);
        }
        builder.finish()
    }

    /// Removes the items whose keys match the predicate. A run is copied only if some of its keys match and others do not.
    pub fn extract(&mut self, predicate: impl Fn(&K) -> bool) -> Self {
        let mut kept = Builder::default();
        let mut extracted = Builder::default();
        let mut start = 0;
        while let Some((first, _)) = self.nth(start) {
            let matches = predicate(first);
            let end =
                start + self.at(start..self.len).take_while(|(key, _)| predicate(key) == matches).count();
            let target = if matches { &mut extracted } else { &mut kept };
            target.copy(self, start..end);
            start = end;
        }
        *self = kept.finish();
        extracted.finish()
    }

    /// Adds the items of a map that has none of these keys. A run is copied only if keys of the other map lie within it.
    pub fn merge(&mut self, other: &Self) {
        let mut merged = Builder::default();
        // Each map, with the number of its items that are copied.
        let mut sides = [(&*self, 0), (other, 0)];
        while sides.iter().any(|(map, copied)| *copied < map.len) {
            let [(map, start), (waiting, next)] = sides;
            let end = waiting.nth(next).map_or(map.len, |(key, _)| map.count_up_to(key));
            merged.copy(map, start..end);
            sides = [(waiting, next), (map, end)];
        }
        *self = merged.finish();
    }

    /// Whether the invariants hold; for tests and [`crate::invariants`].
    pub fn is_valid(&self) -> bool {
        self.root.as_ref().map_or(self.len == 0, |root| root.is_valid() && root.len() == self.len)
            && self.iter().map(|(key, _)| key).is_sorted_by(|a, b| a < b)
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// `len` is the node's. Returns its upper part if it has become too long.
    fn insert(&mut self, position: usize, len: usize, item: (K, V)) -> Option<Subtree<K, V>> {
        let upper = match self {
            Self::Run(items) => Self::Run(insert_or_split(items, position, item)?),
            Self::Branch(children) => {
                let (index, offset) = child_at(children, position, len);
                let child = &mut children[index];
                if offset == 0 {
                    child.first = item.0.clone();
                }
                let upper = Arc::make_mut(&mut child.node).insert(offset, child.len, item);
                child.len += 1;
                let upper = upper?;
                child.len -= upper.len;
                Self::Branch(insert_or_split(children, index + 1, upper)?)
            }
        };
        Some(Subtree::of(Arc::new(upper)))
    }

    /// `len` is the node's. Its parent must drop it if it has become empty.
    fn remove(&mut self, position: usize, len: usize) -> (K, V) {
        let children = match self {
            Self::Run(items) => return items.remove(position),
            Self::Branch(children) => children,
        };
        let (index, offset) = child_at(children, position, len);
        let child = &mut children[index];
        let item = Arc::make_mut(&mut child.node).remove(offset, child.len);
        child.len -= 1;
        if child.len == 0 {
            children.remove(index);
            return item;
        }
        if offset == 0 {
            child.first = child.node.first_key().clone();
        }
        if child.node.width() < NODE_SHORT {
            join_with_neighbour(children, index);
        }
        item
    }

    fn items(&self) -> &[(K, V)] {
        let Self::Run(items) = self else { unreachable!("the caller has descended to a run") };
        items
    }

    fn children_mut(&mut self) -> &mut Vec<Subtree<K, V>> {
        let Self::Branch(children) = self else { unreachable!("the caller has seen a branch") };
        children
    }

    fn first_key(&self) -> &K {
        match self {
            Self::Run(items) => &items[0].0,
            Self::Branch(children) => &children[0].first,
        }
    }

    fn width(&self) -> usize {
        match self {
            Self::Run(items) => items.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Run(items) => items.len(),
            Self::Branch(children) => total_len(children),
        }
    }

    fn is_valid(&self) -> bool {
        let agrees = |it: &Subtree<K, V>| {
            it.node.is_valid() && it.len == it.node.len() && it.first == *it.node.first_key()
        };
        let children = if let Self::Branch(children) = self { &children[..] } else { &[] };
        (1..=NODE_MAX).contains(&self.width()) && children.iter().all(agrees)
    }
}

impl<K: Ord + Clone, V: Clone> Subtree<K, V> {
    fn of(node: Arc<Node<K, V>>) -> Self {
        Self { first: node.first_key().clone(), len: node.len(), node }
    }
}

fn find<K, V>(run: &[(K, V)], compare: impl Fn(&K) -> Ordering) -> Result<usize, usize> {
    run.binary_search_by(|(own, _)| compare(own))
}

fn total_len<K, V>(children: &[Subtree<K, V>]) -> usize {
    children.iter().map(|child| child.len).sum()
}

/// `None` if the key is below all.
fn child_of<K, V>(children: &[Subtree<K, V>], compare: impl Fn(&K) -> Ordering) -> Option<usize> {
    // Most keys are recent ids.
    if compare(&children.last()?.first).is_le() {
        return Some(children.len() - 1);
    }
    children.partition_point(|child| compare(&child.first).is_le()).checked_sub(1)
}

/// The child that has a position, and the position within it. The search begins at the nearer end. `len` belongs to the last child.
fn child_at<K, V>(children: &[Subtree<K, V>], position: usize, len: usize) -> (usize, usize) {
    let mut index = 0;
    let mut start = 0;
    if position < len / 2 {
        while start + children[index].len <= position {
            start += children[index].len;
            index += 1;
        }
    } else {
        index = children.len() - 1;
        start = len - children[index].len;
        while start > position {
            index -= 1;
            start -= children[index].len;
        }
    }
    (index, position - start)
}

/// Returns the upper part if the node was full. Growth at either end leaves full nodes behind.
fn insert_or_split<T>(node: &mut Vec<T>, index: usize, new: T) -> Option<Vec<T>> {
    if index == NODE_MAX {
        return Some(vec![new]);
    }
    if index == 0 && node.len() == NODE_MAX {
        return Some(std::mem::replace(node, vec![new]));
    }
    // With doubling, most of the memory of a large keyspace would be spare capacity.
    if node.len() == node.capacity() && index < node.len() {
        node.reserve_exact(RUN_GROWTH);
    }
    node.insert(index, new);
    if node.len() <= NODE_MAX {
        return None;
    }
    let upper = node.split_off(node.len() / 2);
    node.shrink_to(node.len() + RUN_GROWTH);
    Some(upper)
}

fn join_with_neighbour<K: Ord + Clone, V: Clone>(children: &mut Vec<Subtree<K, V>>, index: usize) {
    let fits =
        |upper: &usize| children[upper - 1].node.width() + children[*upper].node.width() <= NODE_JOINED_MAX;
    let Some(index) = (index.max(1)..children.len().min(index + 2)).find(fits) else { return };
    let upper = children.remove(index);
    let lower = &mut children[index - 1];
    lower.len += upper.len;
    match (Arc::make_mut(&mut lower.node), Arc::unwrap_or_clone(upper.node)) {
        (Node::Run(items), Node::Run(mut more)) => items.append(&mut more),
        (branch, mut other) => branch.children_mut().append(other.children_mut()),
    }
}

/// Builds a map from items and whole runs, which arrive in order.
struct Builder<K, V> {
    runs: Vec<Subtree<K, V>>,
    open: Vec<(K, V)>,
}

impl<K, V> Default for Builder<K, V> {
    fn default() -> Self {
        Self { runs: Vec::new(), open: Vec::new() }
    }
}

impl<K: Ord + Clone, V: Clone> Builder<K, V> {
    fn push(&mut self, item: (K, V)) {
        self.open.push(item);
        if self.open.len() == NODE_MAX {
            self.close_run();
        }
    }

    fn copy(&mut self, map: &ChunkMap<K, V>, mut positions: Range<usize>) {
        while !positions.is_empty() {
            let (run, offset) = map.run_at(positions.start).expect("the positions exist");
            let items = &run.items()[offset..run.width().min(offset + positions.len())];
            positions.start += items.len();
            if items.len() == run.width() {
                self.close_run();
                self.runs.push(Subtree::of(Arc::clone(run)));
            } else {
                for item in items {
                    self.push(item.clone());
                }
            }
        }
    }

    fn close_run(&mut self) {
        if !self.open.is_empty() {
            self.runs.push(Subtree::of(Arc::new(Node::Run(std::mem::take(&mut self.open)))));
        }
    }

    fn finish(mut self) -> ChunkMap<K, V> {
        self.close_run();
        let mut level = self.runs;
        while level.len() > 1 {
            level = level
                .chunks(NODE_MAX)
                .map(|children| Subtree::of(Arc::new(Node::Branch(children.to_vec()))))
                .collect();
        }
        ChunkMap { len: total_len(&level), root: level.pop().map(|only| only.node) }
    }
}

#[derive(Clone)]
pub(crate) struct Iter<'a, K, V> {
    map: &'a ChunkMap<K, V>,
    front: slice::Iter<'a, (K, V)>,
    /// The positions that are neither in `front` nor in `back`.
    middle: Range<usize>,
    back: slice::Iter<'a, (K, V)>,
}

impl<'a, K: Ord + Clone, V: Clone> Iter<'a, K, V> {
    fn next_run(&mut self) -> Option<&'a (K, V)> {
        if self.middle.is_empty() {
            return self.back.next();
        }
        let (run, offset) = self.map.run_at(self.middle.start)?;
        self.front = run.items()[offset..run.width().min(offset + self.middle.len())].iter();
        self.middle.start += self.front.len();
        self.front.next()
    }

    fn previous_run(&mut self) -> Option<&'a (K, V)> {
        if self.middle.is_empty() {
            return self.front.next_back();
        }
        let (run, offset) = self.map.run_at(self.middle.end - 1)?;
        self.back = run.items()[(offset + 1).saturating_sub(self.middle.len())..=offset].iter();
        self.middle.end -= self.back.len();
        self.back.next_back()
    }
}

impl<'a, K: Ord + Clone, V: Clone> Iterator for Iter<'a, K, V> {
    type Item = &'a (K, V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.front.next().or_else(|| self.next_run())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.front.len() + self.middle.len() + self.back.len();
        (len, Some(len))
    }

    fn count(self) -> usize {
        self.len()
    }
}

impl<K: Ord + Clone, V: Clone> DoubleEndedIterator for Iter<'_, K, V> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.back.next_back().or_else(|| self.previous_run())
    }
}

impl<K: Ord + Clone, V: Clone> ExactSizeIterator for Iter<'_, K, V> {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
        for key in 0..6400u32 {
            map.insert(key, ());
        }
        let before = map.clone();
        let extracted = map.extract(|key| (1000..5000).contains(key));
        map.merge(&extracted);
        assert_eq!(shared_runs(&map, &before), 98);
    }

    #[test]
    fn appended_runs_are_full_and_removals_leave_few_short_runs() {
        for stride in [1, 6399, 2477] {
            let mut map = ChunkMap::default();
            for key in 0..6400u32 {
                map.insert(key, ());
            }
            assert_eq!(runs(&map).len(), 100);
            for key in (0..6400).map(|step| step * stride % 6400).filter(|key| key % 16 != 0) {
                map.remove(&key);
            }
            assert!(map.is_valid());
            assert!(runs(&map).len() <= 40, "{} runs for 400 items", runs(&map).len());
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

            assert!(ranged <= 20 * logarithm, "{ranged} comparisons to range over {items}");
            let changed = compared(&mut || {
                map.insert(key(items + 1), ());
                map.remove(&middle);
            });
            assert!(changed <= 20 * logarithm, "{changed} comparisons to change {items}");
        }
    }

    fn runs<K: Ord + Clone, V: Clone>(map: &ChunkMap<K, V>) -> Vec<*const Node<K, V>> {
        let starts =
            (0..map.len).filter_map(|position| map.run_at(position)).filter(|(_, offset)| *offset == 0);
        starts.map(|(run, _)| Arc::as_ptr(run)).collect()
    }

    fn shared_runs(one: &ChunkMap<u32, ()>, other: &ChunkMap<u32, ()>) -> usize {
        let own = runs(one);
        runs(other).iter().filter(|run| own.contains(run)).count()
    }

    #[test]
    fn a_change_of_a_clone_copies_one_run() {
        let map = ChunkMap::from_sorted((0..64_000).map(|key| (key, ())));
        let mut clone = map.clone();
        clone.remove(&30_000);
        assert_eq!((shared_runs(&map, &clone), map.len(), clone.len()), (999, 64_000, 63_999));
    }

    #[test]
    fn a_deep_tree_grows_and_shrinks_like_a_vector() {
        let mut random = rivermark_types::Random::new(7);
        let mut list = ChunkMap::default();
        let mut model = Vec::new();
        for step in 0..60_000_u32 {
            let position = [0, model.len(), random.below(model.len() + 1)][random.below(3)];
            if step % 5000 == 4999 {
                let range = position..model.len().min(position + random.below(2000));
                list.remove_range(range.clone());
                model.drain(range);
            } else if step < 20_000 || random.below(5) == 0 {
                list.insert_at(position, ((), step));
                model.insert(position, ((), step));
            } else if !model.is_empty() {
                let position = position.min(model.len() - 1);
                assert_eq!(list.remove_at(position), model.remove(position));
            }
            if step % 1000 == 0 {
                assert!(list.root.as_ref().is_none_or(|root| root.is_valid()));
                assert!(list.iter().eq(&model) && list.iter().rev().eq(model.iter().rev()));
            }
        }
        assert!(list.len() < 10);
    }
}

//! Finds where two maps differ. The subtrees that they share are skipped, so between a map and an earlier clone of it, the cost
//! follows the changes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::{ChunkMap, Node};

/// Subtrees of one height, each with the position of its first item.
struct Level<'a, K, V> {
    nodes: Vec<(usize, &'a Arc<Node<K, V>>)>,
    height: usize,
}

impl<'a, K: Ord + Clone, V: Clone> Level<'a, K, V> {
    fn of_root(map: &'a ChunkMap<K, V>) -> Self {
        let first_child = |node: &&'a Arc<Node<K, V>>| match &***node {
            Node::Branch(children) => Some(&children[0].node),
            Node::Run(_) => None,
        };
        let height = std::iter::successors(map.root.as_ref(), first_child).skip(1).count();
        Self { nodes: map.root.iter().map(|root| (0, root)).collect(), height }
    }

    fn descend(&mut self) {
        for (mut start, node) in std::mem::take(&mut self.nodes) {
            let Node::Branch(children) = &**node else { unreachable!("all runs have the same depth") };
            for child in children {
                self.nodes.push((start, &child.node));
                start += child.len;
            }
        }
        self.height -= 1;
    }
}

impl<K: Ord + Clone, V: Clone> ChunkMap<K, V> {
    /// Whether neither map has changed since one was cloned from the other.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.root.as_ref().map(Arc::as_ptr) == other.root.as_ref().map(Arc::as_ptr)
    }

    /// The positions in `old` and in this map between the subtrees that both have, in order.
    pub fn unshared(&self, old: &Self) -> Vec<(Range<usize>, Range<usize>)> {
        let mut shared = self.shared(old);
        shared.sort_unstable();
        let mut gaps = Vec::new();
        let (mut old_end, mut new_end) = (0, 0);
        for (old_start, new_start, len) in shared.into_iter().chain([(old.len, self.len, 0)]) {
            // No operation reorders subtrees. If one did, that subtree would only count as changed.
            if new_start < new_end {
                continue;
            }
            if (old_start, new_start) != (old_end, new_end) {
                gaps.push((old_end..old_start, new_end..new_start));
            }
            (old_end, new_end) = (old_start + len, new_start + len);
        }
        gaps
    }

    /// The keys whose values may differ, in order, each with its old and its new value.
    pub fn changes_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
        let items = |map: &'a Self, positions| map.at(positions).map(|(key, value)| (key, value));
        let gaps = self.unshared(old).into_iter();
        gaps.flat_map(move |(of_old, of_new)| side_by_side(items(old, of_old), items(self, of_new)))
    }

    /// Each shared subtree as its position in `old`, its position in this map, and its length.
    fn shared(&self, old: &Self) -> Vec<(usize, usize, usize)> {
        let (mut old, mut new) = (Level::of_root(old), Level::of_root(self));
        let mut shared = Vec::new();
        while !old.nodes.is_empty() && !new.nodes.is_empty() {
            match old.height.cmp(&new.height) {
                Ordering::Greater => old.descend(),
                Ordering::Less => new.descend(),
                Ordering::Equal => {
                    let mut unmatched: BTreeMap<_, _> =
                        old.nodes.iter().map(|(start, node)| (Arc::as_ptr(node), *start)).collect();
                    new.nodes.retain(|(start, node)| {
                        let old_start = unmatched.remove(&Arc::as_ptr(node));
                        shared.extend(old_start.map(|old_start| (old_start, *start, node.len())));
                        old_start.is_none()
                    });
                    old.nodes.retain(|(_, node)| unmatched.contains_key(&Arc::as_ptr(node)));
                    if old.height == 0 {
                        break;
                    }
                    old.descend();
                    new.descend();
                }
            }
        }
        shared
    }
}

/// Each key of two ascending sequences, with its old and its new value.
pub(crate) fn side_by_side<K: Ord, V>(
    old: impl Iterator<Item = (K, V)>,
    new: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, Option<V>, Option<V>)> {
    let (mut old, mut new) = (old.peekable(), new.peekable());
    std::iter::from_fn(move || {
        let order = match (old.peek(), new.peek()) {
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        match order {
            Ordering::Less => old.next().map(|(key, value)| (key, Some(value), None)),
            Ordering::Greater => new.next().map(|(key, value)| (key, None, Some(value))),
            Ordering::Equal => {
                let ((key, old), (_, new)) = old.next().zip(new.next())?;
                Some((key, Some(old), Some(new)))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_changes_of_a_large_map_are_found_in_a_few_runs() {
        let old = ChunkMap::from_sorted((0..300_000).map(|key| (2 * key, 0)));
        let mut new = old.clone();
        new.insert(1001, 1);
        new.insert(200_000, 2);
        new.remove(&599_998);
        let visited: Vec<_> = new.changes_since(&old).collect();
        assert!(visited.len() < 300, "{} keys were visited", visited.len());
        let changed: Vec<_> = visited.into_iter().filter(|(_, old, new)| old != new).collect();
        assert_eq!(
            changed,
            [(&1001, None, Some(&1)), (&200_000, Some(&0), Some(&2)), (&599_998, Some(&0), None)]
        );
        assert_eq!(new.changes_since(&ChunkMap::default()).count(), new.len());
    }
}

//! The two indexes of a sorted set that is not packed.
//!
//! The members of a range are adjacent in the index by rank, but scattered over the index by name. So a long range is removed only
//! from the former. Its names are *stale* until later batches have swept them from the latter. No reply, record, estimate or
//! accounted size shows stale names, so replicas need not agree on them.

use std::ops::Range;

use rivermark_types::Score;

use super::member::{Item, Text};
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

/// A removal updates the index by name at once if it removes or keeps at most so many members, which takes a few milliseconds.
const INDEXED_AT_ONCE_MAX: usize = 8192;
/// Stale names shrink faster than a set grows, so they cannot pile up.
const SWEPT_PER_INSERTION: usize = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedTree {
    /// Each name is [`with_cursor`].
    scores: ChunkMap<(u64, Text), Score>,
    ranked: ChunkMap<(Score, Text), ()>,
    /// The removed ranges whose names may still be in `scores`. None is empty.
    stale: Vec<ChunkMap<(Score, Text), ()>>,
    pub(super) text_bytes: usize,
}

impl SortedTree {
    /// The names must differ.
    pub(super) fn of(mut members: Vec<(Score, Text)>) -> Self {
        let mut scores: Vec<_> = members.iter().map(|(score, name)| (with_cursor(name), *score)).collect();
        scores.sort_unstable();
        members.sort_unstable();
        Self {
            text_bytes: members.iter().map(|(_, name)| name.len()).sum(),
            scores: ChunkMap::from_sorted(scores.into_iter()),
            ranked: ChunkMap::from_sorted(members.into_iter().map(|member| (member, ()))),
            stale: Vec::new(),
        }
    }

    pub(super) fn score(&self, name: &[u8]) -> Option<Score> {
        let cursor = cursor_of(name);
        let score = self.scores.get_by(|(own_cursor, own)| (*own_cursor, &own[..]).cmp(&(cursor, name)));
        score.copied().filter(|score| self.is_current(*score, name))
    }

    pub(super) fn length(&self) -> usize {
        self.ranked.len()
    }

    pub(super) fn ranked(&self) -> &ChunkMap<(Score, Text), ()> {
        &self.ranked
    }

    pub(super) fn has_stale_names(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Frees up to so many stale names.
    pub(super) fn sweep(&mut self, count: usize) {
        for _ in 0..count {
            let Some(range) = self.stale.last_mut() else { return };
            let ((_, name), ()) = range.remove_at(range.len() - 1);
            // The name may have been added again.
            if self.score(&name).is_none() {
                self.scores.remove(&with_cursor(&name));
            }
            self.stale.pop_if(|range| range.is_empty());
        }
    }

    pub(super) fn at(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = (Score, Item<'_>)> {
        self.ranked.at(ranks).map(|((score, name), ())| (*score, Item::Shared(name)))
    }

    /// How many members sort before this score and name.
    pub(super) fn count_below(&self, score: Score, name: &[u8]) -> usize {
        self.search(score, name).unwrap_or_else(|rank| rank)
    }

    /// The members from a cursor on, in the order of their cursors.
    pub(super) fn scan_from(&self, cursor: u64) -> impl Iterator<Item = (u64, Score, Item<'_>)> {
        let rest = self.scores.range_from(&(cursor, Text::default()));
        let rest = rest.filter(|((_, name), score)| self.is_current(*score, name));
        rest.map(|((cursor, name), score)| (*cursor, *score, Item::Shared(name)))
    }

    fn search(&self, score: Score, name: &[u8]) -> Result<usize, usize> {
        self.ranked.search_by(|(own_score, own)| (*own_score, &own[..]).cmp(&(score, name)))
    }

    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        if self.length() - ranks.len() <= INDEXED_AT_ONCE_MAX.min(ranks.len()) {
            let kept = self.ranked.at(0..ranks.start).chain(self.ranked.at(ranks.end..self.length()));
            *self = Self::of(kept.map(|(member, ())| member.clone()).collect());
            return;
        }
        let names = self.ranked.at(ranks.clone()).map(|((_, name), ())| name);
        self.text_bytes -= names.clone().map(|name| name.len()).sum::<usize>();
        if ranks.len() <= INDEXED_AT_ONCE_MAX {
            for name in names {
                self.scores.remove(&with_cursor(name));
            }
        } else {
            self.stale.push(self.ranked.slice(ranks.clone()));
        }
        self.ranked.remove_range(ranks);
    }

    /// Whether an item of `scores` is a member.
    fn is_current(&self, score: Score, name: &[u8]) -> bool {
        self.stale.is_empty() || self.search(score, name).is_ok()
    }

    /// The name must be new.
    pub(super) fn insert(&mut self, name: Text, score: Score) {
        debug_assert!(self.score(&name).is_none());
        self.text_bytes += name.len();
        self.scores.insert(with_cursor(&name), score);
        self.ranked.insert((score, name), ());
        self.sweep(SWEPT_PER_INSERTION);
    }

    pub(super) fn remove(&mut self, name: Text) -> bool {
        let Some(score) = self.scores.remove(&with_cursor(&name)) else { return false };
        let bytes = name.len();
        let was_member = self.ranked.remove(&(score, name)).is_some();
        if was_member {
            self.text_bytes -= bytes;
        }
        was_member
    }
}

/// ZSCAN goes by a hash of the name, which no change of a score affects. It fits a double, as clients in JavaScript need.
pub(super) fn cursor_of(name: &[u8]) -> u64 {
    let mut digest = Digest::default();
    digest.update(name);
    digest.value() >> 12
}

fn with_cursor(name: &Text) -> (u64, Text) {
    (cursor_of(name), name.clone())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::Rng;
    use proptest::test_runner::{RngAlgorithm, TestRng};

    use super::*;

    const MEMBERS: u32 = 5 * INDEXED_AT_ONCE_MAX as u32;

    fn member(number: u32) -> (Score, Text) {
        (Score::new(number.into()).expect("a number"), format!("member {number}").as_bytes().into())
    }

    /// As a replica has the set after it has loaded a snapshot.
    fn reloaded(set: &SortedTree) -> SortedTree {
        SortedTree::of(set.ranked.iter().map(|(member, ())| member.clone()).collect())
    }

    #[test]
    fn stale_names_change_no_reply_and_are_all_freed() {
        let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut set = SortedTree::of((0..MEMBERS).map(member).collect());
        for _ in 0..2 {
            let indexed = set.scores.len();
            set.remove_range(100..INDEXED_AT_ONCE_MAX * 3 / 2);
            assert_eq!(set.scores.len(), indexed, "the removal itself searches for no name");
            let mut plain = reloaded(&set);
            for _ in 0..3000 {
                let (score, name) = member(random.next_u32() % MEMBERS);
                let cursor = random.next_u64() >> 12;
                let choice = random.next_u32() % 4;
                let [actual, expected] = [&mut set, &mut plain].map(|set| {
                    let page: Vec<_> = set.scan_from(cursor).take(3).map(|(.., it)| it.to_text()).collect();
                    let old = set.score(&name);
                    let was_member = choice > 0 && set.remove(name.clone());
                    match choice {
                        0 => set.remove_range(0..2),
                        1 => {}
                        2 => set.insert(name.clone(), score),
                        _ => set.insert(name.clone(), score.successor().expect("a finite score")),
                    }
                    (page, old, was_member, set.count_below(score, &name))
                });
                assert_eq!(actual, expected);
            }
            assert!(set.has_stale_names());
            assert_eq!(set.text_bytes, plain.text_bytes);
        }
        set.sweep(usize::MAX);
        assert!(set.scores.iter().eq(reloaded(&set).scores.iter()));
    }
}

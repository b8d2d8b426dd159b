//! A sorted set, and the commands on it.
//!
//! The members of a range are adjacent in the index by rank, but scattered over the index by name. So a long range is removed only
//! from the former. Its names are *stale* until later batches have swept them from the latter. No reply, record, estimate or
//! accounted size shows stale names, so replicas need not agree on them.

use std::ops::Range;

use bytes::Bytes;
use rivermark_commands::command::{SortedSetWrite, ZAddOptions};
use rivermark_commands::query::{Direction, SortedSetRead};
use rivermark_commands::value::{End, MemberScan, NameBound, NameRange, ScoreRange, Selection, ValueOutcome};
use rivermark_commands::{Outcome, Rejection, dispatch, operations};
use rivermark_types::{Score, number_text};

use super::member::{Member, Text, text};
use super::reply::{Answer, ReplyBudget, Written, array, counted};
use super::scan;
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

type Ranked = ((Score, Text), ());

/// A removal updates the index by name at once if it removes or keeps at most so many members, which takes a few milliseconds.
const INDEXED_AT_ONCE_MAX: usize = 8192;
/// Stale names shrink faster than a set grows, so they cannot pile up.
const SWEPT_PER_INSERTION: usize = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    /// Each name is [`with_cursor`].
    scores: ChunkMap<(u64, Text), Score>,
    ranked: ChunkMap<(Score, Text), ()>,
    /// The removed ranges whose names may still be in `scores`. None is empty.
    stale: Vec<ChunkMap<(Score, Text), ()>>,
    pub(super) text_bytes: usize,
}

impl SortedSet {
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

    pub(super) fn score(&self, name: &Text) -> Option<Score> {
        self.scores.get(&with_cursor(name)).copied().filter(|score| self.is_current(*score, name))
    }

    pub(super) fn length(&self) -> usize {
        self.ranked.len()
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

    pub(super) fn write(&mut self, write: &SortedSetWrite) -> Written {
        operations!(SortedSetWrite => dispatch!(write, self))
    }

    pub(super) fn read(&self, read: &SortedSetRead) -> Answer {
        operations!(SortedSetRead => dispatch!(read, self))
    }

    pub(super) fn at_ranks(&self, ranks: &[usize], with_scores: bool) -> Answer {
        listed(ranks.iter().filter_map(|rank| self.ranked.nth(*rank)), with_scores)
    }

    pub(crate) fn subset(&self, selection: &Selection, direction: Direction) -> Self {
        Self::of(
            self.ranked.at(self.select(selection, direction)).map(|(member, ())| member.clone()).collect(),
        )
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        let members = self.ranked.at(position..self.length());
        members.map(|((score, name), ())| Member { number: score.get().to_bits(), ..Member::of(name) })
    }

    pub(super) fn push(&mut self, Member { number, name, .. }: Member) -> bool {
        let score = if self.score(&name).is_none() { Score::new(f64::from_bits(number)) } else { None };
        score.map(|score| self.insert(name, score)).is_some()
    }

    /// With INCR there is one member, so a rejection comes before any change.
    fn add(&mut self, options: &ZAddOptions, members: &[(Score, Bytes)]) -> Written {
        let mut added = 0;
        let mut updated = 0;
        let mut last = None;
        for (given, name) in members {
            let name = text(name);
            let old = self.score(&name);
            let is_excluded = if old.is_some() { options.nx } else { options.xx };
            if is_excluded {
                continue;
            }
            let score = match old {
                Some(old) if options.incr => {
                    Score::new(old.get() + given.get()).ok_or(Rejection::ScoreNotANumber)?
                }
                _ => *given,
            };
            if old.is_some_and(|old| options.gt && score <= old || options.lt && score >= old) {
                continue;
            }
            last = Some(score);
            if old != Some(score) {
                if self.remove(name.clone()) {
                    updated += 1;
                } else {
                    added += 1;
                }
                self.insert(name, score);
            }
        }
        let count = if options.ch { added + updated } else { added };
        Ok((if options.incr { score_or_nil(last) } else { Outcome::Integer(count) }, added + updated > 0))
    }

    fn remove_members(&mut self, members: &[Bytes]) -> Written {
        let before = self.length();
        for name in members {
            self.remove(text(name));
        }
        counted(before - self.length())
    }

    fn remove_scores(&mut self, &range: &ScoreRange) -> Written {
        counted(self.remove_range(self.ranks_by_score(range)))
    }

    fn remove_selection(&mut self, selection: &Selection) -> Written {
        counted(self.remove_range(self.select(selection, Direction::Forward)))
    }

    fn pop_min(&mut self, &count: &Option<u64>) -> Written {
        self.pop(End::Front, count)
    }

    fn pop_max(&mut self, &count: &Option<u64>) -> Written {
        self.pop(End::Back, count)
    }

    fn pop(&mut self, end: End, count: Option<u64>) -> Written {
        let ranks = end.positions(count.unwrap_or(1), self.length());
        let mut popped = scored(self.ranked.at(ranks.clone()))?;
        if end == End::Back {
            popped.reverse();
        }
        let outcome =
            if count.is_some() { ValueOutcome::Scored(popped) } else { ValueOutcome::Popped(popped.pop()) };
        Ok((outcome.into(), self.remove_range(ranks) > 0))
    }

    fn get_score(&self, member: &Bytes) -> Answer {
        Ok(score_or_nil(self.score(&text(member))))
    }

    fn get_scores(&self, members: &[Bytes]) -> Answer {
        let score = |member| self.score(&text(member)).map_or(ValueOutcome::Nil, ValueOutcome::Score);
        Ok(ValueOutcome::Mixed(members.iter().map(score).collect()).into())
    }

    fn count_scores(&self, &range: &ScoreRange) -> Answer {
        Ok(Outcome::Integer(self.ranks_by_score(range).len() as i64))
    }

    fn count_names(&self, range: &NameRange) -> Answer {
        Ok(Outcome::Integer(self.ranks_by_name(range).len() as i64))
    }

    fn get_range(&self, selection: &Selection, &direction: &Direction, &with_scores: &bool) -> Answer {
        let selected = self.ranked.at(self.select(selection, direction));
        if direction == Direction::Forward {
            listed(selected, with_scores)
        } else {
            listed(selected.rev(), with_scores)
        }
    }

    fn rank(&self, member: &Bytes, &direction: &Direction, &with_score: &bool) -> Answer {
        let name = text(member);
        let Some(score) = self.score(&name) else {
            return Ok(if with_score { Outcome::NilArray } else { Outcome::Nil });
        };
        let below = self.ranked.rank(&(score, name));
        let rank = if direction == Direction::Forward { below } else { self.length() - 1 - below } as i64;
        if with_score {
            Ok(ValueOutcome::Mixed(vec![ValueOutcome::Integer(rank), ValueOutcome::Score(score)]).into())
        } else {
            Ok(Outcome::Integer(rank))
        }
    }

    fn scan(&self, scan: &MemberScan) -> Answer {
        let rest = self.scores.range_from(&(scan.cursor, Text::default()));
        let rest = rest.filter(|((_, name), score)| self.is_current(*score, name));
        let (next, mut page) = scan::page(
            rest.map(|((cursor, name), score)| (*cursor, name, (*score, name))),
            self.length(),
            scan,
        );
        page.sort_unstable();
        let mut budget = ReplyBudget::default();
        let mut items = Vec::new();
        for (score, name) in page {
            items.extend([budget.take(name)?, number_text(score.get()).into()]);
        }
        Ok(ValueOutcome::Page { cursor: next.unwrap_or(0), items }.into())
    }

    /// The selected ranks, counted from the lowest score.
    pub(super) fn select(&self, selection: &Selection, direction: Direction) -> Range<usize> {
        let (all, offset, count) = match selection {
            Selection::ByRank(range) => {
                let ranks = range.within(self.length());
                (0..self.length(), ranks.start as u64, ranks.len() as u64)
            }
            Selection::ByScore { range, offset, count } => (self.ranks_by_score(*range), *offset, *count),
            Selection::ByName { range, offset, count } => (self.ranks_by_name(range), *offset, *count),
        };
        let [from, to] =
            [offset, offset.saturating_add(count)].map(|number| number.min(all.len() as u64) as usize);
        if direction == Direction::Forward {
            all.start + from..all.start + to
        } else {
            all.end - to..all.end - from
        }
    }

    pub(super) fn ranks_by_score(&self, ScoreRange { min, max }: ScoreRange) -> Range<usize> {
        let below = |score| self.ranked.rank(&(score, Text::default()));
        below(min)..max.successor().map_or(self.length(), below)
    }

    /// As in Redis, the result means something only if the names ascend with the ranks, as they do for equal scores.
    fn ranks_by_name(&self, NameRange { min, max }: &NameRange) -> Range<usize> {
        self.rank_of_bound(min)..self.rank_of_bound(max)
    }

    fn rank_of_bound(&self, bound: &NameBound) -> usize {
        let is_below = |name: &[u8]| match bound {
            NameBound::Lowest => false,
            NameBound::Before(limit) => name < &limit[..],
            NameBound::After(limit) => name <= &limit[..],
            NameBound::Highest => true,
        };
        let mut ranks = 0..self.length();
        while !ranks.is_empty() {
            let middle = ranks.start.midpoint(ranks.end);
            if self.ranked.nth(middle).is_some_and(|((_, name), ())| is_below(name)) {
                ranks.start = middle + 1;
            } else {
                ranks.end = middle;
            }
        }
        ranks.start
    }

    /// Returns how many members it has removed.
    fn remove_range(&mut self, ranks: Range<usize>) -> usize {
        if ranks.is_empty() {
            return 0;
        }
        if self.length() - ranks.len() <= INDEXED_AT_ONCE_MAX.min(ranks.len()) {
            let kept = self.ranked.at(0..ranks.start).chain(self.ranked.at(ranks.end..self.length()));
            *self = Self::of(kept.map(|(member, ())| member.clone()).collect());
            return ranks.len();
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
        self.ranked.remove_range(ranks.clone());
        ranks.len()
    }

    /// Whether an item of `scores` is a member.
    fn is_current(&self, score: Score, name: &Text) -> bool {
        self.stale.is_empty() || self.ranked.contains_key(&(score, name.clone()))
    }

    /// The name must be new.
    fn insert(&mut self, name: Text, score: Score) {
        debug_assert!(self.score(&name).is_none());
        self.text_bytes += name.len();
        self.scores.insert(with_cursor(&name), score);
        self.ranked.insert((score, name), ());
        self.sweep(SWEPT_PER_INSERTION);
    }

    fn remove(&mut self, name: Text) -> bool {
        let Some(score) = self.scores.remove(&with_cursor(&name)) else { return false };
        let bytes = name.len();
        let was_member = self.ranked.remove(&(score, name)).is_some();
        if was_member {
            self.text_bytes -= bytes;
        }
        was_member
    }
}

fn score_or_nil(score: Option<Score>) -> Outcome {
    score.map_or(Outcome::Nil, |score| ValueOutcome::Score(score).into())
}

fn scored<'a>(members: impl Iterator<Item = &'a Ranked>) -> Result<Vec<(Bytes, Score)>, Rejection> {
    let mut budget = ReplyBudget::default();
    members.map(|((score, name), ())| Ok((budget.take(name)?, *score))).collect()
}

/// ZSCAN goes by a hash of the name, which no change of a score affects. It fits a double, as clients in JavaScript need.
fn with_cursor(name: &Text) -> (u64, Text) {
    let mut digest = Digest::default();
    digest.update(name);
    (digest.value() >> 12, name.clone())
}

fn listed<'a>(members: impl Iterator<Item = &'a Ranked>, with_scores: bool) -> Answer {
    if with_scores {
        Ok(ValueOutcome::Scored(scored(members)?).into())
    } else {
        array(members.map(|((_, name), ())| Some(name)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::Rng;
    use proptest::test_runner::{RngAlgorithm, TestRng};

    use super::*;

    const MEMBERS: u32 = 5 * INDEXED_AT_ONCE_MAX as u32;

    fn member(number: u32) -> (Score, Bytes) {
        (Score::new(number.into()).expect("a number"), format!("member {number}").into())
    }

    /// As a replica has the set after it has loaded a snapshot.
    fn reloaded(set: &SortedSet) -> SortedSet {
        SortedSet::of(set.ranked.iter().map(|(member, ())| member.clone()).collect())
    }

    #[test]
    fn stale_names_change_no_reply_and_are_all_freed() {
        let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        let mut set =
            SortedSet::of((0..MEMBERS).map(member).map(|(score, name)| (score, text(&name))).collect());
        for _ in 0..2 {
            let indexed = set.scores.len();
            set.remove_range(100..INDEXED_AT_ONCE_MAX * 3 / 2);
            assert_eq!(set.scores.len(), indexed, "the removal itself searches for no name");
            let mut plain = reloaded(&set);
            for _ in 0..3000 {
                let (score, name) = member(random.next_u32() % MEMBERS);
                let page = MemberScan { cursor: random.next_u64() >> 12, count: 3, pattern: None };
                for read in [
                    SortedSetRead::Score(name.clone()),
                    SortedSetRead::Rank(name.clone(), Direction::Backward, true),
                    SortedSetRead::Scan(page),
                ] {
                    assert_eq!(set.read(&read), plain.read(&read), "{read:?}");
                }
                let write = match random.next_u32() % 4 {
                    0 => SortedSetWrite::Remove(vec![name]),
                    1 => SortedSetWrite::PopMin(Some(2)),
                    choice => SortedSetWrite::Add(
                        ZAddOptions { incr: choice == 2, ..ZAddOptions::default() },
                        vec![(score, name)],
                    ),
                };
                assert_eq!(set.write(&write), plain.write(&write), "{write:?}");
            }
            assert!(set.has_stale_names());
            assert_eq!(set.text_bytes, plain.text_bytes);
        }
        set.sweep(usize::MAX);
        assert!(set.scores.iter().eq(reloaded(&set).scores.iter()));
    }
}

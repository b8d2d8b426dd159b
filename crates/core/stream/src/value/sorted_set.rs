//! A sorted set, and the commands on it.

use std::ops::Range;

use bytes::Bytes;
use rivermark_commands::command::{SortedSetWrite, ZAddOptions};
use rivermark_commands::query::{Direction, MemberScan, SortedSetRead};
use rivermark_commands::value::{End, NameBound, NameRange, ScoreRange, Selection, ValueOutcome};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::{Score, number_text};

use super::member::{Member, Text, text};
use super::reply::{ReplyBudget, Written, array, counted};
use super::scan;
use crate::chunk_map::ChunkMap;
use crate::digest::Digest;

type Ranked = ((Score, Text), ());

/// Searching for one name and removing it takes about as long as copying so many.
const SEARCH_COST: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    /// Each name is [`with_cursor`].
    scores: ChunkMap<(u64, Text), Score>,
    ranked: ChunkMap<(Score, Text), ()>,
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
        }
    }

    pub(super) fn score(&self, name: &Text) -> Option<Score> {
        self.scores.get(&with_cursor(name)).copied()
    }

    pub(super) fn length(&self) -> usize {
        self.scores.len()
    }

    pub(super) fn write(&mut self, write: &SortedSetWrite) -> Written {
        match write {
            SortedSetWrite::Add(options, members) => self.add(*options, members),
            SortedSetWrite::Remove(members) => counted(self.remove_all(members.iter().map(text))),
            SortedSetWrite::RemoveRange(_) | SortedSetWrite::RemoveSelection(_) => {
                counted(self.remove_range(self.removed_by(write)))
            }
            SortedSetWrite::PopMin(count) | SortedSetWrite::PopMax(count) => {
                let ranks = self.removed_by(write);
                let mut popped = scored(self.ranked.at(ranks.clone()))?;
                if matches!(write, SortedSetWrite::PopMax(_)) {
                    popped.reverse();
                }
                let outcome = if count.is_some() {
                    ValueOutcome::Scored(popped)
                } else {
                    ValueOutcome::Popped(popped.pop())
                };
                Ok((outcome.into(), self.remove_range(ranks) > 0))
            }
        }
    }

    pub(super) fn read(&self, read: &SortedSetRead) -> Result<Outcome, Rejection> {
        match read {
            SortedSetRead::Score(member) => Ok(score_or_nil(self.score(&text(member)))),
            SortedSetRead::Scores(members) => {
                let score = |member| self.score(&text(member)).map_or(ValueOutcome::Nil, ValueOutcome::Score);
                Ok(ValueOutcome::Mixed(members.iter().map(score).collect()).into())
            }
            SortedSetRead::Count(range) => Ok(Outcome::Integer(self.ranks_by_score(*range).len() as i64)),
            SortedSetRead::CountNames(range) => Ok(Outcome::Integer(self.ranks_by_name(range).len() as i64)),
            SortedSetRead::Rank { member, direction, with_score } => {
                Ok(self.rank(text(member), *direction, *with_score))
            }
            SortedSetRead::Range { selection, direction, with_scores } => {
                let selected = self.ranked.at(self.select(selection, *direction));
                if *direction == Direction::Forward {
                    listed(selected, *with_scores)
                } else {
                    listed(selected.rev(), *with_scores)
                }
            }
            SortedSetRead::Scan(scan) => self.scan(scan),
        }
    }

    pub(super) fn at_ranks(&self, ranks: &[usize], with_scores: bool) -> Result<Outcome, Rejection> {
        listed(ranks.iter().filter_map(|rank| self.ranked.nth(*rank)), with_scores)
    }

    pub(crate) fn subset(&self, selection: &Selection, direction: Direction) -> Self {
        Self::of(
            self.ranked.at(self.select(selection, direction)).map(|(member, ())| member.clone()).collect(),
        )
    }

    /// The ranks that a write removes without naming their members.
    pub(super) fn removed_by(&self, write: &SortedSetWrite) -> Range<usize> {
        match write {
            SortedSetWrite::Add(..) | SortedSetWrite::Remove(_) => 0..0,
            SortedSetWrite::RemoveRange(range) => self.ranks_by_score(*range),
            SortedSetWrite::RemoveSelection(selection) => self.select(selection, Direction::Forward),
            SortedSetWrite::PopMin(count) => End::Front.positions(count.unwrap_or(1), self.length()),
            SortedSetWrite::PopMax(count) => End::Back.positions(count.unwrap_or(1), self.length()),
        }
    }

    pub(super) fn returned_by(&self, read: &SortedSetRead) -> usize {
        match read {
            SortedSetRead::Range { selection, direction, .. } => self.select(selection, *direction).len(),
            SortedSetRead::Scores(members) => members.len(),
            SortedSetRead::Scan(scan) => scan::page_size(self.length(), scan),
            _ => 0,
        }
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        let members = self.ranked.at(position..self.length());
        members.map(|((score, name), ())| Member { number: score.get().to_bits(), ..Member::of(name) })
    }

    pub(super) fn push(&mut self, Member { number, name, .. }: Member) -> bool {
        let score = Score::new(f64::from_bits(number)).filter(|_| self.score(&name).is_none());
        score.map(|score| self.insert(name, score)).is_some()
    }

    /// With INCR there is one member, so a rejection comes before any change.
    fn add(&mut self, options: ZAddOptions, members: &[(Score, Bytes)]) -> Written {
        let mut added = 0;
        let mut updated = 0;
        let mut last = None;
        for (given, name) in members {
            let name = text(name);
            let old = self.score(&name);
            if if old.is_some() { options.nx } else { options.xx } {
                continue;
            }
            let score = match old.filter(|_| options.incr) {
                Some(old) => Score::new(old.get() + given.get()).ok_or(Rejection::ScoreNotANumber)?,
                None => *given,
            };
            if old.is_some_and(|old| options.gt && score <= old || options.lt && score >= old) {
                continue;
            }
            last = Some(score);
            if old != Some(score) {
                *(if self.remove(name.clone()) { &mut updated } else { &mut added }) += 1;
                self.insert(name, score);
            }
        }
        let count = if options.ch { added + updated } else { added };
        Ok((if options.incr { score_or_nil(last) } else { Outcome::Integer(count) }, added + updated > 0))
    }

    fn rank(&self, name: Text, direction: Direction, with_score: bool) -> Outcome {
        let Some(score) = self.score(&name) else {
            return if with_score { Outcome::NilArray } else { Outcome::Nil };
        };
        let below = self.ranked.rank(&(score, name));
        let rank = if direction == Direction::Forward { below } else { self.length() - 1 - below } as i64;
        if with_score {
            ValueOutcome::Mixed(vec![ValueOutcome::Integer(rank), ValueOutcome::Score(score)]).into()
        } else {
            Outcome::Integer(rank)
        }
    }

    fn scan(&self, scan: &MemberScan) -> Result<Outcome, Rejection> {
        let rest = self.scores.range_from(&(scan.cursor, Text::default()));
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
    fn select(&self, selection: &Selection, direction: Direction) -> Range<usize> {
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

    fn ranks_by_score(&self, ScoreRange { min, max }: ScoreRange) -> Range<usize> {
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
        let removed = self.ranked.at(ranks.clone()).map(|(member, ())| member);
        let (Some(first), Some(last)) = (removed.clone().next(), removed.clone().next_back()) else {
            return 0;
        };
        if ranks.len() == self.length() {
            *self = Self::default();
            return ranks.len();
        }
        self.text_bytes -= removed.clone().map(|(_, name)| name.len()).sum::<usize>();
        if ranks.len() > self.length() / SEARCH_COST {
            let range = (first.0, &first.1)..=(last.0, &last.1);
            let kept = self.scores.iter().filter(|((_, name), score)| !range.contains(&(*score, name)));
            self.scores = ChunkMap::from_sorted(kept.cloned());
        } else {
            for (_, name) in removed {
                self.scores.remove(&with_cursor(name));
            }
        }
        self.ranked.remove_range(ranks.clone());
        ranks.len()
    }

    /// The name must be new.
    fn insert(&mut self, name: Text, score: Score) {
        debug_assert!(self.score(&name).is_none());
        self.text_bytes += name.len();
        self.scores.insert(with_cursor(&name), score);
        self.ranked.insert((score, name), ());
    }

    /// Returns how many of the names were members.
    fn remove_all(&mut self, names: impl IntoIterator<Item = Text>) -> usize {
        let mut removed: usize = 0;
        for name in names {
            if self.remove(name) {
                removed += 1;
            }
        }
        removed
    }

    fn remove(&mut self, name: Text) -> bool {
        let Some(score) = self.scores.remove(&with_cursor(&name)) else { return false };
        self.text_bytes -= name.len();
        self.ranked.remove(&(score, name));
        true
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

fn listed<'a>(members: impl Iterator<Item = &'a Ranked>, with_scores: bool) -> Result<Outcome, Rejection> {
    if with_scores {
        Ok(ValueOutcome::Scored(scored(members)?).into())
    } else {
        array(members.map(|((_, name), ())| Some(name)))
    }
}

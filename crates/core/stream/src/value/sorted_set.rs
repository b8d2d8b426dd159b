//! A sorted set, and the commands on it.

use std::ops::Range;

use bytes::Bytes;
use either::Either;
use rivermark_commands::command::{SortedSetWrite, ZAddOptions};
use rivermark_commands::query::{Direction, SortedSetRead};
use rivermark_commands::value::{
    End, MemberScan, NameBound, NameRange, ScoreRange, Selection, ValueOutcome, ValueType,
};
use rivermark_commands::{Outcome, Rejection, dispatch, operations};
use rivermark_types::{Score, number_text};

use super::member::{Item, Member, MemberRef, Text};
use super::packed::{self, Packed};
use super::reply::{Answer, ReplyBudget, Written, array, counted};
use super::scan;
use super::sorted_tree::{SortedTree, cursor_of};

type Ranked<'a> = (Score, Item<'a>);

#[derive(Clone, Debug)]
pub(crate) enum SortedSet {
    /// In the order of ranks.
    Packed(Packed),
    Tree(SortedTree),
}

/// What depends on the form.
impl SortedSet {
    /// The names must differ.
    pub(super) fn of(mut members: Vec<(Score, Text)>) -> Self {
        if !packed::fits(members.len(), members.iter().map(|(_, name)| name.len()).sum()) {
            return Self::Tree(SortedTree::of(members));
        }
        members.sort_unstable();
        let members = members.iter().map(|(score, name)| to_member((*score, Item::Shared(name))));
        Self::Packed(Packed::of(ValueType::SortedSet, members))
    }

    pub(super) fn unpacked(packed: &Packed) -> Self {
        let members = packed.iter().map(to_ranked).map(|(score, name)| (score, name.to_text()));
        Self::Tree(SortedTree::of(members.collect()))
    }

    pub(super) fn score(&self, name: &[u8]) -> Option<Score> {
        match self {
            Self::Packed(packed) => packed.find(name).map(|(_, member)| to_ranked(member).0),
            Self::Tree(tree) => tree.score(name),
        }
    }

    pub(super) fn length(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.length(),
            Self::Tree(tree) => tree.length(),
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.text_bytes(),
            Self::Tree(tree) => tree.text_bytes,
        }
    }

    fn at(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Ranked<'_>> {
        match self {
            Self::Packed(packed) => Either::Left(packed.at(ranks).map(to_ranked)),
            Self::Tree(tree) => Either::Right(tree.at(ranks)),
        }
    }

    fn nth(&self, rank: usize) -> Ranked<'_> {
        let member = match self {
            Self::Packed(packed) => packed.iter().nth(rank).map(to_ranked),
            Self::Tree(tree) => tree.at(rank..rank + 1).next(),
        };
        member.expect("the rank exists")
    }

    /// How many members sort before this score and name.
    fn count_below(&self, score: Score, name: &[u8]) -> usize {
        match self {
            Self::Packed(packed) => {
                let members = packed.iter().map(to_ranked);
                members.take_while(|(own_score, own)| (*own_score, &**own) < (score, name)).count()
            }
            Self::Tree(tree) => tree.count_below(score, name),
        }
    }

    /// The members from a cursor on, in the order of their cursors.
    fn scan_from(&self, cursor: u64) -> impl Iterator<Item = (u64, Score, Item<'_>)> {
        match self {
            Self::Packed(packed) => {
                let members =
                    packed.iter().map(to_ranked).map(|(score, name)| (cursor_of(&name), score, name));
                let mut rest: Vec<_> = members.filter(|(own, ..)| *own >= cursor).collect();
                rest.sort_unstable_by(|one, other| (one.0, &*one.2).cmp(&(other.0, &*other.2)));
                Either::Left(rest.into_iter())
            }
            Self::Tree(tree) => Either::Right(tree.scan_from(cursor)),
        }
    }

    /// The name must be new.
    fn insert(&mut self, name: Item<'_>, score: Score) {
        if let Self::Packed(packed) = self
            && !packed.has_room_for(name.len())
        {
            *self = Self::unpacked(packed);
        }
        let rank = if matches!(self, Self::Packed(_)) { self.count_below(score, &name) } else { 0 };
        match self {
            Self::Packed(packed) => packed.splice(rank..rank, Some(to_member((score, name)))),
            Self::Tree(tree) => tree.insert(name.to_text(), score),
        }
    }

    /// Returns whether it was a member.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        match self {
            Self::Packed(packed) => {
                let Some((rank, _)) = packed.find(name) else { return false };
                packed.splice(rank..rank + 1, None);
                true
            }
            Self::Tree(tree) => tree.remove(name.into()),
        }
    }

    /// Returns how many members it has removed.
    fn remove_range(&mut self, ranks: Range<usize>) -> usize {
        let count = ranks.len();
        match self {
            _ if count == 0 => {}
            Self::Packed(packed) => packed.splice(ranks, None),
            Self::Tree(tree) => tree.remove_range(ranks),
        }
        count
    }
}

impl SortedSet {
    pub(super) fn write(&mut self, write: &SortedSetWrite) -> Written {
        operations!(SortedSetWrite => dispatch!(write, self))
    }

    pub(super) fn read(&self, read: &SortedSetRead) -> Answer {
        operations!(SortedSetRead => dispatch!(read, self))
    }

    pub(super) fn at_ranks(&self, ranks: &[usize], with_scores: bool) -> Answer {
        listed(ranks.iter().map(|rank| self.nth(*rank)), with_scores)
    }

    pub(crate) fn subset(&self, selection: &Selection, direction: Direction) -> Self {
        Self::of(
            self.at(self.select(selection, direction)).map(|(score, name)| (score, name.to_text())).collect(),
        )
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = MemberRef<'_>> {
        self.at(position..self.length()).map(to_member)
    }

    pub(super) fn push(&mut self, Member { number, name, .. }: &Member) -> bool {
        let score = if self.score(name).is_none() { Score::new(f64::from_bits(*number)) } else { None };
        score.map(|score| self.insert(Item::Shared(name), score)).is_some()
    }

    /// With INCR there is one member, so a rejection comes before any change.
    fn add(&mut self, options: &ZAddOptions, members: &[(Score, Bytes)]) -> Written {
        let mut added = 0;
        let mut updated = 0;
        let mut last = None;
        for (given, name) in members {
            let old = self.score(name);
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
                if self.remove(name) {
                    updated += 1;
                } else {
                    added += 1;
                }
                self.insert(Item::Borrowed(name), score);
            }
        }
        let count = if options.ch { added + updated } else { added };
        Ok((if options.incr { score_or_nil(last) } else { Outcome::Integer(count) }, added + updated > 0))
    }

    fn remove_members(&mut self, members: &[Bytes]) -> Written {
        let before = self.length();
        for name in members {
            self.remove(name);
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
        let mut popped = scored(self.at(ranks.clone()))?;
        if end == End::Back {
            popped.reverse();
        }
        let outcome =
            if count.is_some() { ValueOutcome::Scored(popped) } else { ValueOutcome::Popped(popped.pop()) };
        Ok((outcome.into(), self.remove_range(ranks) > 0))
    }

    fn get_score(&self, member: &Bytes) -> Answer {
        Ok(score_or_nil(self.score(member)))
    }

    fn get_scores(&self, members: &[Bytes]) -> Answer {
        let score = |member: &Bytes| self.score(member).map_or(ValueOutcome::Nil, ValueOutcome::Score);
        Ok(ValueOutcome::Mixed(members.iter().map(score).collect()).into())
    }

    fn count_scores(&self, &range: &ScoreRange) -> Answer {
        Ok(Outcome::Integer(self.ranks_by_score(range).len() as i64))
    }

    fn count_names(&self, range: &NameRange) -> Answer {
        Ok(Outcome::Integer(self.ranks_by_name(range).len() as i64))
    }

    fn get_range(&self, selection: &Selection, &direction: &Direction, &with_scores: &bool) -> Answer {
        let selected = self.at(self.select(selection, direction));
        if direction == Direction::Forward {
            listed(selected, with_scores)
        } else {
            listed(selected.rev(), with_scores)
        }
    }

    fn rank(&self, member: &Bytes, &direction: &Direction, &with_score: &bool) -> Answer {
        let Some(score) = self.score(member) else {
            return Ok(if with_score { Outcome::NilArray } else { Outcome::Nil });
        };
        let below = self.count_below(score, member);
        let rank = if direction == Direction::Forward { below } else { self.length() - 1 - below } as i64;
        if with_score {
            Ok(ValueOutcome::Mixed(vec![ValueOutcome::Integer(rank), ValueOutcome::Score(score)]).into())
        } else {
            Ok(Outcome::Integer(rank))
        }
    }

    fn scan(&self, scan: &MemberScan) -> Answer {
        let rest = self.scan_from(scan.cursor).map(|(cursor, score, name)| (cursor, name, (score, name)));
        let (next, mut page) = scan::page(rest, self.length(), scan);
        page.sort_unstable_by(|one, other| (one.0, &*one.1).cmp(&(other.0, &*other.1)));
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
        let below = |score| self.count_below(score, &[]);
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
            if is_below(&self.nth(middle).1) {
                ranks.start = middle + 1;
            } else {
                ranks.end = middle;
            }
        }
        ranks.start
    }
}

fn score_or_nil(score: Option<Score>) -> Outcome {
    score.map_or(Outcome::Nil, |score| ValueOutcome::Score(score).into())
}

fn to_ranked(member: MemberRef<'_>) -> Ranked<'_> {
    (Score::new(f64::from_bits(member.number)).expect("only scores are stored"), member.name)
}

fn to_member((score, name): Ranked<'_>) -> MemberRef<'_> {
    MemberRef { number: score.get().to_bits(), ..MemberRef::of(name) }
}

fn scored<'a>(members: impl Iterator<Item = Ranked<'a>>) -> Result<Vec<(Bytes, Score)>, Rejection> {
    let mut budget = ReplyBudget::default();
    members.map(|(score, name)| Ok((budget.take(name)?, score))).collect()
}

fn listed<'a>(members: impl Iterator<Item = Ranked<'a>>, with_scores: bool) -> Answer {
    if with_scores {
        Ok(ValueOutcome::Scored(scored(members)?).into())
    } else {
        array(members.map(|(_, name)| Some(name)))
    }
}

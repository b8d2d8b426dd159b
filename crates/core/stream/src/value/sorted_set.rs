//! A sorted set, and the commands on it.

use bytes::Bytes;
use rivermark_commands::command::{SortedSetWrite, ZAddOptions};
use rivermark_commands::query::{Direction, Selection, SortedSetRead};
use rivermark_commands::value::{ScoreRange, ValueOutcome};
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::Score;

use super::member::{Member, Text, text};
use super::reply::{ReplyBudget, Written, array, counted};
use crate::chunk_map::ChunkMap;

type Ranked = ((Score, Text), ());

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    scores: ChunkMap<Text, Score>,
    ranked: ChunkMap<(Score, Text), ()>,
    pub(super) text_bytes: usize,
}

impl SortedSet {
    pub(super) fn length(&self) -> usize {
        self.scores.len()
    }

    pub(super) fn write(&mut self, write: &SortedSetWrite) -> Written {
        match write {
            SortedSetWrite::Add(options, members) => self.add(*options, members),
            SortedSetWrite::Remove(members) => {
                counted(members.iter().filter(|it| self.remove(text(it))).count())
            }
            SortedSetWrite::RemoveRange(range) => {
                let names: Vec<_> = self.range(*range).map(|((_, name), ())| name.clone()).collect();
                counted(names.into_iter().filter(|name| self.remove(name.clone())).count())
            }
            SortedSetWrite::PopMin(count) => {
                let mut popped = scored(self.ranked.iter().take(self.visited_by(write)))?;
                let is_changed = popped.iter().filter(|(name, _)| self.remove(text(name))).count() > 0;
                let outcome = if count.is_some() {
                    ValueOutcome::Scored(popped)
                } else {
                    ValueOutcome::Popped(popped.pop())
                };
                Ok((outcome.into(), is_changed))
            }
        }
    }

    pub(super) fn read(&self, read: &SortedSetRead) -> Result<Outcome, Rejection> {
        match *read {
            SortedSetRead::Score(ref member) => Ok(score_or_nil(self.scores.get(&text(member)).copied())),
            SortedSetRead::Count(range) => Ok(Outcome::Integer(self.range(range).count() as i64)),
            SortedSetRead::Range { selection, direction, with_scores } => {
                let selected = self.select(selection, direction).into_iter();
                if with_scores {
                    return Ok(ValueOutcome::Scored(scored(selected)?).into());
                }
                array(selected.map(|((_, name), ())| Some(name)))
            }
        }
    }

    pub(super) fn visited_by(&self, write: &SortedSetWrite) -> usize {
        match write {
            SortedSetWrite::Add(..) | SortedSetWrite::Remove(_) => 0,
            SortedSetWrite::RemoveRange(range) => self.range(*range).count(),
            SortedSetWrite::PopMin(count) => count.unwrap_or(1).min(self.length() as u64) as usize,
        }
    }

    pub(super) fn returned_by(&self, read: &SortedSetRead) -> usize {
        /// Up to this LIMIT, counting would cost more than the read.
        const ASSUMED_MAX: u64 = 1024;
        let SortedSetRead::Range { selection, .. } = read else { return 0 };
        match *selection {
            Selection::ByRank(range) => range.within(self.length()).len(),
            Selection::ByScore { count: count @ ..=ASSUMED_MAX, .. } => self.length().min(count as usize),
            Selection::ByScore { range, count, .. } => count.min(self.range(range).count() as u64) as usize,
        }
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        let members = self.ranked.iter().skip(position);
        members.map(|((score, name), ())| Member { number: score.get().to_bits(), ..Member::of(name) })
    }

    pub(super) fn push(&mut self, Member { number, name, .. }: Member) -> bool {
        let score = Score::new(f64::from_bits(number)).filter(|_| !self.scores.contains_key(&name));
        score.map(|score| self.insert(name, score)).is_some()
    }

    /// With INCR there is one member, so a rejection comes before any change.
    fn add(&mut self, options: ZAddOptions, members: &[(Score, Bytes)]) -> Written {
        let (mut added, mut updated, mut last) = (0, 0, None);
        for (given, name) in members {
            let name = text(name);
            let old = self.scores.get(&name).copied();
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

    fn select(&self, selection: Selection, direction: Direction) -> Vec<&Ranked> {
        let is_forward = direction == Direction::Forward;
        match selection {
            Selection::ByRank(range) if is_forward => self.ranked.at(range.within(self.length())),
            Selection::ByRank(range) => {
                let from_end = range.within(self.length());
                let mut selected =
                    self.ranked.at(self.length() - from_end.end..self.length() - from_end.start);
                selected.reverse();
                selected
            }
            Selection::ByScore { range, offset, count } => {
                let [offset, count] = [offset, count].map(|number| number.min(self.length() as u64) as usize);
                if is_forward {
                    self.range(range).skip(offset).take(count).collect()
                } else {
                    self.range(range).rev().skip(offset).take(count).collect()
                }
            }
        }
    }

    fn range(&self, ScoreRange { min, max }: ScoreRange) -> impl DoubleEndedIterator<Item = &Ranked> {
        let lowest = |score| (score, Text::default());
        self.ranked.between(lowest(min), max.successor().map(lowest))
    }

    /// The name must be new.
    fn insert(&mut self, name: Text, score: Score) {
        self.text_bytes += name.len();
        self.scores.insert(name.clone(), score);
        self.ranked.insert((score, name), ());
    }

    fn remove(&mut self, name: Text) -> bool {
        let Some(score) = self.scores.remove(&name) else { return false };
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

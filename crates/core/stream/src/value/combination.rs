//! Unions, intersections and differences of sets and sorted sets.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rivermark_commands::Rejection;
use rivermark_commands::value::{Aggregate, Combination, SetOperator, ValueType};
use rivermark_types::{Score, StreamKey};

use super::collection::Collection;
use super::member::Text;
use super::sorted_set::SortedSet;
use super::table::Table;

struct Source<'a> {
    collection: Cow<'a, Collection>,
    weight: f64,
}

/// `find` returns the collection of a key, or an empty set. The result has at most `limit` members, unless it is a union.
pub(crate) fn combine<'a>(
    combination: &Combination,
    limit: usize,
    find: impl Fn(&StreamKey) -> Option<Cow<'a, Collection>>,
) -> Result<Collection, Rejection> {
    let mut sources = Vec::new();
    for (index, key) in combination.keys.iter().enumerate() {
        let fitting = find(key).filter(|it| [ValueType::Set, combination.kind].contains(&it.value_type()));
        let collection = fitting.ok_or_else(|| Rejection::WrongType(key.detached()))?;
        sources
            .push(Source { collection, weight: combination.weights.get(index).map_or(1.0, |it| it.get()) });
    }
    // Redis adds the scores in this order too, which decides how sums are rounded.
    if combination.operator != SetOperator::Difference {
        sources.sort_by_key(|source| source.collection.length());
    }
    let (first, others) = sources.split_first().ok_or(Rejection::NoSuchKey)?;
    let aggregate = |one, other| aggregated(combination.aggregate, one, other);
    let members: Vec<(Text, f64)> = match combination.operator {
        SetOperator::Difference => first
            .members()
            .filter(|(name, _)| others.iter().all(|it| it.score(name).is_none()))
            .take(limit)
            .collect(),
        SetOperator::Intersection => {
            let in_all = |(name, score): (Text, f64)| {
                let score =
                    others.iter().try_fold(score, |sum, it| Some(aggregate(sum, it.score(&name)?)))?;
                Some((name, score))
            };
            first.members().filter_map(in_all).take(limit).collect()
        }
        SetOperator::Union => {
            let mut scores = BTreeMap::new();
            for (name, score) in sources.iter().flat_map(Source::members) {
                scores.entry(name).and_modify(|sum| *sum = aggregate(*sum, score)).or_insert(score);
            }
            scores.into_iter().collect()
        }
    };
    Ok(if combination.kind == ValueType::Set {
        Collection::Set(Table::of_names(&members.into_iter().map(|(name, _)| name).collect::<Vec<_>>()))
    } else {
        let scored = |(name, score)| (Score::new(score).expect("NaN has become 0"), name);
        Collection::SortedSet(SortedSet::of(members.into_iter().map(scored).collect()))
    })
}

impl Source<'_> {
    fn members(&self) -> impl Iterator<Item = (Text, f64)> {
        let has_scores = self.collection.value_type() == ValueType::SortedSet;
        self.collection.members_from(0).map(move |member| {
            let score = if has_scores { f64::from_bits(member.number) } else { 1.0 };
            (member.name.to_text(), zero_if_nan(score * self.weight))
        })
    }

    /// The result is NaN for an infinite score with a weight of 0.
    fn score(&self, name: &Text) -> Option<f64> {
        match &*self.collection {
            Collection::SortedSet(set) => Some(set.score(name)?.get() * self.weight),
            Collection::Set(table) if table.get(name).is_some() => Some(self.weight),
            _ => None,
        }
    }
}

fn aggregated(aggregate: Aggregate, one: f64, other: f64) -> f64 {
    match aggregate {
        Aggregate::Sum => zero_if_nan(one + other),
        Aggregate::Min => one.min(other),
        Aggregate::Max => one.max(other),
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

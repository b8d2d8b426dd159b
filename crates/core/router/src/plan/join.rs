//! Joins the outcomes of a request's parts.

use std::fmt;

use rivermark_commands::command::ReadBudget;
use rivermark_commands::outcome::{DatabaseCount, StreamsRead};
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::{ShardId, StreamKey};

use super::streams::scatter;
use crate::plan::streams::join_streams;

/// How the outcomes of a request's parts are joined into one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join(pub(super) Rule);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// There is only one part, whose outcome is the result.
    Whole,
    /// The outcome of each part is `Done`, or a rejection about one of the request's keys.
    AllDone {
        keys: Vec<StreamKey>,
    },
    Sum,
    Keys,
    Counts,
    /// `positions` has, for each part, the positions of its keys in the request.
    Versions {
        positions: Vec<Vec<u32>>,
    },
    /// Likewise.
    Strings {
        positions: Vec<Vec<u32>>,
    },
    /// `positions` has, for each part, the positions of its streams in the request. `keys` and `budget` are the
    /// request's.
    Streams {
        positions: Vec<Vec<u32>>,
        keys: Vec<StreamKey>,
        budget: ReadBudget,
    },
}

impl Join {
    /// Joins the outcomes, which must be in the order of the parts. If any is a rejection, the result is the
    /// first one in the request's order. An outcome of an unexpected kind is returned unchanged.
    pub fn join(self, outcomes: Vec<Outcome>) -> Outcome {
        let mut outcomes = outcomes;
        if matches!(self.0, Rule::Whole) && outcomes.len() == 1 {
            return outcomes.remove(0);
        }
        if let Some(rejected) = self.first_rejection(&outcomes) {
            return outcomes.swap_remove(rejected);
        }
        self.join_all(outcomes).unwrap_or_else(|unexpected| unexpected)
    }

    fn join_all(self, outcomes: Vec<Outcome>) -> Result<Outcome, Outcome> {
        match self.0 {
            Rule::Whole | Rule::AllDone { .. } => {
                let unexpected = outcomes.into_iter().find(|outcome| *outcome != Outcome::Done);
                unexpected.map_or(Ok(Outcome::Done), Err)
            }
            Rule::Sum => {
                let mut sum = 0i64;
                for outcome in outcomes {
                    let Outcome::Integer(count) = outcome else { return Err(outcome) };
                    sum = sum.saturating_add(count);
                }
                Ok(Outcome::Integer(sum))
            }
            Rule::Keys => {
                let mut all = Vec::new();
                for outcome in outcomes {
                    let Outcome::Keys(keys) = outcome else { return Err(outcome) };
                    all.extend(keys);
                }
                Ok(Outcome::Keys(all))
            }
            Rule::Counts => add_counts(outcomes),
            Rule::Versions { positions } => {
                let mut versions = vec![0; positions.iter().map(Vec::len).sum()];
                for (outcome, positions) in outcomes.into_iter().zip(positions) {
                    let Outcome::KeyVersions(share) = outcome else { return Err(outcome) };
                    scatter(&mut versions, share, &positions);
                }
                Ok(Outcome::KeyVersions(versions))
            }
            Rule::Strings { positions } => {
                let mut strings = vec![None; positions.iter().map(Vec::len).sum()];
                for (outcome, positions) in outcomes.into_iter().zip(positions) {
                    let Outcome::Value(ValueOutcome::Array(share)) = outcome else { return Err(outcome) };
                    scatter(&mut strings, share, &positions);
                }
                Ok(ValueOutcome::Array(strings).into())
            }
            Rule::Streams { positions, budget, .. } => join_streams(outcomes, &positions, &budget),
        }
    }

    fn first_rejection(&self, outcomes: &[Outcome]) -> Option<usize> {
        let keys: &[StreamKey] = match &self.0 {
            Rule::AllDone { keys } | Rule::Streams { keys, .. } => keys,
            _ => &[],
        };
        let position = |outcome: &Outcome| match outcome {
            Outcome::Rejected(Rejection::NoKeyOrGroupToRead(key, _) | Rejection::WrongType(key)) => {
                Some(keys.iter().position(|one| one == key).unwrap_or(keys.len()))
            }
            Outcome::Rejected(_) => Some(keys.len()),
            _ => None,
        };
        let rejected = outcomes.iter().enumerate().filter_map(|(at, outcome)| Some((position(outcome)?, at)));
        rejected.min().map(|(_, at)| at)
    }
}

/// The reply to a cross-shard write that only some shards have applied.
///
/// A refusal guarantees that nothing was changed. So it is returned only if no shard has, or may have, applied its
/// part.
impl Join {
    /// Like [`Self::join`], for parts that may have failed. XREADGROUP returns the entries that some shards delivered
    /// even if others refused: these entries now belong to the consumer, and a shorter reply is always valid.
    ///
    /// # Errors
    /// [`IncompleteWrite`].
    pub fn join_writes<E>(self, parts: Vec<(ShardId, PartResult<E>)>) -> Result<Outcome, IncompleteWrite<E>> {
        let report = ApplyReport::of(&parts);
        let outcomes = || {
            parts
                .iter()
                .filter_map(|(_, result)| if let PartResult::Outcome(it) = result { Some(it) } else { None })
        };
        let has_delivered = outcomes().any(has_entries);
        // The group was just destroyed on one shard, and the other shards found nothing to read.
        let lacks_group = outcomes().count() == parts.len()
            && outcomes().all(|outcome| {
                matches!(outcome, Outcome::Streams(_) | Outcome::Rejected(_)) && !outcome.is_deferred()
            });
        let is_uniform = report.applied.is_empty() || report.not_applied.is_empty();
        if !report.unknown.is_empty() || !(is_uniform || has_delivered || lacks_group) {
            return Err(IncompleteWrite::Partial(report));
        }
        let outcome = |(_, result)| match result {
            PartResult::Outcome(Outcome::Rejected(_)) | PartResult::NotApplied(_) if has_delivered => {
                Ok(Outcome::Streams(StreamsRead::default()))
            }
            PartResult::Outcome(outcome) => Ok(outcome),
            PartResult::NotApplied(error) => Err(IncompleteWrite::NotApplied(error)),
            PartResult::Unknown => unreachable!("no part is unknown"),
        };
        Ok(self.join(parts.into_iter().map(outcome).collect::<Result<_, _>>()?))
    }
}

fn add_counts(outcomes: Vec<Outcome>) -> Result<Outcome, Outcome> {
    let mut all: Vec<DatabaseCount> = Vec::new();
    for outcome in outcomes {
        let Outcome::KeyspaceCounts(counts) = outcome else { return Err(outcome) };
        for count in counts {
            match all.binary_search_by_key(&count.database, |one| one.database) {
                Err(at) => all.insert(at, count),
                Ok(at) => {
                    all[at].keys += count.keys;
                    all[at].expiring += count.expiring;
                }
            }
        }
    }
    Ok(Outcome::KeyspaceCounts(all))
}

/// The result of one shard's part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartResult<E> {
    Outcome(Outcome),
    /// The part has not reached the shard's log.
    NotApplied(E),
    Unknown,
}

/// Why a command has no outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum IncompleteWrite<E> {
    /// No shard has changed anything.
    NotApplied(E),
    Partial(ApplyReport),
}

/// The shards on which a command was applied, was not applied, or has an unknown outcome.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ApplyReport {
    pub applied: Vec<ShardId>,
    pub unknown: Vec<ShardId>,
    pub not_applied: Vec<ShardId>,
}

impl ApplyReport {
    pub fn of<E>(parts: &[(ShardId, PartResult<E>)]) -> Self {
        let mut report = Self::default();
        for (shard, result) in parts {
            match result {
                PartResult::Outcome(Outcome::Rejected(_)) | PartResult::NotApplied(_) => {
                    &mut report.not_applied
                }
                PartResult::Outcome(_) => &mut report.applied,
                PartResult::Unknown => &mut report.unknown,
            }
            .push(*shard);
        }
        report
    }
}

impl fmt::Display for ApplyReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds =
            [("applied", &self.applied), ("unknown", &self.unknown), ("not applied", &self.not_applied)];
        let clauses = kinds.into_iter().filter(|(_, shards)| !shards.is_empty()).map(|(what, shards)| {
            let numbers: Vec<_> = shards.iter().map(ShardId::to_string).collect();
            format!("{what} on shard{} {}", if shards.len() == 1 { "" } else { "s" }, numbers.join(", "))
        });
        out.write_str(&clauses.collect::<Vec<_>>().join("; "))
    }
}

fn has_entries(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Streams(read) => !read.streams.is_empty(),
        Outcome::StreamsClaimed(_) => true,
        _ => false,
    }
}

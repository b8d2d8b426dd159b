//! Joins the outcomes of a request's parts.

use rivermark_commands::command::ReadBudget;
use rivermark_commands::outcome::DatabaseCount;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::StreamKey;

use super::streams::join_streams;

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

pub(super) fn scatter<T>(all: &mut [T], share: Vec<T>, positions: &[u32]) {
    for (item, position) in share.into_iter().zip(positions) {
        all[*position as usize] = item;
    }
}

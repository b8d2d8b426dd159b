//! The reply to a cross-shard write that only some shards have applied.
//!
//! A refusal guarantees that nothing was changed. So it is returned only if no shard has, or may have, applied its
//! part.

use std::fmt;

use rivermark_commands::Outcome;
use rivermark_commands::outcome::StreamsRead;
use rivermark_types::ShardId;

use super::Join;

/// The result of one shard's part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartResult<E> {
    Outcome(Outcome),
    /// It has not reached the shard's log.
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

fn has_entries(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Streams(read) => !read.streams.is_empty(),
        Outcome::StreamsClaimed(_) => true,
        _ => false,
    }
}

//! The reply to a command that several shards apply, when some of them have not.
//!
//! A refusal promises that nothing was changed. So it is passed on only if no shard has applied its part, or may have.

use std::fmt;

use rivermark_commands::Outcome;
use rivermark_commands::outcome::StreamsRead;
use rivermark_types::ShardId;

use super::Join;

/// How the part of one shard has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartEnd<E> {
    Outcome(Outcome),
    /// It has not reached the shard's log.
    NotApplied(E),
    Unknown,
}

/// Why a command has no outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum Incomplete<E> {
    /// No shard has changed anything.
    NotApplied(E),
    Partial(Reached),
}

/// What became of a command at each of its shards.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reached {
    pub applied: Vec<ShardId>,
    pub unknown: Vec<ShardId>,
    pub not_applied: Vec<ShardId>,
}

impl Reached {
    pub fn of<E>(parts: &[(ShardId, PartEnd<E>)]) -> Self {
        let mut reached = Self::default();
        for (shard, end) in parts {
            match end {
                PartEnd::Outcome(Outcome::Rejected(_)) | PartEnd::NotApplied(_) => &mut reached.not_applied,
                PartEnd::Outcome(_) => &mut reached.applied,
                PartEnd::Unknown => &mut reached.unknown,
            }
            .push(*shard);
        }
        reached
    }
}

impl fmt::Display for Reached {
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
    /// Like [`Self::join`], for parts that may have failed. XREADGROUP returns what some shards have delivered although others
    /// have refused: these entries belong to the consumer, and a reply may always be shorter.
    ///
    /// # Errors
    /// [`Incomplete`].
    pub fn join_writes<E>(self, parts: Vec<(ShardId, PartEnd<E>)>) -> Result<Outcome, Incomplete<E>> {
        let reached = Reached::of(&parts);
        let outcomes = || {
            parts.iter().filter_map(|(_, end)| if let PartEnd::Outcome(it) = end { Some(it) } else { None })
        };
        let has_delivered = outcomes().any(has_entries);
        // A group that was destroyed a moment ago: the other shards have found nothing to read.
        let lacks_group = outcomes().count() == parts.len()
            && outcomes().all(|outcome| {
                matches!(outcome, Outcome::Streams(_) | Outcome::Rejected(_)) && !outcome.is_deferred()
            });
        let is_uniform = reached.applied.is_empty() || reached.not_applied.is_empty();
        if !reached.unknown.is_empty() || !(is_uniform || has_delivered || lacks_group) {
            return Err(Incomplete::Partial(reached));
        }
        let outcome = |(_, end)| match end {
            PartEnd::Outcome(Outcome::Rejected(_)) | PartEnd::NotApplied(_) if has_delivered => {
                Ok(Outcome::Streams(StreamsRead::default()))
            }
            PartEnd::Outcome(outcome) => Ok(outcome),
            PartEnd::NotApplied(error) => Err(Incomplete::NotApplied(error)),
            PartEnd::Unknown => unreachable!("no part is unknown"),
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

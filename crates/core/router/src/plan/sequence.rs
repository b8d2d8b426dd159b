//! XREADGROUP with a budget across several shards. They are read one after another, each with the remaining budget.
//!
//! A delivery cannot be undone, so no shard may deliver more than the reply may contain. Streams are read in the order
//! of the request; adjacent streams on the same shard are read together.

use rivermark_cluster::Topology;
use rivermark_commands::allowance::Allowance;
use rivermark_commands::command::{ReadBudget, XReadGroup};
use rivermark_commands::outcome::StreamClaims;
use rivermark_commands::{Command, Outcome};
use rivermark_types::ShardId;

use super::streams::{joined, spend, unclaimed};
use super::{Unroutable, owner};

/// The steps of one XREADGROUP. Propose the command from [`Self::next_step`] and pass its outcome to
/// [`Self::record_outcome`] until there is no next step, then call [`Self::finish`].
///
/// The caller must first ask all shards with [`GroupsExist`] whether the group is missing anywhere. A step
/// that is rejected ends the sequence: with its rejection, unless earlier steps have delivered entries.
///
/// [`GroupsExist`]: rivermark_commands::query::GroupsExist
#[derive(Debug)]
pub struct GroupReadSequence {
    read: XReadGroup,
    /// The remaining steps, last first: a shard and the number of its streams.
    steps: Vec<(ShardId, usize)>,
    /// How many streams the previous steps have read.
    taken: usize,
    allowance: Allowance,
    claims: Vec<StreamClaims>,
    failure: Option<Outcome>,
}

impl GroupReadSequence {
    /// The sequence may have only one step.
    ///
    /// # Errors
    /// [`Unroutable::NoShards`].
    pub fn new(read: XReadGroup, topology: &Topology) -> Result<Self, Unroutable> {
        let mut steps: Vec<(ShardId, usize)> = Vec::new();
        for (key, _) in &read.streams {
            let shard = owner(key.slot(), topology)?;
            match steps.last_mut() {
                Some((last, count)) if *last == shard => *count += 1,
                _ => steps.push((shard, 1)),
            }
        }
        steps.reverse();
        let allowance = Allowance::new(&read.budget);
        Ok(Self { read, steps, taken: 0, allowance, claims: Vec::new(), failure: None })
    }

    /// The next command to propose, and its shard. `None` once the sequence has ended.
    pub fn next_step(&self) -> Option<(ShardId, Command)> {
        if self.failure.is_some() || self.allowance.is_over() {
            return None;
        }
        let (shard, count) = *self.steps.last()?;
        let streams = self.read.streams[self.taken..self.taken + count].to_vec();
        let budget = match self.read.budget {
            ReadBudget::UNLIMITED => ReadBudget::UNLIMITED,
            _ => self.allowance.budget(),
        };
        Some((shard, Command::XReadGroup(XReadGroup { streams, budget, ..self.read.clone() })))
    }

    /// Records the outcome of the current step.
    pub fn record_outcome(&mut self, outcome: Outcome) {
        let Some((_, count)) = self.steps.pop() else { return };
        let mut share = match outcome {
            Outcome::StreamsClaimed(claims) => claims,
            Outcome::Streams(read) => unclaimed(read.streams),
            failure => {
                self.failure = Some(failure);
                return;
            }
        };
        spend(&mut self.allowance, &share);
        let before = u32::try_from(self.taken).unwrap_or(u32::MAX);
        for claims in &mut share {
            claims.read.index += before;
        }
        self.claims.append(&mut share);
        self.taken += count;
    }

    /// The outcome of the whole XREADGROUP.
    pub fn finish(self) -> Outcome {
        self.failure.filter(|_| self.claims.is_empty()).unwrap_or_else(|| joined(self.claims, Vec::new()))
    }
}

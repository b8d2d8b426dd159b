//! One shard's outcomes for its part of a run.
//!
//! Only the shard knows the size of a read's answer. So a leader answers a batch of the reads and reports the size of
//! the next one, and the connection fetches more when its client has read the replies so far.

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::command::FirstEntry;
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_shards::Unavailable;
use rivermark_types::ShardId;

use crate::cluster::shards::Shards;
use crate::cluster::shards::reads::{Answers, Reads, is_outdated};

/// Stands for the outcome of a command that was held back.
const UNSENT: Outcome = Outcome::Waiting { progress: 0 };

/// A write that has not been applied, and that matters to the writes behind it.
pub struct RefusedWrite {
    pub command: Command,
    /// `None` if it was held back.
    pub rejection: Option<Rejection>,
}

pub struct ShardOutcomes {
    outcomes: Result<std::vec::IntoIter<Outcome>, Unavailable>,
    request: Option<BatchRequest>,
    /// Set if requests were refused by a migration or for load, or if a script needs the log. For writes, it has the command of each such outcome.
    refused: Option<std::vec::IntoIter<Command>>,
}

/// The queries that were sent for a read batch.
struct BatchRequest {
    shard: ShardId,
    queries: Arc<[Query]>,
    /// How many of the queries are the client's, and how many of those were answered.
    count: usize,
    answered: usize,
    /// The estimated size of the first unanswered query's outcome.
    weight: usize,
}

impl ShardOutcomes {
    pub fn whole(outcomes: Answers) -> Self {
        Self { outcomes: outcomes.map(Vec::into_iter), request: None, refused: None }
    }

    /// `refused` has the commands that were refused for their slot epoch or for load.
    pub fn of_writes(outcomes: Answers, refused: Vec<Command>) -> Self {
        let is_refused = outcomes.is_ok() && !refused.is_empty();
        Self { refused: is_refused.then(|| refused.into_iter()), ..Self::whole(outcomes) }
    }

    pub fn of_unsent(commands: Vec<Command>) -> Self {
        Self::of_writes(Ok(vec![UNSENT; commands.len()]), commands)
    }

    pub fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// The outcomes that have not been taken.
    pub fn outcomes_mut(&mut self) -> &mut [Outcome] {
        self.outcomes.as_mut().map_or(&mut [], |outcomes| outcomes.as_mut_slice())
    }

    /// Takes the next outcome if it is that of a refused write.
    pub fn take_refused(&mut self) -> Option<RefusedWrite> {
        let outcomes = self.outcomes.as_mut().ok()?;
        let rejection = match outcomes.as_slice().first()? {
            Outcome::Rejected(it) if *it == Rejection::Resharded || it.depends_on_load() => Some(it.clone()),
            outcome if *outcome == UNSENT => None,
            _ => return None,
        };
        let command = self.refused.as_mut()?.next().expect("the session returns each refused command");
        outcomes.next();
        Some(RefusedWrite { command, rejection })
    }

    /// Returns one read batch per part.
    pub async fn fetch(
        shards: &Shards,
        topology: &Topology,
        mut parts: Vec<(ShardId, Vec<Query>)>,
        first: FirstEntry,
    ) -> Vec<Self> {
        let counts: Vec<_> = parts.iter().map(|(_, queries)| queries.len()).collect();
        for (_, queries) in &mut parts {
            queries.push(Query::ReadBatch(first));
        }
        let reads = Reads::new(parts, topology);
        let answers = reads.execute(&shards.clients).await;
        let batch = |(((shard, queries), count), mut answer): ((_, usize), Answers)| {
            let needs_log = |outcome: &Outcome| matches!(outcome, Outcome::Rejected(it) if it.needs_log());
            let is_refused = is_outdated(&answer) || answer.iter().flatten().any(needs_log);
            let refused = is_refused.then(Default::default);
            let mut request = BatchRequest { shard, queries, count, answered: count, weight: 0 };
            if let Ok(outcomes) = &mut answer {
                if let Some(Outcome::Integer(weight)) = outcomes.pop() {
                    request.weight = usize::try_from(weight).unwrap_or(0);
                }
                outcomes.truncate(count);
                request.answered = outcomes.len();
            }
            Self { request: Some(request), refused, ..Self::whole(answer) }
        };
        reads.parts.into_iter().zip(counts).zip(answers).map(batch).collect()
    }

    /// The approximate size of the next outcome, if it has not been fetched yet.
    pub fn missing_bytes(&self) -> Option<usize> {
        let request = self.request.as_ref().filter(|request| request.answered < request.count)?;
        self.outcomes.as_ref().is_ok_and(|outcomes| outcomes.len() == 0).then_some(request.weight)
    }

    /// The reads whose outcomes have not been taken, unless the shard has failed.
    pub fn remaining(&self) -> Option<(ShardId, Vec<Query>)> {
        let request = self.request.as_ref()?;
        let outcomes = self.outcomes.as_ref().ok()?;
        Some((request.shard, request.queries[request.answered - outcomes.len()..request.count].to_vec()))
    }

    /// # Errors
    /// The shard could not be reached in time.
    pub fn take(&mut self) -> Result<Outcome, Unavailable> {
        match &mut self.outcomes {
            Ok(outcomes) => Ok(outcomes.next().expect("a shard answers every command it was given")),
            Err(error) => Err(error.clone()),
        }
    }
}

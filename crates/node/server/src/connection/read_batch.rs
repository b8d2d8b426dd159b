//! What one shard has answered to its part of a run.
//!
//! The size of an answer to a read is known only at the shard. So a leader answers a portion of the reads and says what the
//! next one weighs, and the connection asks for more when its client has taken the replies so far.

use std::sync::Arc;

use rivermark_commands::command::FirstEntry;
use rivermark_commands::{Outcome, Query};
use rivermark_shards::Unavailable;
use rivermark_types::{ShardId, versions};

use crate::cluster::shards::Shards;
use crate::cluster::shards::reads::{Answers, Reads};

pub struct Portion {
    outcomes: Result<std::vec::IntoIter<Outcome>, Unavailable>,
    asked: Option<Asked>,
}

/// The reads of a portion.
struct Asked {
    shard: ShardId,
    queries: Arc<[Query]>,
    /// How many of the queries are the client's, and how many of those were answered.
    count: usize,
    answered: usize,
    /// Of the first one that was not answered.
    weight: usize,
}

impl Portion {
    pub fn whole(outcomes: Answers) -> Self {
        Self { outcomes: outcomes.map(Vec::into_iter), asked: None }
    }

    /// Returns a portion for each part.
    pub async fn ask(shards: &Shards, mut parts: Vec<(ShardId, Vec<Query>)>, first: FirstEntry) -> Vec<Self> {
        let version = shards.version();
        let counts: Vec<_> = parts.iter().map(|(_, queries)| queries.len()).collect();
        for (_, queries) in &mut parts {
            queries.extend((version >= versions::BOUNDS).then_some(Query::Portion(first)));
        }
        let reads = Reads::new(parts, version);
        let answers = reads.ask(&shards.clients).await;
        let portion = |(((shard, queries), count), mut answer): ((_, usize), Answers)| {
            let mut asked = Asked { shard, queries, count, answered: count, weight: 0 };
            if let Ok(outcomes) = &mut answer {
                if version >= versions::BOUNDS
                    && let Some(Outcome::Integer(weight)) = outcomes.pop()
                {
                    asked.weight = usize::try_from(weight).unwrap_or(0);
                }
                outcomes.truncate(count);
                asked.answered = outcomes.len();
            }
            Self { asked: Some(asked), ..Self::whole(answer) }
        };
        reads.parts.into_iter().zip(counts).zip(answers).map(portion).collect()
    }

    /// If the next outcome has yet to be asked for, about how many bytes it has.
    pub fn missing_bytes(&self) -> Option<usize> {
        let asked = self.asked.as_ref().filter(|asked| asked.answered < asked.count)?;
        self.outcomes.as_ref().is_ok_and(|outcomes| outcomes.len() == 0).then_some(asked.weight)
    }

    /// The reads whose outcomes have not been taken, unless the shard has failed.
    pub fn remaining(&self) -> Option<(ShardId, Vec<Query>)> {
        let (asked, outcomes) = (self.asked.as_ref()?, self.outcomes.as_ref().ok()?);
        Some((asked.shard, asked.queries[asked.answered - outcomes.len()..asked.count].to_vec()))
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

//! What one shard has answered to its part of a run.
//!
//! The size of an answer to a read is known only at the shard. So a leader answers a portion of the reads and says what the
//! next one weighs, and the connection asks for more when its client has taken the replies so far.

use std::sync::Arc;

use rivermark_commands::command::FirstEntry;
use rivermark_commands::{Outcome, Query};
use rivermark_types::ShardId;

use crate::node::shards::Shards;
use crate::shards::Unavailable;

pub struct Portion {
    outcomes: Result<std::vec::IntoIter<Outcome>, Unavailable>,
    rest: Option<Rest>,
}

/// The reads that were not answered.
struct Rest {
    shard: ShardId,
    queries: Vec<Query>,
    /// Of the first one.
    weight: usize,
}

impl Portion {
    pub fn whole(outcomes: Result<Vec<Outcome>, Unavailable>) -> Self {
        Self { outcomes: outcomes.map(Vec::into_iter), rest: None }
    }

    pub fn ask(
        shards: &Shards,
        shard: ShardId,
        mut queries: Vec<Query>,
        first: FirstEntry,
    ) -> impl Future<Output = Self> + use<> {
        let count = queries.len();
        queries.extend(shards.know_bounds().then_some(Query::Portion(first)));
        let queries: Arc<[Query]> = queries.into();
        let answer = shards.clients.query(shard, Arc::clone(&queries));
        async move {
            let (mut answer, mut rest) = (answer.await, None);
            if let Ok(outcomes) = &mut answer
                && outcomes.len() < queries.len()
                && let Some(Outcome::Integer(weight)) = outcomes.pop()
            {
                let queries = queries[outcomes.len()..count].to_vec();
                rest = Some(Rest { shard, queries, weight: usize::try_from(weight).unwrap_or(0) });
            }
            Self { rest, ..Self::whole(answer) }
        }
    }

    /// If the next outcome has yet to be asked for, about how many bytes it has.
    pub fn missing_bytes(&self) -> Option<usize> {
        let rest = self.rest.as_ref()?;
        self.outcomes.as_ref().is_ok_and(|outcomes| outcomes.len() == 0).then_some(rest.weight)
    }

    /// Asks for the next portion if this one is used up.
    pub async fn refill(&mut self, shards: &Shards) {
        if self.missing_bytes().is_some()
            && let Some(rest) = self.rest.take()
        {
            *self = Self::ask(shards, rest.shard, rest.queries, FirstEntry::Always).await;
        }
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

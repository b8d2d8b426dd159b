//! Queries shards in such a way that RENAME and COPY appear atomic.
//!
//! A query for a reserved key is retried when the stream has arrived. Shards answer at different moments, so they also
//! report the progress of their moves, and all are queried again if one may reflect a move that another does not.

use std::sync::Arc;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_commands::command::{MoveWatermarks, Scope};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_router::needs_new_plan;
use rivermark_shards::{ShardClients, Unavailable};
use rivermark_types::ShardId;

use super::leases::{LeaseError, MoveLease};

/// After this many attempts have been invalidated by moves, the reads take a lease.
const ATTEMPTS_WITHOUT_LEASE: u32 = 3;

/// The outcomes of one shard's queries.
pub type Answers = Result<Vec<Outcome>, Unavailable>;

/// Queries for some shards.
pub struct Reads<'a> {
    topology: &'a Topology,
    pub parts: Vec<(ShardId, Arc<[Query]>)>,
    /// Whether the last query of each part is [`Query::MoveWatermarks`].
    has_watermarks: bool,
}

impl<'a> Reads<'a> {
    pub fn new(parts: Vec<(ShardId, Vec<Query>)>, topology: &'a Topology) -> Self {
        let has_watermarks = parts.len() > 1;
        let finish = |(shard, mut queries): (ShardId, Vec<Query>)| {
            if has_watermarks {
                queries.push(Query::MoveWatermarks);
            }
            let slot_epoch = topology.slot_epoch(shard);
            if slot_epoch > 0 {
                queries.push(Query::SlotEpoch(slot_epoch));
            }
            (shard, queries.into())
        };
        Self { topology, parts: parts.into_iter().map(finish).collect(), has_watermarks }
    }

    /// Returns the answers of each part. If a stream does not arrive in time, the rejection stays among them.
    pub async fn execute(&self, clients: &ShardClients) -> Vec<Answers> {
        for _ in 0..ATTEMPTS_WITHOUT_LEASE {
            let (answers, is_consistent) = self.attempt(clients).await;
            if answers.iter().any(|answers| answers.is_err() || is_outdated(answers)) {
                return answers;
            }
            let reserved = answers.iter().flatten().flatten().find_map(|outcome| match outcome {
                Outcome::Rejected(Rejection::Reserved(message_id)) => Some(*message_id),
                _ => None,
            });
            match reserved {
                None if is_consistent => return answers,
                Some(message_id) if !clients.reservation_ends(message_id).await => return answers,
                _ => {}
            }
        }
        Box::pin(self.execute_under_lease(clients)).await
    }

    async fn execute_under_lease(&self, clients: &ShardClients) -> Vec<Answers> {
        let scopes: Vec<_> = self.parts.iter().map(|(shard, queries)| (*shard, scope_of(queries))).collect();
        match MoveLease::acquire(clients, self.topology, &scopes).await {
            Ok(lease) => {
                let (answers, _) = self.attempt(clients).await;
                lease.release_later(clients);
                answers
            }
            Err(LeaseError::Refused(refusal)) => {
                self.parts.iter().map(|(_, queries)| Ok(vec![refusal.clone(); queries.len()])).collect()
            }
            Err(LeaseError::Unavailable(shard, error)) => {
                vec![Err(error.before_any_change(shard)); self.parts.len()]
            }
        }
    }

    async fn attempt(&self, clients: &ShardClients) -> (Vec<Answers>, bool) {
        let futures = self.parts.iter().map(|(shard, queries)| clients.query(*shard, Arc::clone(queries)));
        let mut answers = join_all(futures).await;
        if !self.has_watermarks {
            return (answers, true);
        }
        let take =
            |((shard, _), answers): (&(ShardId, _), &mut Answers)| match answers.as_mut().ok()?.pop()? {
                Outcome::MoveWatermarks(lanes) => Some((*shard, lanes)),
                _ => None,
            };
        let watermarks: Vec<_> = self.parts.iter().zip(&mut answers).filter_map(take).collect();
        (answers, MoveWatermarks::are_consistent(&watermarks))
    }
}

/// Whether a migration has refused the queries. That concerns all of a part or none.
pub fn is_outdated(answers: &Answers) -> bool {
    answers.as_ref().is_ok_and(|outcomes| outcomes.first().is_some_and(needs_new_plan))
}

fn scope_of(queries: &[Query]) -> Scope {
    let is_marker =
        |query: &Query| matches!(query, Query::ReadBatch(_) | Query::MoveWatermarks | Query::SlotEpoch(_));
    if queries.iter().any(|query| !is_marker(query) && query.keys().next().is_none()) {
        return Scope::All;
    }
    Scope::Keys(queries.iter().flat_map(Query::keys).cloned().collect())
}

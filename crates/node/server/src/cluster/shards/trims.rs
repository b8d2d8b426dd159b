//! Trims that do not take exactly one log entry. Most of those that follow each XADD remove nothing, and a linearizable read answers
//! them. Those that would block their shard are finished in slices.

use std::sync::Arc;

use rivermark_cluster::Topology;
use rivermark_commands::command::{References, TrimPrecision, XTrim};
use rivermark_commands::{CachedOnly, Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::RaftNode;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_router::slices::finish_trim;
use rivermark_stream::Machine;
use rivermark_types::{ShardId, UnixMillis, versions};

use super::Shards;

const NOTHING_REMOVED: Outcome = Outcome::Integer(0);

/// Only a guess, because the local replica may lag. Without one: `~` removes entries only when a whole block can go.
pub fn likely_removes_nothing(raft: &RaftNode, topology: &Topology, shard: ShardId, trim: &XTrim) -> bool {
    if trim.trim.references != References::Keep || topology.version() < versions::ACCOUNTS {
        return false;
    }
    let Some(replica) = raft.replica(shard) else { return trim.trim.precision != TrimPrecision::Exact };
    let (now, query, blobs) =
        (UnixMillis::default(), Query::TryTrim(trim.clone()), CachedOnly(replica.blobs()));
    replica.with_machine(|machine: &Machine| machine.try_query(now, &query, &blobs)) == Ok(NOTHING_REMOVED)
}

impl Shards {
    pub(super) fn finish_partial_trims(self: &Arc<Self>) {
        let shards = Arc::downgrade(self);
        self.clients.finish_trims_with(Box::new(move |partial| {
            let shards = shards.upgrade();
            Box::pin(async move {
                let shards = shards?;
                finish_trim(partial, |slice| shards.propose(slice)).await
            })
        }));
    }

    /// Asks the leader first, and proposes the trim unless it would remove nothing.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn trim(&self, trim: XTrim) -> Result<Outcome, ReplyError> {
        if mutants::is_on(Mutant::TrustLocalTrim) {
            return Ok(NOTHING_REMOVED);
        }
        match self.query(Query::TryTrim(trim.clone())).await {
            Ok(NOTHING_REMOVED) => Ok(NOTHING_REMOVED),
            // A proposal would wait as long again.
            Err(error @ ReplyError::ShardDown(..)) => Err(error),
            Ok(_) | Err(_) => self.propose(Command::XTrim(trim)).await,
        }
    }
}

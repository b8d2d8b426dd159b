//! Trims with KEEPREF that are not simply proposed. Most of those that follow each XADD remove nothing, and a linearizable read answers
//! them without a log entry. Those that remove many jobs of a group would block their shard, and are sliced.

use std::sync::atomic::Ordering;

use rivermark_cluster::Topology;
use rivermark_commands::command::{References, TrimPrecision, XTrim};
use rivermark_commands::{CachedOnly, Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::RaftNode;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_router::slices::{SliceError, trim_in_slices};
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

/// Whether this node could not tell that the trim removes many jobs.
pub fn has_unknown_cost(raft: &RaftNode, topology: &Topology, shard: ShardId, trim: &XTrim) -> bool {
    trim.trim.references == References::Keep
        && topology.version() >= versions::ACCOUNTS
        && raft.replica(shard).is_none()
}

impl Shards {
    /// Must be called periodically. It spares the producers of a cluster without policies the lock of a replica.
    pub fn check_for_policies(&self, raft: &RaftNode) {
        let any = raft.replicas().iter().any(|replica| replica.with_machine(Machine::may_have_policies));
        self.may_have_policies.store(any, Ordering::Relaxed);
    }

    /// Whether this node's replica shows that the command needs [`Self::trim_in_slices`].
    #[inline]
    pub fn trims_many_jobs(&self, raft: &RaftNode, topology: &Topology, command: &Command) -> bool {
        self.may_have_policies.load(Ordering::Relaxed)
            && topology.version() >= versions::ACCOUNTS
            && (command.keepref_trim())
                .and_then(|(key, _)| raft.replica(topology.shard_of(key.slot())?))
                .is_some_and(|replica| {
                    replica.with_machine(|machine: &Machine| machine.trims_many_jobs(command))
                })
    }

    /// # Errors
    /// The shard could not be reached in time.
    pub async fn trim_in_slices(&self, command: Command) -> Result<Outcome, ReplyError> {
        trim_in_slices(command, |slice| self.propose(slice)).await.map_err(|interrupted| match interrupted {
            SliceError::FirstSlice(error) => error,
            SliceError::PartlyApplied => ReplyError::OutcomeUnknown,
        })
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
            // The local replica was wrong or missing, so the cost is not known.
            Ok(_) | Err(_) => Box::pin(self.trim_in_slices(Command::XTrim(trim))).await,
        }
    }
}

//! Keeps RENAME and COPY away from the keys of a request while several shards do their parts of it.

use std::time::Duration;

use futures_util::future::join_all;
use rivermark_commands::command::{Scope, Transfer};
use rivermark_commands::{Command, Outcome};
use rivermark_shards::{ShardClients, Unavailable};
use rivermark_types::ShardId;
use rivermark_types::limits::MOVE_LEASE_MS;
use tokio::time::Instant;

/// A lease that took longer to get is asked for again, so that the request has time under it.
const ACQUIRED_WITHIN: Duration = Duration::from_millis(MOVE_LEASE_MS / 2);
/// After so many rounds the request goes ahead anyway. Its end shows whether the lease has held.
const ROUNDS_MAX: u32 = 3;

/// A lease at each of some shards. If it is dropped without being released, it runs out.
pub struct MoveLease {
    id: u64,
    shards: Vec<ShardId>,
}

/// Why there is no lease. Nothing has been changed.
pub enum LeaseError {
    /// A stream did not arrive in time.
    Refused(Outcome),
    Unavailable(ShardId, Unavailable),
}

impl MoveLease {
    /// Returns when no stream is moving to a key of the scopes, and none can begin to move from or to one.
    ///
    /// # Errors
    /// [`LeaseError`].
    pub async fn acquire(clients: &ShardClients, scopes: &[(ShardId, Scope)]) -> Result<Self, LeaseError> {
        let lease = Self { id: rand::random(), shards: scopes.iter().map(|(shard, _)| *shard).collect() };
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            let granted =
                join_all(scopes.iter().map(|(shard, scope)| lease.ask(clients, *shard, scope))).await;
            if let Some(error) = granted.into_iter().find_map(Result::err) {
                lease.release_later(clients);
                return Err(error);
            }
            if began.elapsed() < ACQUIRED_WITHIN {
                break;
            }
        }
        Ok(lease)
    }

    async fn ask(&self, clients: &ShardClients, shard: ShardId, scope: &Scope) -> Result<(), LeaseError> {
        let lease = Transfer::Lease { shard, id: self.id, scope: scope.clone() };
        match clients.propose(shard, lease.into()).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(refusal) => Err(LeaseError::Refused(refusal)),
            Err(error) => Err(LeaseError::Unavailable(shard, error)),
        }
    }

    /// Ends the lease at one shard. The outcome is `Done` if it has held.
    pub fn release_at(&self, shard: ShardId) -> Command {
        Transfer::Release { shard, id: self.id }.into()
    }

    /// Ends the lease everywhere, ahead of whatever this node submits next.
    pub fn release_later(self, clients: &ShardClients) {
        for shard in &self.shards {
            drop(clients.submit(*shard, vec![self.release_at(*shard)]));
        }
    }
}

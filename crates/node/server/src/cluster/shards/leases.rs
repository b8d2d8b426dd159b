//! Keeps RENAME and COPY away from the keys of a request while several shards do their parts of it. A migration waits for
//! leases too, so no slot changes its owner meanwhile.

use std::time::Duration;

use futures_util::future::join_all;
use rivermark_cluster::Topology;
use rivermark_commands::command::{OutboxCommand, Scope};
use rivermark_commands::{Command, Outcome};
use rivermark_router::route_of;
use rivermark_shards::{ShardClients, Unavailable};
use rivermark_types::ShardId;
use rivermark_types::limits::MOVE_LEASE_MS;
use tokio::time::Instant;

/// A lease that took longer to acquire is requested again, so that enough of it is left for the request.
const ACQUIRE_TIME_MAX: Duration = Duration::from_millis(MOVE_LEASE_MS / 2);
/// After this many rounds the request proceeds anyway. The release shows whether the lease held.
const ROUNDS_MAX: u32 = 3;

/// A lease on each of several shards. If it is dropped without being released, it expires.
pub struct MoveLease {
    id: u64,
    shards: Vec<ShardId>,
}

/// Why a lease could not be acquired. Nothing has been changed.
pub enum LeaseError {
    /// A stream did not arrive in time, or slots are migrating.
    Refused(Outcome),
    Unavailable(ShardId, Unavailable),
}

impl MoveLease {
    /// Returns when no stream is moving to a key of the scopes, and none can begin to move from or to one.
    ///
    /// # Errors
    /// [`LeaseError`].
    pub async fn acquire(
        clients: &ShardClients,
        topology: &Topology,
        scopes: &[(ShardId, Scope)],
    ) -> Result<Self, LeaseError> {
        let lease = Self { id: rand::random(), shards: scopes.iter().map(|(shard, _)| *shard).collect() };
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            let granted = join_all(
                scopes.iter().map(|(shard, scope)| lease.acquire_at(clients, topology, *shard, scope)),
            )
            .await;
            if let Some(error) = granted.into_iter().find_map(Result::err) {
                lease.release_later(clients);
                return Err(error);
            }
            if began.elapsed() < ACQUIRE_TIME_MAX {
                break;
            }
        }
        Ok(lease)
    }

    async fn acquire_at(
        &self,
        clients: &ShardClients,
        topology: &Topology,
        shard: ShardId,
        scope: &Scope,
    ) -> Result<(), LeaseError> {
        let lease = Command::from(OutboxCommand::Lease { shard, id: self.id, scope: scope.clone() });
        match clients.propose_routed(shard, &route_of(&lease, shard, topology), &lease).await {
            Ok(Outcome::Done) => Ok(()),
            Ok(refusal) => Err(LeaseError::Refused(refusal)),
            Err(error) => Err(LeaseError::Unavailable(shard, error)),
        }
    }

    /// Releases the lease at one shard. The outcome is `Done` if it held.
    pub fn release_at(&self, shard: ShardId) -> Command {
        OutboxCommand::Release { shard, id: self.id }.into()
    }

    /// Releases the lease at all shards, ahead of whatever this node submits next.
    pub fn release_later(self, clients: &ShardClients) {
        for shard in &self.shards {
            drop(clients.submit(*shard, vec![self.release_at(*shard)]));
        }
    }
}

//! Proposes a command to all shards that it involves, and joins their results into one reply that accurately reports
//! what was applied.

use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use rivermark_cluster::Topology;
use rivermark_commands::Reach;
use rivermark_commands::command::CommandSpread;
use rivermark_commands::command::Scope;
use rivermark_commands::{Command, Outcome, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_router::slices::{SliceError, in_slices, needs_slices};
use rivermark_router::{IncompleteWrite, PartResult, Plan, plan_command, route_of, sole_owner};
use rivermark_shards::{EncodedCommands, Unavailable};
use rivermark_types::{ShardId, versions};

use super::Shards;
use super::leases::{LeaseError, MoveLease};
use crate::cluster::reply::{partly_applied, reply_error, unroutable};

const RESHARDED: Outcome = Outcome::Rejected(Rejection::Resharded);

impl Shards {
    /// Proposes a command to the shards that it concerns, in slices if it is large, and waits for its outcome.
    ///
    /// # Errors
    /// A shard could not be reached in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ReplyError> {
        let command = &command;
        let attempt =
            move |topology: Arc<Topology>| async move { self.propose_once(&topology, command.clone()).await };
        self.with_replanning(attempt, |result| result.as_ref().ok()).await
    }

    /// Like [`Self::propose`], for callers that plan a refused command again themselves.
    ///
    /// # Errors
    /// A shard could not be reached in time. The error says "not applied" only if that holds for all shards.
    pub async fn propose_once(&self, topology: &Topology, command: Command) -> Result<Outcome, ReplyError> {
        // Its slices cannot follow their keys, so even on one shard a lease must keep migrations away.
        let is_sliced_flush =
            matches!(command, Command::FlushDatabase(_)) && topology.version() >= versions::RESHARDING;
        let Plan { mut parts, join } = plan_command(command, topology).map_err(unroutable)?;
        if parts.len() == 1 && !is_sliced_flush {
            let (shard, command) = parts.remove(0);
            return self.propose_in_slices(topology, shard, command).await.map_err(reply_error);
        }
        let scopes: Option<Vec<_>> =
            parts.iter().map(|(shard, part)| Some((*shard, deleted_by(part)?))).collect();
        // The lease also finds a shard that is down before anything is deleted.
        let lease = match scopes.filter(|_| topology.version() >= versions::ORDERED_OUTBOX) {
            None => None,
            Some(scopes) => match MoveLease::acquire(&self.clients, topology, &scopes).await {
                Ok(lease) => Some(lease),
                Err(LeaseError::Refused(refusal)) => return Ok(refusal),
                Err(LeaseError::Unavailable(shard, error)) => {
                    return Err(reply_error(error.before_any_change(shard)));
                }
            },
        };
        let lease = lease.as_ref();
        let run = |(shard, part)| async move {
            let ended = match lease {
                Some(lease) => self.delete(topology, shard, part, lease).await,
                None => self.propose_part(topology, shard, part).await,
            };
            (shard, part_end(ended))
        };
        join.join_writes(join_all(parts.into_iter().map(run)).await).map_err(|incomplete| match incomplete {
            IncompleteWrite::NotApplied(error) => reply_error(error),
            IncompleteWrite::Partial(reached) => partly_applied(&reached),
        })
    }

    /// The other parts may have been applied, so only this one is planned again if a migration separates its keys.
    async fn propose_part(
        &self,
        topology: &Topology,
        shard: ShardId,
        part: Command,
    ) -> Result<Outcome, Unavailable> {
        let outcome = self.propose_in_slices(topology, shard, part.clone()).await?;
        if outcome != RESHARDED || self.topology().slot_map_epoch() == topology.slot_map_epoch() {
            return Ok(outcome);
        }
        self.propose_boxed(part).await.map_err(|_| Unavailable::OutcomeUnknown)
    }

    /// Boxed, because it is recursive.
    fn propose_boxed(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ReplyError>> {
        Box::pin(self.propose(command))
    }

    /// If the lease has not held, a stream may have moved away before it could be deleted, so the outcome is unknown.
    async fn delete(
        &self,
        topology: &Topology,
        shard: ShardId,
        command: Command,
        lease: &MoveLease,
    ) -> Result<Outcome, Unavailable> {
        let release = lease.release_at(shard);
        let (outcome, released) = if needs_slices(&command) {
            let outcome = self.propose_in_slices(topology, shard, command).await?;
            (outcome, self.clients.propose(shard, release).await.ok())
        } else {
            let mut both = EncodedCommands::routed(route_of(&command, shard, topology));
            [command, release].iter().try_for_each(|command| both.try_push(command))?;
            let mut outcomes = self.clients.submit(shard, both).await?;
            (outcomes.remove(0), outcomes.pop())
        };
        let is_certain = released == Some(Outcome::Done) || matches!(outcome, Outcome::Rejected(_));
        if is_certain { Ok(outcome) } else { Err(Unavailable::OutcomeUnknown) }
    }

    /// Proposes a command to the shard that `topology` has assigned it to, in slices if it is large.
    ///
    /// # Errors
    /// The shard could not be reached in time.
    pub async fn propose_in_slices(
        &self,
        topology: &Topology,
        shard: ShardId,
        command: Command,
    ) -> Result<Outcome, Unavailable> {
        let ended =
            in_slices(command, topology.version(), |slice| self.propose_slice(topology, shard, slice)).await;
        ended.map_err(|interrupted| match interrupted {
            SliceError::FirstSlice(error) => error,
            SliceError::PartlyApplied => Unavailable::OutcomeUnknown,
        })
    }

    /// Follows the slice's keys from shard to shard, as long as they stay together.
    async fn propose_slice(
        &self,
        topology: &Topology,
        shard: ShardId,
        slice: Command,
    ) -> Result<Outcome, Unavailable> {
        let mut outcome = self.propose_to(topology, shard, &slice).await?;
        let mut newer: Option<Arc<Topology>> = None;
        while outcome == RESHARDED && self.slot_map_changed(newer.as_deref().unwrap_or(topology)).await {
            let topology = newer.insert(self.topology());
            let Some(owner) = sole_owner(&slice, topology) else { break };
            outcome = self.propose_to(topology, owner, &slice).await?;
        }
        Ok(outcome)
    }
}

fn part_end(ended: Result<Outcome, Unavailable>) -> PartResult<Unavailable> {
    match ended {
        Ok(outcome) => PartResult::Outcome(outcome),
        Err(Unavailable::OutcomeUnknown) => PartResult::Unknown,
        Err(error) => PartResult::NotApplied(error),
    }
}

fn deleted_by(command: &Command) -> Option<Scope> {
    match (command.spread(), command.reach()) {
        (CommandSpread::Delete(keys), _) => Some(Scope::Keys(keys.to_vec())),
        (_, Reach::Database(database)) => Some(database.map_or(Scope::All, Scope::Database)),
        _ => None,
    }
}

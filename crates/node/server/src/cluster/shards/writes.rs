//! Proposes a command to all shards that it involves, and joins their results into one reply that accurately reports
//! what was applied.

use futures_util::future::join_all;
use rivermark_commands::command::Scope;
use rivermark_commands::{Command, Outcome};
use rivermark_protocol::ReplyError;
use rivermark_router::slices::{SliceError, in_slices, needs_slices};
use rivermark_router::{IncompleteWrite, PartResult, Plan};
use rivermark_shards::{ShardClients, Unavailable};
use rivermark_types::{ShardId, versions};

use super::leases::{LeaseError, MoveLease};
use crate::cluster::reply::{partly_applied, reply_error};

/// # Errors
/// A shard could not be reached in time. The error says "not applied" only if that holds for all shards.
pub async fn propose(
    clients: &ShardClients,
    version: u32,
    plan: Plan<Command>,
) -> Result<Outcome, ReplyError> {
    let Plan { mut parts, join } = plan;
    if parts.len() == 1 {
        let (shard, command) = parts.remove(0);
        return propose_in_slices(clients, version, shard, command).await.map_err(reply_error);
    }
    let scopes: Option<Vec<_>> =
        parts.iter().map(|(shard, part)| Some((*shard, deleted_by(part)?))).collect();
    // The lease also finds a shard that is down before anything is deleted.
    let lease = match scopes.filter(|_| version >= versions::ORDERED_OUTBOX) {
        None => None,
        Some(scopes) => match MoveLease::acquire(clients, &scopes).await {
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
            Some(lease) => delete(clients, version, shard, part, lease).await,
            None => propose_in_slices(clients, version, shard, part).await,
        };
        (shard, part_end(ended))
    };
    join.join_writes(join_all(parts.into_iter().map(run)).await).map_err(|incomplete| match incomplete {
        IncompleteWrite::NotApplied(error) => reply_error(error),
        IncompleteWrite::Partial(reached) => partly_applied(&reached),
    })
}

fn part_end(ended: Result<Outcome, Unavailable>) -> PartResult<Unavailable> {
    match ended {
        Ok(outcome) => PartResult::Outcome(outcome),
        Err(Unavailable::OutcomeUnknown) => PartResult::Unknown,
        Err(error) => PartResult::NotApplied(error),
    }
}

fn deleted_by(command: &Command) -> Option<Scope> {
    match command {
        Command::Delete(keys) => Some(Scope::Keys(keys.clone())),
        Command::FlushDatabase(database) => Some(Scope::Database(*database)),
        Command::FlushAll => Some(Scope::All),
        _ => None,
    }
}

/// If the lease has not held, a stream may have moved away before it could be deleted, so the outcome is unknown.
async fn delete(
    clients: &ShardClients,
    version: u32,
    shard: ShardId,
    command: Command,
    lease: &MoveLease,
) -> Result<Outcome, Unavailable> {
    let release = lease.release_at(shard);
    let (outcome, released) = if needs_slices(&command) {
        let outcome = propose_in_slices(clients, version, shard, command).await?;
        (outcome, clients.propose(shard, release).await.ok())
    } else {
        let mut outcomes = clients.submit(shard, vec![command, release]).await?;
        (outcomes.remove(0), outcomes.pop())
    };
    let is_certain = released == Some(Outcome::Done) || matches!(outcome, Outcome::Rejected(_));
    if is_certain { Ok(outcome) } else { Err(Unavailable::OutcomeUnknown) }
}

/// Proposes a command to one shard, in slices if it is large.
///
/// # Errors
/// The shard could not be reached in time.
pub async fn propose_in_slices(
    clients: &ShardClients,
    version: u32,
    shard: ShardId,
    command: Command,
) -> Result<Outcome, Unavailable> {
    let ended = in_slices(command, version, |slice| clients.propose(shard, slice)).await;
    ended.map_err(|interrupted| match interrupted {
        SliceError::FirstSlice(error) => error,
        SliceError::PartlyApplied => Unavailable::OutcomeUnknown,
    })
}

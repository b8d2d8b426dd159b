//! Transactions over several shards.
//!
//! Each is decided by one log entry of its first shard, which from then on owes the rest. So nothing here is needed for the
//! work to be completed: if this node dies, the [courier](crate::cluster::outbox) does it.

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rivermark_commands::command::{Carrier, Lane, MemoryCheck, ParcelId, Step, Transaction, Transfer};
use rivermark_commands::{Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_router::Reached;
use rivermark_shards::poll;
use rivermark_types::limits::PARCEL_BYTES_MAX;
use rivermark_types::{ShardId, StreamKey, versions};

use crate::cluster::outbox::OVERDUE_AFTER;
use crate::cluster::reply::{Answer, partly_applied, transaction_error};
use crate::cluster::shards::Shards;
use crate::node::Node;
use crate::node::upgrade::try_version;

/// Returns whether the outbox keeps order, which it does once the upgrade of the cluster is complete.
///
/// # Errors
/// A node does not know the outbox at all.
pub async fn require_outbox(node: &Node) -> Result<bool, ReplyError> {
    let required = node.cluster.require_version(versions::OUTBOX).await;
    required.map_err(|reason| ReplyError::CrossShardTooEarly(reason.into()))?;
    Ok(try_version(&node.cluster, &node.lookout, versions::ORDERED_OUTBOX).await)
}

/// A receiver cannot refuse what its sender has decided, so it is asked first. This also waits for its reserved keys, which
/// would hold up every later transaction of the lane.
///
/// # Errors
/// The reply if the shard is down or would refuse.
pub async fn admit(
    shards: &Shards,
    shard: ShardId,
    keys: Vec<StreamKey>,
    memory: MemoryCheck,
) -> Result<(), Answer> {
    match shards.ask_one(shard, Query::Admission { shard, keys, memory }).await? {
        Outcome::Done => Ok(()),
        refusal => Err(Answer::Outcome(refusal)),
    }
}

/// Applies the parts of a transaction, and returns the outcomes of each.
///
/// # Errors
/// The reply if the transaction was refused, or if the outcome of a part is not known.
pub async fn transact(
    node: &Node,
    mut parts: Vec<(ShardId, Transaction)>,
) -> Result<Vec<Vec<Outcome>>, Answer> {
    let (shards, is_ordered) = (&node.shards, require_outbox(node).await?);
    let (from, own) = parts.remove(0);
    let others: Vec<_> = parts.iter().map(|(to, part)| (*to, part.pack())).collect();
    if others.iter().any(|(_, part)| part.len() > PARCEL_BYTES_MAX) {
        return Err(ReplyError::TransactionTooLarge.into());
    }
    if is_ordered {
        try_join_all(parts.into_iter().map(|(to, part)| admit_part(shards, to, part))).await?;
    }
    let post = Transfer::Post { from, own, others: others.clone() };
    let (numbers, own) = match shards.transfer(post).await.map_err(transaction_error)? {
        Outcome::Posted { numbers, own } => (numbers, own),
        refusal => return Err(Answer::Outcome(refusal)),
    };
    let parcels = others.iter().zip(numbers).map(|((to, part), number)| {
        carry(shards, ParcelId { lane: Lane { from, to: *to }, number }, part.clone())
    });
    let carried = join_all(parcels).await;
    // The transaction is decided, so no error may say that it was not applied.
    let mut reached = Reached { applied: vec![from], ..Reached::default() };
    for ((to, _), outcomes) in others.iter().zip(&carried) {
        if outcomes.is_some() { &mut reached.applied } else { &mut reached.unknown }.push(*to);
    }
    let outcomes: Option<_> = [Some(own)].into_iter().chain(carried).collect();
    outcomes.ok_or_else(|| partly_applied(&reached).into())
}

async fn admit_part(shards: &Shards, shard: ShardId, part: Transaction) -> Result<(), Answer> {
    let mut keys: Vec<_> = part.steps.iter().flat_map(Step::keys).cloned().collect();
    keys.sort_unstable();
    keys.dedup();
    admit(shards, shard, keys, if part.needs_memory() { MemoryCheck::Enforce } else { MemoryCheck::Skip })
        .await
}

async fn carry(shards: &Shards, parcel: ParcelId, part: Bytes) -> Option<Vec<Outcome>> {
    let mut outcome = shards.deliver_part(parcel, part, Carrier::Router).await.ok()?;
    shards.settle_soon(parcel);
    if let Outcome::Waiting { .. } = outcome {
        let mut is_expedited = false;
        let collect = |waited| {
            if waited >= OVERDUE_AFTER && !std::mem::replace(&mut is_expedited, true) {
                drop(shards.clients.submit(parcel.lane.from, vec![Transfer::Expedite(parcel.lane).into()]));
            }
            shards.transfer(Transfer::Collect { shard: parcel.lane.to, parcel })
        };
        outcome = poll(shards.clients.timeout(), collect).await.ok()?;
    }
    match outcome {
        Outcome::Transaction(outcomes) => Some(outcomes),
        _ => None,
    }
}

//! Transactions, RENAME and COPY over several shards.
//!
//! Each is decided by one log entry of its first shard, which from then on owes the rest. So nothing here is needed for the
//! work to be completed: if this node dies, the [courier](crate::execute::courier) does it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use rivermark_cluster::versions;
use rivermark_commands::command::{Carrier, Lane, Move, MoveKind, Occupied, ParcelId, Transaction, Transfer};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_types::limits::PARCEL_BYTES_MAX;
use rivermark_types::{ShardId, StreamKey};
use tokio::time::{Instant, sleep};

use crate::node::cluster_view::ClusterView;
use crate::node::shards::Shards;
use crate::reply::{Answer, transaction_error};

/// A client waits for a stream that moves at least this fast.
const MOVED_BYTES_PER_MS_MIN: u64 = 1000;
const ASK_AGAIN_MAX: Duration = Duration::from_millis(50);

async fn require_outbox(cluster: &ClusterView) -> Result<(), ReplyError> {
    cluster
        .require_version(versions::OUTBOX)
        .await
        .map_err(|reason| ReplyError::CrossShardTooEarly(reason.into()))
}

/// Applies the parts of a transaction, and returns the outcomes of each.
///
/// # Errors
/// The reply if the transaction was refused, or if the outcome of a part is not known.
pub async fn transact(
    cluster: &ClusterView,
    shards: &Shards,
    mut parts: Vec<(ShardId, Transaction)>,
) -> Result<Vec<Vec<Outcome>>, Answer> {
    require_outbox(cluster).await?;
    let (from, own) = parts.remove(0);
    let others: Vec<_> = parts.into_iter().map(|(to, part)| (to, part.pack())).collect();
    if others.iter().any(|(_, part)| part.len() > PARCEL_BYTES_MAX) {
        return Err(ReplyError::TransactionTooLarge.into());
    }
    let post = Transfer::Post { from, own, others: others.clone() };
    let (numbers, own) = match shards.transfer(post).await.map_err(transaction_error)? {
        Outcome::Posted { numbers, own } => (numbers, own),
        refusal => return Err(Answer::Outcome(refusal)),
    };
    let parcels = others.into_iter().zip(numbers);
    let carried =
        parcels.map(|((to, part), number)| carry(shards, ParcelId { lane: Lane { from, to }, number }, part));
    // The transaction is decided, so no error may say that it was not applied.
    let outcomes: Option<_> = [Some(own)].into_iter().chain(join_all(carried).await).collect();
    outcomes.ok_or_else(|| ReplyError::OutcomeUnknown.into())
}

async fn carry(shards: &Shards, parcel: ParcelId, part: Bytes) -> Option<Vec<Outcome>> {
    let outcome = shards.transfer(Transfer::Receive { parcel, part, carrier: Carrier::Router }).await.ok()?;
    shards.settle_soon(parcel);
    match outcome {
        Outcome::Transaction(outcomes) => Some(outcomes),
        _ => None,
    }
}

/// RENAME, RENAMENX and COPY. `patience` is how long a shard may be without a leader.
pub async fn move_stream(
    cluster: &ClusterView,
    shards: &Shards,
    patience: Duration,
    lane: Lane,
    moved: Move,
) -> Answer {
    let (kind, occupied) = (moved.kind, moved.occupied);
    match post_and_wait(cluster, shards, patience, lane, moved).await {
        Ok(outcome) => Answer::Outcome(reply_to_move(kind, occupied, outcome)),
        Err(answer) => answer,
    }
}

async fn post_and_wait(
    cluster: &ClusterView,
    shards: &Shards,
    patience: Duration,
    lane: Lane,
    moved: Move,
) -> Result<Outcome, Answer> {
    require_outbox(cluster).await?;
    // The receiver is asked in any case, so that no stream sets out for a shard that is down.
    if exists(shards, &moved.to).await? && moved.occupied == Occupied::Keep {
        let has_source = exists(shards, &moved.from).await?;
        return Ok(Outcome::Rejected(if has_source { Rejection::KeyExists } else { Rejection::NoSuchKey }));
    }
    let posted = shards.transfer(Transfer::PostStream(lane, moved)).await?;
    let Outcome::Posted { numbers, own } = &posted else { return Ok(posted) };
    let (&[number], &[Outcome::Integer(bytes)]) = (&numbers[..], &own[..]) else {
        return Err(ReplyError::OutcomeUnknown.into());
    };
    let patience = patience + Duration::from_millis(bytes.unsigned_abs() / MOVED_BYTES_PER_MS_MIN);
    let began = Instant::now();
    while began.elapsed() < patience {
        sleep((began.elapsed() / 4).clamp(Duration::from_millis(1), ASK_AGAIN_MAX)).await;
        match shards.ask(Query::Receipt(ParcelId { lane, number })).await {
            Ok(Outcome::Nil) => {}
            Ok(outcome) => return Ok(outcome),
            Err(_) => break,
        }
    }
    Err(ReplyError::OutcomeUnknown.into())
}

async fn exists(shards: &Shards, key: &StreamKey) -> Result<bool, ReplyError> {
    // Unlike EXISTS, this counts no hit or miss.
    Ok(shards.ask(Query::KeyVersions(vec![key.clone()])).await? != Outcome::KeyVersions(vec![0]))
}

fn reply_to_move(kind: MoveKind, occupied: Occupied, outcome: Outcome) -> Outcome {
    match (kind, outcome) {
        (MoveKind::Rename, Outcome::Done) if occupied == Occupied::Replace => Outcome::Done,
        (_, Outcome::Done) => Outcome::Integer(1),
        (_, Outcome::Rejected(Rejection::KeyExists))
        | (MoveKind::Copy, Outcome::Rejected(Rejection::NoSuchKey)) => Outcome::Integer(0),
        (_, other) => other,
    }
}

//! RENAME, RENAMENX and COPY from one shard to another.
//!
//! The router begins a move at the shard of its source, and waits. The [courier](crate::cluster::outbox) at that shard's
//! leader takes all further steps, so the move ends although this node may die.

use std::slice;
use std::time::Duration;

use rand::Rng;
use rivermark_cluster::Topology;
use rivermark_commands::command::{
    Lane, MemoryCheck, Move, MoveKind, MoveTarget, Occupied, ParcelId, Transfer,
};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_router::Reached;
use rivermark_shards::{pause_after, poll};
use rivermark_types::{StreamKey, versions};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::reply::{Answer, partly_applied};
use crate::cluster::shards::Shards;
use crate::execute::outbox::{admit, require_outbox};
use crate::node::Node;
use crate::node::upgrade::try_version_for_keys;

/// Without a reservation, a client waits for a stream that moves at least this fast.
const MOVED_BYTES_PER_MS_MIN: u64 = 1000;

pub async fn execute(node: &Node, lane: Lane, moved: Move) -> Answer {
    let shards = &node.shards;
    let is_ordered = require_outbox(node).await;
    if is_ordered.is_ok() && moved.kind == MoveKind::Copy {
        try_version_for_keys(node, versions::COPY_IDEMPOTENT_IDS, slice::from_ref(&moved.from)).await;
    }
    let ended = match is_ordered {
        Ok(true) => move_with_reservation(shards, lane, &moved).await,
        Ok(false) => move_without_reservation(shards, lane, &moved).await,
        Err(error) => Err(error.into()),
    };
    ended.map_or_else(|answer| answer, |outcome| Answer::Outcome(reply(moved.kind, moved.occupied, outcome)))
}

async fn move_with_reservation(shards: &Shards, lane: Lane, moved: &Move) -> Result<Outcome, Answer> {
    let (memory, began) = (memory_check(&shards.topology(), lane, moved.kind), Instant::now());
    // Only one move at a time can reserve a key, and a crowd would spend its time on cancellations.
    let _turn = timeout(shards.clients.timeout(), shards.move_targets.lock(&moved.to)).await;
    loop {
        admit(shards, lane.to, vec![moved.to.clone()], memory).await?;
        let outcome =
            match shards.transfer(Transfer::BeginMove { lane, moved: moved.clone(), memory }).await? {
                Outcome::Posted { numbers, .. } => {
                    outcome_of(shards, lane, &numbers).await.ok_or_else(|| unknown(lane))?
                }
                refusal => refusal,
            };
        if outcome != Outcome::Rejected(Rejection::MoveContended)
            || began.elapsed() >= shards.clients.timeout()
        {
            return Ok(outcome);
        }
        // Two moves that have cancelled each other must not meet again.
        let pause = rand::rng().random_range(Duration::ZERO..=pause_after(began.elapsed()) * 4);
        sleep(pause).await;
    }
}

/// RENAME needs no memory, as in Redis, unless it brings the stream to a node that does not have it.
fn memory_check(topology: &Topology, lane: Lane, kind: MoveKind) -> MemoryCheck {
    let stays = topology
        .shard(lane.from)
        .zip(topology.shard(lane.to))
        .is_some_and(|(from, to)| to.replicas.iter().all(|node| from.replicas.contains(node)));
    if kind == MoveKind::Rename && stays { MemoryCheck::Skip } else { MemoryCheck::Enforce }
}

/// Waits until the stream has arrived. After the timeout the move is cancelled, unless its stream has been taken: that is
/// durable, and whatever needs the new key waits, so the move has succeeded.
async fn outcome_of(shards: &Shards, lane: Lane, numbers: &[u64]) -> Option<Outcome> {
    let parcel = ParcelId { lane, number: *numbers.first()? };
    let collect = |_| shards.transfer(Transfer::Collect { shard: lane.from, parcel });
    let outcome = match poll(shards.clients.timeout(), collect).await.ok()? {
        Outcome::Waiting { .. } => {
            let target = MoveTarget::Refused(Rejection::MoveContended);
            shards.transfer(Transfer::Decide { parcel, target }).await.ok()?
        }
        outcome => outcome,
    };
    (outcome != Outcome::Nil).then_some(outcome)
}

/// For a cluster in which a node still runs version 2.
async fn move_without_reservation(shards: &Shards, lane: Lane, moved: &Move) -> Result<Outcome, Answer> {
    // The receiver is asked in any case, so that no stream sets out for a shard that is down.
    if exists(shards, &moved.to).await? && moved.occupied == Occupied::Keep {
        let has_source = exists(shards, &moved.from).await?;
        return Ok(Outcome::Rejected(if has_source { Rejection::KeyExists } else { Rejection::NoSuchKey }));
    }
    let posted = shards.transfer(Transfer::PostStream(lane, moved.clone())).await?;
    let Outcome::Posted { numbers, own } = &posted else { return Ok(posted) };
    let (&[number], &[Outcome::Integer(bytes)]) = (&numbers[..], &own[..]) else { return Err(unknown(lane)) };
    let limit =
        shards.clients.timeout() + Duration::from_millis(bytes.unsigned_abs() / MOVED_BYTES_PER_MS_MIN);
    let ask = |_| async move {
        let outcome = shards.ask_one(lane.from, Query::Receipt(ParcelId { lane, number })).await?;
        Ok(if outcome == Outcome::Nil { Outcome::Waiting { progress: 0 } } else { outcome })
    };
    let outcome = poll(limit, ask).await.ok();
    outcome.filter(|outcome| !matches!(outcome, Outcome::Waiting { .. })).ok_or_else(|| unknown(lane))
}

async fn exists(shards: &Shards, key: &StreamKey) -> Result<bool, ReplyError> {
    // Unlike EXISTS, this counts no hit or miss.
    Ok(shards.ask(Query::KeyVersions(vec![key.clone()])).await? != Outcome::KeyVersions(vec![0]))
}

fn unknown(lane: Lane) -> Answer {
    partly_applied(&Reached { unknown: vec![lane.from, lane.to], ..Reached::default() }).into()
}

fn reply(kind: MoveKind, occupied: Occupied, outcome: Outcome) -> Outcome {
    match (kind, outcome) {
        (MoveKind::Rename, Outcome::Done) if occupied == Occupied::Replace => Outcome::Done,
        (_, Outcome::Done) => Outcome::Integer(1),
        (_, Outcome::Rejected(Rejection::KeyExists))
        | (MoveKind::Copy, Outcome::Rejected(Rejection::NoSuchKey)) => Outcome::Integer(0),
        (_, other) => other,
    }
}

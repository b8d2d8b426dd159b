//! RENAME, RENAMENX and COPY from one shard to another.
//!
//! The router starts a move at the source shard, and waits. The outbox relay on that shard's leader performs all
//! further steps, so the move completes even if this node dies.

pub(super) mod permissions;

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rivermark_cluster::Topology;
use rivermark_commands::command::{
    IfExists, MemoryCheck, MessageId, Move, MoveKind, MoveTarget, OutboxCommand, QueueCommand, Rename,
    ShardPair, Step, Transaction,
};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_raft::TIME_AHEAD_MAX_MS;
use rivermark_router::{ApplyReport, plan_move};
use rivermark_shards::{pause_after, poll};
use rivermark_types::StreamKey;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::reply::{Answer, partly_applied};
use crate::cluster::shards::Shards;
use crate::execute::outbox::admit;
use crate::node::Node;

pub async fn execute(node: &Node, command: Command) -> Answer {
    let command = &command;
    let attempt = move |topology: Arc<Topology>| async move {
        match plan_move(command, &topology) {
            Some((shard_pair, moved)) => across(node, &topology, shard_pair, moved, None).await,
            // A migration has brought the keys together.
            None => node
                .shards
                .propose_once(&topology, command.clone())
                .await
                .map_or_else(Answer::from, Answer::Outcome),
        }
    };
    node.shards.with_replanning(attempt, Answer::outcome).await
}

/// XSTANDBY RENAME. A follower marks its other writes by sending them in transactions, but those cannot rename between shards.
pub async fn rename_for_follower(node: &Node, rename: Rename, follower: u64) -> Answer {
    let mark = &Command::from(QueueCommand::ImportWrite { key: rename.from.clone(), follower });
    let rename = &Command::Rename(rename);
    let attempt = move |topology: Arc<Topology>| async move {
        if let Some((shard_pair, moved)) = plan_move(rename, &topology) {
            return across(node, &topology, shard_pair, moved, Some(follower)).await;
        }
        let steps = vec![Step::Command(mark.clone()), Step::Command(rename.clone())];
        let transaction = Command::Transaction(Transaction { watches: Vec::new(), steps });
        match node.shards.propose_once(&topology, transaction).await {
            Ok(Outcome::Transaction(mut outcomes)) => Answer::Outcome(outcomes.remove(1)),
            refusal => refusal.map_or_else(Answer::from, Answer::Outcome),
        }
    };
    node.shards.with_replanning(attempt, Answer::outcome).await
}

async fn across(
    node: &Node,
    topology: &Topology,
    shard_pair: ShardPair,
    moved: Move,
    follower: Option<u64>,
) -> Answer {
    let shards = &node.shards;
    let ahead = node.health.times_ahead().await;
    let ahead_ms = |shard| ahead.get(&shard).copied().unwrap_or(0);
    // A key's deadline, its leases and its ids are dates in its shard's time.
    if ahead_ms(shard_pair.from).abs_diff(ahead_ms(shard_pair.to)) > TIME_AHEAD_MAX_MS {
        return ReplyError::TimesDiffer.into();
    }
    let ended = move_with_reservation(shards, topology, shard_pair, &moved, follower).await;
    ended.map_or_else(|answer| answer, |outcome| Answer::Outcome(reply(moved.kind, moved.if_exists, outcome)))
}

async fn move_with_reservation(
    shards: &Shards,
    topology: &Topology,
    shard_pair: ShardPair,
    moved: &Move,
    follower: Option<u64>,
) -> Result<Outcome, Answer> {
    let memory = memory_check(topology, shard_pair, moved.kind);
    let begin = Command::from(match follower {
        Some(follower) => {
            OutboxCommand::BeginFollowerMove { shard_pair, moved: moved.clone(), memory, follower }
        }
        None => OutboxCommand::BeginMove { shard_pair, moved: moved.clone(), memory },
    });
    let began = Instant::now();
    // Only one move at a time can reserve a key, and many concurrent moves would mostly cancel each other.
    let _lock = timeout(shards.clients.timeout(), shards.move_targets.lock(&moved.to)).await;
    loop {
        admit(shards, topology, shard_pair.to, vec![moved.to.clone()], memory).await?;
        let outcome = match shards.propose_to(topology, shard_pair.from, &begin).await? {
            Outcome::Posted { numbers, .. } => outcome_of(shards, shard_pair, &numbers, &moved.to)
                .await
                .ok_or_else(|| unknown(shard_pair))?,
            refusal => refusal,
        };
        if outcome != Outcome::Rejected(Rejection::MoveContended)
            || began.elapsed() >= shards.clients.timeout()
        {
            return Ok(outcome);
        }
        // Jitter keeps two moves that have cancelled each other from colliding again.
        let pause = rand::rng().random_range(Duration::ZERO..=pause_after(began.elapsed()) * 4);
        sleep(pause).await;
    }
}

/// RENAME needs no memory, as in Redis, unless it brings the stream to a node that does not have it.
fn memory_check(topology: &Topology, shard_pair: ShardPair, kind: MoveKind) -> MemoryCheck {
    let stays = topology
        .shard(shard_pair.from)
        .zip(topology.shard(shard_pair.to))
        .is_some_and(|(from, to)| to.replicas.iter().all(|node| from.replicas.contains(node)));
    if kind == MoveKind::Rename && stays { MemoryCheck::Skip } else { MemoryCheck::Enforce }
}

/// Waits until the stream has arrived, or has stopped making progress. After the timeout the move is cancelled, unless its stream
/// has been taken. Even then it has not succeeded yet: it is undone if entries turn out to be damaged on every replica.
async fn outcome_of(
    shards: &Shards,
    shard_pair: ShardPair,
    numbers: &[u64],
    new_key: &StreamKey,
) -> Option<Outcome> {
    let message_id = MessageId { shard_pair, number: *numbers.first()? };
    let collect = |_| shards.transfer(OutboxCommand::Collect { shard: shard_pair.from, message_id });
    let mut outcome = poll(shards.clients.timeout(), collect).await.ok()?;
    if matches!(outcome, Outcome::Waiting { .. }) {
        let target = MoveTarget::Refused(Rejection::MoveContended);
        outcome = shards.transfer(OutboxCommand::Decide { message_id, target }).await.ok()?;
        if outcome == Outcome::Done {
            // Only the receiver knows the progress, and it makes a query of the new key wait.
            let arrival = shards.query(Query::KeyVersions(vec![new_key.clone()])).await;
            if !matches!(arrival, Ok(Outcome::KeyVersions(_))) {
                return None;
            }
            outcome = poll(shards.clients.timeout(), collect).await.ok()?;
        }
    }
    (!matches!(outcome, Outcome::Nil | Outcome::Waiting { .. })).then_some(outcome)
}

fn unknown(shard_pair: ShardPair) -> Answer {
    partly_applied(&ApplyReport { unknown: vec![shard_pair.from, shard_pair.to], ..ApplyReport::default() })
        .into()
}

fn reply(kind: MoveKind, if_exists: IfExists, outcome: Outcome) -> Outcome {
    match (kind, outcome) {
        (MoveKind::Rename, Outcome::Done) if if_exists == IfExists::Replace => Outcome::Done,
        (_, Outcome::Done) => Outcome::Integer(1),
        (_, Outcome::Rejected(Rejection::KeyExists))
        | (MoveKind::Copy, Outcome::Rejected(Rejection::NoSuchKey)) => Outcome::Integer(0),
        (_, other) => other,
    }
}

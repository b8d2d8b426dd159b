//! Transactions over several shards.
//!
//! Each is decided by one log entry of its first shard, which keeps the other parts in its outbox until they are
//! acknowledged. So completion does not depend on this code: if this node dies, the outbox relay finishes the work.

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use rivermark_cluster::Topology;
use rivermark_commands::command::{
    DeliveryPath, MemoryCheck, MessageId, OutboxCommand, ShardPair, Step, Transaction,
};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::mutants::{self, Mutant};
use rivermark_router::ApplyReport;
use rivermark_shards::poll;
use rivermark_types::limits::OUTBOX_MESSAGE_BYTES_MAX;
use rivermark_types::{ShardId, StreamKey};

use crate::cluster::outbox::OVERDUE_AFTER;
use crate::cluster::reply::{Answer, partly_applied, transaction_error};
use crate::cluster::shards::Shards;

/// A receiver cannot refuse what its sender has decided, so it is checked first. This also waits for its reserved keys,
/// which would block every later transaction of the shard pair.
///
/// # Errors
/// The reply if the shard is down or would refuse.
pub async fn admit(
    shards: &Shards,
    topology: &Topology,
    shard: ShardId,
    keys: Vec<StreamKey>,
    memory: MemoryCheck,
) -> Result<(), Answer> {
    ask_admission(shards, topology, shard, Query::Admission { shard, keys, memory }).await
}

async fn ask_admission(
    shards: &Shards,
    topology: &Topology,
    shard: ShardId,
    admission: Query,
) -> Result<(), Answer> {
    match shards.query_shard(topology, shard, admission).await? {
        Outcome::Done => Ok(()),
        refusal => Err(Answer::Outcome(refusal)),
    }
}

/// Applies the parts of a transaction, and returns the outcomes of each.
///
/// # Errors
/// The reply if the transaction was refused, or if the outcome of a part is not known.
pub async fn transact(
    shards: &Shards,
    topology: &Topology,
    mut parts: Vec<(ShardId, Transaction)>,
) -> Result<Vec<Vec<Outcome>>, Answer> {
    let (from, own) = parts.remove(0);
    let others: Vec<_> = parts.iter().map(|(to, part)| (*to, part.pack())).collect();
    if others.iter().any(|(_, part)| part.len() > OUTBOX_MESSAGE_BYTES_MAX) {
        return Err(ReplyError::TransactionTooLarge.into());
    }

    let admissions = parts.into_iter().zip(&others).map(|((to, part), (_, packed))| {
        ask_admission(shards, topology, to, admission_of(to, &part, packed))
    });
    try_join_all(admissions).await?;
    let post = OutboxCommand::Post { from, own, others: others.clone() };
    let (numbers, own) =
        match shards.propose_to(topology, from, &post.into()).await.map_err(transaction_error)? {
            Outcome::Posted { numbers, own } => (numbers, own),
            refusal => return Err(Answer::Outcome(refusal)),
        };
    let deliveries = others.iter().zip(numbers).map(|((to, part), number)| {
        deliver(shards, MessageId { shard_pair: ShardPair { from, to: *to }, number }, part.clone())
    });
    let delivered = join_all(deliveries).await;
    // The transaction is decided, so no error may say that it was not applied.
    let mut reached = ApplyReport { applied: vec![from], ..ApplyReport::default() };
    for ((to, _), outcomes) in others.iter().zip(&delivered) {
        if outcomes.is_some() {
            reached.applied.push(*to);
        } else {
            reached.unknown.push(*to);
        }
    }
    let outcomes: Option<_> = [Some(own)].into_iter().chain(delivered).collect();
    outcomes.ok_or_else(|| partly_applied(&reached).into())
}

fn admission_of(shard: ShardId, part: &Transaction, packed: &Bytes) -> Query {
    let mut keys: Vec<_> = part.steps.iter().flat_map(Step::keys).cloned().collect();
    keys.sort_unstable();
    keys.dedup();
    let adds = part.steps.iter().any(|step| matches!(step, Step::Command(Command::XAdd(_))));
    if adds && !mutants::is_on(Mutant::AdmitFullReceiver) {
        return Query::PartAdmission { shard, keys, part: packed.clone() };
    }
    let memory = if part.needs_memory() { MemoryCheck::Enforce } else { MemoryCheck::Skip };
    Query::Admission { shard, keys, memory }
}

async fn deliver(shards: &Shards, message_id: MessageId, part: Bytes) -> Option<Vec<Outcome>> {
    let mut outcome = shards.deliver_part(message_id, part, DeliveryPath::Router).await.ok()?;
    shards.acknowledge_soon(message_id);
    if let Outcome::Waiting { .. } = outcome {
        let mut is_expedited = false;
        let collect = |waited| {
            if waited >= OVERDUE_AFTER && !is_expedited {
                is_expedited = true;
                drop(shards.clients.submit(
                    message_id.shard_pair.from,
                    vec![OutboxCommand::Expedite(message_id.shard_pair).into()],
                ));
            }
            shards.transfer(OutboxCommand::Collect { shard: message_id.shard_pair.to, message_id })
        };
        outcome = poll(shards.clients.timeout(), collect).await.ok()?;
    }
    match outcome {
        Outcome::Transaction(outcomes) => Some(outcomes),
        _ => None,
    }
}

//! Blocking XREAD, XREADGROUP and pops.
//!
//! [`read`], [`read_group`] and [`pop`] make a first attempt, unless the connection has sent it with the writes before it.
//! A read of a group that expects to wait defers it, and such a pop sends a query instead (`clients/deferral.rs`).
//! If that attempt finds nothing, [`BlockedRead::until_answered`] registers a wait at the
//! leader of each shard, and makes another attempt whenever a leader wakes it. A wakeup carries no entries, and promises none.
//! `shards/src/blocking/mod.rs` follows the wait to the leader and back.
//!
//! When a blocked read is woken, the whole command runs again with the deadline of the first attempt. All checks are
//! repeated, so a read of a deleted group returns NOGROUP. The first attempt resolves `$`. Every attempt of XREADGROUP
//! is a proposal, because one that finds nothing still creates the consumer.
//!
//! While several readers on this node wait for a group, each takes one entry at a time, so that a burst is spread
//! over all of them.
//!
//! A wait follows its keys to other shards, and the leaders of those. Dropping the future cancels the wait at all of them, so nothing leaks when
//! a client disconnects.

mod waiting;

use std::sync::Arc;
use std::time::Duration;

use rivermark_cluster::Topology;
use rivermark_commands::command::{Acknowledgement, GroupReadFrom, MultiKeyWrite, ReadBudget, XReadGroup};
use rivermark_commands::outcome::StreamsRead;
use rivermark_commands::query::{GroupsExist, ReadFrom, XRead};
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_protocol::commands::parsed::{Block, BlockingRead, BlockingReadGroup};
use rivermark_router::slices::finish_read;
use rivermark_router::{ApplyReport, GroupReadSequence, by_shard, owner_of};
use rivermark_shards::{GroupWait, LocalRead, PopWait, Unavailable, WaitCondition};
use rivermark_types::{EntryId, ShardId, StreamKey};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::waiting::BlockedRead;
use crate::clients::Client;
use crate::clients::access::{Access, Permit};
use crate::clients::deferral::ReadId;
use crate::cluster::reply::{Answer, partly_applied, reply_error, unroutable};
use crate::cluster::shards::Shards;

/// The result of an attempt that the connection has sent together with the writes before the read.
pub type FirstAttempt = Box<Result<Outcome, ReplyError>>;

/// The reading client, and the signals besides data and the deadline that can end its wait.
pub struct Reader<'a> {
    pub client: &'a Client,
    pub permit: Permit,
    pub access: &'a Access,
    pub stopping: &'a CancellationToken,
    /// When the command began. Its timeout includes the wait for `maxmemory-clients`.
    pub started: Instant,
}

impl Reader<'_> {
    fn deadline(&self, block: Option<Block>) -> Option<Instant> {
        match block {
            Some(Block::Ms(ms)) => self.started.checked_add(Duration::from_millis(ms)),
            Some(Block::Forever) | None => None,
        }
    }

    fn expects_wait(&self, read: impl FnOnce() -> ReadId, deadline: Option<Instant>) -> bool {
        self.client.deferral.expects_wait(read, deadline) && !self.client.is_gone()
    }
}

/// XREAD with BLOCK. `None` if it would have to wait, and the client is gone or the node is stopping.
pub async fn read(
    shards: &Arc<Shards>,
    mut reader: Reader<'_>,
    request: BlockingRead,
    first_attempt: Option<FirstAttempt>,
) -> Option<Answer> {
    let BlockingRead { mut read, block } = request;
    let deadline = reader.deadline(block);
    let shard = owner_of(read.streams.iter().map(|(key, _)| key), &shards.topology());
    let local = shard.and_then(|shard| shards.host.begin_local_read(shard));
    let first = match first_attempt {
        Some(result) => *result,
        None => attempt_read(shards, local.as_ref(), &read).await,
    };
    let first = match first {
        Ok(Outcome::Streams(first)) if first.streams.is_empty() => first,
        result => return Some(result.map_or_else(Answer::from, Answer::Outcome)),
    };
    pin_last_id(&mut read, &first.resolved);
    if block.is_none() {
        return Some(empty_answer());
    }
    let conditions = |topology: &Topology| read_conditions(topology, &read, &first.resolved);
    let waiting = BlockedRead::new(shards, &mut reader, deadline);
    let answer = waiting.until_answered(conditions, || attempt_read(shards, local.as_ref(), &read)).await?;
    // The readers that an entry wakes share it, until each encodes its own copy.
    let reserved = reader.client.budget.reserve(answer.outcome().map_or(0, Outcome::bulk_bytes)).await;
    *reader.client.reserved.lock() = reserved;
    Some(answer)
}

/// Entries from the local replica save the round trip that confirms a query. All other answers are left to the leader.
async fn attempt_read(
    shards: &Arc<Shards>,
    local: Option<&LocalRead>,
    read: &XRead,
) -> Result<Outcome, ReplyError> {
    match local.and_then(|local| local.entries(read)) {
        Some(outcome) => Ok(outcome),
        None => shards.shared_read(read).await,
    }
}

/// XREADGROUP with BLOCK, in slices, on several shards, or while others wait for the same entries.
pub async fn read_group(
    shards: &Shards,
    mut reader: Reader<'_>,
    request: BlockingReadGroup,
    first_attempt: Option<FirstAttempt>,
) -> Option<Answer> {
    let BlockingReadGroup { read, block } = request;
    let deadline = reader.deadline(block);
    let reads_pending = read.streams.iter().any(|(_, from)| matches!(from, GroupReadFrom::Pending(_)));
    let may_wait = block.is_some() && !reads_pending;
    let id =
        || ReadId::of((&read.group, &read.consumer, Vec::from_iter(read.streams.iter().map(|(key, _)| key))));
    let first = match (may_wait && reader.expects_wait(id, deadline), first_attempt) {
        (_, Some(result)) => Some(Box::pin(finish_read(*result, |slice| shards.propose(slice))).await),
        (true, None) => None,
        (false, None) => {
            shards.local_waiters.yield_to_oldest(&read).await;
            // There may be much to claim although others wait for new entries.
            let is_shared = read.claim_min_idle_ms.is_none() && shards.local_waiters.has_waiter_for(&read);
            Some(attempt_read_group(shards, fair_share(&read, is_shared)).await)
        }
    };
    let is_deferred = first.is_none();
    if let Some(result) = first.filter(|first| !(may_wait && first.as_ref().is_ok_and(is_empty))) {
        return Some(result.map_or_else(Answer::from, Answer::Outcome));
    }
    let waiter = shards.local_waiters.join(&read);
    // The leader reserves this many entries for the reader when it wakes, so the reader must never take more.
    let share = fair_share(&read, waiter.is_shared());
    let attempt = || attempt_read_group(shards, fair_share(&share, waiter.is_shared()));
    let waiting = BlockedRead::new(shards, &mut reader, deadline).competing(
        &waiter,
        id(),
        is_deferred.then_some(&read),
    );
    waiting.until_answered(|topology| group_conditions(topology, &share), attempt).await
}

/// BLPOP and the other blocking pops. Each attempt is a command of a session, so a failover neither repeats nor loses its element.
pub async fn pop(
    shards: &Shards,
    mut reader: Reader<'_>,
    write: Box<MultiKeyWrite>,
    block: Block,
    first_attempt: Option<FirstAttempt>,
) -> Option<Answer> {
    let deadline = reader.deadline(Some(block));
    let wait = pop_wait(&write);
    let attempt = || shards.propose(Command::MultiKey(write.clone()));
    let id = || ReadId::of(&wait.keys);
    let first = match (reader.expects_wait(id, deadline), first_attempt) {
        (_, Some(result)) => *result,
        // A pop that finds nothing changes nothing, so a query says as much.
        (true, None) if shards.query(Query::Exists(wait.keys.clone())).await == Ok(Outcome::Integer(0)) => {
            Ok(Outcome::Nil)
        }
        (_, None) => {
            shards.local_waiters.yield_to_oldest(&wait).await;
            attempt().await
        }
    };
    if !first.as_ref().is_ok_and(is_empty) {
        return Some(first.map_or_else(Answer::from, Answer::Outcome));
    }
    let since = Instant::now();
    let conditions = |topology: &Topology| {
        let shard = owner_of(write.keys(), topology).ok_or(ReplyError::CrossShard)?;
        Ok(vec![(shard, WaitCondition::Pop(wait.clone(), since))])
    };
    let waiter = shards.local_waiters.join(&wait);
    let waiting = BlockedRead::new(shards, &mut reader, deadline).competing(&waiter, id(), None);
    waiting.until_answered(conditions, || attempt_woken_pop(shards, &write)).await
}

/// A move that is woken early may find that its push was refused, because the key has another type. As in Redis, it goes on waiting.
async fn attempt_woken_pop(shards: &Shards, write: &MultiKeyWrite) -> Result<Outcome, ReplyError> {
    Ok(match (shards.propose(Command::MultiKey(Box::new(write.clone()))).await?, write) {
        (Outcome::Rejected(Rejection::WrongType(key)), MultiKeyWrite::MoveItem { from, .. })
            if key == *from =>
        {
            Outcome::Nil
        }
        (outcome, _) => outcome,
    })
}

pub fn pop_wait(write: &MultiKeyWrite) -> PopWait {
    let pop = write.as_pop().expect("only pops block");
    PopWait { keys: pop.keys, kind: pop.kind, is_move: matches!(write, MultiKeyWrite::MoveItem { .. }) }
}

/// The read to submit. If other readers wait for the same entries, it is limited to one entry per stream: in Redis,
/// each XADD serves the next blocked reader.
fn fair_share(read: &XReadGroup, is_shared: bool) -> XReadGroup {
    let count = if is_shared { Some(read.count.map_or(1, |count| count.min(1))) } else { read.count };
    XReadGroup { count, ..read.clone() }
}

/// The null array, which also ends a pop that has timed out.
fn empty_answer() -> Answer {
    Answer::Outcome(Outcome::Streams(StreamsRead::default()))
}

pub async fn attempt_read_group(shards: &Shards, read: XReadGroup) -> Result<Outcome, ReplyError> {
    let read = &read;
    let attempt =
        move |topology: Arc<Topology>| async move { read_group_once(shards, &topology, read.clone()).await };
    shards.with_replanning(attempt, |result| result.as_ref().ok()).await
}

/// If several shards are involved, first checks that none of them will reject the read: if any group is missing,
/// nothing may be read.
async fn read_group_once(
    shards: &Shards,
    topology: &Topology,
    read: XReadGroup,
) -> Result<Outcome, ReplyError> {
    let keys: Vec<StreamKey> = read.streams.iter().map(|(key, _)| key.clone()).collect();
    if keys.len() > 1 && by_shard(keys.clone(), topology).map_err(unroutable)?.len() > 1 {
        let is_noack = read.acknowledgement == Acknowledgement::Implicit;
        let check = if is_noack { Query::GroupsAllowNoAck } else { Query::GroupsExist };
        let outcome = shards.query(check(GroupsExist { group: read.group.clone(), keys })).await?;
        if let Outcome::Rejected(_) = outcome {
            return Ok(outcome);
        }
        if read.budget != ReadBudget::UNLIMITED {
            let sequence = GroupReadSequence::new(read, topology).map_err(unroutable)?;
            return read_in_sequence(shards, topology, sequence).await;
        }
    }
    shards.propose_once(topology, Command::XReadGroup(read)).await
}

/// Reads from the shards one at a time, each with the remaining budget. If a shard is down, the reply contains the
/// entries that the earlier shards delivered. Those already belong to the consumer, and a shorter reply is always
/// allowed.
async fn read_in_sequence(
    shards: &Shards,
    topology: &Topology,
    mut sequence: GroupReadSequence,
) -> Result<Outcome, ReplyError> {
    let mut reached = ApplyReport::default();
    while let Some((shard, step)) = sequence.next_step() {
        let error = match shards.propose_in_slices(topology, shard, step).await {
            Ok(outcome) => {
                if !reached.applied.contains(&shard) {
                    reached.applied.push(shard);
                }
                sequence.record_outcome(outcome);
                continue;
            }
            Err(error) => error,
        };
        let delivered = sequence.finish();
        if reached.applied.is_empty() {
            return Err(reply_error(error));
        }
        if matches!(error, Unavailable::OutcomeUnknown) {
            reached.unknown.push(shard);
        } else if is_empty(&delivered) {
            reached.not_applied.push(shard);
        } else {
            return Ok(delivered);
        }
        return Err(partly_applied(&reached));
    }
    Ok(sequence.finish())
}

/// Whether a pop has taken an element.
pub fn has_job(answer: &Answer) -> bool {
    answer.outcome().is_some_and(|outcome| !is_empty(outcome) && !matches!(outcome, Outcome::Rejected(_)))
}

fn is_empty(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Nil | Outcome::NilArray)
        || matches!(outcome, Outcome::Streams(read) if read.streams.is_empty())
}

/// `$` means the end of the stream when the command arrived, however often the read is retried. `+` is resolved each
/// time.
fn pin_last_id(read: &mut XRead, resolved: &[EntryId]) {
    for ((_, from), id) in read.streams.iter_mut().zip(resolved) {
        if *from == ReadFrom::Last {
            *from = ReadFrom::After(*id);
        }
    }
}

type Conditions = Result<Vec<(ShardId, WaitCondition)>, ReplyError>;

fn read_conditions(topology: &Topology, read: &XRead, resolved: &[EntryId]) -> Conditions {
    let after = read.streams.iter().zip(resolved).map(|((key, _), id)| (key.clone(), *id));
    let shares = by_shard(after, topology).map_err(unroutable)?;
    Ok(shares.into_iter().map(|share| (share.shard, WaitCondition::Entries(share.items))).collect())
}

fn group_conditions(topology: &Topology, read: &XReadGroup) -> Conditions {
    let keys = read.streams.iter().map(|(key, _)| key.clone());
    let shares = by_shard(keys, topology).map_err(unroutable)?;
    let condition = |keys| WaitCondition::Group(group_wait(read, keys));
    Ok(shares.into_iter().map(|share| (share.shard, condition(share.items))).collect())
}

fn group_wait(read: &XReadGroup, keys: Vec<StreamKey>) -> GroupWait {
    // MAXCOUNT limits what the reader takes, as COUNT does. No more than that may be reserved for it.
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    let XReadGroup { claim_min_idle_ms, acknowledgement, .. } = *read;
    GroupWait {
        group: read.group.clone(),
        keys,
        count,
        claim_min_idle_ms,
        consumer: read.consumer.clone(),
        acknowledgement,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::command::Acknowledgement;
    use rivermark_types::{ConsumerName, DatabaseIndex, GroupName};

    use super::*;

    #[test]
    fn only_the_dollar_id_is_pinned() {
        let key = StreamKey::new(DatabaseIndex::default(), Bytes::from_static(b"k"));
        let at = |from| (key.clone(), from);
        let id = EntryId::new(7, 0);
        let mut read = XRead {
            count: None,
            budget: ReadBudget::UNLIMITED,
            streams: vec![at(ReadFrom::Last), at(ReadFrom::LastEntry), at(ReadFrom::After(id))],
        };
        pin_last_id(&mut read, &[id, EntryId::MIN, id]);
        let froms: Vec<ReadFrom> = read.streams.iter().map(|(_, from)| *from).collect();
        assert_eq!(froms, [ReadFrom::After(id), ReadFrom::LastEntry, ReadFrom::After(id)]);
    }

    fn text(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn read_group(count: Option<u64>, entries: Option<u64>) -> XReadGroup {
        XReadGroup {
            group: GroupName::new(text("g")),
            consumer: ConsumerName::new(text("c")),
            count,
            budget: ReadBudget { entries, ..ReadBudget::UNLIMITED },
            claim_min_idle_ms: Some(50),
            acknowledgement: Acknowledgement::Explicit,
            streams: vec![(StreamKey::new(DatabaseIndex::default(), text("k")), GroupReadFrom::New)],
            connection: None,
        }
    }

    #[test]
    fn a_reader_takes_one_entry_while_others_wait() {
        for (count, is_shared, expected) in [
            (None, false, None),
            (Some(100), false, Some(100)),
            (None, true, Some(1)),
            (Some(100), true, Some(1)),
            (Some(1), true, Some(1)),
            (Some(0), true, Some(0)),
        ] {
            let share = fair_share(&read_group(count, None), is_shared);
            assert_eq!(share, read_group(expected, None), "COUNT {count:?}, shared: {is_shared}");
        }
    }

    #[test]
    fn a_reader_of_a_group_waits_for_no_more_than_it_may_take() {
        let key = StreamKey::new(DatabaseIndex::default(), text("k"));
        for (count, entries, expected) in [
            (None, None, None),
            (Some(3), None, Some(3)),
            (None, Some(4), Some(4)),
            (Some(3), Some(4), Some(3)),
        ] {
            let wait = group_wait(&read_group(count, entries), vec![key.clone()]);
            assert_eq!((wait.count, wait.claim_min_idle_ms), (expected, Some(50)));
        }
    }
}

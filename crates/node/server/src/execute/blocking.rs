//! XREAD and XREADGROUP that wait.
//!
//! When something happens that a read waits for, the whole command runs again with the deadline of the first
//! attempt. All checks are repeated, so a read of a group that was deleted answers NOGROUP. The first attempt
//! decides what `$` means. Every attempt of XREADGROUP is a proposal, even the first, because an attempt that
//! finds nothing still creates the consumer.
//!
//! While several readers on this node wait for a group, each takes one entry at a time, so that a burst is spread
//! over all of them.
//!
//! A wait follows the leaders of its shards. Dropping the future ends the wait at all of them, so nothing stays
//! behind when a client goes away.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use rivermark_commands::command::{GroupReadFrom, ReadBudget, XReadGroup};
use rivermark_commands::outcome::StreamsRead;
use rivermark_commands::query::{GroupsExist, ReadFrom, XRead};
use rivermark_commands::{Command, Outcome, Query};
use rivermark_protocol::ReplyError;
use rivermark_protocol::commands::parsed::{Block, BlockingRead, BlockingReadGroup, UnblockReason};
use rivermark_router::{GroupReadSequence, Reached, by_shard};
use rivermark_shards::{GroupWait, Turn, Unavailable, Wait, WaitCondition, Wake};
use rivermark_types::{EntryId, ShardId, StreamKey};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::clients::Client;
use crate::clients::access::{Access, Permit};
use crate::cluster::reply::{Answer, partly_applied, reply_error, unroutable};
use crate::cluster::shards::Shards;
use crate::cluster::shards::writes::propose_in_slices;

/// The client that reads, and what may end its wait besides data and the deadline.
pub struct Reader<'a> {
    pub client: &'a Client,
    pub permit: Permit,
    pub access: &'a Access,
    pub stopping: &'a CancellationToken,
}

/// XREAD with BLOCK.
pub async fn read(shards: &Shards, reader: Reader<'_>, request: BlockingRead) -> Answer {
    let BlockingRead { mut read, block } = request;
    let deadline = deadline_of(block);
    let first = match attempt_read(shards, &read).await {
        Ok(Outcome::Streams(first)) if first.streams.is_empty() => first,
        Ok(outcome) => return Answer::Outcome(outcome),
        Err(error) => return error.into(),
    };
    freeze(&mut read, &first.resolved);
    if block.is_none() || reader.client.is_gone() {
        return nothing();
    }
    let conditions = match read_conditions(shards, &read, &first.resolved) {
        Ok(conditions) => conditions,
        Err(error) => return error.into(),
    };
    let waiting = Waiting { reader, wait: shards.clients.wait(conditions, deadline), turn: None };
    waiting.until_answered(|| attempt_read(shards, &read)).await
}

/// XREADGROUP with BLOCK, or over several shards, or while others wait for the same entries.
pub async fn read_group(shards: &Shards, reader: Reader<'_>, request: BlockingReadGroup) -> Answer {
    let BlockingReadGroup { read, block } = request;
    let deadline = deadline_of(block);
    let history = read.streams.iter().any(|(_, from)| matches!(from, GroupReadFrom::Pending(_)));
    shards.turns.let_first(&read).await;
    // There may be much to claim although others wait for new entries.
    let is_shared = read.claim_min_idle_ms.is_none() && shards.turns.is_awaited(&read);
    match attempt_read_group(shards, share_of(&read, is_shared)).await {
        Ok(outcome) if is_empty(&outcome) => {}
        Ok(outcome) => return Answer::Outcome(outcome),
        Err(error) => return error.into(),
    }
    if block.is_none() || history || reader.client.is_gone() {
        return nothing();
    }
    let turn = shards.turns.join(&read);
    // The leader keeps this many entries for the reader when it wakes, so the reader must never take more.
    let share = share_of(&read, turn.is_shared());
    let conditions = match group_conditions(shards, &share) {
        Ok(conditions) => conditions,
        Err(error) => return error.into(),
    };
    let wait = shards.clients.wait(conditions, deadline);
    let waiting = Waiting { reader, wait, turn: Some(&turn) };
    waiting.until_answered(|| attempt_read_group(shards, share_of(&share, turn.is_shared()))).await
}

/// What a reader asks for. If others wait for the same entries, that is one from each stream: in Redis, each XADD
/// serves the next reader that waits.
fn share_of(read: &XReadGroup, is_shared: bool) -> XReadGroup {
    let count = if is_shared { Some(read.count.map_or(1, |count| count.min(1))) } else { read.count };
    XReadGroup { count, ..read.clone() }
}

fn deadline_of(block: Option<Block>) -> Option<Instant> {
    match block {
        Some(Block::Ms(ms)) => Instant::now().checked_add(Duration::from_millis(ms)),
        Some(Block::Forever) | None => None,
    }
}

fn nothing() -> Answer {
    Answer::Outcome(Outcome::Streams(StreamsRead::default()))
}

async fn attempt_read(shards: &Shards, read: &XRead) -> Result<Outcome, ReplyError> {
    shards.ask(Query::XRead(read.clone())).await
}

/// If several shards are concerned, first makes sure that none of them will refuse: where a single group is
/// missing, nothing may be read.
async fn attempt_read_group(shards: &Shards, read: XReadGroup) -> Result<Outcome, ReplyError> {
    let topology = shards.topology();
    let keys: Vec<StreamKey> = read.streams.iter().map(|(key, _)| key.clone()).collect();
    if keys.len() > 1 && by_shard(keys.clone(), &topology).map_err(unroutable)?.len() > 1 {
        let exist = Query::GroupsExist(GroupsExist { group: read.group.clone(), keys });
        let outcome = shards.ask(exist).await?;
        if let Outcome::Rejected(_) = outcome {
            return Ok(outcome);
        }
        if read.budget != ReadBudget::UNLIMITED {
            let sequence = GroupReadSequence::new(read, &topology).map_err(unroutable)?;
            return read_in_sequence(shards, sequence).await;
        }
    }
    shards.propose(Command::XReadGroup(read)).await
}

/// Asks one shard after the other, each with what is left of the budget. If a shard is down, the reply has what the shards
/// before it delivered. Those entries belong to the consumer already, and a reply may always be shorter.
async fn read_in_sequence(shards: &Shards, mut sequence: GroupReadSequence) -> Result<Outcome, ReplyError> {
    let mut reached = Reached::default();
    while let Some((shard, step)) = sequence.next_step() {
        let error = match propose_in_slices(&shards.clients, shards.version(), shard, step).await {
            Ok(outcome) => {
                reached.applied.extend((!reached.applied.contains(&shard)).then_some(shard));
                sequence.answered(outcome);
                continue;
            }
            Err(error) => error,
        };
        let delivered = sequence.finish();
        match error {
            _ if reached.applied.is_empty() => return Err(reply_error(error)),
            Unavailable::OutcomeUnknown => reached.unknown.push(shard),
            _ if is_empty(&delivered) => reached.not_applied.push(shard),
            _ => return Ok(delivered),
        }
        return Err(partly_applied(&reached));
    }
    Ok(sequence.finish())
}

fn is_empty(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Streams(read) if read.streams.is_empty())
}

/// `$` means the end of the stream when the command came, however often the read is tried. `+` is looked up each time.
fn freeze(read: &mut XRead, resolved: &[EntryId]) {
    for ((_, from), id) in read.streams.iter_mut().zip(resolved) {
        if *from == ReadFrom::Last {
            *from = ReadFrom::After(*id);
        }
    }
}

fn read_conditions(
    shards: &Shards,
    read: &XRead,
    resolved: &[EntryId],
) -> Result<Vec<(ShardId, WaitCondition)>, ReplyError> {
    let after = read.streams.iter().zip(resolved).map(|((key, _), id)| (key.clone(), *id));
    let shares = by_shard(after, &shards.topology()).map_err(unroutable)?;
    Ok(shares.into_iter().map(|share| (share.shard, WaitCondition::Entries(share.items))).collect())
}

fn group_conditions(shards: &Shards, read: &XReadGroup) -> Result<Vec<(ShardId, WaitCondition)>, ReplyError> {
    let keys = read.streams.iter().map(|(key, _)| key.clone());
    let shares = by_shard(keys, &shards.topology()).map_err(unroutable)?;
    let condition = |keys| WaitCondition::Group(group_wait(read, keys));
    Ok(shares.into_iter().map(|share| (share.shard, condition(share.items))).collect())
}

fn group_wait(read: &XReadGroup, keys: Vec<StreamKey>) -> GroupWait {
    // MAXCOUNT bounds what the reader takes, as COUNT does. No more than that must be kept for it.
    let count = [read.count, read.budget.entries].into_iter().flatten().min();
    GroupWait { group: read.group.clone(), keys, count, claim_min_idle_ms: read.claim_min_idle_ms }
}

/// The result of one wait.
enum Pass {
    /// Something happened: try again, and go on waiting if there is still nothing.
    Again,
    /// A newcomer lets this reader go first: try again, and go on waiting if there is nothing or no leader.
    Called,
    /// The deadline passed while a shard elected its leader, so it is not known whether there is anything to
    /// read. One more attempt waits for the leader, and its result is the answer.
    OnceMore,
    Over(Answer),
}

/// A parked read.
struct Waiting<'a> {
    reader: Reader<'a>,
    wait: Wait,
    /// The reader's place among those of this node, if it reads a group.
    turn: Option<&'a Turn<'a>>,
}

impl Waiting<'_> {
    /// Repeats the read whenever it may find something, until it does or the wait is over.
    async fn until_answered<F>(mut self, attempt: impl Fn() -> F) -> Answer
    where
        F: Future<Output = Result<Outcome, ReplyError>>,
    {
        loop {
            let pass = self.pass().await;
            if let Pass::Over(answer) = pass {
                return answer;
            }
            let result = self.submit(attempt()).await;
            if let Some(answer) = answer_after(&pass, result) {
                return answer;
            }
            // The connection ends a wait when its client leaves, but not an attempt. If the client left during this
            // attempt, nothing else would end the wait.
            if self.reader.client.is_gone() {
                return nothing();
            }
            self.turn.inspect(|turn| turn.wait_on());
        }
    }

    /// Runs an attempt. Newcomers go on as soon as its command is submitted.
    async fn submit<T>(&self, attempt: impl Future<Output = T>) -> T {
        let mut attempt = pin!(attempt);
        // The first poll submits the command, unless several shards must be asked for the group before.
        let answer = attempt.as_mut().now_or_never();
        self.turn.inspect(|turn| turn.submitted());
        match answer {
            Some(answer) => answer,
            None => attempt.await,
        }
    }

    async fn pass(&mut self) -> Pass {
        let Self { reader: Reader { client, permit, access, stopping }, wait, turn } = self;
        let blocked = client.block();
        let ready = async {
            let wake = tokio::select! {
                wake = wait.woken() => Some(wake),
                () = called(*turn) => None,
            };
            notice_hang_up().await;
            wake
        };
        let next = tokio::select! {
            wake = ready => match wake {
                None => Pass::Called,
                Some(Wake::Woken) => Pass::Again,
                Some(Wake::TimedOut) => return Pass::Over(nothing()),
                Some(Wake::NoLeader) => Pass::OnceMore,
                Some(Wake::NotUnderstood(shard)) => {
                    return Pass::Over(Unavailable::NotUnderstood(shard).into());
                }
            },
            reason = blocked.unblocked() => return Pass::Over(match reason {
                UnblockReason::Timeout => nothing(),
                UnblockReason::Error => ReplyError::Unblocked.into(),
            }),
            // The user was deleted, and the connection ends after this reply.
            () = client.killed() => return Pass::Over(ReplyError::AuthenticationRequired.into()),
            () = stopping.cancelled() => {
                return Pass::Over(ReplyError::UnblockedByFailover.into());
            }
        };
        permit.renew(access, client).map_or_else(|error| Pass::Over(error.into()), |()| next)
    }
}

/// The answer that an attempt brings, or `None` if the reader waits on.
fn answer_after(pass: &Pass, result: Result<Outcome, ReplyError>) -> Option<Answer> {
    match (pass, result) {
        (Pass::Again | Pass::Called, Ok(outcome)) if is_empty(&outcome) => None,
        // Without the newcomer, the reader would have waited for the next leader.
        (Pass::Called, Err(ReplyError::ShardDown(..))) => None,
        (_, Ok(outcome)) => Some(Answer::Outcome(outcome)),
        (_, Err(error)) => Some(error.into()),
    }
}

async fn called(turn: Option<&Turn<'_>>) {
    match turn {
        Some(turn) => turn.called().await,
        None => std::future::pending().await,
    }
}

/// Lets the connection look at its socket before entries are taken for a client that has hung up. During the first
/// pause the runtime learns of it, and during the second one the connection does, which drops the read.
async fn notice_hang_up() {
    for _ in 0..2 {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::command::Acknowledgement;
    use rivermark_types::{ConsumerName, DatabaseIndex, GroupName};

    use super::*;

    #[test]
    fn only_the_dollar_is_frozen() {
        let key = StreamKey::new(DatabaseIndex::default(), Bytes::from_static(b"k"));
        let at = |from| (key.clone(), from);
        let id = EntryId::new(7, 0);
        let mut read = XRead {
            count: None,
            budget: ReadBudget::UNLIMITED,
            streams: vec![at(ReadFrom::Last), at(ReadFrom::LastEntry), at(ReadFrom::After(id))],
        };
        freeze(&mut read, &[id, EntryId::MIN, id]);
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
        }
    }

    #[test]
    fn a_reader_waits_on_when_an_attempt_brings_nothing() {
        let empty = || Ok(Outcome::Streams(StreamsRead::default()));
        let down = || Err(ReplyError::ShardDown(text("1"), text("no quorum")));
        for (pass, result, waits_on) in [
            (Pass::Again, empty(), true),
            (Pass::Called, empty(), true),
            (Pass::OnceMore, empty(), false),
            (Pass::Again, down(), false),
            (Pass::Called, down(), true),
            (Pass::OnceMore, down(), false),
            (Pass::Called, Err(ReplyError::OutcomeUnknown), false),
            (Pass::Called, Ok(Outcome::StreamsClaimed(Vec::new())), false),
        ] {
            let told = format!("{result:?}");
            assert_eq!(answer_after(&pass, result).is_none(), waits_on, "{told}");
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
            let share = share_of(&read_group(count, None), is_shared);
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

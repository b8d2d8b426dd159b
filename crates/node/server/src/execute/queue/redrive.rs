//! XGROUP REDRIVE: finds a group's dead letters by reading its dead-letter stream, so that no replica has to search for them.

use std::time::Duration;

use bytes::Bytes;
use rivermark_commands::command::{GroupRef, MessageId, QueueCommand, ReadBudget, ShardPair};
use rivermark_commands::dead_letter::{self, Origin};
use rivermark_commands::outcome::{GroupPolicyInfo, StreamsRead};
use rivermark_commands::query::{ReadFrom, XRead};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::limits::{BATCH_BYTES_TARGET, KEPT_JOBS_BYTES_MAX, SLICE_ENTRIES};
use rivermark_types::{EntryId, StreamKey};
use tokio::time::{sleep, timeout};

use crate::cluster::reply::internal;
use crate::cluster::shards::Shards;

/// Dead letters in the outbox are safe, so a redrive does not wait longer for them to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(2);
const ARRIVAL_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Few, because their sizes are not known.
const CHOSEN_PER_COMMAND: u64 = 16;

pub(super) async fn execute(
    shards: &Shards,
    source: &GroupRef,
    count: u64,
    from: Option<Bytes>,
    ids: Option<Vec<EntryId>>,
) -> Result<Frame, ReplyError> {
    let info = policy_of(shards, source).await?;
    let origins = origins_if_accepting(shards, source).await?;
    let mut names = dead_letter::streams(&origins, info.policy.dead_letter.as_ref());
    if names.is_empty() || info.policy.ack_wait_ms == 0 {
        return Err(ReplyError::NoDeadLetter);
    }
    names.retain(|name| from.as_ref().is_none_or(|from| from == *name));
    if names.is_empty() {
        return Err(ReplyError::RedriveRefused("FROM names no dead-letter stream of the group".into()));
    }
    if info.in_transit > 0 {
        let _ = timeout(ARRIVAL_TIMEOUT, until_nothing_is_in_transit(shards, source)).await;
    }
    let mut sent = 0;
    for name in names {
        let letters = StreamKey::new(source.key.database(), name.clone());
        let mut redrive = Redrive { shards, source, origins: &origins, letters, count, sent: &mut sent };
        let result = match &ids {
            Some(ids) => redrive.take_chosen(ids).await,
            None => redrive.take_oldest().await,
        };
        match result {
            // The client has named another key.
            Err(ReplyError::EntriesDamaged(first, last)) if sent == 0 => {
                let [first, last, name] = [&first, &last, name].map(|text| text.escape_ascii());
                let reason = format!(
                    "entries {first} to {last} of '{name}' are damaged on every replica: delete them with XDELDAMAGED"
                );
                return Err(ReplyError::RedriveRefused(reason.into()));
            }
            Err(ReplyError::WrongType) if sent == 0 => {
                return Err(ReplyError::DeadLetterIsValue(name.escape_ascii().to_string().into()));
            }
            Err(error) if sent == 0 || error == ReplyError::OutcomeUnknown => return Err(error),
            // The reply must not deny the dead letters that were sent. The client can ask for more.
            Err(_) => break,
            Ok(()) => {}
        }
    }
    Ok(Frame::Integer(sent.cast_signed()))
}

/// Fails if the group cannot take more jobs now.
async fn origins_if_accepting(shards: &Shards, source: &GroupRef) -> Result<Vec<Origin>, ReplyError> {
    let reason = match shards.query(Query::XInfoAccount(source.key.clone(), source.group.clone())).await? {
        Outcome::Account(info) if info.is_suspended => {
            "the stream is being restored or imported, or has damaged entries"
        }
        Outcome::Account(info) if info.redriven_bytes >= KEPT_JOBS_BYTES_MAX as u64 => {
            "the group holds too many redriven jobs; let its workers finish some"
        }
        Outcome::Account(info) => return Ok(info.origins),
        other => return Err(refusal(other)),
    };
    Err(ReplyError::RedriveRefused(reason.into()))
}

async fn policy_of(shards: &Shards, source: &GroupRef) -> Result<GroupPolicyInfo, ReplyError> {
    match shards.query(Query::XInfoPolicy(source.key.clone(), Some(source.group.clone()))).await? {
        Outcome::GroupPolicy(info) => Ok(*info),
        Outcome::Rejected(Rejection::NoSuchKey) => Err(ReplyError::KeyRequiredByXGroup),
        other => Err(refusal(other)),
    }
}

/// So that a redrive finds the dead letter of an XNACK just before it.
async fn until_nothing_is_in_transit(shards: &Shards, source: &GroupRef) {
    while policy_of(shards, source).await.is_ok_and(|info| info.in_transit > 0) {
        sleep(ARRIVAL_POLL_INTERVAL).await;
    }
}

struct Redrive<'a> {
    shards: &'a Shards,
    source: &'a GroupRef,
    letters: StreamKey,
    origins: &'a [Origin],
    count: u64,
    sent: &'a mut u64,
}

impl Redrive<'_> {
    async fn take_chosen(&mut self, mut ids: &[EntryId]) -> Result<(), ReplyError> {
        while !ids.is_empty() && *self.sent < self.count {
            let (page, rest) = ids
                .split_at((self.count - *self.sent).min(CHOSEN_PER_COMMAND).min(ids.len() as u64) as usize);
            self.take(page.to_vec()).await?;
            ids = rest;
        }
        Ok(())
    }

    async fn take_oldest(&mut self) -> Result<(), ReplyError> {
        // Dead letters that fail again meanwhile are not sent a second time.
        let end = self.read(ReadFrom::Last).await?.resolved.first().copied().unwrap_or(EntryId::MIN);
        let mut after = EntryId::MIN;
        while after < end && *self.sent < self.count {
            let Some(page) = self.read(ReadFrom::After(after)).await?.streams.pop() else { break };
            let mut ids = Vec::new();
            for entry in page.entries.iter() {
                after = entry.id;
                let is_dead_letter = entry
                    .fields
                    .is_some_and(|fields| dead_letter::job_id(fields, self.source, self.origins).is_some());
                if is_dead_letter && entry.id <= end {
                    ids.push(entry.id);
                }
                if *self.sent + ids.len() as u64 == self.count {
                    break;
                }
            }
            if !ids.is_empty() {
                self.take(ids).await?;
            }
        }
        Ok(())
    }

    async fn read(&self, from: ReadFrom) -> Result<StreamsRead, ReplyError> {
        let budget = ReadBudget { bytes: Some(BATCH_BYTES_TARGET as u64), ..ReadBudget::UNLIMITED };
        let read = XRead { count: Some(SLICE_ENTRIES), budget, streams: vec![(self.letters.clone(), from)] };
        match self.shards.query(Query::XRead(read)).await? {
            Outcome::Streams(read) => Ok(read),
            other => Err(refusal(other)),
        }
    }

    async fn take(&mut self, ids: Vec<EntryId>) -> Result<(), ReplyError> {
        if policy_of(self.shards, self.source).await?.policy.ack_wait_ms == 0 {
            return Err(ReplyError::NoDeadLetter);
        }
        let key = self.letters.clone();
        let target = self.source.clone();
        let origins = origins_if_accepting(self.shards, self.source).await?;
        let take = QueueCommand::Redrive { key, target, origins, ids };
        let (numbers, own) = match self.shards.propose(take.into()).await? {
            Outcome::Posted { numbers, own } => (numbers, own),
            other => return Err(refusal(other)),
        };
        if let [Outcome::Integer(taken)] = own[..] {
            *self.sent += taken.unsigned_abs();
        }
        let topology = self.shards.topology();
        let ends = topology.shard_of(self.letters.slot()).zip(topology.shard_of(self.source.key.slot()));
        if let (Some((from, to)), Some(&number)) = (ends, numbers.last()) {
            let _ = timeout(
                ARRIVAL_TIMEOUT,
                self.arrival(MessageId { shard_pair: ShardPair { from, to }, number }),
            )
            .await;
        }
        Ok(())
    }

    async fn arrival(&self, message_id: MessageId) {
        while self.shards.query(Query::Receipt(message_id)).await == Ok(Outcome::Nil) {
            sleep(ARRIVAL_POLL_INTERVAL).await;
        }
    }
}

fn refusal(outcome: Outcome) -> ReplyError {
    match outcome {
        Outcome::Rejected(rejection) => ReplyError::from(&rejection),
        other => internal(format!("unexpected outcome {other:?}")),
    }
}

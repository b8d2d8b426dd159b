//! XGROUP REDRIVE: finds a group's letters by reading its dead-letter stream, so that no replica has to search for them.

use std::time::Duration;

use rivermark_commands::command::{GroupRef, MessageId, QueueCommand, ReadBudget, ShardPair};
use rivermark_commands::dead_letter::original_id;
use rivermark_commands::outcome::{GroupPolicyInfo, StreamsRead};
use rivermark_commands::query::{ReadFrom, XRead};
use rivermark_commands::{Outcome, Query, Rejection};
use rivermark_protocol::{Frame, ReplyError};
use rivermark_types::limits::{BATCH_BYTES_TARGET, SLICE_ENTRIES};
use rivermark_types::{EntryId, StreamKey};
use tokio::time::{sleep, timeout};

use crate::cluster::reply::internal;
use crate::cluster::shards::Shards;

/// Letters in the outbox are safe, so a redrive does not wait longer for them to arrive.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(2);
const ARRIVAL_POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(super) async fn execute(shards: &Shards, source: &GroupRef, count: u64) -> Result<Frame, ReplyError> {
    let info = policy_of(shards, source).await?;
    let name = info.policy.dead_letter.ok_or(ReplyError::NoDeadLetter)?;
    if info.owed > 0 {
        let _ = timeout(ARRIVAL_TIMEOUT, until_nothing_is_owed(shards, source)).await;
    }
    let mut redrive =
        Redrive { shards, source, letters: StreamKey::new(source.key.database(), name), sent: 0 };
    match redrive.run(count).await {
        // The reply must not deny the letters that were sent. The client can ask for more.
        Err(error) if redrive.sent == 0 || error == ReplyError::OutcomeUnknown => Err(error),
        _ => Ok(Frame::Integer(redrive.sent.cast_signed())),
    }
}

async fn policy_of(shards: &Shards, source: &GroupRef) -> Result<GroupPolicyInfo, ReplyError> {
    match shards.query(Query::XInfoPolicy(source.key.clone(), Some(source.group.clone()))).await? {
        Outcome::GroupPolicy(info) => Ok(*info),
        Outcome::Rejected(Rejection::NoSuchKey) => Err(ReplyError::KeyRequiredByXGroup),
        other => Err(refusal(other)),
    }
}

/// So that a redrive finds the letter of an XNACK just before it.
async fn until_nothing_is_owed(shards: &Shards, source: &GroupRef) {
    while policy_of(shards, source).await.is_ok_and(|info| info.owed > 0) {
        sleep(ARRIVAL_POLL_INTERVAL).await;
    }
}

struct Redrive<'a> {
    shards: &'a Shards,
    source: &'a GroupRef,
    letters: StreamKey,
    sent: u64,
}

impl Redrive<'_> {
    async fn run(&mut self, count: u64) -> Result<(), ReplyError> {
        // Letters that fail again meanwhile are not sent a second time.
        let end = self.read(ReadFrom::Last).await?.resolved.first().copied().unwrap_or(EntryId::MIN);
        let mut after = EntryId::MIN;
        while after < end && self.sent < count {
            let Some(page) = self.read(ReadFrom::After(after)).await?.streams.pop() else { break };
            let mut ids = Vec::new();
            for entry in page.entries.iter() {
                after = entry.id;
                let is_letter = entry.fields.is_some_and(|fields| original_id(fields, self.source).is_some());
                ids.extend((is_letter && entry.id <= end).then_some(entry.id));
                if self.sent + ids.len() as u64 == count {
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
        let take = QueueCommand::TakeLetters { key: self.letters.clone(), source: self.source.clone(), ids };
        let (numbers, own) = match self.shards.propose(take.into()).await? {
            Outcome::Posted { numbers, own } => (numbers, own),
            other => return Err(refusal(other)),
        };
        if let [Outcome::Integer(taken)] = own[..] {
            self.sent += taken.unsigned_abs();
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

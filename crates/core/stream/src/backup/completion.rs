//! Finishes the in-flight transactions and moves in a copy of a shard, because a backup holds only keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_commands::command::{InboxMessage, MessageId, Transaction};
use rivermark_commands::point::CommittedPoint;
use rivermark_commands::{BlobResult, Blobs, Command, Outcome};
use rivermark_types::UnixMillis;

use crate::commands::queue::dead_letters::deliver_freed;
use crate::commands::rename::put;
use crate::commands::standby::show_committed;
use crate::commands::{self, Change};
use crate::machine::Machine;
use crate::outbox::outgoing::{LeavingStream, OutboxMessage};
use crate::snapshot::{RestoreError, Snapshot};

/// A shard's state with nothing left to receive.
pub struct CompletedShard {
    pub snapshot: Snapshot,
    /// Streams in transit whose new key was not reserved, and holds another stream.
    pub displaced: Vec<Arc<LeavingStream>>,
}

impl Machine {
    /// A checksum for the consistency of copies of all shards: if the XOR of their balances is zero, no stream has
    /// moved from one shard to another between the copies. `None` while a stream is leaving this shard.
    pub fn move_balance(&self) -> Option<u64> {
        let mut messages = self.cross_shard.outbox.oldest(usize::MAX);
        let is_leaving = messages.any(|(_, message)| matches!(message, OutboxMessage::Stream(_)));
        (!is_leaving).then_some(self.cross_shard.move_balance)
    }

    /// Returns a clone of a standby's shard with the keys that its source had at the committed point. `None` if the completion does not
    /// fit the keys.
    ///
    /// # Errors
    /// A blob is missing.
    pub fn at_committed_point(
        &self,
        committed: &CommittedPoint,
        blobs: &dyn Blobs,
    ) -> BlobResult<Option<Self>> {
        let mut clone = self.clone();
        if self.cross_shard.staged.is_none() && committed.completion.is_empty() {
            return Ok(Some(clone));
        }
        clone.keyspace.is_scratch = true;
        let (fits, ..) =
            clone.change(self.last_stamp, blobs, |change, _| match show_committed(change, committed) {
                Err(RestoreError::Missing(missing)) => Err(missing),
                shown => Ok(shown.is_ok()),
            })?;
        Ok(fits.then_some(clone))
    }

    /// Applies `incoming`, the outbox messages that other shards have for this one, together with those that are queued here.
    /// Messages that were applied before are skipped. Undecided moves count as cancelled.
    ///
    /// # Errors
    /// A blob is missing.
    pub fn complete(
        mut self,
        now: UnixMillis,
        incoming: BTreeMap<MessageId, OutboxMessage>,
        blobs: &dyn Blobs,
    ) -> BlobResult<CompletedShard> {
        let displaced = self.receive_all(now, incoming, blobs)?;
        Ok(CompletedShard { snapshot: self.snapshot(), displaced })
    }

    /// Like [`Self::complete`], and returns the displaced streams.
    pub(crate) fn receive_all(
        &mut self,
        now: UnixMillis,
        mut incoming: BTreeMap<MessageId, OutboxMessage>,
        blobs: &dyn Blobs,
    ) -> BlobResult<Vec<Arc<LeavingStream>>> {
        for (id, message) in self.cross_shard.inbox.queued() {
            if let InboxMessage::Part(part) = message {
                incoming.insert(id, OutboxMessage::Part(part.clone()));
            }
        }
        let stamp = now.max(self.last_stamp);
        let (displaced, ..) = self.change(stamp, blobs, |change, _| receive(change, incoming))?;
        Ok(displaced)
    }
}

/// Returns the displaced streams.
fn receive(
    change: &mut Change<'_>,
    incoming: BTreeMap<MessageId, OutboxMessage>,
) -> BlobResult<Vec<Arc<LeavingStream>>> {
    // These come first, because the parts for a reserved key wait for its stream, whatever their shard pair.
    for (id, (key, _)) in std::mem::take(&mut change.cross_shard.reservations).iter() {
        if let Some(OutboxMessage::Stream(leaving)) = incoming.get(&id) {
            put(change, key, leaving.object.clone());
        }
    }
    let mut displaced = Vec::new();
    for (id, message) in incoming {
        if change.cross_shard.inbox.has(id) {
            // The sender has not taken a rejected stream back yet, so this is the only copy.
            if let OutboxMessage::Stream(leaving) = message
                && change.cross_shard.outcome_of_move(id) != Outcome::Done
            {
                displaced.push(leaving);
            }
            continue;
        }
        match message {
            // A running shard skips a part that it cannot decode, too.
            OutboxMessage::Part(part) => {
                if let Ok(part) = Transaction::unpack(&part) {
                    commands::apply(change, &Command::Transaction(part))?;
                }
            }
            OutboxMessage::Stream(leaving) if change.exists(&leaving.moved.to) => displaced.push(leaving),
            OutboxMessage::Stream(leaving) => put(change, &leaving.moved.to, leaving.object.clone()),
            OutboxMessage::Move(_) | OutboxMessage::Cancel | OutboxMessage::Barrier { .. } => {}
        }
    }
    deliver_freed(change);
    Ok(displaced)
}

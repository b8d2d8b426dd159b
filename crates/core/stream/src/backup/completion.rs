//! Finishes the transactions and moves that a copy of a shard is in the middle of, because a backup holds only streams.

use std::collections::BTreeMap;
use std::sync::Arc;

use rivermark_commands::command::{Message, ParcelId, Transaction};
use rivermark_commands::{Command, Outcome, Tally};
use rivermark_types::UnixMillis;

use crate::commands::rename::put;
use crate::commands::{self, Change};
use crate::effect::Effects;
use crate::machine::Machine;
use crate::outbox::outgoing::{LeavingStream, Parcel};
use crate::snapshot::Snapshot;

/// A shard's state with nothing left to receive.
pub struct Completed {
    pub snapshot: Snapshot,
    /// Streams in transit whose new key was not reserved, and holds another stream.
    pub displaced: Vec<Arc<LeavingStream>>,
}

impl Machine {
    /// Tells whether copies of all shards fit together: if the XOR of their balances is zero, no stream has moved from one
    /// shard to another between them. `None` while a stream is leaving this shard.
    pub fn move_balance(&self) -> Option<u64> {
        let mut messages = self.transfers.outbox.oldest(usize::MAX);
        let is_leaving = messages.any(|(_, message)| matches!(message, Parcel::Stream(_)));
        (!is_leaving).then_some(self.transfers.move_balance)
    }

    /// Applies `incoming`, the outbox messages that other shards have for this one, together with those that are queued here.
    /// Messages that were applied before are skipped. Undecided moves count as cancelled.
    pub fn complete(mut self, now: UnixMillis, mut incoming: BTreeMap<ParcelId, Parcel>) -> Completed {
        for (id, message) in self.transfers.inbox.queued() {
            if let Message::Part(part) = message {
                incoming.insert(id, Parcel::Part(part.clone()));
            }
        }
        let Self { keyspace, transfers, bounds, version, settings, last_stamp, .. } = &mut self;
        let (effects, tally, stamp) = (&mut Effects::default(), &mut Tally::default(), now.max(*last_stamp));
        let mut change = Change { keyspace, transfers, bounds, version, settings, effects, tally, stamp };
        // These come first, because the parts for a reserved key wait for its stream, whatever their lane.
        for (id, (key, _)) in std::mem::take(&mut change.transfers.reservations).iter() {
            if let Some(Parcel::Stream(leaving)) = incoming.get(&id) {
                put(&mut change, key, leaving.stream.clone());
            }
        }
        let mut displaced = Vec::new();
        for (id, message) in incoming {
            if change.transfers.inbox.has(id) {
                // Its sender has not taken a rejected stream back yet, so this is the only copy.
                if let Parcel::Stream(leaving) = message
                    && change.transfers.outcome_of_move(id) != Outcome::Done
                {
                    displaced.push(leaving);
                }
                continue;
            }
            match message {
                // A running shard skips a part that it cannot decode, too.
                Parcel::Part(part) => {
                    if let Ok(part) = Transaction::unpack(&part) {
                        commands::apply(&mut change, &Command::Transaction(part));
                    }
                }
                Parcel::Stream(leaving) if change.exists(&leaving.moved.to) => displaced.push(leaving),
                Parcel::Stream(leaving) => put(&mut change, &leaving.moved.to, leaving.stream.clone()),
                Parcel::Move(_) | Parcel::Cancel => {}
            }
        }
        Completed { snapshot: self.snapshot(), displaced }
    }
}

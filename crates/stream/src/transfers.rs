//! What a shard owes to other shards, and what it has received from them.

pub(crate) mod inbox;
pub(crate) mod outbox;
mod pieces;
pub(crate) mod records;

use std::collections::BTreeMap;

use rivermark_commands::Outcome;
use rivermark_commands::codec::WireValue;
use rivermark_commands::command::ParcelId;
use rivermark_types::UnixMillis;

use self::inbox::Inbox;
use self::outbox::Outbox;
use crate::digest::Digest;

/// Receipts are searched for old ones whenever the stamp passes a multiple of this.
const SWEEP_MS: u64 = 60_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    pub outbox: Outbox,
    pub inbox: Inbox,
    /// Outcomes that somebody may still ask for. A parcel that took the usual way leaves none.
    pub receipts: BTreeMap<ParcelId, Receipt>,
    /// See [`crate::Snapshot::move_balance`].
    pub move_balance: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Receipt {
    pub outcome: Outcome,
    /// `None` for the rejection of a stream, which is kept for good: without it, the stream would count as delivered.
    pub until: Option<UnixMillis>,
}

impl Transfers {
    /// Notes that this shard, as the sender or as the receiver, is done with a stream.
    pub fn end_move(&mut self, parcel: ParcelId, outcome: Outcome) {
        let (mut encoded, mut digest) = (Vec::new(), Digest::default());
        parcel.encode(&mut encoded);
        digest.update(&encoded);
        self.move_balance ^= digest.value();
        if outcome != Outcome::Done {
            self.receipts.insert(parcel, Receipt { outcome, until: None });
        }
    }

    /// What became of a stream: `Nil` while this shard owes it.
    pub fn outcome_of_move(&self, parcel: ParcelId) -> Outcome {
        if self.outbox.owes(parcel) {
            return Outcome::Nil;
        }
        self.receipts.get(&parcel).map_or(Outcome::Done, |receipt| receipt.outcome.clone())
    }

    pub fn pass_time(&mut self, before: UnixMillis, now: UnixMillis) {
        if before.get() / SWEEP_MS != now.get() / SWEEP_MS {
            self.receipts.retain(|_, receipt| receipt.until.is_none_or(|until| now < until));
        }
    }
}

//! The commands of policies, dead letters and redrive.

use bytes::Bytes;
use rivermark_types::{EntryId, GroupName, ShardId, Slot, StreamIdentity, StreamKey};

use super::{Command, ConsumerRef, GroupRef, Step, Transaction, XCfgSet};
use crate::codec::{wire_enum, wire_struct};
use crate::dead_letter::Origin;
use crate::fields::Fields;
use crate::policy::{DefaultPolicy, GroupPolicyChange, StreamPolicyChange};

/// How a transaction begins that has no watches and one [`Command::Queue`].
const PACKED_PREFIX: [u8; 4] = [0, 1, 0, 47];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueCommand {
    /// XGROUP SETPOLICY.
    SetGroupPolicy { target: GroupRef, change: GroupPolicyChange },
    /// XCFGSET with an option that Redis does not have. `idempotence` has the key, and may have no option.
    SetStreamPolicy { idempotence: XCfgSet, change: StreamPolicyChange },
    /// The client has closed a connection on which this consumer got entries (CLOSEWAIT).
    ConnectionClosed { target: ConsumerRef, connection: u64 },
    /// Adds a dead letter to a stream. It comes through the outbox, and is never refused.
    AddDeadLetter { key: StreamKey, source: GroupRef, letter: Fields },
    /// XGROUP REDRIVE at the dead-letter stream: deletes those of these entries that are the group's dead letters, and sends each
    /// to it. The outcome is `Posted`, with their number.
    Redrive { key: StreamKey, target: GroupRef, origins: Vec<Origin>, ids: Vec<EntryId> },
    /// XGROUP REDRIVE at the group. It comes through the outbox, and is never refused.
    RequeueJob { target: GroupRef, from: StreamKey, letter: Fields },
    /// Version 8's equivalent of [`Self::Redrive`].
    TakeDeadLetters { key: StreamKey, source: GroupRef, ids: Vec<EntryId> },
    /// Version 8's equivalent of [`Self::RequeueJob`].
    Requeue { target: GroupRef, from: StreamKey, letter: Fields },
    /// Suspends a stream, and records the ranges of its entries that no replica can read.
    SetDamaged { key: StreamKey, ranges: Vec<(EntryId, EntryId)> },
    /// Begins or ends an import. Meanwhile the stream and its groups behave as if they had no policies. A missing stream is created
    /// at the beginning.
    SetImporting { key: StreamKey, is_importing: bool },
    /// XIMPORT WRITE. As the first step of a transaction, it marks all steps as those of an import. Its key only chooses the shard.
    ImportWrite { key: StreamKey, follower: u64 },
    /// XIMPORT IDENTITY: gives a standby's stream the identity of its original.
    SetIdentity { key: StreamKey, identity: StreamIdentity },
    /// XIMPORT SET. Without fields, it removes the row.
    ImportRow { key: StreamKey, table: QueueTable, id: EntryId, fields: Option<Fields> },
    /// Stops or resumes everything that a stream's policies do by themselves.
    Suspend { key: StreamKey, is_suspended: bool },
}

/// State of a queue that the commands of Redis cannot copy. It is exported and imported in rows, which have the form of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueTable {
    Delayed,
    /// The entries that only look like dead letters.
    Forged,
    /// The pending entries, with their timers and the group's own copies.
    Jobs(GroupName),
    /// Where the group's dead letters are. The only field of a row has the name of their stream.
    Origins(GroupName),
}

/// What a shard must know of the cluster's metadata to apply policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The epoch of the topology. A shard ignores an earlier one than it has.
    pub epoch: u64,
    /// The first slot of each range with its shard, in order.
    pub owners: Vec<(Slot, ShardId)>,
    pub defaults: Vec<DefaultPolicy>,
}

wire_enum! {
    QueueCommand {
        1 => SetGroupPolicy { target, change },
        2 => SetStreamPolicy { idempotence, change },
        3 => ConnectionClosed { target, connection },
        4 => AddDeadLetter { key, source, letter },
        5 => TakeDeadLetters { key, source, ids },
        6 => Requeue { target, from, letter },
        7 => Suspend { key, is_suspended },
        8 => Redrive { key, target, origins, ids },
        9 => RequeueJob { target, from, letter },
        10 => SetDamaged { key, ranges },
        11 => SetImporting { key, is_importing },
        20 => ImportRow { key, table, id, fields },
        21 => ImportWrite { key, follower },
        22 => SetIdentity { key, identity },
    }
}

wire_enum! { QueueTable { 0 => Delayed, 1 => Forged, 2 => Jobs(group), 3 => Origins(group) } }
wire_struct! { ClusterInfo { epoch, owners, defaults } }

impl From<QueueCommand> for Command {
    fn from(command: QueueCommand) -> Self {
        Self::Queue(Box::new(command))
    }
}

impl QueueCommand {
    /// Encodes it as an outbox message.
    pub fn pack(&self) -> Bytes {
        Transaction { watches: Vec::new(), steps: vec![Step::Command(self.clone().into())] }.pack()
    }

    /// `None` unless an outbox message carries a dead letter. Other messages are not decoded.
    pub fn unpack_dead_letter(part: &Bytes) -> Option<Self> {
        let step = part.starts_with(&PACKED_PREFIX).then(|| Transaction::unpack(part))?.ok()?.steps.pop()?;
        let Step::Command(Command::Queue(command)) = step else { return None };
        command.carries_dead_letter().then_some(*command)
    }
}

impl ClusterInfo {
    /// A copy that does not keep the buffer alive from which it was decoded.
    pub fn detached(&self) -> Self {
        let defaults = self.defaults.iter().map(DefaultPolicy::detached).collect();
        Self { epoch: self.epoch, owners: self.owners.clone(), defaults }
    }
}

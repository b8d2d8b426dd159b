//! The outbox protocol, which delivers messages from one shard to another exactly once and in order.
//!
//! A shard numbers an *outbox message* and stores it in its outbox, in the same step in which it applies its own share
//! of the work. Any node may then deliver the message to its receiver, any number of times: the receiver applies each
//! number once, after all lower ones. Finally the message is acknowledged, which removes it from the outbox.

use bytes::Bytes;
use rivermark_types::{ShardId, Slot, UnixMillis};

use super::{IfExists, MemoryCheck, Move, MoveTarget, Reservation, Scope, Transaction};
use crate::codec::{wire_enum, wire_struct};
use crate::outcome::Rejection;

/// A sending shard and a receiving shard. Each direction is a pair of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardPair {
    pub from: ShardId,
    pub to: ShardId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId {
    pub shard_pair: ShardPair,
    /// The messages of a shard pair are numbered from 0. Only a recovery leaves a gap, which a barrier closes.
    pub number: u64,
}

/// A step of a cross-shard operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutboxCommand {
    /// For the sender: applies its own part of a transaction, and adds the others to the outbox, each an encoded
    /// [`Transaction`].
    Post { from: ShardId, own: Transaction, others: Vec<(ShardId, Bytes)> },
    /// For the sender: adds the reservation of a move's target key to the outbox. The stream stays in service until
    /// [`Self::Decide`].
    BeginMove { shard_pair: ShardPair, moved: Move, memory: MemoryCheck },
    /// [`Self::BeginMove`] for the follower of a standby.
    BeginFollowerMove { shard_pair: ShardPair, moved: Move, memory: MemoryCheck, follower: u64 },
    /// For the receiver: accepts a message, unless it is a duplicate. The outcome is `Waiting` while the message is
    /// queued. After that it is the outcome of a part (`Nil` if that is no longer stored), or for a reservation whether
    /// the key exists.
    Deliver { message_id: MessageId, message: InboxMessage, via: DeliveryPath },
    /// For the sender: takes the stream of a move, or cancels the move. Only the first decision counts, and it is the outcome
    /// of every later one.
    Decide { message_id: MessageId, target: MoveTarget },
    /// For the receiver: takes a piece of a stream if it is the next one. The outcome is the number of pieces so far; after the
    /// last one it is `Done`, or the rejection of the stream.
    ReceivePiece { message_id: MessageId, index: u64, piece: Bytes, if_exists: IfExists },
    /// For the receiver: takes a stream that only refers to the sender's blobs, and keeps it from clients. The outcome is the
    /// number of this attempt; `Nil` if the stream is already arriving in pieces; or that of the move, if it has ended. A piece
    /// replaces a provisional stream.
    AttachStream { message_id: MessageId, records: Bytes },
    /// For the receiver, once all its replicas have linked the files of a provisional stream: stores it. The outcome is that of the
    /// move, or `Nil` if the stream of this attempt is no longer provisional.
    CommitStream { message_id: MessageId, attempt: u64 },
    /// For the sender: the message was delivered. A renamed stream that was rejected gets its key back.
    Acknowledge { message_id: MessageId, rejection: Option<Rejection> },
    /// Returns and removes the outcome of a queued part at its receiver, or of a move at its sender. It is `Waiting`
    /// until there is one, and `Nil` if it is no longer stored.
    Collect { shard: ShardId, message_id: MessageId },
    /// For the sender: a receiver waits for an earlier message, so the leader should not wait for routers any longer.
    Expedite(ShardPair),
    /// Blocks new moves of some keys for a while. Like any command for these keys, it is refused while one is reserved,
    /// but the lease still takes effect, so that a series of moves cannot starve it.
    Lease { shard: ShardId, id: u64, scope: Scope },
    /// Ends a lease. The outcome is `Done`, or `Nil` if it had expired and a move may have happened.
    Release { shard: ShardId, id: u64 },
    /// The first command of a shard that was recovered from one replica.
    Resume(Resume),
    /// Version 2's equivalent of [`Self::BeginMove`]: takes the stream at once. Its own outcome is the stream's size.
    PostStream(ShardPair, Move),
    /// Version 2's equivalent of [`Self::Deliver`]: applies a part whether or not earlier ones have arrived.
    Receive { message_id: MessageId, part: Bytes, via: DeliveryPath },
}

/// What a recovered shard needs to go on although it may have lost log entries that others have acted on. See decision 0038.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    pub shard: ShardId,
    /// The number of the recovery.
    pub recovery: u64,
    /// Later than the stamp of any lost log entry.
    pub now: UnixMillis,
    /// The other shards that may have exchanged messages with it.
    pub peers: Vec<ShardId>,
    /// The shard's slot epoch in the topology; 0 during a migration, which is repeated instead.
    pub slot_epoch: u64,
    pub slots: Vec<(Slot, Slot)>,
}

impl OutboxCommand {
    /// The part of a transaction that it brings to its receiver.
    pub fn part(&self) -> Option<&Bytes> {
        let (Self::Receive { part, .. } | Self::Deliver { message: InboxMessage::Part(part), .. }) = self
        else {
            return None;
        };
        Some(part)
    }
}

/// An outbox message as it is delivered. The receiver applies those of a shard pair in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InboxMessage {
    /// A part of a transaction, packed.
    Part(Bytes),
    Reserve(Reservation),
    /// The move is cancelled. This undoes its reservation, or takes its place if it has not been applied yet.
    Cancel,
    /// No earlier message will come any more: those that the receiver lacks were lost in a recovery. A barrier of the recovered shard
    /// is answered with one in the other direction.
    Barrier {
        is_answer: bool,
    },
}

/// How a part of a transaction reaches its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryPath {
    /// Through the node whose client waits for the outcome.
    Router,
    /// Through the outbox relay of the sender's leader, because the router is late. The receiver keeps the outcome in
    /// case the router still asks for it.
    OutboxRelay,
}

wire_struct! {
    ShardPair { from, to }
    MessageId { shard_pair, number }
    Resume { shard, recovery, now, peers, slot_epoch, slots }
}

wire_enum! {
    OutboxCommand {
        1 => Post { from, own, others },
        2 => PostStream(shard_pair, moved),
        3 => Receive { message_id, part, via },
        4 => ReceivePiece { message_id, index, piece, if_exists },
        5 => Acknowledge { message_id, rejection },
        6 => BeginMove { shard_pair, moved, memory },
        7 => Deliver { message_id, message, via },
        8 => Decide { message_id, target },
        9 => Collect { shard, message_id },
        10 => Expedite(shard_pair),
        11 => Lease { shard, id, scope },
        12 => Release { shard, id },
        13 => AttachStream { message_id, records },
        14 => CommitStream { message_id, attempt },
        15 => Resume(resume),
        16 => BeginFollowerMove { shard_pair, moved, memory, follower },
    }
    InboxMessage { 0 => Part(part), 1 => Reserve(reservation), 2 => Cancel, 3 => Barrier { is_answer } }
    DeliveryPath { 0 => Router, 1 => OutboxRelay }
}

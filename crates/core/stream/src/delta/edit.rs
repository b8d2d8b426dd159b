//! The edits that turn one state of a key into another, and their encoding. Each is preceded by its length.

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::{WireValue, wire_enum};
use rivermark_commands::command::StreamCounters;
use rivermark_commands::value::ValueType;
use rivermark_commands::varint::put_varint;
use rivermark_types::{EntryId, GroupName, StreamIdentity, UnixMillis};

use crate::backup::Outline;
use crate::snapshot::record::{ConsumerHead, IdempotenceHead};
use crate::stream::idempotence::PairEntry;
use crate::stream::jobs::Job;
use crate::stream::pending::OrderKey;
use crate::stream::policy::PolicyHead;
use crate::value::edit::ValueEdit;

pub(super) enum Edit {
    Remove,
    /// Replaces whatever the key holds by an empty stream.
    NewStream,
    NewValue(ValueType),
    Deadline(Option<UnixMillis>),
    /// The last edit of a key. If the key looks different, the edits were applied to the wrong state.
    Check(Outline),
    Value(ValueEdit),
    Stream(StreamEdit),
    /// Creates or changes a group, given as its record in a snapshot. The group's own edits follow.
    Group(Bytes),
    InGroup(GroupEdit),
}

pub(super) enum StreamEdit {
    /// Removes the blocks that overlap a range of ids.
    ClearBlocks(EntryId, EntryId),
    /// A block, which replaces those that it overlaps.
    Block(Bytes),
    /// The new entries of a block, with the first id and the fingerprint that it had without them.
    GrowBlock {
        first: EntryId,
        fingerprint: u64,
        growth: Bytes,
    },
    /// Removes everything but the entries.
    ClearState,
    Head(StreamCounters, StreamIdentity),
    Idempotence(Option<IdempotenceHead>),
    Pair {
        producer: Bytes,
        id: Bytes,
        entry: Option<PairEntry>,
    },
    Policy(Box<PolicyHead>),
    Delayed(EntryId, Option<Fields>),
    Forged(EntryId, bool),
    RemoveGroup(GroupName),
}

pub(super) enum GroupEdit {
    Consumer(ConsumerHead),
    /// Its pending entries are left without an owner, until their own edits follow.
    RemoveConsumer(u64),
    Pending(EntryId, Option<PendingState>),
    OrderKey(EntryId, Option<OrderKey>),
    Job(EntryId, Option<Job>),
}

#[derive(Clone, Copy)]
pub(super) enum PendingState {
    Owned {
        consumer: u64,
        delivered_at: UnixMillis,
        deliveries: u64,
        connection: Option<u64>,
    },
    /// It becomes the last of the released entries.
    Released {
        deliveries: u64,
    },
    Waiting {
        deliveries: u64,
        until: UnixMillis,
    },
    Queued,
}

pub(super) type Emit<'a> = &'a mut dyn FnMut(Edit);

/// Collects encoded edits.
#[derive(Default)]
pub(super) struct EditWriter {
    pub bytes: Vec<u8>,
    scratch: Vec<u8>,
}

impl EditWriter {
    pub fn push(&mut self, edit: Edit) {
        self.scratch.clear();
        edit.encode(&mut self.scratch);
        put_varint(&mut self.bytes, self.scratch.len() as u64);
        self.bytes.extend_from_slice(&self.scratch);
    }
}

wire_enum! {
    Edit {
        0 => Remove, 1 => NewStream, 2 => NewValue(kind), 3 => Deadline(at), 4 => Check(outline), 5 => Value(edit),
        6 => Stream(edit), 7 => Group(record), 8 => InGroup(edit),
    }
}
wire_enum! {
    StreamEdit {
        0 => ClearBlocks(from, to), 1 => Block(block), 2 => GrowBlock { first, fingerprint, growth }, 3 => ClearState,
        4 => Head(counters, identity), 5 => Idempotence(head), 6 => Pair { producer, id, entry }, 7 => Policy(head),
        8 => Delayed(id, fields), 9 => Forged(id, is_forged), 10 => RemoveGroup(name),
    }
}
wire_enum! {
    GroupEdit { 0 => Consumer(head), 1 => RemoveConsumer(id), 2 => Pending(id, state), 3 => OrderKey(id, key), 4 => Job(id, job) }
}
wire_enum! {
    PendingState {
        0 => Owned { consumer, delivered_at, deliveries, connection },
        1 => Released { deliveries },
        2 => Waiting { deliveries, until },
        3 => Queued,
    }
}

//! The results of commands and queries. A refusal is an outcome like any other: it is replicated and
//! remembered for its session, and is never an error of apply.

mod policy;
mod rejection;

use bytes::Bytes;
use rivermark_types::{
    ConsumerName, DatabaseIndex, EntryId, GroupName, KeyPosition, Stamp, StreamKey, StreamUid, UnixMillis,
};

pub use self::policy::{Account, AccountInfo, GroupPolicyInfo, PassedEntries, StreamPolicyInfo};
pub use self::rejection::Rejection;
use crate::command::{MoveWatermarks, ShardPair, Slice};
use crate::fields::Entries;
use crate::script::ScriptOutcome;
use crate::value::{ValueOutcome, ValueType};

/// The result of one command or query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// `+OK`.
    Done,
    Integer(i64),
    /// Null bulk string.
    Nil,
    NilArray,
    EntryId(EntryId),
    EntryIds(Vec<EntryId>),
    Changes(Box<Changes>),
    Entries(Entries),
    /// Reply of XREAD and XREADGROUP; the null array if there are no streams.
    Streams(StreamsRead),
    /// Reply of XREADGROUP with CLAIM, if it returns anything: the entries and their earlier deliveries.
    StreamsClaimed(Vec<StreamClaims>),
    AutoClaimed(AutoClaimed),
    PendingSummary(PendingSummary),
    PendingRange(Vec<PendingEntry>),
    StreamInfo(Box<StreamInfo>),
    StreamFull(Box<StreamFull>),
    Groups(Vec<GroupInfo>),
    Consumers(Vec<ConsumerInfo>),
    KeyType(KeyType),
    Keys(Vec<StreamKey>),
    ScanPage(ScanPage),
    /// Only databases that have keys.
    KeyspaceCounts(Vec<DatabaseCount>),
    /// One version per key.
    KeyVersions(Vec<u64>),
    /// Reply of XDELEX and XACKDEL: -1, 1 or 2 for each id.
    Integers(Vec<i64>),
    /// A bulk string, as from DUMP or GET.
    Bytes(Bytes),
    /// Reply of EXEC: one outcome per step.
    Transaction(Vec<Outcome>),
    /// EXEC was refused because a watched key changed. The reply is the null array.
    WatchFailed,
    Rejected(Rejection),
    /// The partial result of a slice, and the slice that must follow it.
    Unfinished {
        removed: i64,
        read: Vec<StreamClaims>,
        next: Box<Slice>,
    },
    /// An XADD or XTRIM has more to trim than its batch had steps left. Later commands of its client must wait for the rest.
    PartialTrim(Box<PartialTrim>),
    /// The shard added messages with these numbers to its outbox. `own` are the outcomes of its own part.
    Posted {
        numbers: Vec<u64>,
        own: Vec<Outcome>,
    },
    /// There is no outcome yet. The number changes while the awaited stream makes progress.
    Waiting {
        progress: u64,
    },
    MoveWatermarks(Vec<MoveWatermarks>),
    GroupPolicy(Box<GroupPolicyInfo>),
    Account(Box<AccountInfo>),
    StreamPolicy(Box<StreamPolicyInfo>),
    /// Reply of XDELDAMAGED.
    Loss(Box<Loss>),
    Value(ValueOutcome),
    Script(Box<ScriptOutcome>),
    /// The number of a message in its shard. The router replaces it by the number of receivers, once the message is sent.
    Published(u64),
}

impl From<ValueOutcome> for Outcome {
    fn from(outcome: ValueOutcome) -> Self {
        Self::Value(outcome)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialTrim {
    /// The entry of an XADD.
    pub added: Option<EntryId>,
    pub removed: i64,
    pub rest: Slice,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    pub entries: u64,
    pub ranges: Vec<(EntryId, EntryId)>,
    /// How many of the entries each group had not finished.
    pub groups: Vec<(GroupName, u64)>,
}

impl Outcome {
    /// Whether it may hold the contents of entries or values.
    pub fn has_values(&self) -> bool {
        match self {
            Self::Entries(entries) => !entries.is_empty(),
            Self::Streams(read) => !read.streams.is_empty(),
            Self::Unfinished { read, .. } => !read.is_empty(),
            Self::StreamsClaimed(_)
            | Self::AutoClaimed(_)
            | Self::StreamInfo(_)
            | Self::StreamFull(_)
            | Self::Value(_)
            | Self::Script(_)
            | Self::Bytes(_) => true,
            Self::Transaction(outcomes) | Self::Posted { own: outcomes, .. } => {
                outcomes.iter().any(Self::has_values)
            }
            Self::Done
            | Self::Integer(_)
            | Self::Nil
            | Self::NilArray
            | Self::EntryId(_)
            | Self::EntryIds(_)
            | Self::PendingSummary(_)
            | Self::PendingRange(_)
            | Self::Groups(_)
            | Self::Consumers(_)
            | Self::KeyType(_)
            | Self::Keys(_)
            | Self::ScanPage(_)
            | Self::KeyspaceCounts(_)
            | Self::KeyVersions(_)
            | Self::Integers(_)
            | Self::WatchFailed
            | Self::Published(_)
            | Self::Rejected(_)
            | Self::PartialTrim(_)
            | Self::Waiting { .. }
            | Self::Changes(_)
            | Self::MoveWatermarks(_)
            | Self::GroupPolicy(_)
            | Self::Account(_)
            | Self::StreamPolicy(_)
            | Self::Loss(_) => false,
        }
    }

    /// Whether the command was not applied because it has to wait for a move, its source, or a command before it.
    pub fn is_deferred(&self) -> bool {
        matches!(self, Self::Rejected(rejection) if rejection.defers())
    }

    /// See [`Rejection::depends_on_load`].
    #[inline]
    pub fn is_refused_for_load(&self) -> bool {
        matches!(self, Self::Rejected(rejection) if rejection.depends_on_load())
    }

    /// Whether the shard skips the later commands of the session.
    #[inline]
    pub fn suspends_session(&self) -> bool {
        self.is_deferred() || matches!(self, Self::PartialTrim(_))
    }
}

/// How large an outcome is.
impl Outcome {
    /// The memory of the lists and texts that may be long.
    pub fn bulk_bytes(&self) -> usize {
        let of_group = |group: &GroupFull| size_of_val(group) + size_of_val(&group.pending[..]);
        match self {
            Self::Entries(entries) => entries.packed().len(),
            Self::Streams(read) => read.streams.iter().map(|stream| stream.entries.packed().len()).sum(),
            Self::StreamsClaimed(read) | Self::Unfinished { read, .. } => {
                read.iter().map(|stream| stream.read.entries.packed().len()).sum()
            }
            Self::AutoClaimed(auto) if let Claimed::Entries(entries) = &auto.claimed => {
                entries.packed().len()
            }
            Self::StreamInfo(info) => info.first_entry.packed().len() + info.last_entry.packed().len(),
            Self::StreamFull(full) => {
                full.entries.packed().len() + full.groups.iter().map(of_group).sum::<usize>()
            }
            Self::PendingRange(pending) => size_of_val(&pending[..]),
            Self::Keys(keys) => size_of_val(&keys[..]),
            Self::Bytes(bytes) => bytes.len(),
            Self::Script(outcome) => outcome.reply.len(),
            Self::Value(outcome) => outcome.text_bytes(),
            Self::Transaction(steps) | Self::Posted { own: steps, .. } => {
                size_of_val(&steps[..]) + steps.iter().map(Self::bulk_bytes).sum::<usize>()
            }
            _ => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEntries {
    /// The stream's index in the request, from 0.
    pub index: u32,
    pub key: StreamKey,
    /// When a consumer reads its own pending entries, some may be deleted, and there may be none.
    pub entries: Entries,
}

/// Reply of XREAD and XREADGROUP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsRead {
    /// Streams with something to return, in request order.
    pub streams: Vec<StreamEntries>,
    /// XREAD only: for each stream of the request, the id after which a blocked read waits.
    pub resolved: Vec<EntryId>,
}

/// An entry's earlier deliveries, as recorded before the one being made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delivery {
    /// Time since the last delivery; 0 if there was none.
    pub idle_ms: u64,
    /// The number of earlier deliveries.
    pub delivery_count: u64,
}

/// The entries that XREADGROUP with CLAIM read from one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamClaims {
    pub read: StreamEntries,
    /// One per entry; empty if the consumer read its own pending entries.
    pub deliveries: Vec<Delivery>,
}

/// The claimed entries, or only their ids with JUSTID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claimed {
    Entries(Entries),
    Ids(Vec<EntryId>),
}

/// Reply of XAUTOCLAIM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoClaimed {
    /// Where the next call continues; 0-0 at the end.
    pub cursor: EntryId,
    pub claimed: Claimed,
    /// Pending ids whose entries no longer exist. They have been removed from the pending entries.
    pub deleted: Vec<EntryId>,
}

/// Reply of XPENDING without a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingSummary {
    /// Pending entries of the whole group.
    pub count: u64,
    /// Lowest and greatest pending id.
    pub range: Option<(EntryId, EntryId)>,
    /// Consumers that have pending entries, with their number, in name order.
    pub consumers: Vec<(ConsumerName, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingEntry {
    pub id: EntryId,
    /// Empty if the entry was released by XNACK.
    pub consumer: ConsumerName,
    /// Time since the last delivery; `None` if the entry was released by XNACK.
    pub idle_ms: Option<u64>,
    pub delivery_count: u64,
}

/// The part that both forms of XINFO STREAM begin with. Comments give the names used in the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHead {
    /// Live entries.
    pub length: u64,
    /// `radix-tree-keys`: the number of blocks.
    pub blocks: u64,
    /// `last-generated-id`.
    pub last_id: EntryId,
    /// `max-deleted-entry-id`.
    pub max_deleted_id: EntryId,
    /// `entries-added`.
    pub entries_added: u64,
    /// `recorded-first-entry-id`.
    pub first_id: EntryId,
    pub idempotence: IdempotenceInfo,
}

/// The state of idempotent ids in XINFO STREAM. Comments give the names used in the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdempotenceInfo {
    /// `idmp-duration`.
    pub duration_s: u64,
    /// `idmp-maxsize`.
    pub pairs_max: u64,
    /// `pids-tracked`.
    pub producers: u64,
    /// `iids-tracked`.
    pub pairs: u64,
    /// `iids-added`.
    pub added: u64,
    /// `iids-duplicates`.
    pub duplicates: u64,
}

/// Reply of XINFO STREAM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamInfo {
    pub head: StreamHead,
    pub groups: u64,
    /// At most one entry.
    pub first_entry: Entries,
    /// At most one entry.
    pub last_entry: Entries,
}

/// Reply of XINFO STREAM FULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamFull {
    pub head: StreamHead,
    /// The first entries, up to COUNT.
    pub entries: Entries,
    /// In name order.
    pub groups: Vec<GroupFull>,
}

/// A group in XINFO STREAM FULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFull {
    pub name: GroupName,
    pub last_delivered_id: EntryId,
    /// `None` if unknown.
    pub entries_read: Option<u64>,
    /// `None` if unknown.
    pub lag: Option<u64>,
    /// The number of all pending entries; `pending` may hold fewer.
    pub pending_count: u64,
    /// The number of entries released by XNACK and not delivered since.
    pub nacked_count: u64,
    /// The first pending entries, up to COUNT.
    pub pending: Vec<PendingRecord>,
    /// In name order.
    pub consumers: Vec<ConsumerFull>,
}

/// A pending entry in XINFO STREAM FULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRecord {
    pub id: EntryId,
    /// Empty if the entry was released by XNACK.
    pub consumer: ConsumerName,
    /// When the entry was last delivered, in Unix milliseconds; 0 if it was released by XNACK.
    pub delivery_time_ms: u64,
    pub delivery_count: u64,
}

/// A consumer in XINFO STREAM FULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerFull {
    pub name: ConsumerName,
    /// When the consumer last tried to get entries, in Unix milliseconds.
    pub seen_time_ms: u64,
    /// When the consumer last got entries to acknowledge, in Unix milliseconds. `None` means never, which is
    /// reported as -1.
    pub active_time_ms: Option<u64>,
    /// The number of all the consumer's pending entries; `pending` may hold fewer.
    pub pending_count: u64,
    /// The consumer's first pending entries, up to COUNT.
    pub pending: Vec<PendingRecord>,
}

/// A group in XINFO GROUPS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    pub name: GroupName,
    pub consumers: u64,
    pub pending: u64,
    pub last_delivered_id: EntryId,
    /// `None` if unknown.
    pub entries_read: Option<u64>,
    /// `None` if unknown.
    pub lag: Option<u64>,
}

/// A consumer in XINFO CONSUMERS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerInfo {
    pub name: ConsumerName,
    pub pending: u64,
    /// Time since the consumer last tried to get entries.
    pub idle_ms: u64,
    /// Time since the consumer last got entries to acknowledge. `None` means never, which is reported as -1.
    pub inactive_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    None,
    Stream,
    Value(ValueType),
}

impl KeyType {
    /// As TYPE returns it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Stream => "stream",
            Self::Value(kind) => kind.name(),
        }
    }
}

/// Reply of SCAN for one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// Where to continue in this shard; `None` at its end.
    pub next: Option<KeyPosition>,
    /// The matching keys.
    pub keys: Vec<StreamKey>,
}

/// Key counts of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseCount {
    pub database: u8,
    pub keys: u64,
    /// Keys that have a deadline.
    pub expiring: u64,
}

/// What a follower must know about a shard of its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The index of the last log entry that the answer covers, or 0 if the replica does not know it.
    pub index: u64,
    /// Each with whether it was created or replaced. `None` if the replica does not remember all keys that have changed.
    pub keys: Option<Vec<(StreamKey, bool)>>,
    /// The streams that a RENAME has taken from a key or brought to one, and those in transit. `None` if some may be missing.
    pub renames: Option<Vec<(StreamKey, StreamUid)>>,
    pub losses: Losses,
    /// The stamp of the last batch.
    pub stamp: Option<Stamp>,
    /// Whether the shard lacks the batch that the follower has seen.
    pub is_rolled_back: bool,
    /// The values behind which dead letters wait. No command can read those dead letters.
    pub blocking_values: Vec<StreamKey>,
    /// Whether dead letters, streams or parts of transactions are on their way to or from another shard.
    pub has_messages: bool,
    pub transfers: Transfers,
}

/// Jobs that leave one stream for another, as dead letters or by a redrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfers {
    /// Those that have left this shard's streams, whether they have arrived or not. `None` if some may be missing.
    pub sent: Option<Vec<Transfer>>,
    /// For each shard pair, the numbers of the first and the last message with such a job.
    pub in_outbox: Vec<(ShardPair, (u64, u64))>,
    pub in_inbox: Vec<(ShardPair, (u64, u64))>,
    /// The streams whose dead letters this shard cannot send yet.
    pub held: Vec<StreamKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transfer {
    pub from: StreamKey,
    pub to: StreamKey,
    pub is_redrive: bool,
}

/// When each database has last lost data that no client has deleted by name, as in a flush or a recovery. Each loss has a later time.
pub type Losses = Vec<(DatabaseIndex, UnixMillis)>;

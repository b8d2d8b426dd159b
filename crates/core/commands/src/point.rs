//! What a router asks a shard's leader in order to take a *point*, which is the state of all shards at one instant, and to read
//! how that differs from a copy. Every backup, archive and standby is read from a point.

use bytes::Bytes;
use rivermark_types::glob::glob_matches;
use rivermark_types::{EntryId, KeyPosition, ShardId, Slot, StreamKey, StreamUid, UnixMillis};

use crate::codec::{wire_enum, wire_struct};
use crate::command::{Fragment, MessageId, ShardPair};
use crate::outcome::Losses;

/// The answer to each is an encoded [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PointQuery {
    /// Stops proposing for at most this long.
    Pause { point: u64, limit_ms: u64 },
    /// Keeps the shard's state as it was paused, and resumes. Of the reader's other points, only `previous` stays.
    Take { point: u64, reader: u64, previous: u64 },
    /// Counts as a use of the point, while other shards are still being read.
    Keep { point: u64 },
    /// Asks what the shard's keys become once it has these parts of transactions, and those that it has queued.
    Complete { point: u64, selection: Selection, incoming: Vec<(MessageId, Bytes)> },
    /// The slot epoch counts only if the task is about the shard's present state.
    Read { request: ReadRequest, slot_epoch: u64 },
    /// Like `Take`. For a backup, the answer leaves out the writes in transit, which may be too many for one message.
    TakeFor { purpose: Purpose, point: u64, reader: u64, previous: u64 },
    /// Asks for some of those writes, after the first `skipped`.
    InTransit { point: u64, skipped: u64 },
    /// Gives a backup's point some parts of transactions that other shards have for it.
    Deliver { point: u64, incoming: Vec<(MessageId, Bytes)> },
    /// The last step before a backup reads its point.
    Finish { point: u64, committed: CommittedPoint },
}

/// What a point is taken for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Standby,
    Archive,
    Backup,
}

/// What turns a shard of a standby into its source at the last point that was committed. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommittedPoint {
    /// The shard may still have it staged.
    pub point: u64,
    /// The part of the point's completion that is for this shard.
    pub completion: Vec<Fragment>,
}

/// A shard's part of a backup's point, which is ready to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedShard {
    /// The node that keeps it.
    pub node: u64,
    /// It has every write that was acknowledged before this time of the shard.
    pub moment: UnixMillis,
    pub may_have_values: bool,
    /// Of the cluster's role, as the shard knew it.
    pub role_epoch: u64,
}

/// Returns the id under which a copy applies a dead letter that a shard holds back during a migration. No outbox reaches such a
/// number, so it comes after all messages of its shard pair.
pub fn held_dead_letter_id(shard_pair: ShardPair, index: usize) -> MessageId {
    MessageId { shard_pair, number: (1 << 63) + index as u64 }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    Taken(TakenShard),
    Completion(Vec<Fragment>),
    Page(Page),
    Failed(PointError),
    /// As in [`TakenShard`]. Both are empty after the last.
    InTransit {
        outgoing: Vec<(MessageId, Bytes)>,
        held: Vec<(Slot, Bytes)>,
    },
    Finished(FinishedShard),
}

/// Why a step of copying has not succeeded. None of these ends a follower.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PointError {
    #[error("the page is not ready yet")]
    Pending,
    #[error(
        "a shard of the source has changed its leader, or was too slow to be read together with the others"
    )]
    PauseEnded,
    #[error("RENAME or COPY is moving a key between shards")]
    KeyInTransit,
    #[error("slots are migrating between shards")]
    Migrating,
    #[error("the source's shards have too many writes in transit between them")]
    CompletionTooLarge,
    #[error("a write that is in transit between the source's shards needs entries that cannot be read")]
    CompletionUnreadable,
    #[error(
        "the source has given up the state that was being read, after a change of leader, for an erasure, or for lack of memory or \
         disk space"
    )]
    PointGone,
    #[error("some entries of {} cannot be read", .0.name().escape_ascii())]
    Unreadable(StreamKey),
    #[error(
        "the standby's keys are not those from which the changes were computed, or the standby's upgrade is not finished"
    )]
    Mismatch,
    #[error("the standby lacks memory or disk space")]
    Full,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenShard {
    pub slot_epoch: u64,
    /// Empty until the shard's slots have changed.
    pub slots: Vec<(Slot, Slot)>,
    pub previous: PreviousState,
    pub stored_bytes: u64,
    /// The parts of transactions that it has yet to deliver.
    pub outgoing: Vec<(MessageId, Bytes)>,
    /// Dead letters that have no receiver yet, each with the slot of its stream.
    pub held: Vec<(Slot, Bytes)>,
    pub has_queued_parts: bool,
    pub losses: Losses,
}

/// What a shard knows of the point that the standby has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreviousState {
    /// Its keys must be compared.
    Missing,
    Changed,
    Unchanged,
}

/// Which keys are copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// Empty for all names.
    pub patterns: Vec<Bytes>,
    pub excluded: Vec<Bytes>,
    pub databases: Option<Vec<u32>>,
}

impl Selection {
    pub fn contains(&self, key: &StreamKey) -> bool {
        let matches = |pattern: &Bytes| glob_matches(pattern, key.name());
        self.databases.as_ref().is_none_or(|all| all.contains(&key.database().get().into()))
            && (self.patterns.is_empty() || self.patterns.iter().any(matches))
            && !self.excluded.iter().any(matches)
    }
}

/// Asks for a page of a reading. The last page may be asked for again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// Chosen at random by the caller.
    pub reading: u64,
    pub page: u64,
    /// `None` for the owner of the task's first key.
    pub shard: Option<ShardId>,
    pub selection: Selection,
    /// Only with page 0.
    pub task: Option<ReadTask>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadTask {
    /// The edits that lead from one point to another.
    Changes { previous: u64, point: u64 },
    /// The edits that lead from the listed keys to a point. With `defers_arrivals`, a long stream that may have been renamed is only
    /// named in [`Page::arrived`].
    Compare { point: u64, keys: KeyRange, listed: Vec<KeySummary>, defers_arrivals: bool },
    /// One page with the summaries of the first keys in the range, as they are now.
    List { keys: KeyRange, count_max: u32 },
    /// The edits that create a key as it is now.
    Export(StreamKey),
    /// Like `List`, for the keys as they were at a point.
    ListPoint { point: u64, keys: KeyRange, count_max: u32 },
    /// Like `List`, for a standby's keys with the changes that are staged for a point.
    ListStaged { point: u64, first: KeyPosition, last: KeyPosition, count_max: u32 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    One(StreamKey),
    /// Both ends are included.
    Between(KeyPosition, KeyPosition),
}

/// Enough of a key to find out which parts of another differ from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySummary {
    pub key: StreamKey,
    /// `None` for a value.
    pub uid: Option<StreamUid>,
    /// The fingerprint of everything but a stream's entries.
    pub state: u64,
    /// For a stream, runs of blocks, each with its first id and its fingerprint. A large collection has runs of members here, whose
    /// ids only encode their lengths.
    pub spans: Vec<(EntryId, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Where to ask for the next page. `None` on the last.
    pub next: Option<ShardId>,
    pub fragments: Vec<Fragment>,
    /// Streams that are no longer at the key where the standby has them.
    pub departed: Vec<(StreamKey, StreamUid)>,
    /// Streams that are new at their key, and for which there are no fragments.
    pub arrived: Vec<(StreamKey, StreamUid)>,
    pub listed: Vec<KeySummary>,
    /// Set if a listing covers its range only up to this position.
    pub listed_up_to: Option<KeyPosition>,
}

wire_enum! {
    PointQuery {
        0 => Pause { point, limit_ms },
        1 => Take { point, reader, previous },
        3 => Complete { point, selection, incoming },
        4 => Read { request, slot_epoch },
        2 => Keep { point },
        5 => TakeFor { purpose, point, reader, previous },
        6 => InTransit { point, skipped },
        7 => Deliver { point, incoming },
        8 => Finish { point, committed },
    }
}
wire_enum! {
    Answer {
        0 => Done, 1 => Taken(shard), 2 => Completion(fragments), 3 => Page(page), 4 => Failed(error),
        5 => InTransit { outgoing, held }, 6 => Finished(shard),
    }
}
wire_enum! { Purpose { 0 => Standby, 1 => Archive, 2 => Backup } }
wire_enum! {
    PointError {
        0 => Pending, 1 => PauseEnded, 2 => KeyInTransit, 3 => Migrating, 4 => CompletionTooLarge, 5 => PointGone,
        6 => Unreadable(key), 7 => Mismatch, 8 => Full, 9 => CompletionUnreadable,
    }
}
wire_enum! { PreviousState { 0 => Missing, 1 => Changed, 2 => Unchanged } }
wire_enum! {
    ReadTask {
        0 => Changes { previous, point },
        1 => Compare { point, keys, listed, defers_arrivals },
        2 => List { keys, count_max },
        3 => Export(key),
        4 => ListPoint { point, keys, count_max },
        5 => ListStaged { point, first, last, count_max },
    }
}
wire_enum! { KeyRange { 0 => One(key), 1 => Between(first, last) } }
wire_struct! {
    TakenShard { slot_epoch, slots, previous, stored_bytes, outgoing, held, has_queued_parts, losses }
    CommittedPoint { point, completion }
    FinishedShard { node, moment, may_have_values, role_epoch }
    Selection { patterns, excluded, databases }
    ReadRequest { reading, page, shard, selection, task }
    KeySummary { key, uid, state, spans }
    Page { next, fragments, departed, arrived, listed, listed_up_to }
}

//! The records of a snapshot. Each is preceded by its length, and its first byte is its tag.
//!
//! A record is followed by the records of everything that belongs to it: a stream by its idempotent ids, its policy, its delayed entries, its
//! blocks in order (with history: its sections and its tail) and its groups; a group by its consumers and its pending entries; a value by its
//! members and the dead letters that wait for its key; a session by the outcomes it remembers.

pub(crate) mod tag;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue, wire_struct};
use rivermark_commands::command::Settings;
use rivermark_commands::outcome::Outcome;
use rivermark_commands::varint::take_varint;
use rivermark_types::{ConsumerName, EntryId, GroupName, SessionId, StreamKey, UnixMillis};

use crate::session::Session;
use crate::stream::Stream;
use crate::stream::account::GroupAccount;
use crate::stream::block::Block;
use crate::stream::consumer::{Consumer, ConsumerId};
use crate::stream::counts::GroupCounts;
use crate::stream::group::{Group, Jump};
use crate::stream::group_policy::GroupPolicyState;
use crate::stream::idempotence::Idempotence;
use crate::stream::loads::Loads;
use crate::stream::pending::{Owner, PendingRecord};
use crate::stream::row::Row;
use crate::stream::section::Summary;
use crate::value::Value;
use crate::value::member::MemberRef;

/// The version of the records and of their order.
pub(crate) const VERSION: u8 = 1;

/// These bytes follow the first tag, so that other files are not mistaken for snapshots.
pub(crate) const MAGIC: [u8; 4] = *b"RMSN";

/// One record, borrowed from the state that it describes.
pub(crate) enum Record<'a> {
    Start(&'a Start),
    Settings(&'a Settings),
    Stream(&'a StreamKey, &'a Stream),
    Idempotence(&'a Idempotence),
    /// A pair, and the real id of its entry if that is delayed.
    Pair(PairItem, Option<EntryId>),
    Block(Arc<Block>),
    /// The key of a section among those of its stream, and its summary.
    Section(EntryId, &'a Summary),
    Tail(&'a Row),
    Group(&'a GroupName, &'a Group),
    Consumer(ConsumerId, &'a Consumer),
    /// An entry that a consumer has pending.
    Pending(EntryId, ConsumerId, &'a PendingRecord),
    /// A pending entry without a consumer. These records are in the order of claiming.
    Unowned(EntryId, &'a PendingRecord),
    Value(Cow<'a, StreamKey>, &'a Value),
    Member(MemberRef<'a>),
    Session(SessionId, &'a Session),
    Outcome(&'a Outcome),
    /// A tag and contents that are encoded already.
    Encoded(Vec<u8>),
    End(&'a End),
}

/// The shard-wide values.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    /// Only the settings of the first release are stored here. The others follow in a record of their own
    /// unless they all have their default values.
    pub settings: Settings,
    pub last_stamp: UnixMillis,
    /// The key version handed out last.
    pub version: u64,
}

/// The count and hash of all previous records, against which a restore is checked.
#[derive(Clone, Debug)]
pub(crate) struct End {
    pub records: u64,
    pub digest: u64,
}

/// A stream without its entries and groups.
pub(crate) struct StreamHead {
    pub key: StreamKey,
    pub last_id: EntryId,
    pub first_id: EntryId,
    pub max_deleted_id: EntryId,
    pub entries_added: u64,
    pub version: u64,
    pub deadline: Option<UnixMillis>,
}

/// A group without its consumers and pending entries.
pub(crate) struct GroupHead {
    pub name: GroupName,
    pub last_id: EntryId,
    pub entries_read: Option<u64>,
    /// The number for the next consumer.
    pub next_consumer: u64,
}

/// A consumer without its pending entries.
#[derive(PartialEq, Eq)]
pub(crate) struct ConsumerHead {
    pub id: u64,
    pub name: ConsumerName,
    pub seen_time: UnixMillis,
    pub active_time: Option<UnixMillis>,
}

/// An entry that a consumer has pending.
pub(crate) struct PendingItem {
    pub id: EntryId,
    pub consumer: u64,
    pub delivery_time: UnixMillis,
    pub delivery_count: u64,
}

/// A pending entry that was released by XNACK.
pub(crate) struct UnownedItem {
    pub id: EntryId,
    pub delivery_count: u64,
}

/// Settings that the first release did not have.
pub(crate) struct SettingsTail {
    pub idempotent_s: u32,
    pub idempotent_pairs_max: u32,
}

/// The state of idempotent ids, without the ids themselves.
#[derive(PartialEq, Eq)]
pub(crate) struct IdempotenceHead {
    pub duration_s: Option<u32>,
    pub pairs_max: Option<u32>,
    pub added: u64,
    pub duplicates: u64,
    pub loads: Loads,
}

pub(crate) struct PairItem {
    pub producer: Bytes,
    pub id: Bytes,
    pub entry: EntryId,
}

/// The shard-wide values that came with history.
pub(crate) struct HistoryHead {
    pub last_blob: u64,
    pub disk_held_until: UnixMillis,
}

/// A session without its outcomes.
pub(crate) struct SessionHead {
    pub id: SessionId,
    pub next: u64,
    pub last_seen: UnixMillis,
}

wire_struct! {
    End { records, digest }
    StreamHead { key, last_id, first_id, max_deleted_id, entries_added, version, deadline }
    GroupHead { name, last_id, entries_read, next_consumer }
    ConsumerHead { id, name, seen_time, active_time }
    PendingItem { id, consumer, delivery_time, delivery_count }
    UnownedItem { id, delivery_count }
    SettingsTail { idempotent_s, idempotent_pairs_max }
    IdempotenceHead { loads: extended, duration_s, pairs_max, added, duplicates }
    PairItem { producer, id, entry }
    SessionHead { id, next, last_seen }
    HistoryHead { last_blob, disk_held_until }
}

impl WireValue for Start {
    fn encode(&self, out: &mut Vec<u8>) {
        self.settings.block_entries_max.encode(out);
        self.settings.block_bytes_max.encode(out);
        self.last_stamp.encode(out);
        self.version.encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let settings = Settings {
            block_entries_max: WireValue::decode(reader)?,
            block_bytes_max: WireValue::decode(reader)?,
            ..Settings::default()
        };
        Ok(Self { settings, last_stamp: WireValue::decode(reader)?, version: WireValue::decode(reader)? })
    }
}

impl Record<'_> {
    pub fn of(tag: u8, contents: &impl WireValue) -> Self {
        let mut encoded = vec![tag];
        contents.encode(&mut encoded);
        Self::Encoded(encoded)
    }

    pub fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Appends the tag and the contents.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fn put(out: &mut Vec<u8>, tag: u8, contents: &impl WireValue) {
            out.push(tag);
            contents.encode(out);
        }
        match self {
            Self::Start(start) => {
                out.push(tag::START);
                out.extend_from_slice(&MAGIC);
                put(out, VERSION, *start);
            }
            Self::Stream(key, stream) => put(out, tag::STREAM, &stream_head(key, stream)),
            Self::Block(block) => {
                out.push(tag::BLOCK);
                block.encode(out);
            }
            Self::Section(key, summary) => {
                put(out, tag::SECTION, key);
                summary.encode(out);
            }
            Self::Tail(row) => put(out, tag::TAIL, *row),
            Self::Group(name, group) => encode_group(name, group, out),
            Self::Consumer(id, consumer) => put(out, tag::CONSUMER, &consumer_head(*id, consumer)),
            Self::Settings(settings) => {
                let Settings { idempotent_s, idempotent_pairs_max, .. } = **settings;
                put(out, tag::SETTINGS, &SettingsTail { idempotent_s, idempotent_pairs_max });
            }
            Self::Idempotence(idempotence) => {
                let kind =
                    if idempotence.loads.is_empty() { tag::IDEMPOTENCE } else { tag::IDEMPOTENCE_WITH_LOADS };
                put(out, kind, &idempotence_head(idempotence));
            }
            Self::Pair(pair, delayed) => {
                put(out, if delayed.is_some() { tag::DELAYED_PAIR } else { tag::PAIR }, pair);
                if let Some(entry) = &delayed {
                    entry.encode(out);
                }
            }
            Self::Pending(id, consumer, record) => {
                let tag = if record.connection.is_some() { tag::PENDING_EXTENDED } else { tag::PENDING };
                put(out, tag, &pending_item(*id, *consumer, record));
                if let Some(connection) = &record.connection {
                    connection.get().encode(out);
                }
            }
            Self::Unowned(id, record) => {
                let item = UnownedItem { id: *id, delivery_count: record.delivery_count };
                match record.owner {
                    Owner::Waiting { until } => put(out, tag::WAITING, &(item, until)),
                    _ => put(out, tag::UNOWNED, &item),
                }
            }
            Self::Session(id, session) => {
                put(
                    out,
                    tag::SESSION,
                    &SessionHead { id: *id, next: session.next, last_seen: session.last_seen },
                );
            }
            Self::Value(key, value) => {
                put(out, tag::VALUE, &**key);
                (value.value_type(), (value.version, value.deadline())).encode(out);
            }
            Self::Member(member) => {
                match member.deadline.get() {
                    Some(deadline) => put(out, tag::EXPIRING_FIELD, &deadline),
                    None => out.push(tag::MEMBER),
                }
                member.encode(out);
            }
            Self::Outcome(outcome) => put(out, tag::OUTCOME, *outcome),
            Self::Encoded(encoded) => out.extend_from_slice(encoded),
            Self::End(end) => put(out, tag::END, *end),
        }
    }
}

fn stream_head(key: &StreamKey, stream: &Stream) -> StreamHead {
    StreamHead {
        key: key.clone(),
        last_id: stream.last_id,
        first_id: stream.first_id(),
        max_deleted_id: stream.max_deleted_id,
        entries_added: stream.entries_added,
        version: stream.version,
        deadline: stream.deadline,
    }
}

fn encode_group(name: &GroupName, group: &Group, out: &mut Vec<u8>) {
    let Group { last_id, entries_read, .. } = *group;
    let head = GroupHead { name: name.clone(), last_id, entries_read, next_consumer: group.consumers.next() };
    let (policy, account, jumps) = (group.policy.clone(), group.account.clone(), group.jumps.clone());
    GroupRecord { head, counts: group.counts, policy, account, jumps }.write(out);
}

pub(crate) fn consumer_head(id: ConsumerId, consumer: &Consumer) -> ConsumerHead {
    ConsumerHead {
        id: id.0,
        name: consumer.name.clone(),
        seen_time: consumer.seen_time,
        active_time: consumer.active_time,
    }
}

pub(crate) fn idempotence_head(idempotence: &Idempotence) -> IdempotenceHead {
    IdempotenceHead {
        duration_s: idempotence.duration_s,
        pairs_max: idempotence.pairs_max,
        added: idempotence.added,
        duplicates: idempotence.duplicates,
        loads: idempotence.loads.clone(),
    }
}

fn pending_item(id: EntryId, consumer: ConsumerId, record: &PendingRecord) -> PendingItem {
    PendingItem {
        id,
        consumer: consumer.0,
        delivery_time: record.delivery_time,
        delivery_count: record.delivery_count,
    }
}

/// The record of a group, whose tag says which parts it has.
pub(crate) struct GroupRecord {
    pub head: GroupHead,
    pub counts: Option<GroupCounts>,
    pub policy: Option<Box<GroupPolicyState>>,
    pub account: Option<Box<GroupAccount>>,
    pub jumps: Vec<Jump>,
}

impl GroupRecord {
    pub const TAGS: [u8; 5] = [
        tag::GROUP,
        tag::GROUP_EXTENDED,
        tag::GROUP_WITH_ACCOUNT,
        tag::GROUP_WITH_FIELDS,
        tag::GROUP_WITH_JUMPS,
    ];

    pub fn read(kind: u8, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let head = GroupHead::decode(reader)?;
        let (counts, policy) = if kind == tag::GROUP { (None, None) } else { WireValue::decode(reader)? };
        let account = (kind >= tag::GROUP_WITH_ACCOUNT).then(|| WireValue::decode(reader)).transpose()?;
        let jumps = if kind == tag::GROUP_WITH_JUMPS { WireValue::decode(reader)? } else { Vec::new() };
        Ok(Self { head, counts, policy, account, jumps })
    }

    pub fn write(self, out: &mut Vec<u8>) {
        let Self { head, counts, policy, account, jumps } = self;
        match account {
            Some(account) if !jumps.is_empty() => {
                ((tag::GROUP_WITH_JUMPS, head), ((counts, policy), (account, jumps))).encode(out)
            }
            Some(account) => {
                let has_fields = policy.iter().chain(&account.suspended_policy).any(|policy| {
                    policy.fields != Default::default()
                        || policy.options.selection.notations != Default::default()
                });
                let has_unstarted = counts.is_some_and(|counts| counts.unstarted > 0);
                let kind = if has_fields || has_unstarted {
                    tag::GROUP_WITH_FIELDS
                } else {
                    tag::GROUP_WITH_ACCOUNT
                };
                ((kind, head), ((counts, policy), account)).encode(out)
            }
            None if counts.is_some() || policy.is_some() => {
                ((tag::GROUP_EXTENDED, head), (counts, policy)).encode(out)
            }
            None => (tag::GROUP, head).encode(out),
        }
    }

    /// The streams that the group may write dead letters to, or take them from.
    pub fn dead_letter_names(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let (origins, suspended) =
            self.account.as_deref_mut().map(|it| (&mut it.origins, &mut it.suspended_policy)).unzip();
        let policies = self.policy.iter_mut().chain(suspended.into_iter().flatten());
        let former = origins.into_iter().flatten().map(|origin| &mut origin.dead_letter);
        policies.filter_map(|policy| policy.options.dead_letter.as_mut()).chain(former)
    }
}

/// Where the first record of `bytes` starts and ends, if it is complete.
pub(crate) fn frame(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut rest = bytes;
    let length = usize::try_from(take_varint(&mut rest)?).ok()?;
    let start = bytes.len() - rest.len();
    let end = start.checked_add(length)?;
    (end <= bytes.len()).then_some((start, end))
}

//! The state of a stream as a server reports it, parsed from the replies of Redis 5 and later.

mod policies;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::SystemTime;

use redis::Value;
use rivermark_standby::Reply;
use rivermark_types::limits::COMMAND_BYTES_MAX;
use rivermark_types::{EntryId, StreamIdentity, StreamUid};

pub(crate) use self::policies::{DefaultPolicy, Policies, Policy};
use crate::fault::{Fault, Result};

/// Ends the name that a stream has on a standby while it swaps names with other streams.
pub const TEMPORARY_SUFFIX: &str = ":rivermark-swap";

/// The name of a stream, group or consumer. It is displayed in quotes, with control characters escaped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Name(pub Vec<u8>);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", rivermark_output::printable(&self.0))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    /// The database number at the source.
    pub database: u32,
    pub name: Name,
}

impl Key {
    pub fn temporary(&self, uid: StreamUid) -> Self {
        let name = [&self.name.0, format!(":{uid}{TEMPORARY_SUFFIX}").as_bytes()].concat();
        Self { database: self.database, name: Name(name) }
    }

    pub fn is_temporary(&self) -> bool {
        self.name.0.ends_with(TEMPORARY_SUFFIX.as_bytes())
    }

    /// A command of one or two words, with this key as its first argument.
    pub fn command(&self, words: &str) -> redis::Cmd {
        let mut command = redis::Cmd::new();
        for word in words.split(' ') {
            command.arg(word);
        }
        command.arg(&self.name.0);
        command
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.database {
            0 => self.name.fmt(f),
            database => write!(f, "{} in database {database}", self.name),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub id: EntryId,
    /// Alternating names and values.
    pub fields: Vec<Vec<u8>>,
}

impl Entry {
    pub fn parse(reply: Value) -> Result<Self> {
        let [entry_id, fields] = tuple(reply)?;
        Ok(Self { id: id(entry_id)?, fields: list(fields)?.into_iter().map(bytes).collect::<Result<_>>()? })
    }

    /// The approximate size of the entry on the wire.
    pub fn bytes(&self) -> usize {
        32 + self.fields.iter().map(|field| field.len() + 8).sum::<usize>()
    }

    pub fn may_be_dead_letter(&self) -> bool {
        has_field(&self.fields, "dead-letter-stream")
    }

    /// Whether its size explains why the target lacks the entry. The exact limit depends on the whole request.
    pub fn may_be_too_large(&self) -> bool {
        self.bytes() + 8 * self.fields.len() + 64 * 1024 > COMMAND_BYTES_MAX
    }
}

/// Takes alternating names and values.
pub(crate) fn has_field(fields: &[Vec<u8>], name: &str) -> bool {
    fields.iter().step_by(2).any(|field| field == name.as_bytes())
}

/// A time in milliseconds since 1970 on this machine's clock. Servers report idle times and times to live,
/// so it is only known to within the time that the request took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ApproxTime {
    pub ms: i64,
    pub uncertainty_ms: u64,
}

impl ApproxTime {
    /// Allows for clock skew between a cluster's nodes, of which only one is compared with this machine's clock.
    const TOLERANCE_MS: u64 = 2000;

    pub fn plus(self, ms: i64) -> Self {
        Self { ms: self.ms.saturating_add(ms), ..self }
    }

    /// Compares deadlines, where `None` is never.
    pub fn is_earlier(one: Option<Self>, other: Option<Self>) -> bool {
        one.is_some_and(|one| other.is_none_or(|other| one.ms < other.ms)) && !Self::agree(one, other)
    }

    /// Whether a key with this deadline may have expired by now.
    pub fn has_passed(deadline: Option<Self>, now_ms: i64) -> bool {
        let now = Self { ms: now_ms, uncertainty_ms: 0 };
        deadline.is_some_and(|due| due.ms < now.ms || Self::agree(Some(due), Some(now)))
    }

    pub fn agree(one: Option<Self>, other: Option<Self>) -> bool {
        match (one, other) {
            (Some(one), Some(other)) => {
                one.ms.abs_diff(other.ms) <= Self::TOLERANCE_MS + one.uncertainty_ms + other.uncertainty_ms
            }
            _ => one.is_none() && other.is_none(),
        }
    }
}

pub(crate) fn local_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

/// The state of a stream that is cheap to query. Every write changes it, except claims and repeated deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Summary {
    pub length: u64,
    pub oldest: Option<EntryId>,
    pub newest: Option<EntryId>,
    pub last_id: EntryId,
    /// Since Redis 7.
    pub counters: Option<Counters>,
    /// How long idempotent ids are remembered, and how many. Since Redis 8.6.
    pub idempotence: Option<(u64, u64)>,
    pub groups: BTreeMap<Name, Group>,
    /// Policies take more requests, so the target's are read only where they matter.
    pub policies: Policies,
}

impl Summary {
    /// Accounts for entries that were added to a new stream.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some((first, last)) = entries.first().zip(entries.last()) else { return };
        self.length += entries.len() as u64;
        self.oldest = self.oldest.or(Some(first.id));
        self.newest = Some(last.id);
        self.last_id = last.id;
        self.counters = Some(Counters { added: self.length, max_deleted: EntryId::MIN });
    }

    /// The greatest deleted id, if XSETID has set the last id back below it. Only Redis 7.0 allows that.
    pub fn deleted_beyond_last_id(&self) -> Option<EntryId> {
        self.counters.map(|counters| counters.max_deleted).filter(|id| *id > self.last_id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Counters {
    pub added: u64,
    pub max_deleted: EntryId,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Group {
    pub cursor: EntryId,
    pub entries_read: Option<u64>,
    pub consumers: u64,
    pub pending: u64,
}

/// What a key of a Rivermark cluster holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Nothing,
    Value,
    Stream(StreamIdentity),
}

impl Content {
    pub fn uid(self) -> Option<StreamUid> {
        if let Self::Stream(identity) = self { Some(identity.uid) } else { None }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    pub summary: Summary,
    pub deadline: Option<ApproxTime>,
    /// The size of the oldest or the newest entry, whichever is larger.
    pub entry_bytes: usize,
    pub idempotent_ids: u64,
}

impl Stream {
    /// Reads the replies to XINFO STREAM and XINFO GROUPS.
    pub fn parse(stream: Value, groups: Value, deadline: Option<ApproxTime>) -> Result<Self> {
        let mut info = Info::parse(stream)?;
        let ends = [info.optional("first-entry", Entry::parse)?, info.optional("last-entry", Entry::parse)?];
        let added = info.optional("entries-added", count)?;
        let counters = added.zip(info.optional("max-deleted-entry-id", id)?);
        let summary = Summary {
            length: info.required("length", count)?,
            oldest: ends[0].as_ref().map(|entry| entry.id),
            newest: ends[1].as_ref().map(|entry| entry.id),
            last_id: info.required("last-generated-id", id)?,
            counters: counters.map(|(added, max_deleted)| Counters { added, max_deleted }),
            idempotence: info.optional("idmp-duration", count)?.zip(info.optional("idmp-maxsize", count)?),
            groups: list(groups)?.into_iter().map(|reply| group(reply, added)).collect::<Result<_>>()?,
            policies: Policies::default(),
        };
        let entry_bytes = ends.iter().flatten().map(Entry::bytes).max().unwrap_or(0);
        let idempotent_ids = info.optional("iids-tracked", count)?.unwrap_or(0);
        Ok(Self { summary, deadline, entry_bytes, idempotent_ids })
    }
}

pub(crate) fn group(reply: Value, added: Option<u64>) -> Result<(Name, Group)> {
    let mut info = Info::parse(reply)?;
    let group = Group {
        cursor: info.required("last-delivered-id", id)?,
        // Redis 7 can count more entries as read than were added. Later versions, and Rivermark, cap the number.
        entries_read: info.optional("entries-read", count)?.min(added),
        consumers: info.required("consumers", count)?,
        pending: info.required("pending", count)?,
    };
    Ok((Name(info.required("name", bytes)?), group))
}

/// The consumers of a group and their pending entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupDetails {
    pub consumers: BTreeSet<Name>,
    pub pending: BTreeMap<EntryId, Pending>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    pub owner: Name,
    /// `None` if XNACK released the entry.
    pub delivered: Option<ApproxTime>,
    pub deliveries: u64,
}

impl Pending {
    /// Reads a row of XPENDING that was requested at `now`.
    pub fn parse(reply: Value, now: ApproxTime) -> Result<(EntryId, Self)> {
        let [entry_id, owner, idle, deliveries] = tuple(reply)?;
        let owner = Name(bytes(owner)?);
        let idle = integer(idle)?;
        let is_released = idle < 0 && owner.0.is_empty();
        let delivered = (!is_released).then(|| now.plus(-idle.max(0)));
        Ok((id(entry_id)?, Self { owner, delivered, deliveries: count(deliveries)? }))
    }

    pub fn agrees_with(&self, other: &Self) -> bool {
        self.owner == other.owner
            && self.deliveries == other.deliveries
            && ApproxTime::agree(self.delivered, other.delivered)
    }
}

/// A reply of alternating names and values.
pub(crate) struct Info(Vec<Value>);

impl Info {
    pub fn parse(reply: Value) -> Result<Self> {
        list(reply).map(Self)
    }

    pub fn optional<T>(&mut self, name: &str, parse: fn(Value) -> Result<T>) -> Result<Option<T>> {
        let pair = self.0.as_chunks_mut().0.iter_mut().find(|[key, _]| is_text(key, name));
        let value = pair.map(|[_, value]| std::mem::replace(value, Value::Nil));
        value.filter(|value| *value != Value::Nil).map(parse).transpose()
    }

    pub fn required<T>(&mut self, name: &'static str, parse: fn(Value) -> Result<T>) -> Result<T> {
        self.optional(name, parse)?.ok_or(Fault::Malformed(name))
    }
}

fn is_text(reply: &Value, wanted: &str) -> bool {
    match reply {
        Value::BulkString(bytes) => bytes == wanted.as_bytes(),
        Value::SimpleString(text) => text == wanted,
        _ => false,
    }
}

/// Converts a reply for `rivermark_standby`.
pub(crate) fn plain(reply: Value) -> Result<Reply> {
    Ok(match reply {
        Value::Nil => Reply::Null,
        Value::Okay => Reply::String("OK".into()),
        Value::Int(number) => Reply::Integer(number),
        Value::Array(items) => Reply::List(items.into_iter().map(plain).collect::<Result<_>>()?),
        other => Reply::String(bytes(other)?.into()),
    })
}

pub(crate) fn list(reply: Value) -> Result<Vec<Value>> {
    reply.into_sequence().map_err(|_| Fault::Malformed("a list"))
}

/// The first items of a list. Later versions may add more.
pub(crate) fn tuple<const N: usize>(reply: Value) -> Result<[Value; N]> {
    let mut items = list(reply)?;
    items.truncate(N);
    items.try_into().map_err(|_| Fault::Malformed("a longer list"))
}

pub(crate) fn bytes(reply: Value) -> Result<Vec<u8>> {
    match reply {
        Value::BulkString(bytes) => Ok(bytes),
        Value::SimpleString(text) => Ok(text.into_bytes()),
        _ => Err(Fault::Malformed("a string")),
    }
}

pub(crate) fn text(reply: Value) -> Result<String> {
    Ok(String::from_utf8_lossy(&bytes(reply)?).into_owned())
}

pub(crate) fn integer(reply: Value) -> Result<i64> {
    redis::from_redis_value(reply).map_err(|_| Fault::Malformed("a number"))
}

pub(crate) fn count(reply: Value) -> Result<u64> {
    integer(reply)?.try_into().map_err(|_| Fault::Malformed("a non-negative number"))
}

fn id(reply: Value) -> Result<EntryId> {
    EntryId::parse(&bytes(reply)?, 0).map_err(|_| Fault::Malformed("an entry id"))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const REDIS_5_STREAM: &str =
        "*8 +length :1 +last-generated-id +7-0 +first-entry *2 +5-1 *2 +f +v +last-entry *2 +5-1 *2 +f +v ";
    const REDIS_5_GROUPS: &str = "*1 *8 +name +g +consumers :2 +pending :1 +last-delivered-id +5-1 ";

    fn reply(words: &str) -> Value {
        redis::parse_redis_value(words.replace(' ', "\r\n").as_bytes()).unwrap_or(Value::Nil)
    }

    #[test]
    fn counters_that_old_versions_lack_are_unknown() {
        let summary = Stream::parse(reply(REDIS_5_STREAM), reply(REDIS_5_GROUPS), None).unwrap().summary;
        assert_eq!((summary.length, summary.last_id, summary.counters), (1, EntryId::new(7, 0), None));
        let group = Group { cursor: EntryId::new(5, 1), entries_read: None, consumers: 2, pending: 1 };
        assert_eq!(summary.groups, [(Name(b"g".into()), group)].into());
    }

    #[test]
    fn malformed_replies_cause_no_panic() {
        let mut random = StdRng::seed_from_u64(1);
        let odd = ["*0", "*1", "*3", "$-1", "+", "-ERR", ":-9223372036854775808", ":9223372036854775807"];
        let mut damaged = |text: &str| {
            let mut words: Vec<&str> = text.split(' ').collect();
            let index = random.random_range(0..words.len());
            words[index] = odd[random.random_range(0..odd.len())];
            reply(&words.join(" "))
        };
        for _ in 0..1000 {
            let _ = Stream::parse(damaged(REDIS_5_STREAM), reply(REDIS_5_GROUPS), None);
            let _ = Stream::parse(reply(REDIS_5_STREAM), damaged(REDIS_5_GROUPS), None);
            let _ =
                Pending::parse(damaged("*4 +1-1 +alice :5 :1 "), ApproxTime { ms: -5, uncertainty_ms: 0 });
        }
    }

    #[test]
    fn names_escape_control_characters() {
        assert_eq!(Name("Bestellungen ü\x1b[2J\n".into()).to_string(), r#""Bestellungen ü\x1b[2J\n""#);
        assert_eq!(Name(b"\xff\x1b".into()).to_string(), r#""\xff\x1b""#);
    }
}

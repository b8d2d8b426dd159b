//! Translates the commands on values into what they have read and written, for `verdict/values.rs`.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use rivermark_commands::command::{
    Deadline, HashWrite, ListWrite, Lock, LockAction, MultiKeyWrite, SetCondition, SetExpiry, SetReply,
    SetString, SetWrite, SortedSetWrite, StringWrite, ValueWrite,
};
use rivermark_commands::query::{HashRead, ValueRead};
use rivermark_commands::value::ValueType;
use rivermark_commands::{Command, Query};
use rivermark_protocol::Parsed;
use rivermark_resp::Reply as Wire;
use rivermark_types::StreamKey;

/// A string, a field, a member, or the equal items of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell(pub ValueType, u64);

impl Cell {
    pub const STRING: Self = Self(ValueType::String, 0);

    pub fn of(kind: ValueType, name: &[u8]) -> Self {
        Self(kind, hash(name))
    }
}

/// What a cell holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    Absent,
    Number(i64),
    Digest(u64),
}

impl Content {
    pub const MEMBER: Self = Self::Number(1);

    pub fn of(text: &[u8]) -> Self {
        str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse().ok())
            .map_or(Self::Digest(hash(text)), Self::Number)
    }

    pub fn in_reply(reply: &Wire) -> Self {
        if let Wire::Bulk(text) = reply { Self::of(text) } else { Self::Absent }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read(Cell, Content),
    Write(Cell, Content),
    /// An increment, a push or a pop.
    Add(Cell, i64),
    /// A pop without a reply, of up to so many items.
    UnknownPop(u64),
    Delete,
    /// The key may expire this many milliseconds later.
    Expire(u64),
    Persist,
    /// A write that the check does not model.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueEvent {
    pub access: Access,
    pub sent_ns: u64,
    /// `u64::MAX` if the outcome is unknown.
    pub ended_ns: u64,
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

/// The reply is no error. It is `None` if the outcome is unknown.
pub fn accesses<'a>(parsed: &'a Parsed, reply: Option<&Wire>) -> Vec<(&'a StreamKey, Access)> {
    match parsed {
        Parsed::Command(Command::Value(command)) => at([&command.key], &of_write(&command.write, reply)),
        Parsed::Command(Command::MultiKey(write)) | Parsed::Pop(write, _) => of_several_keys(write, reply),
        Parsed::Command(Command::Lock(lock)) => at(&lock.keys, &of_lock(lock, reply)),
        Parsed::Command(Command::Delete(keys)) => at(keys, &[Access::Delete]),
        Parsed::Command(Command::Expire(expire)) => at([&expire.key], &[expiry(expire.deadline)]),
        Parsed::Command(command @ (Command::Rename(_) | Command::Copy(_) | Command::Restore(_))) => {
            at(command.keys(), &[Access::Other])
        }
        Parsed::Query(Query::Value(query)) => {
            let cell = match &query.read {
                ValueRead::String => Cell::STRING,
                ValueRead::Hash(HashRead::Get(field)) => Cell::of(ValueType::Hash, field),
                _ => return Vec::new(),
            };
            reply.iter().map(|reply| (&query.key, Access::Read(cell, Content::in_reply(reply)))).collect()
        }
        Parsed::Script(script) if !script.is_read_only => at(&script.keys, &[Access::Other]),
        _ => Vec::new(),
    }
}

fn at<'a>(
    keys: impl IntoIterator<Item = &'a StreamKey>,
    accesses: &[Access],
) -> Vec<(&'a StreamKey, Access)> {
    keys.into_iter().flat_map(|key| accesses.iter().map(move |access| (key, *access))).collect()
}

fn expiry(deadline: Deadline) -> Access {
    Access::Expire(if let Deadline::InMs(ms) = deadline { ms.try_into().unwrap_or(0) } else { 0 })
}

/// Whether the reply says that a condition did not hold.
fn is_negative(reply: Option<&Wire>) -> bool {
    reply.is_some_and(|reply| reply.is_null() || *reply == Wire::Integer(0))
}

fn of_write(write: &ValueWrite, reply: Option<&Wire>) -> Vec<Access> {
    let cell = |name: &Bytes| Cell::of(write.value_type(), name);
    let each =
        |names: &[Bytes], content| names.iter().map(|name| Access::Write(cell(name), content)).collect();
    match write {
        ValueWrite::String(StringWrite::Set(set)) => of_set(set, reply),
        ValueWrite::String(StringWrite::DeleteIf(_)) if is_negative(reply) => Vec::new(),
        ValueWrite::String(StringWrite::Take | StringWrite::DeleteIf(_)) => vec![Access::Delete],
        ValueWrite::String(StringWrite::Increment(by)) => vec![Access::Add(Cell::STRING, *by)],
        ValueWrite::Hash(HashWrite::Set(pairs, _)) => {
            pairs.iter().map(|(field, text)| Access::Write(cell(field), Content::of(text))).collect()
        }
        ValueWrite::Hash(HashWrite::Increment(field, by)) => vec![Access::Add(cell(field), *by)],
        ValueWrite::Hash(HashWrite::Delete(names))
        | ValueWrite::Set(SetWrite::Remove(names))
        | ValueWrite::SortedSet(SortedSetWrite::Remove(names)) => each(names, Content::Absent),
        ValueWrite::Set(SetWrite::Add(names)) => each(names, Content::MEMBER),
        ValueWrite::SortedSet(SortedSetWrite::Add(options, members)) if !options.xx => {
            members.iter().map(|(_, name)| Access::Write(cell(name), Content::MEMBER)).collect()
        }
        ValueWrite::List(ListWrite::PushFront(items) | ListWrite::PushBack(items)) => {
            items.iter().map(|item| Access::Add(cell(item), 1)).collect()
        }
        ValueWrite::List(ListWrite::Pop(_, count)) => of_pop(*count, reply),
        ValueWrite::List(ListWrite::Remove(_, item)) if let Some(Wire::Integer(count)) = reply => {
            vec![Access::Add(cell(item), -count)]
        }
        _ => vec![Access::Other],
    }
}

fn of_set(set: &SetString, reply: Option<&Wire>) -> Vec<Access> {
    if set.reply == SetReply::Previous {
        return vec![Access::Other];
    } else if is_negative(reply) {
        return Vec::new();
    }
    let mut accesses = vec![Access::Write(Cell::STRING, Content::of(&set.text))];
    if set.condition == SetCondition::IfMissing && reply.is_some() {
        accesses.push(Access::Read(Cell::STRING, Content::Absent));
    }
    match set.expiry {
        SetExpiry::Keep => {}
        SetExpiry::Never => accesses.push(Access::Persist),
        SetExpiry::At(deadline) => accesses.extend([Access::Persist, expiry(deadline)]),
    }
    accesses
}

fn of_lock(lock: &Lock, reply: Option<&Wire>) -> Vec<Access> {
    let token = Content::of(&lock.token);
    match lock.action {
        _ if is_negative(reply) => Vec::new(),
        _ if lock.keys.len() > 1 => vec![Access::Other],
        LockAction::Acquire(ms) => {
            let expiry = SetExpiry::At(Deadline::InMs(ms));
            of_set(
                &SetString {
                    text: lock.token.clone(),
                    condition: SetCondition::IfMissing,
                    expiry,
                    reply: SetReply::Count,
                },
                reply,
            )
        }
        LockAction::Extend(extension) => vec![expiry(Deadline::InMs(extension.ms))],
        LockAction::Release if reply.is_some() => vec![Access::Read(Cell::STRING, token), Access::Delete],
        LockAction::Release => vec![Access::Delete],
    }
}

fn of_pop(count: Option<u64>, items: Option<&Wire>) -> Vec<Access> {
    match items {
        None => vec![Access::UnknownPop(count.unwrap_or(1))],
        Some(Wire::Bulk(item)) => vec![Access::Add(Cell::of(ValueType::List, item), -1)],
        Some(items) => items.items().iter().flat_map(|item| of_pop(None, Some(item))).collect(),
    }
}

fn of_several_keys<'a>(write: &'a MultiKeyWrite, reply: Option<&Wire>) -> Vec<(&'a StreamKey, Access)> {
    match (write, reply) {
        (_, Some(reply)) if reply.is_null() => Vec::new(),
        (MultiKeyWrite::SetStrings(pairs), _) => pairs
            .iter()
            .flat_map(|(key, text)| {
                at([key], &[Access::Write(Cell::STRING, Content::of(text)), Access::Persist])
            })
            .collect(),
        (MultiKeyWrite::Pop(pop), _) if pop.kind == ValueType::List => match reply.map(Wire::items) {
            Some([Wire::Bulk(name), items]) => {
                at(pop.keys.iter().find(|key| key.name() == name), &of_pop(None, Some(items)))
            }
            _ => at(&pop.keys, &of_pop(pop.count, None)),
        },
        (MultiKeyWrite::MoveItem { from, to, .. }, Some(Wire::Bulk(item))) => {
            let cell = Cell::of(ValueType::List, item);
            vec![(from, Access::Add(cell, -1)), (to, Access::Add(cell, 1))]
        }
        (MultiKeyWrite::MoveItem { from, to, .. }, _) => {
            vec![(from, Access::UnknownPop(1)), (to, Access::Other)]
        }
        _ => at(write.keys(), &[Access::Other]),
    }
}

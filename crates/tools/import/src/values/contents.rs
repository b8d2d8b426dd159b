//! What a key holds, in a form that is the same on every server.

use std::hash::{DefaultHasher, Hash, Hasher};

use redis::Value;
pub(crate) use rivermark_commands::value::ValueType as Kind;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX};

use crate::fault::{Fault, Result};
use crate::model::{ApproxTime, Key, bytes, text};

pub(crate) const PAGE_MEMBERS_MAX: usize = 1000;
pub(super) const PAGE_BYTES: usize = BATCH_BYTES_TARGET / 2;
/// A value below this size is asked for as a whole. It is also the size that is assumed without MEMORY USAGE.
pub(super) const SMALL_VALUE_BYTES: usize = 64 * 1024;
/// Rivermark adds 1 KiB to the size of a request. The rest is for the other arguments of a transaction, besides its keys.
const REQUEST_OVERHEAD: usize = 1280;

/// The types in which job queues keep their waiting and their delayed jobs.
pub(crate) const QUEUE_KINDS: [Kind; 2] = [Kind::List, Kind::SortedSet];

/// A string is one member.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub name: Vec<u8>,
    /// The value of a field, or a score.
    pub detail: Option<Vec<u8>>,
    /// Covers the name, the detail, and the position in a list.
    pub hash: u64,
}

impl Member {
    /// `position` is the number of members before it.
    pub fn new(kind: Kind, name: Vec<u8>, detail: Option<Vec<u8>>, position: usize) -> Self {
        let mut hasher = DefaultHasher::new();
        (&name, &detail, (kind == Kind::List).then_some(position)).hash(&mut hasher);
        Self { name, detail, hash: hasher.finish() }
    }

    /// Versions of Redis print the same score differently, and some of their encodings drop the sign of zero.
    pub fn score_text(score: f64) -> Vec<u8> {
        format!("{:e}", score + 0.0).into_bytes()
    }

    /// Reads the items of a reply. `position` is the number of members before them.
    pub fn parse_all(kind: Kind, items: Vec<Value>, position: usize) -> Result<Vec<Self>> {
        let mut items = items.into_iter();
        let mut members = Vec::new();
        while let Some(name) = items.next() {
            let name = bytes(name)?;
            let mut next = || items.next().ok_or(Fault::Malformed("pairs"));
            let detail = match kind {
                Kind::Hash => Some(bytes(next()?)?),
                Kind::SortedSet => Some(score(next()?)?),
                Kind::String | Kind::Set | Kind::List => None,
            };
            members.push(Self::new(kind, name, detail, position + members.len()));
        }
        Ok(members)
    }

    pub fn bytes(&self) -> usize {
        self.name.len() + self.detail.as_ref().map_or(0, Vec::len)
    }
}

fn score(reply: Value) -> Result<Vec<u8>> {
    text(reply)?.parse().map(Member::score_text).map_err(|_| Fault::Malformed("a score"))
}

/// Fails if no request can carry a member of this size.
pub(super) fn ensure_fits(key: &Key, kind: Kind, bytes: usize) -> Result<()> {
    if bytes + 3 * key.name.0.len() + REQUEST_OVERHEAD <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    let what = if kind == Kind::String { "the string" } else { "one of its members" };
    Err(Fault::StreamRefused(format!(
        "{what} is too large for a request, which has at most {} MiB. Shorten it, or skip the key with --exclude",
        COMMAND_BYTES_MAX >> 20
    )))
}

#[derive(Clone, Debug)]
pub(crate) struct Contents {
    pub kind: Kind,
    pub deadline: Option<ApproxTime>,
    pub bytes: usize,
    /// `None` if the value is large: it takes more than one transaction.
    pub members: Option<Vec<Member>>,
    /// Sorted by [`Self::complete`].
    hashes: Vec<u64>,
}

impl Contents {
    pub fn new(kind: Kind, deadline: Option<ApproxTime>) -> Self {
        Self { kind, deadline, bytes: 0, members: Some(Vec::new()), hashes: Vec::new() }
    }

    pub fn add(&mut self, page: Vec<Member>) {
        self.hashes.extend(page.iter().map(|member| member.hash));
        self.bytes += page.iter().map(Member::bytes).sum::<usize>();
        let count = self.hashes.len();
        match &mut self.members {
            Some(members) if count <= 1 || (count <= PAGE_MEMBERS_MAX && self.bytes <= PAGE_BYTES) => {
                members.extend(page);
            }
            members => *members = None,
        }
    }

    /// `None` without members: the key was deleted while it was read. A scan may return a member twice.
    pub fn complete(mut self) -> Option<Self> {
        self.hashes.sort_unstable();
        self.hashes.dedup();
        (!self.hashes.is_empty()).then_some(self)
    }

    /// For a small value, its type and what to ask for so that one reply has all of it: its members, or the bytes of a string.
    pub fn shape(&self) -> Option<(Kind, u32)> {
        let members = self.members.as_ref().filter(|_| self.bytes < SMALL_VALUE_BYTES)?;
        Some((self.kind, if self.kind == Kind::String { self.bytes } else { members.len() } as u32))
    }

    /// Does not cover the deadline, which is only known approximately.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.kind.name(), &self.hashes).hash(&mut hasher);
        hasher.finish()
    }

    pub fn has(&self, hash: u64) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }

    /// For lists, whether this is a prefix.
    pub fn is_part_of(&self, whole: &Self) -> bool {
        self.kind == whole.kind && self.hashes.iter().all(|hash| whole.has(*hash))
    }

    pub fn difference(&self, copy: &Self) -> Option<&'static str> {
        let properties = [
            (self.kind == copy.kind, "the key holds a different type at the target"),
            (self.hashes == copy.hashes, "the contents differ"),
            (ApproxTime::agree(self.deadline, copy.deadline), "the TTL differs"),
        ];
        properties.into_iter().find(|(agrees, _)| !agrees).map(|(_, what)| what)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Found {
    Nothing,
    /// A stream, or a type that Rivermark lacks.
    OtherType,
    Value(Contents),
}

impl Found {
    pub fn value(&self) -> Option<&Contents> {
        if let Self::Value(contents) = self { Some(contents) } else { None }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn contents(kind: Kind, words: &str) -> Contents {
        let items = words.split(' ').map(|word| Value::BulkString(word.into())).collect();
        let mut contents = Contents::new(kind, None);
        contents.add(Member::parse_all(kind, items, 0).unwrap());
        contents.complete().unwrap()
    }

    #[test]
    fn only_what_a_client_can_rely_on_is_compared() {
        for (kind, one, other, are_equal) in [
            (Kind::Set, "a b", "b a b", true),
            (Kind::List, "a b", "b a", false),
            (Kind::List, "a", "a a", false),
            (Kind::Hash, "a 1 b 2", "a 2 b 1", false),
            (Kind::Hash, "ab c", "a bc", false),
            (Kind::SortedSet, "a 0.10000000000000001 b -0 c inf", "a 0.1 b 0 c inf", true),
            (Kind::SortedSet, "a 0.1", "a 0.10000000000000002", false),
        ] {
            assert_eq!(contents(kind, one).difference(&contents(kind, other)).is_none(), are_equal, "{one}");
        }
    }
}

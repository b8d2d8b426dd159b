//! What a key holds, in a form that is the same on every server.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use redis::Value;
pub(crate) use rivermark_commands::value::ValueType as Kind;
use rivermark_types::limits::{BATCH_BYTES_TARGET, COMMAND_BYTES_MAX};

use super::fingerprint::Fingerprint;
use crate::fault::{Fault, Result};
use crate::model::{ApproxTime, Key, bytes, integer, list, local_ms, text};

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
    /// Only a field can have one.
    pub deadline: Option<ApproxTime>,
}

impl Member {
    /// `position` is the number of members before it.
    pub fn new(kind: Kind, name: Vec<u8>, detail: Option<Vec<u8>>, position: usize) -> Self {
        let mut hasher = DefaultHasher::new();
        // PFCOUNT, which is no change, caches its result in the second eight bytes of a HyperLogLog.
        let is_counter = kind == Kind::String && name.len() >= 16 && name.starts_with(b"HYLL");
        let compared = if is_counter { [&name[..8], &name[16..]] } else { [&name[..], &[]] };
        (compared, &detail, (kind == Kind::List).then_some(position)).hash(&mut hasher);
        Self { name, detail, hash: hasher.finish(), deadline: None }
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

/// Gives fields their deadlines from a reply to HPTTL that was answered at `now`, and drops those that were gone by then.
pub(super) fn add_deadlines(fields: Vec<Member>, now: ApproxTime, reply: Value) -> Result<Vec<Member>> {
    let times = list(reply)?;
    if times.len() != fields.len() {
        return Err(Fault::Malformed("the TTLs of fields"));
    }
    let mut remaining = Vec::with_capacity(fields.len());
    for (field, time_to_live) in fields.into_iter().zip(times) {
        match integer(time_to_live)? {
            ms @ 0.. => remaining.push(Member { deadline: Some(now.plus(ms)), ..field }),
            -1 => remaining.push(field),
            _ => {}
        }
    }
    Ok(remaining)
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
    /// Does not cover the key's deadline.
    pub fingerprint: Fingerprint,
    read_at_ms: i64,
}

impl Contents {
    pub fn new(kind: Kind, deadline: Option<ApproxTime>) -> Self {
        Self {
            kind,
            deadline,
            bytes: 0,
            members: Some(Vec::new()),
            hashes: Vec::new(),
            fingerprint: Fingerprint::default(),
            read_at_ms: 0,
        }
    }

    pub fn add(&mut self, page: Vec<Member>) {
        self.hashes.extend(page.iter().map(|member| member.hash));
        for (hash, deadline) in page.iter().filter_map(|member| Some((member.hash, member.deadline?))) {
            Rc::make_mut(self.fingerprint.expiring.get_or_insert_default()).deadlines.insert(hash, deadline);
        }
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
        let mut hasher = DefaultHasher::new();
        self.kind.name().hash(&mut hasher);
        for hash in self.hashes.iter().filter(|hash| self.fingerprint.deadline_of(**hash).is_none()) {
            hash.hash(&mut hasher);
        }
        self.fingerprint.lasting = hasher.finish();
        if let Some(fields) = self.fingerprint.expiring.as_mut().map(Rc::make_mut) {
            fields.are_all = fields.deadlines.len() == self.hashes.len();
        }
        self.read_at_ms = local_ms();
        (!self.hashes.is_empty()).then_some(self)
    }

    /// For a small value, its type and what to ask for so that one reply has all of it: its members, or the bytes of a string.
    pub fn shape(&self) -> Option<(Kind, u32)> {
        let members = self.members.as_ref().filter(|_| self.bytes < SMALL_VALUE_BYTES)?;
        Some((self.kind, if self.kind == Kind::String { self.bytes } else { members.len() } as u32))
    }

    /// Whether the value is still as it was when it had this fingerprint.
    pub fn matches(&self, earlier: &Fingerprint) -> bool {
        self.fingerprint.agrees_with(earlier, self.read_at_ms)
    }

    /// Whether the key may have expired by now, by its own deadline or by those of its fields.
    pub fn may_have_expired(&self, now_ms: i64) -> bool {
        ApproxTime::has_passed(self.deadline, now_ms) || self.fingerprint.have_all_fields_expired(now_ms)
    }

    pub fn has(&self, hash: u64) -> bool {
        self.hashes.binary_search(&hash).is_ok()
    }

    /// For lists, whether this is a prefix.
    pub fn is_part_of(&self, whole: &Self) -> bool {
        let has_expired = |hash| ApproxTime::has_passed(self.fingerprint.deadline_of(hash), self.read_at_ms);
        self.kind == whole.kind && self.hashes.iter().all(|hash| whole.has(*hash) || has_expired(*hash))
    }

    pub fn difference(&self, copy: &Self) -> Option<&'static str> {
        let is_equal = self.fingerprint.agrees_with(&copy.fingerprint, self.read_at_ms.max(copy.read_at_ms));
        let properties = [
            (self.kind == copy.kind, "the key holds a different type at the target"),
            (is_equal || self.hashes == copy.hashes, "the contents differ"),
            (is_equal, "the TTL of a field differs"),
            (ApproxTime::agree(self.deadline, copy.deadline), "the TTL differs"),
        ];
        properties.into_iter().find(|(agrees, _)| !agrees).map(|(_, what)| what)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Found {
    Nothing,
    /// A stream, a type that Rivermark lacks, or a hash or a set that the source still lists although all its members have expired.
    OtherType,
    Value(Contents),
}

impl Found {
    /// For a key that a source has listed.
    pub(super) fn at_source(contents: Contents) -> Self {
        let if_empty =
            if matches!(contents.kind, Kind::Hash | Kind::Set) { Self::OtherType } else { Self::Nothing };
        contents.complete().map_or(if_empty, Self::Value)
    }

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

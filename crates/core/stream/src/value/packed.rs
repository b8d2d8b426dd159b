//! A small collection in one allocation. Commands search it from the front, and a change copies it.
//!
//! | type | a member |
//! |---|---|
//! | list | length, item |
//! | set | length × 2, plus 1 if numbers were skipped before it; if so, how many; name |
//! | hash | as in a set; length, value |
//! | sorted set | length, name, the bytes of the score in reverse order, which makes whole numbers short |
//!
//! All numbers are varints. This form exists only in memory, and has no place for the deadlines of fields.

use std::ops::Range;

use rivermark_commands::value::ValueType;
use rivermark_commands::varint::{put_varint, take_varint};
use rivermark_types::Score;

use super::member::{Item, Member, MemberRef, NUMBERS_MAX, Text};

/// As in Redis, which packs so many members with names and values of 64 bytes each.
pub(super) const MEMBERS_MAX: usize = 128;
pub(super) const TEXT_BYTES_MAX: usize = 16 * 1024;
/// The most that the lengths and the number of one member take.
const HEADER_BYTES_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Packed {
    bytes: Text,
    kind: ValueType,
    length: u8,
    text_bytes: u16,
    encoded_bytes: u16,
}

impl Packed {
    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        std::ptr::eq(&self.bytes[..], &other.bytes[..])
            || (self.kind == other.kind && self.iter().eq(other.iter()))
    }

    pub(super) fn new(kind: ValueType) -> Self {
        Self { bytes: Text::default(), kind, length: 0, text_bytes: 0, encoded_bytes: 0 }
    }

    /// The members must be in order, and within the limits.
    pub(super) fn of<'a>(kind: ValueType, members: impl Iterator<Item = MemberRef<'a>>) -> Self {
        let mut packed = Self::new(kind);
        let mut out = Vec::new();
        let mut next_number = 0;
        for member in members {
            packed.count(&member);
            encode(kind, &member, &mut next_number, &mut out);
        }
        Self { bytes: out[..].into(), ..packed }
    }

    /// Packs the members at once, which is much faster than one at a time. `None` unless they are just as a collection that fits
    /// would list them.
    pub(super) fn of_records(kind: ValueType, members: &[Member]) -> Option<Self> {
        if !fits(members.len(), members.iter().map(|member| member.view().text_bytes()).sum()) {
            return None;
        }
        let score = |it: &Member| {
            Score::new(f64::from_bits(it.number)).filter(|score| score.get().to_bits() == it.number)
        };
        let is_valid = |member: &Member| match kind {
            ValueType::Hash => member.number < NUMBERS_MAX,
            ValueType::Set => member.number < NUMBERS_MAX && member.value.is_empty(),
            ValueType::SortedSet => score(member).is_some() && member.value.is_empty(),
            ValueType::List | ValueType::String => member.number == 0 && member.value.is_empty(),
        };
        let is_before = |one: &Member, next: &Member| match kind {
            ValueType::Hash | ValueType::Set => one.number < next.number,
            ValueType::SortedSet => (score(one), &one.name) < (score(next), &next.name),
            ValueType::List | ValueType::String => true,
        };
        let names_differ = || {
            let mut names: Vec<&[u8]> = members.iter().map(|member| &member.name[..]).collect();
            names.sort_unstable();
            names.is_sorted_by(|one, next| one != next)
        };
        let is_canonical = members.iter().all(|member| is_valid(member) && member.deadline.get().is_none())
            && members.is_sorted_by(is_before)
            && (kind == ValueType::List || names_differ());
        is_canonical.then(|| Self::of(kind, members.iter().map(Member::view)))
    }

    pub(super) fn value_type(&self) -> ValueType {
        self.kind
    }

    pub(super) fn length(&self) -> usize {
        self.length.into()
    }

    /// The size of all names and values.
    pub(super) fn text_bytes(&self) -> usize {
        self.text_bytes.into()
    }

    /// The sum of [`MemberRef::encoded_bytes`].
    pub(super) fn encoded_bytes(&self) -> usize {
        self.encoded_bytes.into()
    }

    /// Whether one more member of this size is within the limits.
    pub(super) fn has_room_for(&self, text_bytes: usize) -> bool {
        fits(self.length() + 1, self.text_bytes() + text_bytes)
    }

    pub(super) fn iter(&self) -> Members<'_> {
        Members { rest: &self.bytes, kind: self.kind, next_number: 0 }
    }

    /// For callers that go through them from either end.
    pub(super) fn at(&self, positions: Range<usize>) -> std::vec::IntoIter<MemberRef<'_>> {
        let mut members = Vec::with_capacity(positions.len());
        members.extend(self.iter().take(positions.end).skip(positions.start));
        members.into_iter()
    }

    /// The first member with this name, and its position.
    pub(super) fn find(&self, name: &[u8]) -> Option<(usize, MemberRef<'_>)> {
        self.iter().enumerate().find(|(_, member)| *member.name == *name)
    }

    /// Replaces the members at these positions. The result must be in order, and within the limits.
    pub(super) fn splice(&mut self, positions: Range<usize>, new: Option<MemberRef<'_>>) {
        let old = std::mem::take(&mut self.bytes);
        let mut members = Members { rest: &old, kind: self.kind, next_number: 0 };
        members.by_ref().take(positions.start).for_each(drop);
        let added = new.as_ref().map_or(0, MemberRef::text_bytes);
        let mut out = Vec::with_capacity(old.len() + added + HEADER_BYTES_MAX);
        out.extend_from_slice(&old[..old.len() - members.rest.len()]);
        let mut next_number = members.next_number;
        for removed in members.by_ref().take(positions.len()) {
            self.discount(&removed);
        }
        if let Some(new) = &new {
            self.count(new);
            encode(self.kind, new, &mut next_number, &mut out);
        }
        // Its number is stored relative to that of the member before it.
        if let Some(next) = members.next() {
            encode(self.kind, &next, &mut next_number, &mut out);
        }
        out.extend_from_slice(members.rest);
        self.bytes = out[..].into();
    }

    fn count(&mut self, member: &MemberRef<'_>) {
        debug_assert!(self.has_room_for(member.text_bytes()));
        self.length += 1;
        self.text_bytes += member.text_bytes() as u16;
        self.encoded_bytes += member.encoded_bytes() as u16;
    }

    fn discount(&mut self, member: &MemberRef<'_>) {
        self.length -= 1;
        self.text_bytes -= member.text_bytes() as u16;
        self.encoded_bytes -= member.encoded_bytes() as u16;
    }
}

pub(super) fn fits(length: usize, text_bytes: usize) -> bool {
    length <= MEMBERS_MAX && text_bytes <= TEXT_BYTES_MAX
}

fn encode(kind: ValueType, member: &MemberRef<'_>, next_number: &mut u64, out: &mut Vec<u8>) {
    let length = member.name.len() as u64;
    if matches!(kind, ValueType::Hash | ValueType::Set) {
        let skipped = member.number - *next_number;
        put_varint(out, length * 2 + u64::from(skipped > 0));
        if skipped > 0 {
            put_varint(out, skipped);
        }
        *next_number = member.number + 1;
    } else {
        put_varint(out, length);
    }
    out.extend_from_slice(&member.name);
    if kind == ValueType::Hash {
        put_varint(out, member.value.len() as u64);
        out.extend_from_slice(&member.value);
    } else if kind == ValueType::SortedSet {
        put_varint(out, member.number.swap_bytes());
    }
}

#[derive(Clone)]
pub(super) struct Members<'a> {
    rest: &'a [u8],
    kind: ValueType,
    next_number: u64,
}

impl<'a> Iterator for Members<'a> {
    type Item = MemberRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<MemberRef<'a>> {
        let rest = &mut self.rest;
        let mut length = take_varint(rest)? as usize;
        let mut number = 0;
        if matches!(self.kind, ValueType::Hash | ValueType::Set) {
            number = self.next_number + if length % 2 == 1 { take_varint(rest)? } else { 0 };
            self.next_number = number + 1;
            length /= 2;
        }
        let name = rest.split_off(..length)?;
        let mut value = &[][..];
        if self.kind == ValueType::Hash {
            let length = take_varint(rest)? as usize;
            value = rest.split_off(..length)?;
        } else if self.kind == ValueType::SortedSet {
            number = take_varint(rest)?.swap_bytes();
        }
        Some(MemberRef::new(number, Item::Borrowed(name), Item::Borrowed(value)))
    }
}

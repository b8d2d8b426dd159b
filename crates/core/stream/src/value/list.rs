//! A list, and the commands on it.

use std::ops::Range;

use bytes::Bytes;
use either::Either;
use rivermark_commands::command::ListWrite;
use rivermark_commands::query::{FindItem, ListRead};
use rivermark_commands::value::{End, IndexRange};
use rivermark_commands::{Outcome, Rejection, dispatch, operations};

use super::member::{Item, MemberRef, Text};
use super::packed::Packed;
use super::reply::{Answer, Written, array, bulk_or_nil, counted};
use crate::chunk_map::ChunkMap;

#[derive(Clone, Debug)]
pub(crate) enum List {
    Packed(Packed),
    Tree { items: ChunkMap<(), Text>, text_bytes: usize },
}

impl List {
    pub(super) fn unpacked(packed: &Packed) -> Self {
        let items = ChunkMap::from_sorted(packed.iter().map(|member| ((), member.name.to_text())));
        Self::Tree { items, text_bytes: packed.text_bytes() }
    }

    pub(super) fn length(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.length(),
            Self::Tree { items, .. } => items.len(),
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.text_bytes(),
            Self::Tree { text_bytes, .. } => *text_bytes,
        }
    }

    pub(super) fn write(&mut self, write: &ListWrite) -> Written {
        operations!(ListWrite => dispatch!(write, self))
    }

    pub(super) fn read(&self, read: &ListRead) -> Answer {
        operations!(ListRead => dispatch!(read, self))
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = MemberRef<'_>> {
        self.at(position..self.length()).map(MemberRef::of)
    }

    pub(super) fn push_back(&mut self, item: Item<'_>) {
        self.insert(self.length(), item);
    }

    pub(super) fn followed_by(&self, other: &Self) -> Self {
        Self::Tree {
            items: self.tree().followed_by(&other.tree()),
            text_bytes: self.text_bytes() + other.text_bytes(),
        }
    }

    fn tree(&self) -> ChunkMap<(), Text> {
        match self {
            Self::Packed(packed) => {
                ChunkMap::from_sorted(packed.iter().map(|member| ((), member.name.to_text())))
            }
            Self::Tree { items, .. } => items.clone(),
        }
    }

    fn get(&self, &index: &i64) -> Answer {
        Ok(bulk_or_nil(self.at(self.position_of(index)).next()))
    }

    fn get_range(&self, range: &IndexRange) -> Answer {
        array(self.at(range.within(self.length())).map(Some))
    }

    fn find(&self, FindItem { item, rank, count, compared_max }: &FindItem) -> Answer {
        let compared = end_of(*rank).positions(*compared_max, self.length());
        let skipped = rank.unsigned_abs().saturating_sub(1) as usize;
        let mut found = self.matches(item, compared, end_of(*rank)).skip(skipped).map(|it| it as i64);
        Ok(match count {
            Some(count) => Outcome::Integers(found.take(*count as usize).collect()),
            None => found.next().map_or(Outcome::Nil, Outcome::Integer),
        })
    }

    fn prepend(&mut self, items: &[Bytes]) -> Written {
        self.push_all(End::Front, items)
    }

    fn append(&mut self, items: &[Bytes]) -> Written {
        self.push_all(End::Back, items)
    }

    fn push_if_exists(&mut self, &end: &End, items: &[Bytes]) -> Written {
        if self.length() == 0 { counted(0) } else { self.push_all(end, items) }
    }

    fn push_all(&mut self, end: End, items: &[Bytes]) -> Written {
        for item in items {
            self.insert(if end == End::Front { 0 } else { self.length() }, Item::Borrowed(item));
        }
        counted(self.length())
    }

    fn pop(&mut self, &end: &End, count: &Option<u64>) -> Written {
        let positions = end.positions(count.unwrap_or(1), self.length());
        let outcome = match count {
            None => bulk_or_nil(self.at(positions.clone()).next()),
            Some(_) if self.length() == 0 => Outcome::NilArray,
            Some(_) if end == End::Front => array(self.at(positions.clone()).map(Some))?,
            Some(_) => array(self.at(positions.clone()).rev().map(Some))?,
        };
        self.remove(positions.clone());
        Ok((outcome, !positions.is_empty()))
    }

    fn insert_beside(&mut self, &side: &End, pivot: &Bytes, item: &Bytes) -> Written {
        if self.length() == 0 {
            return counted(0);
        }
        let Some(position) = self.matches(pivot, 0..self.length(), End::Front).next() else {
            return Ok((Outcome::Integer(-1), false));
        };
        self.insert(if side == End::Front { position } else { position + 1 }, Item::Borrowed(item));
        counted(self.length())
    }

    fn set(&mut self, &index: &i64, item: &Bytes) -> Written {
        let missing = if self.length() == 0 { Rejection::NoSuchKey } else { Rejection::IndexOutOfRange };
        let position = self.position_of(index).next().ok_or(missing)?;
        self.remove(position..position + 1);
        self.insert(position, Item::Borrowed(item));
        Ok((Outcome::Done, true))
    }

    /// Removes so many equal items: from the back if the count is negative, and all if it is 0.
    fn remove_equal(&mut self, &count: &i64, wanted: &Bytes) -> Written {
        let limit = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
        let mut positions: Vec<_> =
            self.matches(wanted, 0..self.length(), end_of(count)).take(limit).collect();
        positions.sort_unstable();
        for adjacent in positions.chunk_by(|one, next| one + 1 == *next).rev() {
            self.remove(adjacent[0]..adjacent[0] + adjacent.len());
        }
        counted(positions.len())
    }

    /// Redis counts a change whenever the list exists.
    fn trim(&mut self, range: &IndexRange) -> Written {
        let length = self.length();
        let kept = range.within(length);
        self.remove(kept.end..length);
        self.remove(0..kept.start);
        Ok((Outcome::Done, length > 0))
    }

    /// The range is empty if the list has no such index.
    fn position_of(&self, index: i64) -> Range<usize> {
        IndexRange { start: index, stop: index }.within(self.length())
    }

    /// The positions of the equal items, from one end.
    fn matches<'a>(
        &'a self,
        wanted: &'a [u8],
        within: Range<usize>,
        from: End,
    ) -> Box<dyn Iterator<Item = usize> + 'a> {
        let items = within.clone().zip(self.at(within));
        let equal = items.filter(move |(_, item)| **item == *wanted).map(|(position, _)| position);
        if from == End::Front { Box::new(equal) } else { Box::new(equal.rev()) }
    }

    fn at(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = Item<'_>> + ExactSizeIterator {
        match self {
            Self::Packed(packed) => Either::Left(packed.at(positions).map(|member| member.name)),
            Self::Tree { items, .. } => {
                Either::Right(items.at(positions).map(|((), item)| Item::Shared(item)))
            }
        }
    }

    pub(super) fn insert(&mut self, position: usize, item: Item<'_>) {
        match self {
            Self::Packed(packed) if packed.has_room_for(item.len()) => {
                packed.splice(position..position, Some(MemberRef::of(item)));
            }
            Self::Packed(packed) => {
                *self = Self::unpacked(packed);
                self.insert(position, item);
            }
            Self::Tree { items, text_bytes } => {
                *text_bytes += item.len();
                items.insert_at(position, ((), item.to_text()));
            }
        }
    }

    pub(super) fn remove(&mut self, positions: Range<usize>) {
        match self {
            Self::Packed(_) if positions.is_empty() => {}
            Self::Packed(packed) => packed.splice(positions, None),
            Self::Tree { items, text_bytes } => {
                *text_bytes -= items.at(positions.clone()).map(|((), item)| item.len()).sum::<usize>();
                items.remove_range(positions);
            }
        }
    }
}

/// A negative count or rank begins at the back.
fn end_of(number: i64) -> End {
    if number < 0 { End::Back } else { End::Front }
}

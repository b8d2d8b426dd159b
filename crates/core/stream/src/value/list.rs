//! A list, and the commands on it.

use std::ops::Range;

use bytes::Bytes;
use rivermark_commands::command::ListWrite;
use rivermark_commands::query::ListRead;
use rivermark_commands::value::IndexRange;
use rivermark_commands::{Outcome, Rejection};

use super::member::{Member, Text, text};
use super::reply::{Written, array, bulk_or_nil, counted};
use crate::chunk_map::ChunkMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct List {
    /// The keys only keep the order. They have gaps, and may differ between replicas.
    items: ChunkMap<i64, Text>,
    pub(super) text_bytes: usize,
}

impl List {
    pub(super) fn length(&self) -> usize {
        self.items.len()
    }

    pub(super) fn write(&mut self, write: &ListWrite) -> Written {
        match write {
            ListWrite::PushFront(items) => items.iter().for_each(|item| self.push_front(text(item))),
            ListWrite::PushBack(items) => items.iter().for_each(|item| self.push_back(text(item))),
            ListWrite::Set(index, item) => return self.set(*index, item),
            ListWrite::Remove(count, item) => return counted(self.remove_equal(*count, item)),
            ListWrite::Trim(range) => return Ok((Outcome::Done, self.trim(*range))),
        }
        counted(self.length())
    }

    pub(super) fn read(&self, read: ListRead) -> Result<Outcome, Rejection> {
        let mut items = self.items.at(self.positions(read)).into_iter().map(|(_, item)| item);
        match read {
            ListRead::Index(_) => Ok(bulk_or_nil(items.next())),
            ListRead::Range(_) => array(items.map(Some)),
        }
    }

    pub(super) fn visited_by(&self, write: &ListWrite) -> usize {
        match write {
            ListWrite::PushFront(_) | ListWrite::PushBack(_) | ListWrite::Set(..) => 0,
            ListWrite::Remove(..) => self.length(),
            ListWrite::Trim(range) => self.length() - range.within(self.length()).len(),
        }
    }

    pub(super) fn positions(&self, read: ListRead) -> Range<usize> {
        match read {
            ListRead::Index(index) => IndexRange { start: index, stop: index }.within(self.length()),
            ListRead::Range(range) => range.within(self.length()),
        }
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        self.items.iter().skip(position).map(|(_, item)| Member::of(item))
    }

    pub(super) fn push_back(&mut self, item: Text) {
        self.insert(self.items.last().map_or(0, |(key, _)| key + 1), item);
    }

    fn push_front(&mut self, item: Text) {
        self.insert(self.items.first().map_or(0, |(key, _)| key - 1), item);
    }

    fn set(&mut self, index: i64, item: &Bytes) -> Written {
        let missing = if self.items.is_empty() { Rejection::NoSuchKey } else { Rejection::IndexOutOfRange };
        let key = self.items.at(self.positions(ListRead::Index(index))).first().ok_or(missing)?.0;
        self.insert(key, text(item));
        Ok((Outcome::Done, true))
    }

    fn remove_equal(&mut self, count: i64, wanted: &Bytes) -> usize {
        let equal = self.items.iter().filter(|(_, item)| item[..] == wanted[..]).map(|(key, _)| *key);
        let limit = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
        let keys: Vec<_> =
            if count < 0 { equal.rev().take(limit).collect() } else { equal.take(limit).collect() };
        self.remove(&keys);
        keys.len()
    }

    /// Returns whether the list exists, which is when Redis counts a change.
    fn trim(&mut self, range: IndexRange) -> bool {
        let (length, kept) = (self.length(), range.within(self.length()));
        let outside = [0..kept.start, kept.end..length].into_iter().flat_map(|it| self.items.at(it));
        self.remove(&outside.map(|(key, _)| *key).collect::<Vec<_>>());
        length > 0
    }

    fn insert(&mut self, key: i64, item: Text) {
        self.text_bytes += item.len();
        self.text_bytes -= self.items.insert(key, item).map_or(0, |old| old.len());
    }

    fn remove(&mut self, keys: &[i64]) {
        for key in keys {
            self.text_bytes -= self.items.remove(key).map_or(0, |old| old.len());
        }
    }
}

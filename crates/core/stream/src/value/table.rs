//! The members of a hash or a set, in the order in which they were added. Redis keeps that order in small ones.
//!
//! Each member has a number, which is replicated and serves as a cursor: it stays the same while the member exists, on every
//! replica and in every shard.

use bytes::Bytes;
use rivermark_commands::value::MemberScan;

use super::member::{Member, Text, text};
use super::scan;
use crate::chunk_map::ChunkMap;

/// No table ever has this many additions. The limit keeps a forged payload from using up the numbers.
const NUMBERS_MAX: u64 = 1 << 62;

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    numbers: ChunkMap<Text, u64>,
    /// The name and the value of each number.
    in_order: ChunkMap<u64, (Text, Text)>,
    pub(super) text_bytes: usize,
}

impl Table {
    /// The names must differ.
    pub(super) fn of_names(names: impl Iterator<Item = Text>) -> Self {
        let mut table = Self::default();
        for (number, name) in (0..).zip(names) {
            table.append(Member { number, name, value: Text::default() });
        }
        table
    }

    pub(super) fn contains(&self, name: &Text) -> bool {
        self.numbers.contains_key(name)
    }

    pub(super) fn nth(&self, position: usize) -> &(Text, Text) {
        &self.in_order.nth(position).expect("the position exists").1
    }

    pub(super) fn length(&self) -> usize {
        self.in_order.len()
    }

    pub(super) fn get(&self, name: &Bytes) -> Option<&Text> {
        self.in_order.get(self.numbers.get(&text(name))?).map(|(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Text, Text)> {
        self.in_order.iter().map(|(_, pair)| pair)
    }

    /// Returns whether the name is new.
    pub(super) fn insert(&mut self, name: &Bytes, value: Text) -> bool {
        let name = text(name);
        let Some(number) = self.numbers.get(&name) else {
            self.append(Member { number: self.next_number(), name, value });
            return true;
        };
        let (_, old) = self.in_order.get_mut(number).expect("every name has a member");
        self.text_bytes = self.text_bytes + value.len() - old.len();
        *old = value;
        false
    }

    /// Returns how many of the names were members.
    pub(super) fn remove_all(&mut self, names: &[Bytes]) -> usize {
        let before = self.length();
        for name in names {
            let Some(number) = self.numbers.remove(&text(name)) else { continue };
            let (name, value) = self.in_order.remove(&number).expect("every name has a member");
            self.text_bytes -= name.len() + value.len();
        }
        before - self.length()
    }

    /// The next cursor, and the matching members of a page.
    pub(super) fn scan(&self, scan: &MemberScan) -> (u64, Vec<&(Text, Text)>) {
        fn numbered((number, pair): &(u64, (Text, Text))) -> (u64, &Text, &(Text, Text)) {
            (*number, &pair.0, pair)
        }
        if scan.cursor / MemberScan::DESCENDING != 1 {
            let (next, page) =
                scan::page(self.in_order.range_from(&scan.cursor).map(numbered), self.length(), scan);
            return (next.unwrap_or(0), page);
        }
        let older = self.in_order.between(0, Some(scan.cursor - MemberScan::DESCENDING + 1));
        let (next, mut page) = scan::page(older.rev().map(numbered), self.length(), scan);
        page.reverse();
        (next.map_or(0, |number| MemberScan::DESCENDING + number), page)
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        let members = self.in_order.at(position..self.length()).cloned();
        members.map(|(number, (name, value))| Member { number, name, value })
    }

    pub(super) fn push(&mut self, member: Member) -> bool {
        let is_next = (self.next_number()..NUMBERS_MAX).contains(&member.number);
        (is_next && !self.numbers.contains_key(&member.name)).then(|| self.append(member)).is_some()
    }

    fn next_number(&self) -> u64 {
        self.in_order.last().map_or(0, |(number, _)| number + 1)
    }

    fn append(&mut self, Member { number, name, value }: Member) {
        self.text_bytes += name.len() + value.len();
        self.numbers.insert(name.clone(), number);
        self.in_order.insert(number, (name, value));
    }
}

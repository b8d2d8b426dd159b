//! The members of a hash or a set, in the order in which they were added. Redis keeps that order in small ones.
//!
//! Each member has a number, which is replicated and serves as a cursor: it stays the same while the member exists, on every
//! replica and in every shard.

use bytes::Bytes;
use rivermark_commands::query::MemberScan;
use rivermark_types::glob::{glob_matches, glob_steps};

use super::member::{Member, Text, text};
use crate::chunk_map::ChunkMap;

/// No table ever has this many additions. The limit keeps a forged payload from using up the numbers.
const NUMBERS_MAX: u64 = 1 << 62;
/// A scan returns a table of this size at once, as in Redis.
const SCANNED_AT_ONCE_MAX: usize = 128;
/// A page ends early once its pattern may have taken this many [steps](glob_steps).
const MATCH_STEPS_MAX: usize = 1 << 26;

#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    numbers: ChunkMap<Text, u64>,
    /// The name and the value of each number.
    in_order: ChunkMap<u64, (Text, Text)>,
    pub(super) text_bytes: usize,
}

impl Table {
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

    pub(super) fn remove(&mut self, name: &Bytes) -> bool {
        let removed = self.numbers.remove(&text(name)).and_then(|number| self.in_order.remove(&number));
        removed.map(|(name, value)| self.text_bytes -= name.len() + value.len()).is_some()
    }

    /// The next cursor, and the matching members of a page.
    pub(super) fn scan(&self, scan: &MemberScan) -> (u64, Vec<&(Text, Text)>) {
        if scan.cursor / MemberScan::DESCENDING != 1 {
            let (next, page) = self.page_of(self.in_order.iter_from(scan.cursor), scan);
            return (next.unwrap_or(0), page);
        }
        let older = self.in_order.between(0, Some(scan.cursor - MemberScan::DESCENDING + 1));
        let (next, mut page) = self.page_of(older.rev(), scan);
        page.reverse();
        (next.map_or(0, |number| MemberScan::DESCENDING + number), page)
    }

    /// Also returns the number of the member after the page.
    fn page_of<'a>(
        &self,
        mut rest: impl Iterator<Item = &'a (u64, (Text, Text))>,
        scan: &MemberScan,
    ) -> (Option<u64>, Vec<&'a (Text, Text)>) {
        let (mut page, mut steps) = (Vec::new(), 0);
        for (_, pair @ (name, _)) in rest.by_ref().take(self.page_size(scan)) {
            page.extend(scan.pattern.as_ref().is_none_or(|it| glob_matches(it, name)).then_some(pair));
            steps += scan.pattern.as_ref().map_or(0, |it| glob_steps(it, name));
            if steps > MATCH_STEPS_MAX {
                break;
            }
        }
        (rest.next().map(|(number, _)| *number), page)
    }

    pub(super) fn page_size(&self, scan: &MemberScan) -> usize {
        let is_small = self.length() <= SCANNED_AT_ONCE_MAX;
        if is_small { self.length() } else { scan.count.clamp(1, self.length() as u64) as usize }
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = Member> {
        let members = self.in_order.iter().skip(position).cloned();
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

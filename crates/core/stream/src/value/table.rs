//! The members of a hash or a set, in the order in which they were added. Redis keeps that order in small ones.
//!
//! Each member has a number, which is replicated and serves as a cursor: it stays the same while the member exists, on every
//! replica and in every shard.

use std::ops::Range;

use bytes::Bytes;
use either::Either;
use rivermark_commands::value::{MemberScan, ValueType};
use rivermark_types::UnixMillis;

use super::deadlines::Deadlines;
use super::member::{Item, Member, MemberRef, NUMBERS_MAX, Text};
use super::packed::{self, Packed};
use super::scan;
use crate::chunk_map::ChunkMap;

#[derive(Clone, Debug)]
pub(crate) enum Table {
    Packed(Packed),
    Tree(Tree),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Tree {
    numbers: ChunkMap<Text, u64>,
    /// The name and the value of each number.
    in_order: ChunkMap<u64, (Text, Text)>,
    text_bytes: usize,
    /// `None` if no field has one. A hash with deadlines is never packed.
    deadlines: Option<Box<Deadlines>>,
}

impl Table {
    /// The names must differ.
    pub(super) fn of_names(names: &[Text]) -> Self {
        let members =
            (0..).zip(names).map(|(number, name)| MemberRef { number, ..MemberRef::of(Item::Shared(name)) });
        if packed::fits(names.len(), names.iter().map(|name| name.len()).sum()) {
            Self::Packed(Packed::of(ValueType::Set, members))
        } else {
            Self::Tree(Tree::of(members))
        }
    }

    pub(super) fn length(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.length(),
            Self::Tree(tree) => tree.in_order.len(),
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        match self {
            Self::Packed(packed) => packed.text_bytes(),
            Self::Tree(tree) => tree.text_bytes,
        }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Item<'_>> {
        match self {
            Self::Packed(packed) => packed.find(name).map(|(_, member)| member.value),
            Self::Tree(tree) => {
                tree.in_order.get(&tree.number_of(name)?).map(|(_, value)| Item::Shared(value))
            }
        }
    }

    /// Like [`Self::get`], with the number and the deadline.
    pub(super) fn member(&self, name: &[u8]) -> Option<MemberRef<'_>> {
        match self {
            Self::Packed(packed) => packed.find(name).map(|(_, member)| member),
            Self::Tree(tree) => {
                let number = tree.number_of(name)?;
                Some(tree.view(number, tree.in_order.get(&number)?))
            }
        }
    }

    pub(super) fn deadlines(&self) -> Option<&Deadlines> {
        if let Self::Tree(tree) = self { tree.deadlines.as_deref() } else { None }
    }

    pub(super) fn deadlines_mut(&mut self) -> Option<&mut Deadlines> {
        if let Self::Tree(tree) = self { tree.deadlines.as_deref_mut() } else { None }
    }

    /// Returns false if there is no member with this number.
    pub(super) fn set_deadline(&mut self, number: u64, deadline: Option<UnixMillis>) -> bool {
        let tree = self.unpacked();
        let exists = tree.in_order.contains_key(&number);
        if exists {
            tree.set_deadline(number, deadline);
        }
        exists
    }

    /// Removes up to so many fields that have expired, the earliest first. Returns how many.
    pub(super) fn remove_expired(&mut self, now: UnixMillis, count: usize) -> usize {
        let mut removed = 0;
        while removed < count
            && let Some((_, number)) = self.deadlines().and_then(Deadlines::next).filter(|(at, _)| *at <= now)
        {
            self.set_numbered(number, None);
            removed += 1;
        }
        removed
    }

    pub(super) fn nth(&self, position: usize) -> MemberRef<'_> {
        self.members_from(position).next().expect("the position exists")
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = MemberRef<'_>> {
        self.members_from(0)
    }

    pub(super) fn members_from(&self, position: usize) -> impl Iterator<Item = MemberRef<'_>> {
        match self {
            Self::Packed(packed) => Either::Left(packed.iter().skip(position)),
            Self::Tree(tree) => Either::Right(tree.at(position..self.length())),
        }
    }

    /// Returns whether the name is new. A member that exists keeps its deadline.
    pub(super) fn insert(&mut self, name: &[u8], value: &[u8]) -> bool {
        if self.replace(name, value) {
            return false;
        }
        let number = self.next_number();
        self.append(MemberRef::new(number, Item::Borrowed(name), Item::Borrowed(value)));
        true
    }

    /// Returns how many of the names were members.
    pub(super) fn remove_all(&mut self, names: &[Bytes]) -> usize {
        let before = self.length();
        for name in names {
            match self {
                Self::Packed(packed) => {
                    if let Some((position, _)) = packed.find(name) {
                        packed.splice(position..position + 1, None);
                    }
                }
                Self::Tree(tree) => tree.remove(name),
            }
        }
        before - self.length()
    }

    /// The next cursor, and the matching members of a page.
    pub(super) fn scan(&self, scan: &MemberScan) -> (u64, Vec<MemberRef<'_>>) {
        fn numbered(member: MemberRef<'_>) -> (u64, Item<'_>, MemberRef<'_>) {
            (member.number, member.name, member)
        }
        if scan.cursor / MemberScan::DESCENDING != 1 {
            let rest = self.members_from(self.count_below(scan.cursor));
            let (next, page) = scan::page(rest.map(numbered), self.length(), scan);
            return (next.unwrap_or(0), page);
        }
        let older = 0..self.count_below(scan.cursor - MemberScan::DESCENDING + 1);
        let older = match self {
            Self::Packed(packed) => Either::Left(packed.at(older)),
            Self::Tree(tree) => Either::Right(tree.at(older)),
        };
        let (next, mut page) = scan::page(older.rev().map(numbered), self.length(), scan);
        page.reverse();
        (next.map_or(0, |number| MemberScan::DESCENDING + number), page)
    }

    pub(super) fn push(&mut self, member: &Member) -> bool {
        let is_next = (self.next_number()..NUMBERS_MAX).contains(&member.number);
        let is_valid = is_next && self.get(&member.name).is_none();
        if is_valid {
            self.append(member.view());
        }
        is_valid
    }

    /// `None` while the table is packed.
    pub(super) fn by_number(&self) -> Option<&ChunkMap<u64, (Text, Text)>> {
        if let Self::Tree(tree) = self { Some(&tree.in_order) } else { None }
    }

    /// Sets or removes the member with a number. A member of the same name is replaced too.
    pub(super) fn set_numbered(&mut self, number: u64, member: Option<MemberRef<'_>>) {
        let tree = self.unpacked();
        if let Some((name, _)) = tree.in_order.get(&number).cloned() {
            tree.remove(&name);
        }
        if let Some(member) = member {
            tree.remove(&member.name);
            tree.append(member);
        }
    }

    fn unpacked(&mut self) -> &mut Tree {
        if let Self::Packed(packed) = self {
            *self = Self::Tree(Tree::of(packed.iter()));
        }
        let Self::Tree(tree) = self else { unreachable!("it was just unpacked") };
        tree
    }

    /// Returns false if there is no such member.
    fn replace(&mut self, name: &[u8], value: &[u8]) -> bool {
        match self {
            Self::Packed(packed) => {
                let Some((position, old)) = packed.find(name) else { return false };
                if *old.value == *value {
                    return true;
                }
                if !packed::fits(packed.length(), packed.text_bytes() - old.value.len() + value.len()) {
                    *self = Self::Tree(Tree::of(packed.iter()));
                    return self.replace(name, value);
                }
                let new = MemberRef::new(old.number, Item::Borrowed(name), Item::Borrowed(value));
                packed.splice(position..position + 1, Some(new));
            }
            Self::Tree(tree) => {
                let Some(number) = tree.number_of(name) else { return false };
                let (_, old) = tree.in_order.get_mut(&number).expect("every name has a member");
                tree.text_bytes = tree.text_bytes + value.len() - old.len();
                *old = value.into();
            }
        }
        true
    }

    fn append(&mut self, member: MemberRef<'_>) {
        match self {
            Self::Packed(packed)
                if packed.has_room_for(member.text_bytes()) && member.deadline.get().is_none() =>
            {
                packed.splice(packed.length()..packed.length(), Some(member));
            }
            Self::Packed(packed) => {
                let mut tree = Tree::of(packed.iter());
                tree.append(member);
                *self = Self::Tree(tree);
            }
            Self::Tree(tree) => tree.append(member),
        }
    }

    /// How many members have a lower number.
    fn count_below(&self, number: u64) -> usize {
        match self {
            Self::Packed(packed) => packed.iter().take_while(|member| member.number < number).count(),
            Self::Tree(tree) => tree.in_order.rank(&number),
        }
    }

    fn next_number(&self) -> u64 {
        self.length().checked_sub(1).map_or(0, |last| self.nth(last).number + 1)
    }
}

impl Tree {
    pub(super) fn of<'a>(members: impl Iterator<Item = MemberRef<'a>>) -> Self {
        let mut tree = Self::default();
        for member in members {
            tree.append(member);
        }
        tree
    }

    fn number_of(&self, name: &[u8]) -> Option<u64> {
        self.numbers.get_by(|own| own[..].cmp(name)).copied()
    }

    fn at(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = MemberRef<'_>> {
        self.in_order.at(positions).map(|(number, pair)| self.view(*number, pair))
    }

    #[inline]
    fn view<'a>(&self, number: u64, (name, value): &'a (Text, Text)) -> MemberRef<'a> {
        let deadline = self.deadlines.as_ref().and_then(|all| all.by_number().get(&number).copied());
        MemberRef { number, name: Item::Shared(name), value: Item::Shared(value), deadline: deadline.into() }
    }

    fn set_deadline(&mut self, number: u64, deadline: Option<UnixMillis>) {
        if deadline.is_some() || self.deadlines.is_some() {
            self.deadlines.get_or_insert_default().set(number, deadline);
            self.deadlines.take_if(|all| all.count() == 0);
        }
    }

    fn append(&mut self, member: MemberRef<'_>) {
        self.text_bytes += member.text_bytes();
        let name = member.name.to_text();
        self.numbers.insert(name.clone(), member.number);
        self.in_order.insert(member.number, (name, member.value.to_text()));
        self.set_deadline(member.number, member.deadline.get());
    }

    fn remove(&mut self, name: &[u8]) {
        let Ok(position) = self.numbers.search_by(|own| own[..].cmp(name)) else { return };
        let (_, number) = self.numbers.remove_at(position);
        let (name, value) = self.in_order.remove(&number).expect("every name has a member");
        self.text_bytes -= name.len() + value.len();
        self.set_deadline(number, None);
    }
}

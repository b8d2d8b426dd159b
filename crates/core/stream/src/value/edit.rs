//! The edits that turn one value into another. They do not depend on the form in which either is stored.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::codec::wire_enum;
use rivermark_commands::value::ValueType;
use rivermark_types::limits::STRING_BYTES_MAX;
use rivermark_types::{Score, UnixMillis};

use super::collection::Collection;
use super::deadlines::Deadlines;
use super::list::List;
use super::member::{FieldDeadline, Item, Member, MemberRef, NUMBERS_MAX, Text, text};
use super::sorted_set::SortedSet;
use super::table::Table;
use super::{Contents, Value};
use crate::chunk_map::ChunkMap;

/// Long strings are compared in pieces of this size.
const STRING_PIECE_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueEdit {
    /// Adds a member behind all others, as in a snapshot.
    Append {
        number: u64,
        name: Bytes,
        value: Bytes,
    },
    /// Sets a member of a hash, a set or a sorted set. The number is that of [`Member`].
    Set {
        number: u64,
        name: Bytes,
        value: Bytes,
    },
    /// Removes such a member, unless it has another number by now.
    Remove {
        number: u64,
        name: Bytes,
    },
    InsertItem {
        position: u64,
        item: Bytes,
    },
    /// For a collection other than a list, it needs `versions::MEMBER_SPANS`.
    RemoveItems {
        position: u64,
        count: u64,
    },
    Overwrite {
        offset: u64,
        bytes: Bytes,
    },
    ClearDeadLetters,
    AddDeadLetter(Fields),
    /// For the field of a hash with this number. It needs `versions::FIELD_DEADLINES`. Setting a field clears its deadline.
    FieldDeadline {
        number: u64,
        deadline: Option<UnixMillis>,
    },
}

wire_enum! {
    ValueEdit {
        0 => Append { number, name, value },
        1 => Set { number, name, value },
        2 => Remove { number, name },
        3 => InsertItem { position, item },
        4 => RemoveItems { position, count },
        5 => Overwrite { offset, bytes },
        6 => ClearDeadLetters,
        7 => AddDeadLetter(letter),
        8 => FieldDeadline { number, deadline },
    }
}

type Emit<'a> = &'a mut dyn FnMut(ValueEdit);

impl ValueEdit {
    pub fn append(member: MemberRef<'_>) -> Self {
        Self::Append { number: member.number, name: member.name.to_bytes(), value: member.value.to_bytes() }
    }

    /// What must follow the edit that adds a member.
    pub fn deadline_of(member: MemberRef<'_>) -> Option<Self> {
        member
            .deadline
            .get()
            .map(|deadline| Self::FieldDeadline { number: member.number, deadline: Some(deadline) })
    }

    /// Adds a member that the collection lacks.
    pub fn insert(kind: ValueType, position: usize, member: MemberRef<'_>) -> Self {
        if kind == ValueType::List {
            Self::InsertItem { position: position as u64, item: member.name.to_bytes() }
        } else {
            Self::Set { number: member.number, name: member.name.to_bytes(), value: member.value.to_bytes() }
        }
    }
}

impl Value {
    /// A quick test. If it fails, the values may still be equal.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        let Self { version, deadline, contents, letters } = self;
        let has_same_contents = match (contents, &other.contents) {
            (Contents::Unpacked(own), Contents::Unpacked(other)) => Arc::ptr_eq(own, other),
            (Contents::Packed(own), Contents::Packed(other)) => own.is_clone_of(other),
            _ => self
                .as_string()
                .zip(other.as_string())
                .is_some_and(|(own, other)| std::ptr::eq(own, other) || own == other),
        };
        (*version, *deadline) == (other.version, other.deadline)
            && letters.as_ref().map(Arc::as_ptr) == other.letters.as_ref().map(Arc::as_ptr)
            && has_same_contents
    }

    /// Emits the edits that give `old` the members of this value. Returns false, and emits nothing, if it must be replaced instead.
    pub fn member_edits_since(&self, old: &Self, emit: Emit<'_>) -> bool {
        if self.value_type() != old.value_type() {
            return false;
        }
        if let Some((new, old)) = self.as_string().zip(old.as_string()) {
            return string_edits(old, new, emit);
        }
        match (&old.contents, &self.contents) {
            (Contents::Unpacked(old), Contents::Unpacked(new)) => collection_edits(old, new, emit),
            _ => self.length() == old.length() && self.members_from(0).eq(old.members_from(0)),
        }
    }

    pub fn dead_letter_edits_since(&self, old: Option<&Self>, emit: Emit<'_>) {
        let old_letters = old.and_then(|old| old.letters.as_ref());
        if old_letters.map(Arc::as_ptr) == self.letters.as_ref().map(Arc::as_ptr) {
            return;
        }
        let mut kept = old.map_or(0, Self::dead_letter_count);
        if !old.into_iter().flat_map(Self::letters).eq(self.letters().take(kept)) {
            emit(ValueEdit::ClearDeadLetters);
            kept = 0;
        }
        for letter in self.letters().skip(kept) {
            emit(ValueEdit::AddDeadLetter(letter.clone()));
        }
    }

    /// Returns false if the edit does not fit the value.
    pub fn edit(&mut self, edit: &ValueEdit) -> bool {
        match edit {
            ValueEdit::Append { number, name, value } => {
                self.extend(vec![Member::new(*number, text(name), text(value))])
            }
            ValueEdit::Overwrite { offset, bytes } => {
                let end = (*offset as usize).saturating_add(bytes.len());
                let fits = self.as_string().is_some() && end <= STRING_BYTES_MAX;
                if fits {
                    self.edit_string(end, |string| string[*offset as usize..end].copy_from_slice(bytes));
                }
                fits
            }
            ValueEdit::ClearDeadLetters => {
                self.letters = None;
                true
            }
            ValueEdit::AddDeadLetter(letter) => {
                self.keep_dead_letter(letter);
                true
            }
            of_members => {
                self.change_collection(|collection| edit_collection(collection, of_members)) == Some(true)
            }
        }
    }
}

fn edit_collection(collection: &mut Collection, edit: &ValueEdit) -> bool {
    let is_hash = matches!(collection, Collection::Hash(_));
    match (collection, edit) {
        (Collection::Hash(table) | Collection::Set(table), ValueEdit::Set { number, name, value })
            if *number < NUMBERS_MAX && (is_hash || value.is_empty()) =>
        {
            let member = MemberRef::new(*number, Item::Borrowed(name), Item::Borrowed(value));
            table.set_numbered(*number, Some(member));
        }
        (Collection::Hash(table) | Collection::Set(table), ValueEdit::Remove { number, .. }) => {
            table.set_numbered(*number, None);
        }
        (Collection::Hash(table), ValueEdit::FieldDeadline { number, deadline }) => {
            return table.set_deadline(*number, FieldDeadline::from(*deadline).get());
        }
        (Collection::SortedSet(set), ValueEdit::Set { number, name, .. }) => {
            set.remove(name);
            return set.push(&Member::new(*number, text(name), Text::default()));
        }
        (Collection::SortedSet(set), ValueEdit::Remove { number, name }) => {
            if set.score(name).map(bits_of) == Some(*number) {
                set.remove(name);
            }
        }
        (Collection::List(list), ValueEdit::InsertItem { position, item })
            if *position <= list.length() as u64 =>
        {
            list.insert(*position as usize, Item::Borrowed(item));
        }
        (collection, ValueEdit::RemoveItems { position, count })
            if position.saturating_add(*count) <= collection.length() as u64 =>
        {
            remove_members(collection, *position as usize..(position + count) as usize);
        }
        _ => return false,
    }
    true
}

fn remove_members(collection: &mut Collection, positions: Range<usize>) {
    if let Collection::List(list) = collection {
        list.remove(positions);
        return;
    }
    let members = collection.members_from(positions.start).take(positions.len());
    let names: Vec<Bytes> = members.map(|member| member.name.to_bytes()).collect();
    match collection {
        Collection::Hash(table) | Collection::Set(table) => _ = table.remove_all(&names),
        // Removing a range would leave names to be swept, and a standby runs no timers.
        Collection::SortedSet(set) => names.iter().for_each(|name| _ = set.remove(name)),
        Collection::List(_) => {}
    }
}

fn string_edits(old: &[u8], new: &[u8], emit: Emit<'_>) -> bool {
    if std::ptr::eq(old, new) {
        return true;
    }
    if new.len() < old.len() {
        return false;
    }
    let mut old_pieces = old.chunks(STRING_PIECE_BYTES);
    for (offset, piece) in (0..).step_by(STRING_PIECE_BYTES).zip(new.chunks(STRING_PIECE_BYTES)) {
        if old_pieces.next() != Some(piece) {
            emit(ValueEdit::Overwrite { offset, bytes: Bytes::copy_from_slice(piece) });
        }
    }
    true
}

fn collection_edits(old: &Collection, new: &Collection, emit: Emit<'_>) -> bool {
    let bytes = |text: &Text| Item::Shared(text).to_bytes();
    match (old, new) {
        (Collection::Hash(old), Collection::Hash(new)) | (Collection::Set(old), Collection::Set(new)) => {
            return table_edits(old, new, emit);
        }
        (Collection::SortedSet(SortedSet::Tree(old)), Collection::SortedSet(SortedSet::Tree(new))) => {
            for ((score, name), _, new) in
                new.ranked().changes_since(old.ranked()).filter(|(_, old, new)| old != new)
            {
                let (number, name) = (bits_of(*score), bytes(name));
                emit(match new {
                    Some(()) => ValueEdit::Set { number, name, value: Bytes::new() },
                    None => ValueEdit::Remove { number, name },
                });
            }
        }
        (
            Collection::List(List::Tree { items: old, .. }),
            Collection::List(List::Tree { items: new, .. }),
        ) => {
            for (of_old, of_new) in new.unshared(old) {
                splice(&items(old, of_old), &items(new, of_new.clone()), of_new.start, emit);
            }
        }
        _ => return false,
    }
    true
}

fn table_edits(old: &Table, new: &Table, emit: Emit<'_>) -> bool {
    let Some((old_members, members)) = old.by_number().zip(new.by_number()) else { return false };
    let none = ChunkMap::default();
    let [old_deadlines, deadlines] =
        [old, new].map(|table| table.deadlines().map_or(&none, Deadlines::by_number));
    for (&number, _, new) in members.changes_since(old_members).filter(|(_, old, new)| old != new) {
        let Some((name, value)) = new else {
            emit(ValueEdit::Remove { number, name: Bytes::new() });
            continue;
        };
        emit(ValueEdit::Set {
            number,
            name: Item::Shared(name).to_bytes(),
            value: Item::Shared(value).to_bytes(),
        });
        if let Some(&deadline) = deadlines.get(&number) {
            emit(ValueEdit::FieldDeadline { number, deadline: Some(deadline) });
        }
    }
    for (&number, _, new) in deadlines.changes_since(old_deadlines).filter(|(_, old, new)| old != new) {
        if members.get(&number).is_some_and(|member| old_members.get(&number) == Some(member)) {
            emit(ValueEdit::FieldDeadline { number, deadline: new.copied() });
        }
    }
    true
}

fn bits_of(score: Score) -> u64 {
    score.get().to_bits()
}

fn items(list: &ChunkMap<(), Text>, positions: Range<usize>) -> Vec<&Text> {
    list.at(positions).map(|((), item)| item).collect()
}

/// Emits the edits that replace some items of a list, which begin at `start`.
fn splice(old: &[&Text], new: &[&Text], start: usize, emit: Emit<'_>) {
    let front = common_prefix(old, new);
    let (old, new) = (&old[front..], &new[front..]);
    let back = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[..old.len() - back], &new[..new.len() - back]);
    let start = start + front;
    // A queue loses items at one end and gains them at the other, so those in between have only moved.
    let moved_forward =
        new.first().and_then(|first| old.iter().position(|item| item == first)).map(|at| (at, 0));
    let moved_back =
        old.first().and_then(|first| new.iter().position(|item| item == first)).map(|at| (0, at));
    let kept = moved_forward.into_iter().chain(moved_back);
    let kept =
        kept.map(|(in_old, in_new)| (common_prefix(&old[in_old..], &new[in_new..]), in_old, in_new)).max();
    let (count, in_old, in_new) = kept.unwrap_or_default();
    replace(in_old, &new[..in_new], start, emit);
    replace(old.len() - in_old - count, &new[in_new + count..], start + in_new + count, emit);
}

fn common_prefix(old: &[&Text], new: &[&Text]) -> usize {
    old.iter().zip(new).take_while(|(old, new)| old == new).count()
}

fn replace(removed: usize, added: &[&Text], start: usize, emit: Emit<'_>) {
    if removed > 0 {
        emit(ValueEdit::RemoveItems { position: start as u64, count: removed as u64 });
    }
    for (position, item) in (start as u64..).zip(added) {
        emit(ValueEdit::InsertItem { position, item: Item::Shared(item).to_bytes() });
    }
}

//! One value: a string, or a collection, which is a hash, a set, a sorted set or a list.
//!
//! Invariants: a collection in the keyspace is not empty, and is packed if it has no deadlines and at most half of what that form
//! holds. Above that, its form may differ between replicas. So no reply and no accounted size depends on the form.

pub(crate) mod collection;
pub(crate) mod combination;
mod deadlines;
pub(crate) mod edit;
mod expiry;
pub(crate) mod float;
mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod join;
mod list;
pub(crate) mod member;
mod packed;
pub(crate) mod reply;
mod sample;
mod scan;
mod set;
mod size;
mod sorted_set;
mod sorted_tree;
pub(crate) mod substring;
mod table;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::query::Direction;
use rivermark_commands::value::{Extent, ValueType};
use rivermark_types::UnixMillis;
use rivermark_types::limits::STRING_BYTES_MAX;

use self::collection::Collection;
use self::member::{Item, Member, MemberRef, Text, shared};
use self::packed::Packed;
use self::sorted_set::SortedSet;
use crate::chunk_map::ChunkMap;
use crate::sizes;

/// A string up to this size is copied for each edit.
const COPIED_BYTES_MAX: usize = 2048;

/// Clones share their contents until either side changes them.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    /// Changes with everything that WATCH notices; never 0.
    pub version: u64,
    /// Zero if there is none, which takes half the space of an option.
    deadline: UnixMillis,
    contents: Contents,
    /// Dead letters that were sent to this key. They become a stream once the value is gone.
    letters: Option<Arc<Letters>>,
}

#[derive(Clone, Debug)]
enum Contents {
    String(Text),
    /// A long string that was edited, so that the next edit need not copy it. No reply or record shows the difference.
    Buffer(Buffer),
    /// The maps of a small collection would take several times its size.
    Packed(Packed),
    Unpacked(Arc<Collection>),
}

#[derive(Clone, Debug)]
struct Buffer(Arc<Vec<u8>>);

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Letters {
    /// Numbered from 0.
    in_order: ChunkMap<usize, Fields>,
    bytes: usize,
}

impl Letters {
    pub fn iter(&self) -> impl Iterator<Item = &Fields> {
        self.in_order.iter().map(|(_, letter)| letter)
    }
}

impl Value {
    /// A value without members. It must get one before it enters the keyspace.
    pub fn empty(kind: ValueType) -> Self {
        let contents = Contents::Packed(Packed::new(kind));
        Self { version: 1, deadline: UnixMillis::default(), contents, letters: None }
    }

    pub fn string(text: &[u8]) -> Self {
        Self { contents: Contents::String(text.into()), ..Self::empty(ValueType::String) }
    }

    pub fn of(collection: Collection) -> Self {
        Self { contents: Contents::of(collection), ..Self::empty(ValueType::String) }
    }

    pub fn value_type(&self) -> ValueType {
        match &self.contents {
            Contents::String(_) | Contents::Buffer(_) => ValueType::String,
            Contents::Packed(packed) => packed.value_type(),
            Contents::Unpacked(collection) => collection.value_type(),
        }
    }

    pub fn deadline(&self) -> Option<UnixMillis> {
        Some(self.deadline).filter(|deadline| deadline.get() != 0)
    }

    pub fn set_deadline(&mut self, deadline: Option<UnixMillis>) {
        self.deadline = deadline.map_or_else(UnixMillis::default, |at| at.max(UnixMillis::new(1)));
    }

    /// The number of members. A string is one.
    pub fn length(&self) -> usize {
        match &self.contents {
            Contents::String(_) | Contents::Buffer(_) => 1,
            Contents::Packed(packed) => packed.length(),
            Contents::Unpacked(collection) => collection.length(),
        }
    }

    /// How many members of a collection, or bytes of a string, an operation visits. For a read, all replicas must get the same
    /// number, because it counts towards the limit on what a transaction returns.
    pub fn visited(&self, extent: Extent<'_>) -> usize {
        let length = self.as_string().map_or(self.length(), <[u8]>::len);
        let is_searched = matches!(extent, Extent::Scored(_) | Extent::Selected(_)) && !self.is_tiny();
        let searched = if is_searched { self.collection() } else { None };
        match (extent, searched.as_deref()) {
            (Extent::Named(count), _) => count,
            (Extent::UpTo(count), _) => length.min(count as usize),
            (Extent::Within(range), _) => range.within(length).len(),
            (Extent::Outside(range), _) => length - range.within(length).len(),
            (Extent::Page(page), _) => scan::page_size(length, page),
            (Extent::Scored(range), Some(Collection::SortedSet(set))) => set.ranks_by_score(range).len(),
            (Extent::Selected(selection), Some(Collection::SortedSet(set))) => {
                set.select(selection, Direction::Forward).len()
            }
            (Extent::All | Extent::Scored(_) | Extent::Selected(_), _) => length,
            (Extent::Edited(padded), _) => {
                let in_place = if matches!(self.contents, Contents::Buffer(_)) { length } else { 0 };
                (padded as usize).min(STRING_BYTES_MAX).max(length) - in_place
            }
        }
    }

    pub fn as_string(&self) -> Option<&[u8]> {
        match &self.contents {
            Contents::String(text) => Some(text),
            Contents::Buffer(buffer) => Some(buffer.as_ref()),
            Contents::Packed(..) | Contents::Unpacked(_) => None,
        }
    }

    /// The string for a reply, which shares its memory.
    pub fn shared_string(&self) -> Option<Bytes> {
        match &self.contents {
            Contents::String(text) => Some(shared(text)),
            Contents::Buffer(buffer) => Some(Bytes::from_owner(buffer.clone())),
            Contents::Packed(..) | Contents::Unpacked(_) => None,
        }
    }

    /// Lets `edit` change the bytes of a string, after padding them with zeros to at least this length.
    pub fn edit_string<T>(&mut self, length: usize, edit: impl FnOnce(&mut [u8]) -> T) -> T {
        if let Contents::String(text) = &self.contents {
            // `Text::make_mut` fails to copy a shared text, so it would also change the copies of the key and of the machine.
            self.contents = Contents::Buffer(Buffer(Arc::new(text.to_vec())));
        }
        let Contents::Buffer(Buffer(shared)) = &mut self.contents else {
            unreachable!("the caller has checked the type")
        };
        let bytes = Arc::make_mut(shared);
        if length > bytes.capacity() {
            // `maxmemory` does not count spare capacity, so there is little of it.
            bytes.reserve_exact(length + length / 8 - bytes.len());
        }
        bytes.resize(length.max(bytes.len()), 0);
        let result = edit(bytes);
        if bytes.len() <= COPIED_BYTES_MAX {
            self.contents = Contents::String(bytes[..].into());
        }
        result
    }

    /// `None` for a string.
    pub fn collection(&self) -> Option<Cow<'_, Collection>> {
        match &self.contents {
            Contents::String(_) | Contents::Buffer(_) => None,
            Contents::Packed(packed) => Some(Cow::Owned(packed.clone().into())),
            Contents::Unpacked(collection) => Some(Cow::Borrowed(collection)),
        }
    }

    /// `None` for a string.
    pub fn change_collection<T>(&mut self, change: impl FnOnce(&mut Collection) -> T) -> Option<T> {
        match &mut self.contents {
            Contents::String(_) | Contents::Buffer(_) => None,
            Contents::Packed(packed) => {
                let empty = Packed::new(packed.value_type());
                let mut collection = std::mem::replace(packed, empty).into();
                let result = change(&mut collection);
                self.contents = Contents::of(collection);
                Some(result)
            }
            Contents::Unpacked(shared) => {
                let collection = Arc::make_mut(shared);
                let result = change(collection);
                if let Some(packed) = pack_if_small(collection) {
                    self.contents = Contents::Packed(packed);
                }
                Some(result)
            }
        }
    }

    /// See [`sorted_tree`].
    pub fn has_stale_names(&self) -> bool {
        let Contents::Unpacked(collection) = &self.contents else { return false };
        matches!(&**collection, Collection::SortedSet(SortedSet::Tree(tree)) if tree.has_stale_names())
    }

    pub fn sweep_stale_names(&mut self, count: usize) {
        if let Contents::Unpacked(shared) = &mut self.contents
            && let Collection::SortedSet(SortedSet::Tree(tree)) = Arc::make_mut(shared)
        {
            tree.sweep(count);
        }
    }

    /// The members from a position on, in the order in which [`Self::extend`] takes them.
    pub fn members_from(&self, position: usize) -> Box<dyn Iterator<Item = MemberRef<'_>> + Send + '_> {
        match &self.contents {
            Contents::String(text) => {
                Box::new(std::iter::once(MemberRef::of(Item::Shared(text))).skip(position))
            }
            Contents::Buffer(buffer) => {
                Box::new(std::iter::once(MemberRef::of(Item::Borrowed(buffer.as_ref()))).skip(position))
            }
            Contents::Packed(packed) => Box::new(packed.iter().skip(position)),
            Contents::Unpacked(collection) => collection.members_from(position),
        }
    }

    /// Adds the members of records. Returns false if one of them cannot follow those before it.
    pub fn extend(&mut self, mut members: Vec<Member>) -> bool {
        if members.is_empty() {
            return true;
        }
        if self.value_type() != ValueType::Hash
            && members.iter().any(|member| member.deadline.get().is_some())
        {
            return false;
        }
        if self.value_type() != ValueType::String {
            if self.length() == 0
                && let Some(packed) = Packed::of_records(self.value_type(), &members)
            {
                self.contents = Contents::Packed(packed);
                return true;
            }
            let push_all = |it: &mut Collection| members.iter().all(|member| it.push(member));
            return self.change_collection(push_all) == Some(true);
        }
        let is_only = self.length() + members.len() == 1;
        self.contents = Contents::String(members.swap_remove(0).name);
        is_only
    }

    pub fn letters(&self) -> impl Iterator<Item = &Fields> {
        self.letters.iter().flat_map(|letters| letters.iter())
    }

    pub fn dead_letter_count(&self) -> usize {
        self.letters.as_ref().map_or(0, |letters| letters.in_order.len())
    }

    pub fn keep_dead_letter(&mut self, letter: &Fields) {
        let letters = Arc::make_mut(self.letters.get_or_insert_default());
        letters.bytes += sizes::DELAYED + letter.packed().len();
        letters.in_order.insert(letters.in_order.len(), letter.detached());
    }

    pub fn take_dead_letters(&mut self) -> Option<Arc<Letters>> {
        self.letters.take()
    }

    /// Takes over the dead letters of the value that it replaces, unless it has some of its own.
    pub fn inherit_dead_letters(&mut self, replaced: &mut Self) {
        if self.letters.is_none() {
            self.letters = replaced.letters.take();
        }
    }

    /// Dead letters belong to the key, so no copy has them.
    pub fn without_dead_letters(&self) -> Self {
        Self { letters: None, ..self.clone() }
    }

    /// Whether the invariants hold; for [`crate::invariants`].
    pub fn is_valid(&self) -> bool {
        let mut rebuilt = Self { letters: self.letters.clone(), ..Self::empty(self.value_type()) };
        self.length() > 0
            && rebuilt.extend(self.members_from(0).map(MemberRef::to_member).collect())
            && (rebuilt.length(), rebuilt.memory_bytes()) == (self.length(), self.memory_bytes())
    }
}

impl Contents {
    fn of(collection: Collection) -> Self {
        match collection.into_packed() {
            Ok(packed) => Self::Packed(packed),
            Err(tree) => pack_if_small(&tree).map_or_else(|| Self::Unpacked(Arc::new(tree)), Self::Packed),
        }
    }
}

/// Only at half of the limits, so that a collection near them does not change its form with each command.
fn pack_if_small(tree: &Collection) -> Option<Packed> {
    (packed::fits(2 * tree.length(), 2 * tree.text_bytes()) && tree.field_deadlines().is_none())
        .then(|| Packed::of(tree.value_type(), tree.members_from(0)))
}

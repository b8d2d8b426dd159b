//! One value: a string, or a collection, which is a hash, a set, a sorted set or a list.
//!
//! Invariants: a collection in the keyspace is not empty; it is packed exactly if it is small. So its form and its accounted
//! size follow from its members, however a replica came by them.

pub(crate) mod collection;
pub(crate) mod combination;
pub(crate) mod float;
mod hash;
mod list;
pub(crate) mod member;
pub(crate) mod reply;
mod sample;
mod scan;
mod set;
mod sorted_set;
pub(crate) mod substring;
mod table;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::Fields;
use rivermark_commands::query::Direction;
use rivermark_commands::value::{Extent, ValueType};
use rivermark_commands::varint::{put_varint, take_varint};
use rivermark_types::UnixMillis;
use rivermark_types::limits::STRING_BYTES_MAX;

use self::collection::Collection;
use self::member::{Member, Text, shared};
use crate::chunk_map::ChunkMap;
use crate::sizes;

/// Every command on a packed collection unpacks it, which these limits keep to a few microseconds.
const PACKED_MEMBERS_MAX: usize = 32;
const PACKED_BYTES_MAX: usize = 2048;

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
    /// With the number of members. The maps of a collection would take several times their size.
    Packed(ValueType, u8, Text),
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
        let contents = Contents::Packed(kind, 0, Text::default());
        Self { version: 1, deadline: UnixMillis::default(), contents, letters: None }
    }

    pub fn string(text: &[u8]) -> Self {
        Self { contents: Contents::String(text.into()), ..Self::empty(ValueType::String) }
    }

    pub fn of(collection: Collection) -> Self {
        let contents =
            if is_small(&collection) { pack(&collection) } else { Contents::Unpacked(Arc::new(collection)) };
        Self { contents, ..Self::empty(ValueType::String) }
    }

    pub fn value_type(&self) -> ValueType {
        match &self.contents {
            Contents::String(_) | Contents::Buffer(_) => ValueType::String,
            Contents::Packed(kind, ..) => *kind,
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
            Contents::Packed(_, length, _) => usize::from(*length),
            Contents::Unpacked(collection) => collection.length(),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let contents = match &self.contents {
            Contents::String(text) | Contents::Packed(_, _, text) => text.len(),
            Contents::Buffer(buffer) => buffer.as_ref().len(),
            Contents::Unpacked(it) => sizes::COLLECTION + it.length() * sizes::MEMBER + it.text_bytes(),
        };
        sizes::VALUE + contents + self.letters.as_ref().map_or(0, |letters| letters.bytes)
    }

    /// How many members of a collection, or bytes of a string, an operation visits. For a read, all replicas must get the same
    /// number, because it counts towards the limit on what a transaction returns.
    pub fn visited(&self, extent: Extent<'_>) -> usize {
        let length = self.as_string().map_or(self.length(), <[u8]>::len);
        match (extent, self.as_large()) {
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
        if bytes.len() <= PACKED_BYTES_MAX {
            self.contents = Contents::String(bytes[..].into());
        }
        result
    }

    /// The collection, unless it is small enough to be packed.
    pub fn as_large(&self) -> Option<&Collection> {
        if let Contents::Unpacked(collection) = &self.contents { Some(collection) } else { None }
    }

    /// `None` for a string.
    pub fn collection(&self) -> Option<Cow<'_, Collection>> {
        if let Some(large) = self.as_large() {
            return Some(Cow::Borrowed(large));
        }
        let mut collection = Collection::new(self.value_type())?;
        for member in self.members_from(0) {
            collection.push(member);
        }
        Some(Cow::Owned(collection))
    }

    /// `None` for a string.
    pub fn change_collection<T>(&mut self, change: impl FnOnce(&mut Collection) -> T) -> Option<T> {
        if self.as_large().is_none() {
            self.contents = Contents::Unpacked(Arc::new(self.collection()?.into_owned()));
        }
        let Contents::Unpacked(shared) = &mut self.contents else { unreachable!("it was just unpacked") };
        let collection = Arc::make_mut(shared);
        let result = change(collection);
        if is_small(collection) {
            self.contents = pack(collection);
        }
        Some(result)
    }

    /// See [`sorted_set`].
    pub fn has_stale_names(&self) -> bool {
        matches!(self.as_large(), Some(Collection::SortedSet(set)) if set.has_stale_names())
    }

    pub fn sweep_stale_names(&mut self, count: usize) {
        if let Contents::Unpacked(shared) = &mut self.contents
            && let Collection::SortedSet(set) = Arc::make_mut(shared)
        {
            set.sweep(count);
        }
    }

    /// The members from a position on, in the order in which [`Self::extend`] takes them.
    pub fn members_from(&self, position: usize) -> Box<dyn Iterator<Item = Member> + Send + '_> {
        match &self.contents {
            Contents::String(text) => Box::new(std::iter::once(Member::of(text)).skip(position)),
            Contents::Buffer(buffer) => {
                Box::new(std::iter::once(buffer).skip(position).map(|it| Member::of(&it.as_ref().into())))
            }
            Contents::Packed(_, _, packed) => Box::new(unpack(packed).skip(position)),
            Contents::Unpacked(collection) => collection.members_from(position),
        }
    }

    /// Adds the members of records. Returns false if one of them cannot follow those before it.
    pub fn extend(&mut self, mut members: Vec<Member>) -> bool {
        if members.is_empty() {
            return true;
        }
        if self.value_type() != ValueType::String {
            let push_all = |it: &mut Collection| {
                for member in members {
                    if !it.push(member) {
                        return false;
                    }
                }
                true
            };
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
            && rebuilt.extend(self.members_from(0).collect())
            && (rebuilt.length(), rebuilt.memory_bytes()) == (self.length(), self.memory_bytes())
    }
}

fn is_small(collection: &Collection) -> bool {
    collection.length() <= PACKED_MEMBERS_MAX && collection.text_bytes() <= PACKED_BYTES_MAX
}

fn pack(collection: &Collection) -> Contents {
    let mut packed = Vec::new();
    for Member { number, name, value } in collection.members_from(0) {
        put_varint(&mut packed, number);
        for text in [name, value] {
            put_varint(&mut packed, text.len() as u64);
            packed.extend_from_slice(&text);
        }
    }
    Contents::Packed(collection.value_type(), collection.length() as u8, packed[..].into())
}

fn unpack(mut packed: &[u8]) -> impl Iterator<Item = Member> {
    std::iter::from_fn(move || {
        let number = take_varint(&mut packed)?;
        let mut text = || {
            let length = take_varint(&mut packed)? as usize;
            packed.split_off(..length).map(Text::from)
        };
        Some(Member { number, name: text()?, value: text()? })
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_stays_small_because_millions_are_in_memory() {
        assert!(size_of::<super::Value>() <= 40, "{}", size_of::<super::Value>());
    }

    #[test]
    fn a_long_string_is_edited_in_place_unless_a_copy_shares_it() {
        let mut value = super::Value::string(&[b'a'; 100_000]);
        let address = value.edit_string(100_001, |bytes| bytes.as_ptr());
        for length in 100_002..101_000 {
            assert_eq!(value.edit_string(length, |bytes| bytes.as_ptr()), address);
        }
        let copy = value.clone();
        value.edit_string(0, |bytes| bytes[0] = b'b');
        assert_eq!([&copy, &value].map(|it| it.as_string().map(|bytes| bytes[0])), [Some(b'a'), Some(b'b')]);
        assert!(value.is_valid());
    }
}

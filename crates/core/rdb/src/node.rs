//! A stream node: a listpack with some hundred entries.
//!
//! It begins with the counts of live and deleted entries, and the fields of the first entry. Each entry consists of its
//! flags, its id relative to the node's, its fields and values, and its element count. An entry with the same fields as
//! the first stores only its values.

use std::borrow::Cow;

use rivermark_types::EntryId;

use crate::error::Error;
use crate::listpack::{Element, Elements, contents, take_number};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// An entry that is not deleted: its id, and alternating fields and values.
pub type LiveEntry = (EntryId, Vec<Vec<u8>>);

/// Entries that Redis packed together.
#[derive(Clone, Debug)]
pub struct Node<'a> {
    /// The base id, to which the entries' ids are relative.
    pub(crate) id: EntryId,
    pub(crate) listpack: Cow<'a, [u8]>,
}

/// The entries of a node in order.
#[derive(Debug)]
pub struct NodeEntries<'a> {
    node_id: EntryId,
    fields: Elements<'a>,
    rest: &'a [u8],
    left: u64,
    is_first: bool,
}

/// An entry, live or not.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub id: EntryId,
    /// Whether the entry is a tombstone.
    pub is_deleted: bool,
    /// The number of fields that [`Self::strings`] yields; `None` if the fields are those of the node's first entry.
    pub own_fields: Option<u32>,
    fields: Option<Elements<'a>>,
    elements: Elements<'a>,
}

/// An iterator over the strings of an entry.
#[derive(Clone, Debug)]
pub struct EntryStrings<'a> {
    /// Fields that are stored separately. Each is yielded before its value.
    fields: Option<Elements<'a>>,
    elements: Elements<'a>,
    is_field_next: bool,
}

impl Node<'_> {
    /// The node's size in Redis, in bytes.
    pub fn bytes(&self) -> usize {
        self.listpack.len()
    }

    /// The entries, oldest first.
    ///
    /// # Errors
    /// [`Error::Malformed`], which the iterator can also yield for each entry.
    pub fn entries(&self) -> Result<NodeEntries<'_>, Error> {
        let mut rest = contents(&self.listpack)?;
        let live = take_count(&mut rest)?;
        let deleted = take_count(&mut rest)?;
        let count = take_count(&mut rest)?;
        let fields = Elements::take(&mut rest, count)?;
        take_number(&mut rest)?;
        Ok(NodeEntries { node_id: self.id, fields, rest, left: live as u64 + deleted as u64, is_first: true })
    }

    pub(crate) fn live_entries(&self) -> Result<Vec<LiveEntry>, Error> {
        let entries = self.entries()?;
        let shared = entries.fields;
        let unpack = |entry: Entry<'_>| {
            let fields = if entry.own_fields.is_none() { Some(shared) } else { entry.fields };
            let strings = Entry { fields, ..entry }.strings();
            (entry.id, strings.map(|text| text.with_bytes(<[u8]>::to_vec)).collect())
        };
        let live = entries.filter(|entry| !entry.is_ok_and(|entry| entry.is_deleted));
        live.map(|entry| entry.map(unpack)).collect()
    }
}

impl<'a> NodeEntries<'a> {
    fn take(&mut self) -> Result<Entry<'a>, Error> {
        let rest = &mut self.rest;
        let flags = take_number(rest)?;
        let ms = take_number(rest)?;
        let seq = take_number(rest)?;
        let id =
            EntryId::new(self.node_id.ms.wrapping_add_signed(ms), self.node_id.seq.wrapping_add_signed(seq));
        let is_first = std::mem::take(&mut self.is_first);
        let has_same_fields = flags & SAME_FIELDS != 0;
        if is_first && !has_same_fields {
            return Err(Error::Malformed("the SAMEFIELDS flag of a stream node's first entry"));
        }
        let count = if has_same_fields { self.fields.len() } else { take_count(rest)? };
        let elements = Elements::take(rest, if has_same_fields { count } else { 2 * count })?;
        take_number(rest)?;
        let own_fields = u32::try_from(count).map_err(|_| Error::Malformed("an entry's field count"))?;
        Ok(Entry {
            id,
            is_deleted: flags & DELETED != 0,
            own_fields: (is_first || !has_same_fields).then_some(own_fields),
            fields: is_first.then_some(self.fields),
            elements,
        })
    }
}

impl<'a> Iterator for NodeEntries<'a> {
    type Item = Result<Entry<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            let excess = !std::mem::take(&mut self.rest).is_empty();
            return excess.then_some(Err(Error::Malformed("a stream node's entry count")));
        }
        let entry = self.take();
        self.left = if entry.is_ok() { self.left - 1 } else { 0 };
        if entry.is_err() {
            self.rest = &[];
        }
        Some(entry)
    }
}

impl<'a> Entry<'a> {
    /// Alternating fields and values; only the values if the entry has no fields of its own.
    pub fn strings(&self) -> EntryStrings<'a> {
        EntryStrings { fields: self.fields, elements: self.elements, is_field_next: true }
    }
}

impl<'a> Iterator for EntryStrings<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let Some(fields) = &mut self.fields else { return self.elements.next() };
        let is_field = self.is_field_next;
        self.is_field_next = !is_field;
        if is_field { fields.next() } else { self.elements.next() }
    }
}

fn take_count(rest: &mut &[u8]) -> Result<usize, Error> {
    let count = take_number(rest)?;
    // Reject a count above the remaining bytes here, so that multiplying it cannot overflow.
    usize::try_from(count)
        .ok()
        .filter(|count| *count <= rest.len())
        .ok_or(Error::Malformed("an entry count or field count"))
}

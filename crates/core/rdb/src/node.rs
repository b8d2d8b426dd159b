//! A node: some hundred entries in a listpack.
//!
//! It begins with how many entries are live and how many deleted, and with the fields of the first entry. Each entry is its
//! flags, its id relative to the node's, its fields and values, and how many elements that took. An entry with the same
//! fields as the first has its values alone.

use std::borrow::Cow;

use rivermark_types::EntryId;

use crate::error::Error;
use crate::listpack::{Element, Elements, contents, take_number};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// An entry that is not deleted: its id, and its fields and values in turn.
pub type LiveEntry = (EntryId, Vec<Vec<u8>>);

/// Entries that Redis packed together.
#[derive(Clone, Debug)]
pub struct Node<'a> {
    /// What the entries' ids are relative to.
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
    /// Its id.
    pub id: EntryId,
    /// Whether it only keeps its place.
    pub is_deleted: bool,
    /// How many fields [`Self::texts`] names; `None` if they are those of the node's first entry.
    pub own_fields: Option<u32>,
    fields: Option<Elements<'a>>,
    elements: Elements<'a>,
}

/// The texts of an entry in order.
#[derive(Clone, Debug)]
pub struct Texts<'a> {
    /// Fields that stand apart, each to go before its value.
    fields: Option<Elements<'a>>,
    elements: Elements<'a>,
    is_field_next: bool,
}

impl Node<'_> {
    /// How many bytes the node has in Redis.
    pub fn bytes(&self) -> usize {
        self.listpack.len()
    }

    /// The entries, oldest first.
    ///
    /// # Errors
    /// [`Error::Malformed`], as from each entry.
    pub fn entries(&self) -> Result<NodeEntries<'_>, Error> {
        let mut rest = contents(&self.listpack)?;
        let (live, deleted) = (take_count(&mut rest)?, take_count(&mut rest)?);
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
            let texts = Entry { fields, ..entry }.texts();
            (entry.id, texts.map(|text| text.show(<[u8]>::to_vec)).collect())
        };
        let live = entries.filter(|entry| !entry.is_ok_and(|entry| entry.is_deleted));
        live.map(|entry| entry.map(unpack)).collect()
    }
}

impl<'a> NodeEntries<'a> {
    fn take(&mut self) -> Result<Entry<'a>, Error> {
        let rest = &mut self.rest;
        let flags = take_number(rest)?;
        let (ms, seq) = (take_number(rest)?, take_number(rest)?);
        let id =
            EntryId::new(self.node_id.ms.wrapping_add_signed(ms), self.node_id.seq.wrapping_add_signed(seq));
        let is_first = std::mem::take(&mut self.is_first);
        let has_same_fields = flags & SAME_FIELDS != 0;
        if is_first && !has_same_fields {
            return Err(Error::Malformed("a first entry with other fields than the node"));
        }
        let count = if has_same_fields { self.fields.len() } else { take_count(rest)? };
        let elements = Elements::take(rest, if has_same_fields { count } else { 2 * count })?;
        take_number(rest)?;
        let own_fields = u32::try_from(count).map_err(|_| Error::Malformed("a number of fields"))?;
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
            return excess.then_some(Err(Error::Malformed("more entries than a node counts")));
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
    /// Field, value, field, value …; the values alone if the entry names no fields.
    pub fn texts(&self) -> Texts<'a> {
        Texts { fields: self.fields, elements: self.elements, is_field_next: true }
    }
}

impl<'a> Iterator for Texts<'a> {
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
    // More than there are bytes is told from what ends early without being multiplied first.
    usize::try_from(count)
        .ok()
        .filter(|count| *count <= rest.len())
        .ok_or(Error::Malformed("a number of entries or fields"))
}

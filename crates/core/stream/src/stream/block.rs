//! A block: a run of entries in insertion order, packed into one buffer.
//!
//! An entry consists of a header byte, its id and its pairs. The id is stored as two varints: the
//! milliseconds since the block's first entry, then the sequence number (relative to the first entry's if
//! both are of the same millisecond). An entry with the same field names as the block's first entry stores
//! only values, as Redis's nodes do.
//!
//! A deleted entry is marked in its header and stays until the whole block is removed, so it still counts
//! towards the block's size. This is visible to clients, whose test suites check it: `~` trimming removes
//! whole blocks.

mod building;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use rivermark_commands::allowance::{ReplySize, entry_reply_bytes};
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::Settings;
use rivermark_commands::fields::{EntriesBuilder, Fields, FieldsIter, take_bytes};
use rivermark_commands::varint::{put_varint, take_varint};
use rivermark_types::EntryId;

pub(crate) use self::building::BlockBuilder;
use crate::digest::Digest;
use crate::sizes;
use crate::stream::blob::Content;
use crate::stream::listpack;

const DELETED: u8 = 1;
const SAME_FIELDS: u8 = 2;
/// The largest node Redis allows, which applies if `stream-node-max-bytes` is 0 or greater than this.
const LISTPACK_BYTES_MAX: u32 = 1 << 30;

/// The greatest initial capacity of a block. Redis preallocates this much for every node.
const RESERVED_BYTES_MAX: usize = 4096;
/// The most bytes that the fields before the packed bytes take.
const HEADER_BYTES_MAX: usize = 64;

/// A run of entries, at least one of which is live. The first may be deleted.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// All other ids are stored relative to this one.
    first: EntryId,
    /// The newest entry's id, deleted or not.
    last: EntryId,
    live: u32,
    deleted: u32,
    /// The size of the entries in Redis's encoding, without the node's two counters.
    listpack_bytes: u32,
    packed: Vec<u8>,
    /// Computed when it is first needed. Every change clears it.
    fingerprint: OnceLock<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockEntry<'a> {
    pub id: EntryId,
    deleted: bool,
    pairs: u32,
    /// The first entry's pairs, if this entry stores only values.
    names: Option<&'a [u8]>,
    /// Pairs, or only values.
    body: &'a [u8],
}

impl Block {
    /// `expected_bytes` is how large the block will probably get.
    pub fn new(id: EntryId, fields: &Fields, expected_bytes: usize) -> Self {
        let names = fields.iter().map(|(name, _)| listpack::string_bytes(name)).sum::<u32>();
        // Apart from its counters, a node starts with the number of fields, their names and an end mark.
        let head = listpack::EMPTY_BYTES
            + listpack::integer_bytes(i64::from(fields.pairs()))
            + names
            + listpack::integer_bytes(0);
        let mut block = Self::empty(id, head);
        block.packed.reserve_exact(expected_bytes.max(fields.packed().len() + 16));
        block.push_entry(id, fields, FieldNames::Own);
        block.listpack_bytes += entry_listpack_bytes(block.first, id, fields, FieldNames::Shared);
        block
    }

    fn empty(first: EntryId, listpack_bytes: u32) -> Self {
        Self {
            first,
            last: first,
            live: 0,
            deleted: 0,
            listpack_bytes,
            packed: Vec::new(),
            fingerprint: OnceLock::new(),
        }
    }

    pub fn first(&self) -> EntryId {
        self.first
    }

    pub fn last(&self) -> EntryId {
        self.last
    }

    /// Entries that are not deleted; at least 1.
    pub fn live(&self) -> u32 {
        self.live
    }

    /// Bytes in memory. Spare capacity and allocator overhead are left out, as they differ between replicas.
    pub fn memory_bytes(&self) -> usize {
        sizes::BLOCK + self.packed.len()
    }

    /// Like [`Self::memory_bytes`], with the spare capacity.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        sizes::BLOCK + self.packed.capacity()
    }

    /// The initial capacity of the block after this full one, so that it need not be reallocated as it grows.
    pub fn next_bytes(&self) -> usize {
        (self.packed.len() + self.packed.len() / 32).min(RESERVED_BYTES_MAX)
    }

    /// Whether an entry with these fields has to start the next block. Follows `streamAppendItem` in Redis's
    /// t_stream.c.
    pub fn is_full_for(&self, fields: &Fields, settings: &Settings) -> bool {
        let entries_max = settings.block_entries_max;
        if entries_max != 0 && self.live + self.deleted >= entries_max {
            return true;
        }
        let counters =
            listpack::integer_bytes(i64::from(self.live)) + listpack::integer_bytes(i64::from(self.deleted));
        let free = listpack_bytes_max(settings).saturating_sub(self.listpack_bytes.saturating_add(counters))
            as usize;
        // The packed fields are longer than their texts, and their length is known without a scan.
        fields.packed().len() >= free
            && fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() >= free
    }

    /// Whether this many entries certainly fit, given the sum of their [`listpack::entry_bytes_max`].
    pub fn has_room_for(&self, entries: u64, bytes: u64, settings: &Settings) -> bool {
        let entries = entries.saturating_add((self.live + self.deleted).into());
        let counters = 2 * u64::from(listpack::integer_bytes(i64::MAX));
        (settings.block_entries_max == 0 || entries <= settings.block_entries_max.into())
            && bytes.saturating_add(u64::from(self.listpack_bytes) + counters)
                < listpack_bytes_max(settings).into()
    }

    /// Appends an entry. `id` must be greater than the last.
    pub fn push(&mut self, id: EntryId, fields: &Fields) {
        let names = if self.has_names_of(fields) { FieldNames::Shared } else { FieldNames::Own };
        self.listpack_bytes =
            self.listpack_bytes.saturating_add(entry_listpack_bytes(self.first, id, fields, names));
        self.push_entry(id, fields, names);
        self.last = id;
    }

    /// Frees the spare capacity once no more entries will follow.
    pub fn seal(&mut self) {
        self.packed.shrink_to_fit();
    }

    /// Live entries in order.
    pub fn iter(&self) -> impl Iterator<Item = BlockEntry<'_>> {
        self.all().filter(|entry| !entry.deleted)
    }

    /// The ids of the first and the last live entry.
    pub fn live_range(&self) -> (EntryId, EntryId) {
        if self.deleted == 0 {
            return (self.first, self.last);
        }
        let mut ids = self.iter().map(|entry| entry.id);
        let first = ids.next().unwrap_or(self.first);
        (first, ids.last().unwrap_or(first))
    }

    /// The id and the offset of each live entry, in order.
    pub fn offsets(&self) -> impl Iterator<Item = (EntryId, usize)> {
        self.live_with_offsets().map(|(entry, offset)| (entry.id, offset))
    }

    /// The entry at an offset from [`Self::offsets`].
    pub fn entry_at(&self, offset: usize) -> Option<BlockEntry<'_>> {
        let mut cursor = self.all();
        // The first entry has the names.
        cursor.next();
        cursor.rest = self.packed.get(offset..)?;
        cursor.next()
    }

    fn live_with_offsets(&self) -> impl Iterator<Item = (BlockEntry<'_>, usize)> {
        let mut cursor = self.all();
        let all = std::iter::from_fn(move || {
            let offset = self.packed.len() - cursor.rest.len();
            cursor.next().map(|entry| (entry, offset))
        });
        all.filter(|(entry, _)| !entry.deleted)
    }

    fn packed_mut(&mut self) -> &mut Vec<u8> {
        self.fingerprint.take();
        &mut self.packed
    }

    fn all(&self) -> BlockIter<'_> {
        BlockIter { first: self.first, names: None, rest: &self.packed }
    }

    fn has_names_of(&self, fields: &Fields) -> bool {
        // The first entry has its own names. They follow its header, its id and the number of its pairs.
        let mut first = &self.packed[1..];
        let [_, _, pairs] = std::array::from_fn(|_| take_varint(&mut first));
        pairs == Some(u64::from(fields.pairs()))
            && fields.iter().zip(FieldsIter::new(first, fields.pairs())).all(|(new, own)| new.0 == own.0)
    }

    fn push_entry(&mut self, id: EntryId, fields: &Fields, names: FieldNames) {
        let first = self.first;
        let packed = self.packed_mut();
        packed.push(match names {
            FieldNames::Shared => SAME_FIELDS,
            FieldNames::Own => 0,
        });
        put_varint(packed, id.ms - first.ms);
        put_varint(packed, if id.ms == first.ms { id.seq - first.seq } else { id.seq });
        match names {
            FieldNames::Own => {
                put_varint(packed, u64::from(fields.pairs()));
                packed.extend_from_slice(fields.packed());
            }
            FieldNames::Shared => {
                for (_, value) in fields.iter() {
                    put_varint(packed, value.len() as u64);
                    packed.extend_from_slice(value);
                }
            }
        }
        self.live += 1;
    }
}

/// Marks entries of a block as deleted, overwrites their values, and removes such tombstones from its end.
impl Block {
    pub fn choose(&self, mut action: impl FnMut(&BlockEntry<'_>) -> Action) -> Deletion {
        let mut deletion = Deletion { offsets: Vec::new(), first_kept: None, last_kept: None };
        for (entry, offset) in self.live_with_offsets() {
            let action = action(&entry);
            if action == Action::Delete {
                deletion.offsets.push(offset);
                continue;
            }
            deletion.first_kept.get_or_insert(entry.id);
            deletion.last_kept = (action == Action::Keep).then_some(entry.id);
            if action == Action::Stop {
                break;
            }
        }
        deletion
    }

    /// The entries must have been chosen in this version of the block.
    pub fn delete(&mut self, deletion: &Deletion, zeroes: bool) {
        let entries = deletion.offsets.iter().filter(|_| zeroes).filter_map(|offset| self.entry_at(*offset));
        let values = entries.flat_map(|entry| self.values_of(entry)).collect();
        self.zero(values);
        let packed = self.packed_mut();
        for offset in &deletion.offsets {
            packed[*offset] |= DELETED;
        }
        self.live -= deletion.count();
        self.deleted += deletion.count();
    }

    /// Whether a deleted entry still has a value, as those from before `versions::ACCOUNTS` or from Redis do.
    pub fn has_deleted_values(&self) -> bool {
        self.deleted_values().any(|range| self.packed[range].iter().any(|byte| *byte != 0))
    }

    pub fn zero_deleted(&mut self) {
        self.zero(self.deleted_values().collect());
    }

    /// For a block that leaves the cluster.
    pub fn without_deleted_values(mut self: Arc<Self>) -> Arc<Self> {
        if self.has_deleted_values() {
            Arc::make_mut(&mut self).zero_deleted();
        }
        self
    }

    fn deleted_values(&self) -> impl Iterator<Item = Range<usize>> {
        let deleted = self.all().filter(|entry| entry.deleted).take(self.deleted as usize);
        deleted.flat_map(|entry| self.values_of(entry))
    }

    /// Where the values of an entry lie, and its own field names. The first entry's names stay, because others share them. So do
    /// all lengths, because they decide where blocks end.
    fn values_of<'a>(&'a self, entry: BlockEntry<'a>) -> impl Iterator<Item = Range<usize>> {
        let has_own_names = entry.names.is_none() && entry.id != self.first;
        let texts = entry
            .fields()
            .flat_map(move |(name, value)| has_own_names.then_some(name).into_iter().chain([value]));
        texts.map(|text| {
            let start = text.as_ptr().addr() - self.packed.as_ptr().addr();
            start..start + text.len()
        })
    }

    fn zero(&mut self, ranges: Vec<Range<usize>>) {
        for range in ranges {
            self.packed_mut()[range].fill(0);
        }
    }

    /// Removes the entries after `id`, which must all be deleted, so that ids stay in order when XSETID sets the last id back.
    /// As in Redis, they still count towards the node's bytes.
    pub fn truncate_after(&mut self, id: EntryId) {
        let mut cursor = self.all();
        let mut kept = 0;
        let mut end = 0;
        let mut last = self.first;
        while let Some(entry) = cursor.next().filter(|entry| entry.id <= id) {
            kept += 1;
            end = self.packed.len() - cursor.rest.len();
            last = entry.id;
        }
        self.packed_mut().truncate(end);
        self.last = last;
        self.deleted = kept - self.live;
    }
}

/// The form in which a block is stored and sent: its fields, then the packed bytes unchanged.
impl Block {
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.first.encode(out);
        self.last.encode(out);
        self.live.encode(out);
        self.deleted.encode(out);
        self.listpack_bytes.encode(out);
        rivermark_commands::varint::put_varint(out, self.packed.len() as u64);
        out.extend_from_slice(&self.packed);
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let block = Self::decode_trusted(reader)?;
        if block.is_valid() { Ok(block) } else { Err(DecodeError::Invalid("block")) }
    }

    /// If the block only has more entries than `earlier`, its encoding without the packed bytes of that.
    pub fn encode_growth(&self, earlier: &Self) -> Option<Bytes> {
        let packed = self.packed.strip_prefix(&earlier.packed[..])?.to_vec();
        Some(Self { packed, fingerprint: OnceLock::new(), ..*self }.to_blob())
    }

    /// Reverses [`Self::encode_growth`].
    pub fn grown(&self, growth: &Bytes) -> Result<Self, DecodeError> {
        let mut block = Self::decode_trusted(&mut Reader::new(growth))?;
        block.packed = [&self.packed[..], &block.packed].concat();
        if block.is_valid() { Ok(block) } else { Err(DecodeError::Invalid("block")) }
    }

    fn decode_trusted(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            first: EntryId::decode(reader)?,
            last: EntryId::decode(reader)?,
            live: u32::decode(reader)?,
            deleted: u32::decode(reader)?,
            listpack_bytes: u32::decode(reader)?,
            packed: Bytes::decode(reader)?.to_vec(),
            fingerprint: OnceLock::new(),
        })
    }

    /// Whether the packed bytes are in order and agree with the counters.
    pub fn is_valid(&self) -> bool {
        let mut cursor = self.all();
        let mut live = 0u32;
        let mut deleted = 0u32;
        let mut previous: Option<EntryId> = None;
        loop {
            let known = cursor.rest.first().is_none_or(|header| header & !(DELETED | SAME_FIELDS) == 0);
            let Some(entry) = cursor.next() else { break };
            let ascends = previous.is_none_or(|previous| previous < entry.id);
            if !known || !ascends || entry.pairs == 0 {
                return false;
            }
            let count = if entry.deleted { &mut deleted } else { &mut live };
            *count += 1;
            if previous.is_none() && entry.id != self.first {
                return false;
            }
            previous = Some(entry.id);
        }
        cursor.rest.is_empty()
            && previous == Some(self.last)
            && live > 0
            && (live, deleted) == (self.live, self.deleted)
    }
}

/// Counts the entries this thread has looked at in blocks. That measures the cost of a read independently of
/// the machine it runs on.
#[cfg(test)]
pub(crate) mod unpacked {
    thread_local! {
        pub static COUNT: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
    }
}

/// Whether an entry stores its field names or uses the first entry's.
#[derive(Clone, Copy)]
enum FieldNames {
    Own,
    Shared,
}

fn listpack_bytes_max(settings: &Settings) -> u32 {
    match settings.block_bytes_max {
        0 => LISTPACK_BYTES_MAX,
        bytes => bytes.min(LISTPACK_BYTES_MAX),
    }
}

/// The size of an entry in Redis's encoding: flags, id, fields, number of elements.
fn entry_listpack_bytes(first: EntryId, id: EntryId, fields: &Fields, names: FieldNames) -> u32 {
    let pairs = i64::from(fields.pairs());
    let ids = listpack::integer_bytes(id.ms.wrapping_sub(first.ms).cast_signed())
        + listpack::integer_bytes(id.seq.wrapping_sub(first.seq).cast_signed());
    let values: u32 = fields.iter().map(|(_, value)| listpack::string_bytes(value)).sum();
    let flags = listpack::integer_bytes(0);
    match names {
        FieldNames::Shared => flags + ids + values + listpack::integer_bytes(pairs + 3),
        FieldNames::Own => {
            let own: u32 = fields.iter().map(|(name, _)| listpack::string_bytes(name)).sum();
            let counts = listpack::integer_bytes(pairs) + listpack::integer_bytes(2 * pairs + 4);
            flags + ids + own + values + counts
        }
    }
}

impl ReplySize for BlockEntry<'_> {
    fn reply_bytes(&self) -> u64 {
        let pairs = Some(u64::from(self.pairs));
        match self.names {
            None => {
                let own = FieldsIter::new(self.body, self.pairs);
                entry_reply_bytes(self.id, pairs, own.map(|(name, value)| (name.len(), value.len())))
            }
            Some(names) => {
                let mut body = self.body;
                let lengths = FieldsIter::new(names, self.pairs)
                    .map(|(name, _)| (name.len(), take_bytes(&mut body).map_or(0, <[u8]>::len)));
                entry_reply_bytes(self.id, pairs, lengths)
            }
        }
    }

    fn kept_bytes(&self) -> u64 {
        (self.body.len() + self.names.map_or(0, <[u8]>::len) + size_of::<EntryId>()) as u64
    }
}

impl<'a> BlockEntry<'a> {
    /// The value of the first pair with this field.
    pub fn value(&self, field: &[u8]) -> Option<&'a [u8]> {
        self.fields().find(|(name, _)| *name == field).map(|(_, value)| value)
    }

    pub fn fields(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let names = self.names;
        let mut body = self.body;
        FieldsIter::new(names.unwrap_or(body), self.pairs).map_while(move |(name, own)| {
            Some((name, if names.is_some() { take_bytes(&mut body)? } else { own }))
        })
    }

    pub fn copy_to(&self, out: &mut EntriesBuilder) {
        out.begin(self.id, self.pairs);
        match self.names {
            None => out.packed_pairs(self.body),
            Some(names) => {
                let mut body = self.body;
                for (name, _) in FieldsIter::new(names, self.pairs) {
                    let value = take_bytes(&mut body).expect("a block holds what its entries announce");
                    out.pair(name, value);
                }
            }
        }
    }
}

/// Iterates over a block's entries, including deleted ones. Malformed bytes end the iteration early;
/// [`Block::is_valid`] distinguishes this from the real end.
struct BlockIter<'a> {
    first: EntryId,
    /// The first entry's pairs, set once the iterator has passed them.
    names: Option<(&'a [u8], u32)>,
    rest: &'a [u8],
}

impl<'a> Iterator for BlockIter<'a> {
    type Item = BlockEntry<'a>;

    fn next(&mut self) -> Option<BlockEntry<'a>> {
        #[cfg(test)]
        unpacked::COUNT.set(unpacked::COUNT.get() + 1);
        let (&header, mut rest) = self.rest.split_first()?;
        let ms = take_varint(&mut rest)?;
        let seq = take_varint(&mut rest)?;
        let seq = if ms == 0 { self.first.seq.checked_add(seq)? } else { seq };
        let id = EntryId::new(self.first.ms.checked_add(ms)?, seq);
        let shares_names = header & SAME_FIELDS != 0;
        let (pairs, names) = if shares_names {
            let (names, pairs) = self.names?;
            (pairs, Some(names))
        } else {
            (u32::try_from(take_varint(&mut rest)?).ok()?, None)
        };
        let body = rest;
        let strings = if shares_names { u64::from(pairs) } else { u64::from(pairs) * 2 };
        for _ in 0..strings {
            take_bytes(&mut rest)?;
        }
        let body = &body[..body.len() - rest.len()];
        self.names.get_or_insert((body, pairs));
        self.rest = rest;
        Some(BlockEntry { id, deleted: header & DELETED != 0, pairs, names, body })
    }
}

/// What to do with a live entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Delete,
    Keep,
    /// Keep it and all entries after it.
    Stop,
}

/// Entries to delete. They are chosen first, because a block that loses none or all of them is not changed.
pub(crate) struct Deletion {
    offsets: Vec<usize>,
    /// `None` if no entry stays.
    pub first_kept: Option<EntryId>,
    /// `None` if the last live entry stays and was not looked at.
    pub last_kept: Option<EntryId>,
}

impl Deletion {
    pub fn count(&self) -> u32 {
        self.offsets.len() as u32
    }
}

impl Content for Block {
    /// A hash of everything that [`Block::encode`] writes.
    fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| {
            let mut digest = Digest::default();
            // The other fields follow from the packed bytes.
            digest.update(
                [self.first.ms, self.first.seq, self.listpack_bytes.into()]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            digest.update(&self.packed);
            digest.value()
        })
    }

    fn to_blob(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES_MAX + self.packed.len());
        self.encode(&mut out);
        out.into()
    }

    fn from_blob(bytes: &Bytes) -> Option<Self> {
        Self::decode_trusted(&mut Reader::new(bytes)).ok()
    }
}

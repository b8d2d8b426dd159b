//! The end of a history file: a table from blob to frame in checksummed pages, the first blob of each page, and a trailer.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use rivermark_types::{BlobId, BlobRef};

const ENTRY_BYTES: usize = NAME_BYTES + 3 * 4;
pub(crate) const NAME_BYTES: usize = 16;
const CRC_BYTES: usize = 4;
/// As many as fit into 4 KiB with the checksum.
const PAGE_ENTRIES: usize = 146;
const MAGIC: [u8; 4] = *b"RMH1";
/// The offset of the table, the size of the blobs, their number, the magic and the checksum.
pub(crate) const TRAILER_BYTES: usize = 8 + 8 + 4 + 4 + CRC_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableEntry {
    pub blob: BlobRef,
    pub frame_offset: u32,
    pub frame_bytes: u32,
    pub blob_bytes: u32,
}

/// What is kept in memory of an open file.
#[derive(Debug)]
pub(crate) struct Footer {
    table_offset: u64,
    pub entries: usize,
    /// The size of the blobs before compression.
    pub blob_bytes: u64,
    first_of_page: Vec<BlobRef>,
}

/// Encodes the table and the footer that follow `table_offset` bytes of frames. The entries must be sorted.
pub(crate) fn encode(entries: &[TableEntry], table_offset: u64) -> Vec<u8> {
    debug_assert!(entries.is_sorted_by(|a, b| a.blob < b.blob), "a table lists each blob once, in order");
    let mut out = Vec::with_capacity(entries.len() * (ENTRY_BYTES + 1) + TRAILER_BYTES);
    for page in entries.chunks(PAGE_ENTRIES) {
        let start = out.len();
        for entry in page {
            put_name(&mut out, entry.blob);
            for word in [entry.frame_offset, entry.frame_bytes, entry.blob_bytes] {
                out.put_u32_le(word);
            }
        }
        seal(&mut out, start);
    }
    let start = out.len();
    for first in entries.iter().step_by(PAGE_ENTRIES) {
        put_name(&mut out, first.blob);
    }
    out.put_u64_le(table_offset);
    out.put_u64_le(entries.iter().map(|entry| u64::from(entry.blob_bytes)).sum());
    out.put_u32_le(entries.len() as u32);
    out.extend_from_slice(&MAGIC);
    seal(&mut out, start);
    out
}

impl Footer {
    /// The length of the footer, given its last [`TRAILER_BYTES`], which are not verified yet.
    pub fn length(trailer: &[u8]) -> usize {
        ((&trailer[16..]).get_u32_le() as usize).div_ceil(PAGE_ENTRIES) * NAME_BYTES + TRAILER_BYTES
    }

    /// `None` if it is damaged, or does not fit a file of this length.
    pub fn decode(bytes: &[u8], file_bytes: u64) -> Option<Self> {
        let (names, mut trailer) = unsealed(bytes)?
            .split_last_chunk::<{ TRAILER_BYTES - CRC_BYTES }>()
            .map(|(names, trailer)| (names, &trailer[..]))?;
        let table_offset = trailer.get_u64_le();
        let blob_bytes = trailer.get_u64_le();
        let entries = trailer.get_u32_le() as usize;
        let first_of_page: Vec<BlobRef> =
            names.as_chunks::<NAME_BYTES>().0.iter().map(|name| take_name(name)).collect();
        let after_frames = entries * ENTRY_BYTES + first_of_page.len() * CRC_BYTES + bytes.len();
        let is_valid = trailer == MAGIC
            && first_of_page.len() == entries.div_ceil(PAGE_ENTRIES)
            && table_offset.checked_add(after_frames as u64) == Some(file_bytes);
        is_valid.then_some(Self { table_offset, entries, blob_bytes, first_of_page })
    }

    pub fn pages(&self) -> usize {
        self.first_of_page.len()
    }

    /// The page that would list a blob.
    pub fn page_of(&self, blob: BlobRef) -> Option<usize> {
        self.first_of_page.partition_point(|first| *first <= blob).checked_sub(1)
    }

    /// Where a page lies in the file.
    pub fn range_of(&self, page: usize) -> Range<u64> {
        let start = self.table_offset + (page * (PAGE_ENTRIES * ENTRY_BYTES + CRC_BYTES)) as u64;
        start..start + (PAGE_ENTRIES.min(self.entries - page * PAGE_ENTRIES) * ENTRY_BYTES + CRC_BYTES) as u64
    }

    /// Whether the bytes are intact, and are those of this page.
    pub fn verifies(&self, page: usize, bytes: &[u8]) -> bool {
        unsealed(bytes).is_some_and(|entries| take_name(entries) == self.first_of_page[page])
    }
}

/// A page that [`Footer::verifies`].
#[derive(Clone)]
pub(crate) struct Page {
    pub number: usize,
    pub bytes: Bytes,
}

impl Page {
    /// The entry of a blob, and its position in the table.
    pub fn find(&self, blob: BlobRef) -> Option<(usize, TableEntry)> {
        let entries = self.bytes.as_chunks::<ENTRY_BYTES>().0;
        let at = entries.binary_search_by_key(&blob, |entry| take_name(entry)).ok()?;
        Some((self.number * PAGE_ENTRIES + at, take_entry(&entries[at])))
    }

    /// Each with its position in the table.
    pub fn entries(&self) -> impl Iterator<Item = (usize, TableEntry)> {
        (self.number * PAGE_ENTRIES..).zip(self.bytes.as_chunks().0.iter().map(take_entry))
    }
}

/// Appends the checksum of the bytes from `start` on.
pub(crate) fn seal(out: &mut Vec<u8>, start: usize) {
    out.put_u32_le(crc32c::crc32c(&out[start..]));
}

/// The bytes before the checksum, if that is right.
pub(crate) fn unsealed(bytes: &[u8]) -> Option<&[u8]> {
    let (content, crc) = bytes.split_last_chunk::<CRC_BYTES>()?;
    (crc32c::crc32c(content) == u32::from_le_bytes(*crc)).then_some(content)
}

pub(crate) fn put_name(out: &mut Vec<u8>, blob: BlobRef) {
    out.put_u64_le(blob.id.get());
    out.put_u64_le(blob.fingerprint);
}

pub(crate) fn take_name(mut bytes: &[u8]) -> BlobRef {
    BlobRef { id: BlobId::new(bytes.get_u64_le()), fingerprint: bytes.get_u64_le() }
}

fn take_entry(bytes: &[u8; ENTRY_BYTES]) -> TableEntry {
    let mut words = &bytes[NAME_BYTES..];
    let frame_offset = words.get_u32_le();
    let frame_bytes = words.get_u32_le();
    let blob_bytes = words.get_u32_le();
    TableEntry { blob: take_name(bytes), frame_offset, frame_bytes, blob_bytes }
}

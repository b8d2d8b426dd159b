//! The catalog: the streams of a backup and their locations. The encodings here are part of the file format, so they
//! never change within a version.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue, wire_struct};
use rivermark_stream::backup::Outline;
use rivermark_types::{StreamKey, UnixMillis};

/// A piece or a listing is closed once it reaches this size.
pub(crate) const PIECE_BYTES_TARGET: usize = 1 << 20;
/// A stream with more spans is listed several times in a row, so that listings stay small.
pub(crate) const LISTED_SPANS_MAX: usize = 8192;

/// The metadata of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The ids and moments of the backups that this one builds on, beginning with the full one.
    pub earlier: Vec<(u64, UnixMillis)>,
    /// The earliest of the moments of its shards.
    pub moment: UnixMillis,
    /// The encoded topology, for its users and settings.
    pub topology: Bytes,
    /// The shards that `--partial` left out, in whole or in part.
    pub missing_shards: Vec<u32>,
}

/// A value is stored like a stream, with its members as the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedStream {
    pub key: StreamKey,
    pub outline: Outline,
    pub spans: Vec<Span>,
}

/// Consecutive records of one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    /// The low half of the first record's fingerprint, by which the next backup finds the span.
    pub start_hash: u32,
    pub fingerprint: u64,
    pub records: u32,
    pub piece: PieceLocation,
    /// Where the records are in the decompressed piece.
    pub start: u32,
    pub bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PieceLocation {
    /// The file's position in its chain; zero for the full backup.
    pub file: u32,
    pub offset: u64,
}

impl PieceLocation {
    /// Placeholder for the piece that a listing comes with, until that is written. No frame starts at offset 0.
    pub const ENCLOSED: Self = Self { file: 0, offset: 0 };
}

wire_struct! {
    Summary { earlier, moment, topology, missing_shards }
    ListedStream { key, outline, spans }
    Span { start_hash, fingerprint, records, piece, start, bytes }
    PieceLocation { file, offset }
}

impl ListedStream {
    pub fn is_value(&self) -> bool {
        self.outline.value_type.is_some()
    }

    pub fn bytes(&self) -> u64 {
        self.spans.iter().map(|span| u64::from(span.bytes)).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog(BTreeMap<StreamKey, ListedStream>);

impl Catalog {
    /// Adds a stream, or appends spans to one that is already listed.
    pub fn add(&mut self, listed: ListedStream) {
        match self.0.entry(listed.key.clone()) {
            Entry::Vacant(place) => drop(place.insert(listed)),
            Entry::Occupied(mut known) => known.get_mut().spans.extend(listed.spans),
        }
    }

    pub fn contains(&self, key: &StreamKey) -> bool {
        self.0.contains_key(key)
    }

    /// In the order of keys.
    pub fn streams(&self) -> impl Iterator<Item = &ListedStream> + Clone {
        self.0.values()
    }
}

/// Encodes streams as listings of bounded size.
pub(crate) fn listings<'a>(streams: impl IntoIterator<Item = &'a ListedStream>) -> Vec<Bytes> {
    let mut done = Vec::new();
    let mut open = Vec::new();
    for ListedStream { key, outline, spans } in streams {
        for spans in spans.chunks(LISTED_SPANS_MAX).chain(spans.is_empty().then_some(&[][..])) {
            if open.len() >= PIECE_BYTES_TARGET {
                done.push(std::mem::take(&mut open).into());
            }
            ListedStream { key: key.clone(), outline: *outline, spans: spans.to_vec() }.encode(&mut open);
        }
    }
    done.push(open.into());
    done
}

pub(crate) fn decode_listing(listing: &Bytes) -> Result<Vec<ListedStream>, DecodeError> {
    let mut reader = Reader::new(listing);
    std::iter::from_fn(|| (!reader.is_empty()).then(|| ListedStream::decode(&mut reader))).collect()
}

pub(crate) fn encoded(value: &impl WireValue) -> Bytes {
    let mut out = Vec::new();
    value.encode(&mut out);
    out.into()
}

pub(crate) fn decoded<T: WireValue>(bytes: &Bytes) -> Result<T, DecodeError> {
    let mut reader = Reader::new(bytes);
    let value = T::decode(&mut reader)?;
    reader.finish().map(|()| value)
}

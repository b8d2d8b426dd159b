//! The listings of a catalog: the streams of a backup and their locations. The encodings here are part of the file format, so they
//! never change within a version.

use std::io;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue, wire_struct};
use rivermark_commands::value::ValueType;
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

    pub fn is_collection(&self) -> bool {
        self.outline.value_type.is_some_and(|kind| kind != ValueType::String)
    }

    pub fn bytes(&self) -> u64 {
        self.spans.iter().map(|span| u64::from(span.bytes)).sum()
    }

    fn into_parts(self) -> impl Iterator<Item = Self> {
        let starts = (0..self.spans.len().max(1)).step_by(LISTED_SPANS_MAX);
        starts.map(move |start| {
            let spans = self.spans[start..self.spans.len().min(start + LISTED_SPANS_MAX)].to_vec();
            Self { key: self.key.clone(), outline: self.outline, spans }
        })
    }
}

/// Encodes streams as listings of bounded size. There is at least one.
pub(crate) fn listings(
    streams: impl Iterator<Item = io::Result<ListedStream>>,
) -> impl Iterator<Item = io::Result<Bytes>> {
    let mut parts = streams
        .flat_map(|listed| {
            listed.map_or_else(|error| vec![Err(error)], |it| it.into_parts().map(Ok).collect())
        })
        .peekable();
    let mut is_first = true;
    std::iter::from_fn(move || {
        if !std::mem::take(&mut is_first) {
            parts.peek()?;
        }
        let mut listing = Vec::new();
        while listing.len() < PIECE_BYTES_TARGET
            && let Some(part) = parts.next()
        {
            match part {
                Ok(part) => part.encode(&mut listing),
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok(listing.into()))
    })
}

/// The caller must stop at the first error.
pub(crate) fn decode_listing(mut listing: Bytes) -> impl Iterator<Item = Result<ListedStream, DecodeError>> {
    std::iter::from_fn(move || {
        if listing.is_empty() {
            return None;
        }
        let mut reader = Reader::new(&listing);
        let listed = ListedStream::decode(&mut reader);
        listing = listing.slice(listing.len() - reader.remaining()..);
        Some(listed)
    })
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

//! Cuts streams into spans, and packs those that the backup does not have yet into pieces.
//!
//! Spans are recognised by their contents alone. So it does not matter what happened to a stream in between, or which replica
//! is read.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_stream::backup::{StreamImage, StreamRecord, fingerprint};

use crate::catalog::{LISTED_SPANS_MAX, ListedStream, PIECE_BYTES_TARGET, PieceLocation, Span};
use crate::frame::Compressor;

/// Larger spans make the catalog smaller. Smaller ones make the next backup write less around a deleted entry.
const SPAN_BYTES_TARGET: usize = 128 * 1024;

pub(crate) struct Piece {
    /// Compressed records; empty if the listing only has spans that were known.
    pub data: Bytes,
    pub listing: Bytes,
}

impl Piece {
    pub fn uncompressed_bytes(&self) -> u64 {
        zstd::zstd_safe::get_frame_content_size(&self.data).ok().flatten().unwrap_or(0)
    }

    pub fn checksum(&self) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&self.data), &self.listing)
    }
}

/// Passes the pieces of `streams` to `emit`. Both they and `known` are in the order of keys.
pub(crate) fn cut<'a>(
    streams: impl Iterator<Item = StreamImage<'a>>,
    known: impl Iterator<Item = ListedStream>,
    emit: &mut dyn FnMut(Piece) -> io::Result<()>,
) -> io::Result<()> {
    let mut packer = Packer {
        data: Vec::new(),
        listing: Vec::new(),
        scratch: Vec::new(),
        compressor: Compressor::new()?,
        emit,
    };
    let mut known = known.peekable();
    for stream in streams {
        let passed = std::iter::from_fn(|| known.next_if(|listed| listed.key <= stream.key));
        let spans = passed.filter(|listed| listed.key == stream.key).flat_map(|listed| listed.spans);
        packer.add(&stream, spans.map(|span| (span.start_hash, span)).collect())?;
    }
    packer.flush()
}

struct Packer<'a> {
    data: Vec<u8>,
    listing: Vec<u8>,
    scratch: Vec<u8>,
    compressor: Compressor,
    emit: &'a mut dyn FnMut(Piece) -> io::Result<()>,
}

impl Packer<'_> {
    fn add(&mut self, stream: &StreamImage<'_>, known: BTreeMap<u32, Span>) -> io::Result<()> {
        let mut listed =
            ListedStream { key: stream.key.clone(), outline: stream.outline(), spans: Vec::new() };
        let mut cursor = Cursor { rest: stream.records().fuse(), ahead: VecDeque::new(), known };
        while let Some(span) = cursor.take_known().or_else(|| self.store(&cursor.take_new())) {
            listed.spans.push(span);
            if self.data.len() >= PIECE_BYTES_TARGET || listed.spans.len() >= LISTED_SPANS_MAX {
                listed.encode(&mut self.listing);
                listed.spans.clear();
                self.flush()?;
            }
        }
        listed.encode(&mut self.listing);
        if self.listing.len() >= PIECE_BYTES_TARGET { self.flush() } else { Ok(()) }
    }

    fn store(&mut self, records: &[StreamRecord<'_>]) -> Option<Span> {
        let start = self.data.len();
        records.iter().for_each(|record| record.write(&mut self.data, &mut self.scratch));
        Some(Span {
            start_hash: start_hash(records.first()?),
            fingerprint: fingerprint(records),
            records: records.len() as u32,
            piece: PieceLocation::ENCLOSED,
            start: start as u32,
            bytes: (self.data.len() - start) as u32,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        let data = if self.data.is_empty() { Bytes::new() } else { self.compressor.compress(&self.data)? };
        self.data.clear();
        (self.emit)(Piece { data, listing: std::mem::take(&mut self.listing).into() })
    }
}

/// The records of a stream that are not in a span yet.
struct Cursor<'a, I> {
    ahead: VecDeque<StreamRecord<'a>>,
    rest: I,
    known: BTreeMap<u32, Span>,
}

impl<'a, I: Iterator<Item = StreamRecord<'a>>> Cursor<'a, I> {
    fn take_known(&mut self) -> Option<Span> {
        let first = start_hash(self.peek(0)?);
        let span = *self.known.get(&first)?;
        let (count, mut bytes) = (span.records as usize, 0);
        for index in 0..count {
            if bytes > SPAN_BYTES_TARGET {
                return None;
            }
            bytes += self.peek(index)?.bytes;
        }
        if count == 0 || fingerprint(self.ahead.range(..count)) != span.fingerprint {
            return None;
        }
        self.ahead.drain(..count);
        Some(span)
    }

    /// Takes the records up to the next span boundary; none at the end of the stream.
    fn take_new(&mut self) -> Vec<StreamRecord<'a>> {
        let (mut count, mut bytes) = (0, 0);
        while let Some(record) = self.peek(count) {
            bytes += record.bytes;
            let (is_boundary, start_hash) = (record.is_boundary, start_hash(record));
            if count > 0 && (is_boundary || bytes > SPAN_BYTES_TARGET || self.known.contains_key(&start_hash))
            {
                break;
            }
            count += 1;
        }
        self.ahead.drain(..count).collect()
    }

    fn peek(&mut self, index: usize) -> Option<&StreamRecord<'a>> {
        while self.ahead.len() <= index {
            self.ahead.push_back(self.rest.next()?);
        }
        self.ahead.get(index)
    }
}

fn start_hash(record: &StreamRecord<'_>) -> u32 {
    record.fingerprint as u32
}

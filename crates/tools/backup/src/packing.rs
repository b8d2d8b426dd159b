//! Cuts streams into spans, and packs those that the backup does not have yet into pieces.
//!
//! Spans are recognised by their contents alone. So it does not matter what happened to a stream in between, or which replica
//! is read.

use std::collections::{BTreeMap, VecDeque};
use std::{fmt, io};

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::{BlobLocation, BlobResult, Blobs, MissingBlob, StateMachine};
use rivermark_stream::backup::{StreamImage, StreamRecord, fingerprint};
use rivermark_types::BlobRef;

use crate::frame::Compressor;
use crate::listing::{LISTED_SPANS_MAX, ListedStream, PIECE_BYTES_TARGET, PieceLocation, Span};
use crate::report::stream_name;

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

/// Entries that cannot be read. It is displayed as the subject of a sentence.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) struct Damage {
    pub blob: BlobRef,
    location: Option<BlobLocation>,
}

impl Damage {
    pub fn in_machine(machine: &dyn StateMachine, MissingBlob(blob): MissingBlob, blobs: &dyn Blobs) -> Self {
        Self { blob, location: machine.locate(blob, blobs) }
    }

    pub fn behind(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some(location) => out.write_str(&entries_at(location)),
            None => write!(out, "the entries of blob {}", self.blob.id),
        }
    }
}

pub(crate) fn entries_at(BlobLocation { key, first, last }: &BlobLocation) -> String {
    format!("entries {first} to {last} of {}", stream_name(key))
}

/// Passes the pieces of `streams` to `emit`. Both they and `known` are in the order of keys. Blocks of known spans are not
/// read. If a blob is missing, a [`Damage`] is behind the error.
pub(crate) fn cut<'a>(
    streams: impl Iterator<Item = StreamImage<'a>>,
    known: impl Iterator<Item = ListedStream>,
    blobs: &dyn Blobs,
    emit: &mut dyn FnMut(Piece) -> io::Result<()>,
) -> io::Result<()> {
    let mut packer = Packer {
        data: Vec::new(),
        listing: Vec::new(),
        scratch: Vec::new(),
        compressor: Compressor::new()?,
        blobs,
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
    blobs: &'a dyn Blobs,
    emit: &'a mut dyn FnMut(Piece) -> io::Result<()>,
}

impl Packer<'_> {
    fn add(&mut self, stream: &StreamImage<'_>, known: BTreeMap<u32, Span>) -> io::Result<()> {
        let mut listed =
            ListedStream { key: stream.key.clone(), outline: stream.outline(), spans: Vec::new() };
        let blobs = self.blobs;
        let damaged =
            |MissingBlob(blob)| io::Error::other(Damage { blob, location: stream.locate(blob, blobs) });
        let mut cursor = Cursor { rest: stream.records(blobs).fuse(), ahead: VecDeque::new(), known };
        while let Some(span) = self.next_span(&mut cursor).map_err(damaged)? {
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

    fn next_span<'a>(
        &mut self,
        cursor: &mut Cursor<'a, impl Iterator<Item = BlobResult<StreamRecord<'a>>>>,
    ) -> BlobResult<Option<Span>> {
        if let Some(known) = cursor.take_known()? {
            return Ok(Some(known));
        }
        let records = cursor.take_new()?;
        let start = self.data.len();
        for record in &records {
            record.write(&mut self.data, &mut self.scratch)?;
        }
        Ok(records.first().map(|first| Span {
            start_hash: start_hash(first),
            fingerprint: fingerprint(&records),
            records: records.len() as u32,
            piece: PieceLocation::ENCLOSED,
            start: start as u32,
            bytes: (self.data.len() - start) as u32,
        }))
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

impl<'a, I: Iterator<Item = BlobResult<StreamRecord<'a>>>> Cursor<'a, I> {
    fn take_known(&mut self) -> BlobResult<Option<Span>> {
        let first = self.peek(0)?.map(start_hash);
        let Some(&span) = first.and_then(|first| self.known.get(&first)) else { return Ok(None) };
        let count = span.records as usize;
        let mut bytes = 0;
        for index in 0..count {
            match self.peek(index)? {
                Some(record) if bytes <= SPAN_BYTES_TARGET => bytes += record.bytes,
                _ => return Ok(None),
            }
        }
        if count == 0 || fingerprint(self.ahead.range(..count)) != span.fingerprint {
            return Ok(None);
        }
        self.ahead.drain(..count);
        Ok(Some(span))
    }

    /// Takes the records up to the next span boundary; none at the end of the stream.
    fn take_new(&mut self) -> BlobResult<Vec<StreamRecord<'a>>> {
        let mut count = 0;
        let mut bytes = 0;
        while let Some(record) = self.peek(count)? {
            bytes += record.bytes;
            let is_boundary = record.is_boundary;
            let start_hash = start_hash(record);
            if count > 0 && (is_boundary || bytes > SPAN_BYTES_TARGET || self.known.contains_key(&start_hash))
            {
                break;
            }
            count += 1;
        }
        Ok(self.ahead.drain(..count).collect())
    }

    fn peek(&mut self, index: usize) -> BlobResult<Option<&StreamRecord<'a>>> {
        while self.ahead.len() <= index
            && let Some(record) = self.rest.next()
        {
            self.ahead.push_back(record?);
        }
        Ok(self.ahead.get(index))
    }
}

fn start_hash(record: &StreamRecord<'_>) -> u32 {
    record.fingerprint as u32
}

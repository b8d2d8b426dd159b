//! Frames records and cuts them into chunks.

use bytes::{Bytes, BytesMut};
use rivermark_commands::varint::put_varint;
use rivermark_types::limits::SNAPSHOT_CHUNK_BYTES_MAX;

use super::record::{End, Record};
use crate::digest::Digest;

#[derive(Default)]
pub(crate) struct Chunker {
    count: u64,
    digest: Digest,
    encoded: Vec<u8>,
    length: Vec<u8>,
    /// Framed records that are not yet cut into chunks.
    waiting: BytesMut,
}

impl Chunker {
    pub fn push(&mut self, record: &Record<'_>) {
        self.frame(record);
        self.count += 1;
        self.digest.update(&self.encoded);
    }

    /// Adds the record that follows all others.
    pub fn end(&mut self) {
        self.frame(&Record::End(&End { records: self.count, digest: self.digest.value() }));
    }

    pub fn is_full(&self) -> bool {
        self.waiting.len() >= SNAPSHOT_CHUNK_BYTES_MAX
    }

    /// The next chunk. Until the end, the chunker must be full.
    pub fn take(&mut self) -> Option<Bytes> {
        let chunk = self.waiting.split_to(self.waiting.len().min(SNAPSHOT_CHUNK_BYTES_MAX));
        (!chunk.is_empty()).then(|| chunk.freeze())
    }

    fn frame(&mut self, record: &Record<'_>) {
        self.encoded.clear();
        record.encode(&mut self.encoded);
        self.length.clear();
        put_varint(&mut self.length, self.encoded.len() as u64);
        self.waiting.extend_from_slice(&self.length);
        self.waiting.extend_from_slice(&self.encoded);
    }
}

pub struct Chunks<'a> {
    records: Option<Box<dyn Iterator<Item = Record<'a>> + 'a>>,
    chunker: Chunker,
}

impl<'a> Chunks<'a> {
    pub(crate) fn new(records: impl Iterator<Item = Record<'a>> + 'a) -> Self {
        Self { records: Some(Box::new(records)), chunker: Chunker::default() }
    }
}

impl Iterator for Chunks<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while !self.chunker.is_full()
            && let Some(records) = &mut self.records
        {
            match records.next() {
                Some(record) => self.chunker.push(&record),
                None => {
                    self.records = None;
                    self.chunker.end();
                }
            }
        }
        self.chunker.take()
    }
}

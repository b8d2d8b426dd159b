//! Iterates over the records of a snapshot's streams, each with a fingerprint by which a later backup recognises it.

use std::sync::Arc;

use rivermark_commands::varint::put_varint;
use rivermark_commands::{BlobLocation, BlobResult, Blobs, Fields};
use rivermark_types::limits::BATCH_BYTES_TARGET;
use rivermark_types::{BlobRef, StreamKey};

use super::outline::Outline;
use crate::digest::Digest;
use crate::history::locate_in;
use crate::keyspace::object::ObjectRef;
use crate::outbox::outgoing::LeavingStream;
use crate::snapshot::image::Snapshot;
use crate::snapshot::record::Record;
use crate::snapshot::stream_records::{group_records, option_records};
use crate::snapshot::value_records::contents_from;
use crate::stream::Stream;
use crate::stream::blob::Blob;
use crate::stream::block::Block;

/// A record must fit into a command, and `stream-node-max-bytes` allows blocks that do not. Larger ones than this are split.
const BLOCK_BYTES_MAX: usize = BATCH_BYTES_TARGET;

/// One stream or value of a snapshot.
#[derive(Clone, Debug)]
pub struct StreamImage<'a> {
    pub key: StreamKey,
    object: ObjectRef<'a>,
}

pub struct StreamRecord<'a> {
    content: Content<'a>,
    /// A hash of the contents.
    pub fingerprint: u64,
    /// About how many bytes it takes.
    pub bytes: usize,
    /// Whether it tends to change at other times than the record before it.
    pub is_boundary: bool,
}

enum Content<'a> {
    Record(Record<'a>),
    /// A block is fetched only if it is written, and an earlier backup usually has it.
    Block(Blob<Block>, &'a dyn Blobs),
}

impl Snapshot {
    /// In the order of keys.
    pub fn stream_images(&self) -> impl Iterator<Item = StreamImage<'_>> {
        self.objects().map(|(key, object)| StreamImage { key: key.into_owned(), object })
    }
}

impl LeavingStream {
    /// The stream under the key that it gets at its receiver.
    pub fn image(&self) -> StreamImage<'_> {
        StreamImage { key: self.moved.to.clone(), object: self.object.view() }
    }
}

impl StreamImage<'_> {
    pub fn outline(&self) -> Outline {
        Outline::of(self.object)
    }

    /// `None` if the stream does not need the blob.
    pub fn locate(&self, blob: BlobRef, blobs: &dyn Blobs) -> Option<BlobLocation> {
        locate_in(&self.key, self.object.stream()?, &[blob].into(), blobs).into_iter().next()
    }

    /// Only sections are fetched until a record is written. The caller must stop at the first error.
    pub fn records<'a>(&'a self, blobs: &'a dyn Blobs) -> impl Iterator<Item = BlobResult<StreamRecord<'a>>> {
        let of_value =
            self.object.value().into_iter().flat_map(|value| contents_from(value, 0).map(hashed()));
        of_value.chain(self.object.stream().into_iter().flat_map(|stream| self.stream_records(stream, blobs)))
    }

    fn stream_records<'a>(
        &'a self,
        stream: &'a Stream,
        blobs: &'a dyn Blobs,
    ) -> impl Iterator<Item = BlobResult<StreamRecord<'a>>> {
        // Trimming changes the first block, and adding the last one.
        let edges = [1, stream.entries.block_count()];
        let blocks = (1..).zip(stream.entries.all_rows(blobs)).flat_map(move |(number, row)| {
            let (whole, parts) = match row {
                Ok(row) if row.bytes as usize <= BLOCK_BYTES_MAX => {
                    let fingerprint = row.block.reference().fingerprint;
                    let bytes = row.bytes as usize;
                    let content = Content::Block(row.block, blobs);
                    let is_boundary = edges.contains(&number);
                    (Some(Ok(StreamRecord { content, fingerprint, bytes, is_boundary })), Vec::new())
                }
                large => match large.and_then(|row| row.block.get(blobs)) {
                    Ok(block) => (None, split(&block)),
                    Err(missing) => (Some(Err(missing)), Vec::new()),
                },
            };
            whole.into_iter().chain(parts.into_iter().map(Ok))
        });
        let head = option_records(stream).map(hashed());
        head.chain(blocks).chain(group_records(stream).map(hashed()))
    }
}

impl<'a> StreamRecord<'a> {
    fn new(record: Record<'a>, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        record.encode(scratch);
        let mut digest = Digest::default();
        digest.update(scratch);
        let is_boundary = matches!(record, Record::Group(..));
        Self {
            content: Content::Record(record),
            fingerprint: digest.value(),
            bytes: scratch.len(),
            is_boundary,
        }
    }

    /// Appends the record with its length.
    ///
    /// # Errors
    /// The record's blob is missing.
    pub fn write(&self, out: &mut Vec<u8>, scratch: &mut Vec<u8>) -> BlobResult<()> {
        scratch.clear();
        match &self.content {
            Content::Record(record) => record.encode(scratch),
            Content::Block(block, blobs) => {
                Record::Block(block.get(*blobs)?.without_deleted_values()).encode(scratch)
            }
        }
        put_varint(out, scratch.len() as u64);
        out.extend_from_slice(scratch);
        Ok(())
    }
}

fn hashed<'a>() -> impl FnMut(Record<'a>) -> BlobResult<StreamRecord<'a>> {
    let mut scratch = Vec::new();
    move |record| Ok(StreamRecord::new(record, &mut scratch))
}

/// A hash of the contents of consecutive records.
pub fn fingerprint<'a, 'b: 'a>(records: impl IntoIterator<Item = &'a StreamRecord<'b>>) -> u64 {
    let mut digest = Digest::default();
    for record in records {
        digest.update(&record.fingerprint.to_le_bytes());
    }
    digest.value()
}

/// Packs the live entries of a block into smaller ones.
fn split<'a>(block: &Block) -> Vec<StreamRecord<'a>> {
    let mut entries = block
        .iter()
        .map(|entry| (entry.id, Fields::from_pairs(entry.fields().collect::<Vec<_>>())))
        .peekable();
    let parts = std::iter::from_fn(move || {
        let (id, fields) = entries.next()?;
        let mut part = Block::new(id, &fields, 0);
        while let Some((id, fields)) =
            entries.next_if(|(_, fields)| part.memory_bytes() + fields.packed().len() <= BLOCK_BYTES_MAX)
        {
            part.push(id, &fields);
        }
        Some(StreamRecord {
            is_boundary: true,
            ..StreamRecord::new(Record::Block(Arc::new(part)), &mut Vec::new())
        })
    });
    parts.collect()
}

//! Iterates over the records of a snapshot's streams, each with a fingerprint by which a later backup recognises it.

use rivermark_commands::Fields;
use rivermark_commands::varint::put_varint;
use rivermark_types::StreamKey;
use rivermark_types::limits::BATCH_BYTES_TARGET;

use super::outline::Outline;
use crate::digest::Digest;
use crate::outbox::outgoing::LeavingStream;
use crate::snapshot::image::Snapshot;
use crate::snapshot::record::{Record, stream_records};
use crate::stream::Stream;
use crate::stream::block::Block;

/// A record must fit into a command, and `stream-node-max-bytes` allows blocks that do not. Larger ones than this are split.
const BLOCK_BYTES_MAX: usize = BATCH_BYTES_TARGET;

/// One stream of a snapshot.
#[derive(Clone, Debug)]
pub struct StreamImage<'a> {
    pub key: StreamKey,
    stream: &'a Stream,
}

pub struct StreamRecord<'a> {
    record: Record<'a>,
    /// A hash of the contents.
    pub fingerprint: u64,
    /// About how many bytes it takes.
    pub bytes: usize,
    /// Whether it tends to change at other times than the record before it.
    pub is_boundary: bool,
}

impl Snapshot {
    /// In the order of keys.
    pub fn stream_images(&self) -> impl Iterator<Item = StreamImage<'_>> {
        self.streams.iter().map(|(key, stream)| StreamImage { key: key.clone(), stream })
    }
}

impl LeavingStream {
    /// The stream under the key that it gets at its receiver.
    pub fn image(&self) -> StreamImage<'_> {
        StreamImage { key: self.moved.to.clone(), stream: &self.stream }
    }
}

impl StreamImage<'_> {
    pub fn outline(&self) -> Outline {
        Outline::of(self.stream)
    }

    pub fn records(&self) -> impl Iterator<Item = StreamRecord<'_>> {
        let (mut scratch, mut blocks_seen) = (Vec::new(), 0);
        // Trimming changes the first block, and adding the last one.
        let edges = [1, self.stream.entries.block_count()];
        stream_records(&self.key, self.stream).skip(1).flat_map(move |record| {
            blocks_seen += usize::from(matches!(record, Record::Block(_)));
            let (whole, large) = match record {
                Record::Block(block) if block.memory_bytes() > BLOCK_BYTES_MAX => (None, Some(block)),
                Record::Block(block) => {
                    let (fingerprint, bytes) = (block.fingerprint(), block.memory_bytes());
                    (
                        Some(StreamRecord {
                            record,
                            fingerprint,
                            bytes,
                            is_boundary: edges.contains(&blocks_seen),
                        }),
                        None,
                    )
                }
                _ => (Some(StreamRecord::new(record, &mut scratch)), None),
            };
            // Boxed, because this is rare and would make the iterator large.
            whole.into_iter().chain(large.map(|block| Box::new(split(block))).into_iter().flatten())
        })
    }
}

impl<'a> StreamRecord<'a> {
    fn new(record: Record<'a>, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        record.encode(scratch);
        let mut digest = Digest::default();
        digest.update(scratch);
        let is_boundary = matches!(record, Record::Group(..));
        Self { record, fingerprint: digest.value(), bytes: scratch.len(), is_boundary }
    }

    /// Appends the record with its length.
    pub fn write(&self, out: &mut Vec<u8>, scratch: &mut Vec<u8>) {
        scratch.clear();
        self.record.encode(scratch);
        put_varint(out, scratch.len() as u64);
        out.extend_from_slice(scratch);
    }
}

/// A hash of the contents of consecutive records.
pub fn fingerprint<'a, 'b: 'a>(records: impl IntoIterator<Item = &'a StreamRecord<'b>>) -> u64 {
    let mut digest = Digest::default();
    records.into_iter().for_each(|record| digest.update(&record.fingerprint.to_le_bytes()));
    digest.value()
}

/// Packs the live entries of a block into smaller ones.
fn split(block: &Block) -> impl Iterator<Item = StreamRecord<'_>> {
    let mut entries = block
        .iter()
        .map(|entry| (entry.id, Fields::from_pairs(entry.fields().collect::<Vec<_>>())))
        .peekable();
    std::iter::from_fn(move || {
        let (id, fields) = entries.next()?;
        let mut part = Block::new(id, &fields, 0);
        while let Some((id, fields)) =
            entries.next_if(|(_, fields)| part.memory_bytes() + fields.packed().len() <= BLOCK_BYTES_MAX)
        {
            part.push(id, &fields);
        }
        let mut encoded = Vec::new();
        let StreamRecord { fingerprint, bytes, .. } = StreamRecord::new(Record::Block(&part), &mut encoded);
        Some(StreamRecord { record: Record::Encoded(encoded), fingerprint, bytes, is_boundary: true })
    })
}

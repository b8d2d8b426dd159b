//! A stream is sent as its snapshot records, split into pieces. So its size is not limited by that of a log entry, and
//! neither shard stalls for long.

use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::codec::Reader;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, StreamKey};

use super::inbox::ArrivingStream;
use super::outgoing::LeavingStream;
use crate::snapshot::RestoreError;
use crate::snapshot::chunks::Chunker;
use crate::snapshot::record::{Record, tag};
use crate::snapshot::restore::frame;
use crate::snapshot::stream_records::{group_records, head_records};
use crate::snapshot::stream_restore::StreamRestore;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

/// The pieces of a leaving stream. Every replica produces the same, so a new leader can resume where the old one stopped.
pub struct StreamPieces {
    leaving: Arc<LeavingStream>,
    chunker: Chunker,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Head,
    BlocksFrom(EntryId),
    Groups,
    Ended,
}

impl StreamPieces {
    pub fn new(leaving: Arc<LeavingStream>) -> Self {
        Self { leaving, chunker: Chunker::default(), stage: Stage::Head }
    }

    /// # Errors
    /// A blob is missing. The call may be repeated.
    pub fn next(&mut self, blobs: &dyn Blobs) -> BlobResult<Option<Bytes>> {
        let LeavingStream { moved, stream } = &*self.leaving;
        let mut cursor = stream.entries.blocks.cursor(blobs);
        while !self.chunker.is_full() {
            self.stage = match self.stage {
                Stage::Head => {
                    head_records(&moved.to, stream).for_each(|record| self.chunker.push(&record));
                    Stage::BlocksFrom(EntryId::MIN)
                }
                Stage::BlocksFrom(from) => match cursor.first_in(from, EntryId::MAX)? {
                    Some(row) => {
                        self.chunker.push(&Record::Block(row.block.get(blobs)?));
                        row.last.successor().map_or(Stage::Groups, Stage::BlocksFrom)
                    }
                    None => Stage::Groups,
                },
                Stage::Groups => {
                    group_records(stream).for_each(|record| self.chunker.push(&record));
                    self.chunker.end();
                    Stage::Ended
                }
                Stage::Ended => break,
            };
        }
        Ok(self.chunker.take())
    }
}

impl ArrivingStream {
    /// Takes the next piece. After the last one, returns the stream and its new key.
    pub fn push(
        &mut self,
        piece: &[u8],
        context: &BlobContext<'_>,
    ) -> Result<Option<(StreamKey, Stream)>, RestoreError> {
        self.pieces = self.pieces.saturating_add(1);
        self.waiting.extend_from_slice(piece);
        if frame(&self.waiting).is_none() {
            return Ok(None);
        }
        let resumed = self.stream.take().map(|(key, stream)| StreamRestore::resume(key, stream));
        let mut restore = resumed.unwrap_or_default();
        let mut rest = Bytes::from(std::mem::take(&mut self.waiting));
        while let Some((start, end)) = frame(&rest) {
            let record = rest.split_to(end).slice(start..);
            let mut reader = Reader::new(&record);
            match reader.byte()? {
                tag::END => return restore.pause()?.ok_or(RestoreError::Incomplete).map(Some),
                kind => restore.take(kind, &mut reader, context)?,
            }
            reader.finish()?;
        }
        (self.stream, self.waiting) = (restore.pause()?, rest.to_vec());
        Ok(None)
    }
}

//! A stream is sent as its snapshot records, split into pieces. So its size is not limited by that of a log entry, and
//! neither shard stalls for long.

use bytes::Bytes;
use rivermark_commands::codec::Reader;
use rivermark_types::StreamKey;

use super::inbox::ArrivingStream;
use super::outgoing::LeavingStream;
use crate::snapshot::RestoreError;
use crate::snapshot::chunks::Chunks;
use crate::snapshot::record::{stream_records, tag};
use crate::snapshot::restore::frame;
use crate::snapshot::stream_restore::StreamRestore;
use crate::stream::Stream;

impl LeavingStream {
    /// Every replica produces the same pieces, so a new leader can resume where the old one stopped.
    pub fn pieces(&self) -> Chunks<'_> {
        Chunks::new(stream_records(&self.moved.to, &self.stream))
    }
}

impl ArrivingStream {
    /// Takes the next piece. After the last one, returns the stream and its new key.
    pub fn push(&mut self, piece: &[u8]) -> Result<Option<(StreamKey, Stream)>, RestoreError> {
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
                kind => restore.take(kind, &mut reader)?,
            }
            reader.finish()?;
        }
        (self.stream, self.waiting) = (restore.pause()?, rest.to_vec());
        Ok(None)
    }
}

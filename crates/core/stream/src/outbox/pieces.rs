//! A stream or a value is sent as its snapshot records, split into pieces. So its size is not limited by that of a log entry, and
//! neither shard stalls for long.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{EntryId, StreamKey};

use crate::keyspace::object::Object;
use crate::outbox::outgoing::LeavingStream;
use crate::snapshot::chunks::Chunker;
use crate::snapshot::record::Record;
use crate::snapshot::stream_records::{group_records, head_records};
use crate::snapshot::value_records::contents_from;
use crate::stream::Stream;
use crate::value::Value;

/// The pieces of a leaving stream. Every replica produces the same, so a new leader can resume where the old one stopped.
pub struct StreamPieces {
    leaving: Arc<LeavingStream>,
    chunker: Chunker,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    Head,
    BlocksFrom(EntryId),
    Groups,
    MembersFrom(usize),
    Ended,
}

impl StreamPieces {
    pub fn new(leaving: Arc<LeavingStream>) -> Self {
        Self { leaving, chunker: Chunker::default(), phase: Phase::Head }
    }

    /// Returns the next piece, or `None` after the last.
    ///
    /// # Errors
    /// A blob is missing. The call may be repeated.
    pub fn next(&mut self, blobs: &dyn Blobs) -> BlobResult<Option<Bytes>> {
        let leaving = Arc::clone(&self.leaving);
        match &leaving.object {
            Object::Stream(stream) => self.fill_from_stream(&leaving.moved.to, stream, blobs)?,
            Object::Value(value) => self.fill_from_value(&leaving.moved.to, value),
        }
        Ok(self.chunker.take())
    }

    fn fill_from_value(&mut self, key: &StreamKey, value: &Value) {
        if matches!(self.phase, Phase::Head) {
            self.chunker.push(&Record::Value(Cow::Borrowed(key), value));
            self.phase = Phase::MembersFrom(0);
        }
        let Phase::MembersFrom(position) = &mut self.phase else { return };
        let mut records = contents_from(value, *position);
        while !self.chunker.is_full() {
            let Some(record) = records.next() else {
                self.phase = Phase::Ended;
                return self.chunker.end();
            };
            self.chunker.push(&record);
            *position += 1;
        }
    }

    fn fill_from_stream(&mut self, key: &StreamKey, stream: &Stream, blobs: &dyn Blobs) -> BlobResult<()> {
        let mut cursor = stream.entries.blocks.cursor(blobs);
        while !self.chunker.is_full() {
            self.phase = match self.phase {
                Phase::Head => {
                    for record in head_records(key, stream) {
                        self.chunker.push(&record);
                    }
                    Phase::BlocksFrom(EntryId::MIN)
                }
                Phase::BlocksFrom(from) => match cursor.first_in(from, EntryId::MAX)? {
                    Some(row) => {
                        self.chunker.push(&Record::Block(row.block.get(blobs)?));
                        row.last.successor().map_or(Phase::Groups, Phase::BlocksFrom)
                    }
                    None => Phase::Groups,
                },
                Phase::Groups => {
                    for record in group_records(stream) {
                        self.chunker.push(&record);
                    }
                    self.chunker.end();
                    Phase::Ended
                }
                Phase::Ended | Phase::MembersFrom(_) => break,
            };
        }
        Ok(())
    }
}

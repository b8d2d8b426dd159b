//! Streams that have the same blobs: copies, and those that move to another shard together with their files.
//!
//! Such a move first attaches a *provisional* stream at its receiver: references to the sender's blobs. Each replica of the receiver then links
//! the files on its own node, and only then is the stream committed. If any cannot, the stream is sent in pieces instead.

use std::collections::BTreeMap;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::MessageId;
use rivermark_types::{BlobId, StreamKey};

use crate::snapshot::record::tag;
use crate::snapshot::stream_restore::StreamRestore;
use crate::snapshot::{RestoreError, split_records};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

/// Part of the replicated state from `versions::ACCOUNTS` on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sharing {
    /// See [`rivermark_types::Roots::shared_upto`].
    pub shared_upto: BlobId,
    /// How many streams were ever attached here.
    pub attempts: u64,
    /// The arriving streams that are provisional, each with the machine's `last_attach` just after that.
    pub provisional: BTreeMap<MessageId, u64>,
}

impl WireValue for Sharing {
    fn encode(&self, out: &mut Vec<u8>) {
        ((self.shared_upto.get(), self.attempts), Vec::from_iter(self.provisional.clone())).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let ((shared_upto, attempts), provisional): (_, Vec<_>) = WireValue::decode(reader)?;
        Ok(Self {
            shared_upto: BlobId::new(shared_upto),
            attempts,
            provisional: provisional.into_iter().collect(),
        })
    }
}

/// Decodes `LeavingStream::shared_records`. All its blobs are cold.
pub(crate) fn shared_stream(records: &Bytes) -> Result<(StreamKey, Stream), RestoreError> {
    let mut restore = StreamRestore::default();
    for record in split_records(records) {
        let record = record?;
        let mut reader = Reader::new(&record);
        match reader.byte()? {
            kind @ (tag::SECTION | tag::TAIL) => {
                restore.take_reference(kind, &mut reader, BlobId::new(u64::MAX / 2))?
            }
            tag::BLOCK => return Err(RestoreError::Contradiction("a block beside history")),
            kind => restore.take(kind, &mut reader, &BlobContext::detached())?,
        }
        reader.finish()?;
    }
    restore.close()?.ok_or(RestoreError::Incomplete)
}

//! The form in which a block is stored and sent: its fields, then the packed bytes unchanged.

use std::sync::OnceLock;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_types::EntryId;

use super::{Block, DELETED, SAME_FIELDS};
use crate::digest::Digest;
use crate::stream::blob::Content;

/// The most bytes that the fields before the packed bytes take.
const HEADER_BYTES_MAX: usize = 64;

impl Block {
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.first.encode(out);
        self.last.encode(out);
        self.live.encode(out);
        self.deleted.encode(out);
        self.listpack_bytes.encode(out);
        rivermark_commands::varint::put_varint(out, self.packed.len() as u64);
        out.extend_from_slice(&self.packed);
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let block = Self::decode_trusted(reader)?;
        if block.is_valid() { Ok(block) } else { Err(DecodeError::Invalid("block")) }
    }

    fn decode_trusted(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            first: EntryId::decode(reader)?,
            last: EntryId::decode(reader)?,
            live: u32::decode(reader)?,
            deleted: u32::decode(reader)?,
            listpack_bytes: u32::decode(reader)?,
            packed: Bytes::decode(reader)?.to_vec(),
            fingerprint: OnceLock::new(),
        })
    }

    /// Whether the packed bytes are in order and agree with the counters.
    pub fn is_valid(&self) -> bool {
        let mut cursor = self.all();
        let (mut live, mut deleted) = (0u32, 0u32);
        let mut previous: Option<EntryId> = None;
        loop {
            let known = cursor.rest.first().is_none_or(|header| header & !(DELETED | SAME_FIELDS) == 0);
            let Some(entry) = cursor.next() else { break };
            let ascends = previous.is_none_or(|previous| previous < entry.id);
            if !known || !ascends || entry.pairs == 0 {
                return false;
            }
            let count = if entry.deleted { &mut deleted } else { &mut live };
            *count += 1;
            if previous.is_none() && entry.id != self.first {
                return false;
            }
            previous = Some(entry.id);
        }
        cursor.rest.is_empty()
            && previous == Some(self.last)
            && live > 0
            && (live, deleted) == (self.live, self.deleted)
    }
}

impl Content for Block {
    /// A hash of everything that [`Block::encode`] writes.
    fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| {
            let mut digest = Digest::default();
            // The other fields follow from the packed bytes.
            digest.update(
                [self.first.ms, self.first.seq, self.listpack_bytes.into()]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            );
            digest.update(&self.packed);
            digest.value()
        })
    }

    fn to_blob(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES_MAX + self.packed.len());
        self.encode(&mut out);
        out.into()
    }

    fn from_blob(bytes: &Bytes) -> Option<Self> {
        Self::decode_trusted(&mut Reader::new(bytes)).ok()
    }
}

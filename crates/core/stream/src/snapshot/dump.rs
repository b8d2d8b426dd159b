//! Converts one stream or value to bytes and back, for DUMP and RESTORE.
//!
//! The bytes are a header, its records as in a snapshot, and a hash of everything before it. They do
//! not include its name, version, identity or deadline, which belong to the key that it is restored to.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader};
use rivermark_commands::varint::put_varint;
use rivermark_commands::{BlobResult, Blobs};
use rivermark_types::{DatabaseIndex, StreamKey, versions};

use crate::digest::Digest;
use crate::keyspace::object::{Object, ObjectRef};
use crate::sizes;
use crate::snapshot::error::RestoreError;
use crate::snapshot::object_restore::ObjectRestore;
use crate::snapshot::record::{GroupRecord, Record, frame, tag};
use crate::snapshot::stream_records::whole_records;
use crate::snapshot::value_records::value_records;
use crate::stream::Stream;
use crate::stream::blob::BlobContext;

/// Identifies a dump. The last byte is the version of the format.
pub(super) const HEAD: [u8; 5] = *b"RMST\x01";
const HASH_BYTES: usize = size_of::<u64>();

/// The object as bytes; `None` if they would exceed `bytes_max`. With `zeroes_deleted`, they lack the values of deleted entries.
pub(crate) fn dump(
    object: ObjectRef<'_>,
    bytes_max: usize,
    zeroes_deleted: bool,
    blobs: &dyn Blobs,
) -> BlobResult<Option<Vec<u8>>> {
    let entry_bytes =
        |it: &Stream| it.entries.memory_bytes().saturating_sub(it.entries.block_count() * sizes::BLOCK);
    if object.stream().is_some_and(|stream| entry_bytes(stream) > bytes_max) {
        return Ok(None);
    }
    let key = StreamKey::new(DatabaseIndex::default(), Bytes::new());
    let mut bare =
        object.value().map_or_else(|| object.to_object(), |value| value.without_dead_letters().into());
    bare.set_version(1);
    bare.set_deadline(None);
    match &mut bare {
        Object::Stream(stream) => stream.identity = None,
        Object::Value(value) => value.suspend_field_expiry(false),
    }
    let records: Box<dyn Iterator<Item = _>> = match &bare {
        Object::Stream(stream) => Box::new(whole_records(&key, stream, blobs)),
        Object::Value(value) => Box::new(value_records(Cow::Borrowed(&key), value).map(Ok)),
    };
    let mut out = HEAD.to_vec();
    let mut encoded = Vec::new();
    for record in records {
        encoded.clear();
        match record? {
            Record::Block(block) if zeroes_deleted => {
                Record::Block(block.without_deleted_values()).encode(&mut encoded)
            }
            record => record.encode(&mut encoded),
        }
        put_varint(&mut out, encoded.len() as u64);
        // The hash must not double the buffer of a large string.
        out.reserve(encoded.len() + HASH_BYTES);
        out.extend_from_slice(&encoded);
        if out.len() + HASH_BYTES > bytes_max {
            return Ok(None);
        }
    }
    let hash = hash(&out);
    out.extend_from_slice(&hash);
    Ok(Some(out))
}

/// Restores the object from the bytes made by [`dump`].
pub(crate) fn undump(payload: &Bytes, context: &BlobContext<'_>) -> Result<Object, RestoreError> {
    let (records, found) = payload
        .len()
        .checked_sub(HASH_BYTES)
        .filter(|length| *length >= HEAD.len())
        .map(|length| (payload.slice(..length), &payload[length..]))
        .ok_or(RestoreError::Incomplete)?;
    if found != hash(&records) {
        return Err(RestoreError::DigestMismatch);
    }
    if records[..HEAD.len()] != HEAD {
        return Err(DecodeError::Invalid("dump").into());
    }
    let mut restore = ObjectRestore::default();
    let mut at = HEAD.len();
    while at < records.len() {
        let (start, end) = frame(&records[at..]).ok_or(RestoreError::Incomplete)?;
        let record = records.slice(at + start..at + end);
        let mut reader = Reader::new(&record);
        let kind = reader.byte()?;
        let first = at == HEAD.len();
        if first != matches!(kind, tag::STREAM | tag::VALUE) {
            return Err(RestoreError::Contradiction("not exactly one key"));
        }
        restore.take(kind, &mut reader, context)?;
        reader.finish()?;
        at += end;
    }
    let mut object = restore.close()?.map(|(_, object)| object);
    // No DUMP is suspended, but a client can write any payload.
    if let Some(Object::Value(value)) = &mut object {
        value.suspend_field_expiry(false);
    }
    object
        .filter(|it| it.view().value().is_none_or(|value| value.length() > 0))
        .ok_or(RestoreError::Incomplete)
}

/// The first cluster version that can restore a payload.
pub fn dump_version(payload: &Bytes) -> u32 {
    records_version(&records_of(payload))
}

pub fn is_dump_of_value(payload: &Bytes) -> bool {
    matches!(split_records(&records_of(payload)).next(), Some(Ok(record)) if record.first() == Some(&tag::VALUE))
}

/// [`dump_version`] for records with their lengths, as a backup has them.
pub fn records_version(records: &Bytes) -> u32 {
    match split_records(records).map_while(Result::ok).filter_map(|record| record.first().copied()).max() {
        Some(tag::IDEMPOTENCE_WITH_LOADS..) => versions::LOADS,
        Some(tag::EXPIRING_FIELD..) => versions::FIELD_DEADLINES,
        Some(tag::TIME_EPOCH..) => versions::TIME_RESET,
        Some(tag::GROUP_WITH_ACCOUNT..) => versions::ACCOUNTS,
        Some(tag::GROUP_EXTENDED..) => versions::QUEUES,
        _ => versions::FIRST,
    }
}

/// The dead-letter streams that the groups in a payload would write to.
pub fn dead_letters_in_dump(payload: &Bytes) -> Vec<Bytes> {
    let of_record = |record: Bytes| {
        let mut reader = Reader::new(&record);
        let kind = reader.byte().ok().filter(|kind| GroupRecord::TAGS.contains(kind))?;
        Some(
            GroupRecord::read(kind, &mut reader)
                .ok()?
                .dead_letter_names()
                .map(|name| name.clone())
                .collect::<BTreeSet<_>>(),
        )
    };
    split_records(&records_of(payload)).map_while(Result::ok).filter_map(of_record).flatten().collect()
}

/// Empty if the payload is no dump. Its hash is not checked.
fn records_of(payload: &Bytes) -> Bytes {
    let records = payload.strip_prefix(&HEAD).and_then(<[u8]>::split_last_chunk::<HASH_BYTES>);
    records.map_or_else(Bytes::new, |(records, _)| payload.slice_ref(records))
}

/// Callers must stop at the first error, because no record can be found behind it.
pub(crate) fn split_records(records: &Bytes) -> impl Iterator<Item = Result<Bytes, DecodeError>> {
    let mut reader = Reader::new(records);
    std::iter::from_fn(move || (!reader.is_empty()).then(|| reader.bytes()))
}

fn hash(bytes: &[u8]) -> [u8; HASH_BYTES] {
    let mut digest = Digest::default();
    digest.update(bytes);
    digest.value().to_le_bytes()
}

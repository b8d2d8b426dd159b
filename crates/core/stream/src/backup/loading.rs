//! Builds a stream incrementally from the records of a backup.

use bytes::Bytes;
use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::{StreamCounters, StreamTotals};
use rivermark_commands::policy::StreamPolicy;
use rivermark_commands::varint::put_varint;
use rivermark_types::{EntryId, KeyPosition, StreamKey};

use super::outline::{Outline, totals};
use crate::digest::Digest;
use crate::snapshot::record::{GroupRecord, tag};
use crate::snapshot::stream_restore::StreamRestore;
use crate::snapshot::value_records::{ValueRestore, member_of};
use crate::snapshot::{RestoreError, split_records};
use crate::stream::Stream;
use crate::stream::blob::BlobContext;
use crate::stream::policy::PolicyHead;
use crate::value::Value;
use crate::value::member::Member;

/// Validates the records of a stream or a value as a shard would, without keeping the entries of a stream.
#[derive(Debug)]
pub struct StreamValidator {
    expected: Outline,
    stream: Stream,
    dropped_entries: u64,
    value: Option<Value>,
}

/// What only a stream's records show, and not its outline.
#[derive(Debug)]
pub struct PolicySummary {
    pub options: StreamPolicy,
    pub delayed: u64,
    pub is_importing: bool,
}

impl StreamValidator {
    pub fn new(expected: Outline) -> Self {
        Self {
            expected,
            stream: empty_stream(expected.counters),
            dropped_entries: 0,
            value: expected.value_type.map(Value::empty),
        }
    }

    /// Takes the next `count` records.
    ///
    /// # Errors
    /// There are more or fewer, or a shard would refuse one.
    pub fn take(mut self, records: &Bytes, count: u32) -> Result<Self, RestoreError> {
        let records = split_records(records).collect::<Result<Vec<_>, _>>()?;
        if records.len() != count as usize {
            return Err(RestoreError::Contradiction("wrong number of records"));
        }
        if let Some(value) = self.value {
            return Ok(Self { value: Some(ValueRestore::extend(value, &records)?), ..self });
        }
        let context = BlobContext::detached();
        self.stream = extend(&StreamKey::lower_bound(KeyPosition::START), self.stream, &records, &context)?;
        // The last block stays, because the next one is checked against it.
        while let Some(summary) = self.stream.entries.blocks.first_summary() {
            self.dropped_entries += summary.totals().live;
            self.stream.entries.blocks.remove_first_section();
        }
        Ok(self)
    }

    /// `None` if the stream has no policy.
    pub fn policy(&self) -> Option<PolicySummary> {
        self.stream.policy.as_ref().map(|state| PolicySummary {
            options: state.head.options.clone(),
            delayed: state.delayed().len() as u64,
            is_importing: self.stream.is_importing(),
        })
    }

    /// # Errors
    /// The records do not add up to the outline.
    pub fn finish(self) -> Result<(), RestoreError> {
        let entries =
            self.value.map_or(self.stream.length() + self.dropped_entries, |value| value.length() as u64);
        let found = StreamTotals { entries, ..totals(&self.stream) };
        if found == self.expected.totals {
            Ok(())
        } else {
            Err(RestoreError::Contradiction("a stream's totals do not match its records"))
        }
    }
}

/// Returns the bytes after the first `count` records.
///
/// # Errors
/// There are fewer.
pub fn skip_records(records: &Bytes, count: u64) -> Result<Bytes, DecodeError> {
    let mut reader = Reader::new(records);
    for _ in 0..count {
        reader.bytes()?;
    }
    Ok(records.slice(records.len() - reader.remaining()..))
}

/// Leaves out the blocks for whose first ids `is_dropped` holds. Also returns how many records are left.
///
/// # Errors
/// A record is malformed.
pub fn drop_blocks(
    records: &Bytes,
    mut is_dropped: impl FnMut(EntryId) -> bool,
) -> Result<(Bytes, u64), DecodeError> {
    retain(records, |kind, reader| Ok(kind != tag::BLOCK || !is_dropped(EntryId::decode(reader)?)))
}

/// The members of a set in its records.
pub fn members_in(records: &Bytes) -> impl Iterator<Item = Bytes> {
    let members = split_records(records).map_while(Result::ok).filter_map(|record| member_of(&record));
    members.map(|member| Bytes::copy_from_slice(&member.name))
}

/// Identifies an item of a list.
pub fn item_hash(item: &[u8]) -> u64 {
    let mut digest = Digest::default();
    digest.update(item);
    digest.value()
}

/// Leaves out the items of a list for whose hashes `is_dropped` holds. Also returns how many records are left.
///
/// # Errors
/// A record is malformed.
pub fn drop_items(
    records: &Bytes,
    mut is_dropped: impl FnMut(u64) -> bool,
) -> Result<(Bytes, u64), DecodeError> {
    retain(records, |kind, reader| {
        Ok(kind != tag::MEMBER || !is_dropped(item_hash(&Member::decode(reader)?.name)))
    })
}

fn retain(
    records: &Bytes,
    mut is_kept: impl FnMut(u8, &mut Reader<'_>) -> Result<bool, DecodeError>,
) -> Result<(Bytes, u64), DecodeError> {
    let mut out = Vec::new();
    let mut count = 0;
    for record in split_records(records).collect::<Result<Vec<_>, _>>()? {
        let mut reader = Reader::new(&record);
        if is_kept(reader.byte()?, &mut reader)? {
            put_varint(&mut out, record.len() as u64);
            out.extend_from_slice(&record);
            count += 1;
        }
    }
    Ok((out.into(), count))
}

/// Puts a prefix before the dead-letter stream of each group, so that a prefixed copy does not write to that of its original.
///
/// # Errors
/// A record is malformed.
pub fn prefix_dead_letters(records: &Bytes, prefix: &[u8]) -> Result<Bytes, DecodeError> {
    if prefix.is_empty() {
        return Ok(records.clone());
    }
    rewrite(records, &GroupRecord::TAGS, |kind, reader, out| {
        let mut group = GroupRecord::read(kind, reader)?;
        for name in group.dead_letter_names() {
            *name = [prefix, name].concat().into();
        }
        group.write(out);
        Ok(())
    })
}

/// Switches RETAIN-AGE, RETAIN-BYTES and RETAIN-ACKED 0 off.
///
/// # Errors
/// A record is malformed.
pub fn remove_retention(records: &Bytes) -> Result<Bytes, DecodeError> {
    rewrite(
        records,
        &[tag::STREAM_POLICY, tag::STREAM_POLICY_EXTENDED, tag::STREAM_POLICY_WITH_OFFSET],
        |kind, reader, out| {
            let head = PolicyHead::decode(reader)?;
            let options =
                StreamPolicy { retain_age_s: 0, retain_bytes: 0, removes_acked: false, ..head.options };
            let mut head = PolicyHead { options, sweep: None, ..head };
            if head == PolicyHead::default() {
                // A load's position counts records, and an empty head would be none. This bound excludes no id.
                head.cancelled_below = EntryId::new(1, 0);
            }
            out.push(kind);
            head.encode(out);
            Ok(())
        },
    )
}

/// Replaces each record that has one of these tags with what `write` makes of it.
fn rewrite(
    records: &Bytes,
    tags: &[u8],
    write: impl Fn(u8, &mut Reader<'_>, &mut Vec<u8>) -> Result<(), DecodeError>,
) -> Result<Bytes, DecodeError> {
    let mut out = Vec::with_capacity(records.len());
    for mut record in split_records(records).collect::<Result<Vec<_>, _>>()? {
        let mut reader = Reader::new(&record);
        let kind = reader.byte()?;
        if tags.contains(&kind) {
            let mut changed = Vec::new();
            write(kind, &mut reader, &mut changed)?;
            record = changed.into();
        }
        put_varint(&mut out, record.len() as u64);
        out.extend_from_slice(&record);
    }
    Ok(out.into())
}

pub(crate) fn empty_stream(counters: StreamCounters) -> Stream {
    let StreamCounters { last_id, max_deleted_id, entries_added } = counters;
    Stream { last_id, max_deleted_id, entries_added, ..Stream::default() }
}

/// How many records the stream was built from.
pub(crate) fn record_count(stream: &Stream) -> u64 {
    let StreamTotals { groups, consumers, pending, .. } = totals(stream);
    let idempotence = stream.idempotence.as_ref().map_or(0, |idempotence| 1 + idempotence.pairs().count());
    let policy = stream.policy.as_ref();
    let policy = policy.map_or(0, |state| {
        usize::from(state.head != PolicyHead::default()) + state.delayed().len() + state.forged.len()
    });
    let jobs: usize = stream
        .groups
        .values()
        .map(|group| group.jobs.all().len() + group.pending.queue_heads().count())
        .sum();
    (idempotence + policy + jobs + stream.entries.block_count()) as u64 + groups + consumers + pending
}

pub(crate) fn extend(
    key: &StreamKey,
    stream: Stream,
    records: &[Bytes],
    context: &BlobContext<'_>,
) -> Result<Stream, RestoreError> {
    let mut restore = StreamRestore::resume(key.clone(), stream);
    for record in records {
        let mut reader = Reader::new(record);
        match reader.byte()? {
            tag::STREAM => return Err(RestoreError::Contradiction("a stream within a stream")),
            kind => restore.take(kind, &mut reader, context)?,
        }
        reader.finish()?;
    }
    restore.pause()?.map(|(_, stream)| stream).ok_or(RestoreError::Incomplete)
}

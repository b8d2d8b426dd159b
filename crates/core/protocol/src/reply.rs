//! Writes the outcomes of shards as replies, in the same form as Redis.
//!
//! Entries are copied directly from their packed form into the connection's buffer, without an allocation per entry.

mod info;
pub mod policy;
mod value;

use std::vec::IntoIter;

use rivermark_commands::fields::FieldsIter;
use rivermark_commands::outcome::{
    AutoClaimed, Claimed, Delivery, PendingEntry, PendingSummary, ScanPage, StreamClaims, StreamsRead,
};
use rivermark_commands::{Entries, Outcome};
use rivermark_types::{EntryId, KeyPosition, StreamKey};

use crate::redis_version::RedisVersion;
use crate::reply_error::ReplyError;
use crate::resp::{Protocol, ReplyWriter};

/// Writes an outcome as the reply to its command or query.
pub fn write_outcome(outcome: Outcome, version: RedisVersion, writer: &mut ReplyWriter<'_>) {
    match outcome {
        Outcome::Done => writer.ok(),
        Outcome::Integer(value) | Outcome::Unfinished { removed: value, .. } => writer.integer(value),
        Outcome::Nil => writer.null(),
        Outcome::NilArray | Outcome::WatchFailed => writer.null_array(),
        Outcome::EntryId(id) => writer.entry_id(id),
        Outcome::EntryIds(ids) => write_ids(ids, writer),
        Outcome::Entries(entries) => write_entries(&entries, writer),
        Outcome::Streams(streams) => write_streams(&streams, writer),
        Outcome::StreamsClaimed(streams) => write_claims(streams, writer),
        Outcome::AutoClaimed(claimed) => auto_claimed(claimed, writer),
        Outcome::PendingSummary(summary) => pending_summary(&summary, writer),
        Outcome::PendingRange(pending) => writer.list(pending, pending_entry),
        Outcome::StreamInfo(stream) => info::stream(&stream, version, writer),
        Outcome::StreamFull(stream) => info::stream_full(*stream, version, writer),
        Outcome::Groups(groups) => info::groups(&groups, writer),
        Outcome::Consumers(consumers) => info::consumers(&consumers, writer),
        Outcome::Account(info) => writer.frame(&policy::account(&info.account)),
        Outcome::GroupPolicy(info) => writer.frame(&policy::group(&info)),
        Outcome::StreamPolicy(info) => writer.frame(&policy::stream(&info)),
        Outcome::Loss(loss) => writer.frame(&policy::loss(&loss)),
        Outcome::KeyType(kind) => writer.simple(kind.name()),
        Outcome::Value(outcome) => value::write(outcome, writer),
        // A migration has split its transaction, so nobody has counted the receivers.
        Outcome::Published(_) => writer.integer(0),
        Outcome::Script(outcome) => writer.encoded(&outcome.reply),
        Outcome::Keys(keys) => write_keys(keys, writer),
        Outcome::ScanPage(page) => scan_page(page, writer),
        Outcome::KeyspaceCounts(counts) => {
            writer.array(counts.len());
            for count in counts {
                writer.array(3);
                writer.integer(i64::from(count.database));
                writer.unsigned(count.keys);
                writer.unsigned(count.expiring);
            }
        }
        Outcome::KeyVersions(versions) => {
            writer.array(versions.len());
            for version in &versions {
                writer.unsigned(*version);
            }
        }
        Outcome::Integers(values) => {
            writer.array(values.len());
            for value in &values {
                writer.integer(*value);
            }
        }
        Outcome::Bytes(bytes) => writer.bulk(&bytes),
        Outcome::Transaction(outcomes) | Outcome::Posted { own: outcomes, .. } => {
            writer.array(outcomes.len());
            for outcome in outcomes {
                write_outcome(outcome, version, writer);
            }
        }
        Outcome::Waiting { .. }
        | Outcome::MoveWatermarks(_)
        | Outcome::Changes(_)
        | Outcome::PartialTrim(_) => writer.error(&ReplyError::OutcomeUnknown),
        Outcome::Rejected(rejection) => writer.error(&ReplyError::from(&rejection)),
    }
}

/// Writes one page of SCAN: the cursor, then the keys. After the last page there is no cursor, which is written as zero.
fn scan_page(page: ScanPage, writer: &mut ReplyWriter<'_>) {
    writer.array(2);
    writer.bulk_integer(page.next.map_or(0, KeyPosition::get));
    write_keys(page.keys, writer);
}

fn write_keys(keys: Vec<StreamKey>, writer: &mut ReplyWriter<'_>) {
    let bytes = keys.iter().map(|key| key.name().len()).sum();
    writer.array(keys.len());
    writer.items(keys.into_iter(), bytes, |key, writer| writer.bulk(key.name()));
}

/// Writes the entries read from several streams, or the null array if there are none.
fn write_streams(read: &StreamsRead, writer: &mut ReplyWriter<'_>) {
    if read.streams.is_empty() {
        return writer.null_array();
    }
    streams_head(read.streams.len(), writer);
    for stream in &read.streams {
        stream_head(&stream.key, writer);
        write_entries(&stream.entries, writer);
    }
}

/// Writes the entries that XREADGROUP read with CLAIM. Each one includes its idle time and delivery count from before.
fn write_claims(streams: Vec<StreamClaims>, writer: &mut ReplyWriter<'_>) {
    streams_head(streams.len(), writer);
    for StreamClaims { read, deliveries } in streams {
        stream_head(&read.key, writer);
        if deliveries.is_empty() {
            write_entries(&read.entries, writer);
            continue;
        }
        writer.array(read.entries.len());
        write_each_claim(&read.entries, deliveries.into_iter(), writer);
    }
}

fn write_each_claim(entries: &Entries, mut deliveries: IntoIter<Delivery>, writer: &mut ReplyWriter<'_>) {
    let mut iter = entries.iter();
    while !writer.is_chunk_full() {
        let Some((entry, delivery)) = iter.next().zip(deliveries.next()) else { return };
        writer.array(4);
        write_id_and_fields(entry.id, entry.fields, writer);
        writer.unsigned(delivery.idle_ms);
        writer.unsigned(delivery.delivery_count);
    }
    let rest = entries.rest(&iter);
    if !rest.is_empty() {
        let bytes = rest.packed().len() + size_of_val(deliveries.as_slice());
        writer.defer(bytes, move |writer| write_each_claim(&rest, deliveries, writer));
    }
}

fn streams_head(count: usize, writer: &mut ReplyWriter<'_>) {
    match writer.protocol() {
        Protocol::Resp2 => writer.array(count),
        Protocol::Resp3 => writer.map(count),
    }
}

fn stream_head(key: &StreamKey, writer: &mut ReplyWriter<'_>) {
    if writer.protocol() == Protocol::Resp2 {
        writer.array(2);
    }
    writer.bulk(key.name());
}

fn write_entries(entries: &Entries, writer: &mut ReplyWriter<'_>) {
    writer.array(entries.len());
    write_each_entry(entries, writer);
}

fn write_each_entry(entries: &Entries, writer: &mut ReplyWriter<'_>) {
    let mut iter = entries.iter();
    while !writer.is_chunk_full() {
        let Some(entry) = iter.next() else { return };
        write_entry(entry.id, entry.fields, writer);
    }
    let rest = entries.rest(&iter);
    if !rest.is_empty() {
        writer.defer(rest.packed().len(), move |writer| write_each_entry(&rest, writer));
    }
}

fn write_entry(id: EntryId, fields: Option<FieldsIter<'_>>, writer: &mut ReplyWriter<'_>) {
    writer.array(2);
    write_id_and_fields(id, fields, writer);
}

fn write_id_and_fields(id: EntryId, fields: Option<FieldsIter<'_>>, writer: &mut ReplyWriter<'_>) {
    writer.entry_id(id);
    let Some(fields) = fields else { return writer.null_array() };
    // The iterator's size hint is exact.
    writer.array(fields.size_hint().0 * 2);
    for (field, value) in fields {
        writer.bulk(field);
        writer.bulk(value);
    }
}

fn write_ids(ids: Vec<EntryId>, writer: &mut ReplyWriter<'_>) {
    writer.list(ids, |id, writer| writer.entry_id(id));
}

fn auto_claimed(outcome: AutoClaimed, writer: &mut ReplyWriter<'_>) {
    writer.array(3);
    writer.entry_id(outcome.cursor);
    match outcome.claimed {
        Claimed::Entries(entries) => write_entries(&entries, writer),
        Claimed::Ids(ids) => write_ids(ids, writer),
    }
    write_ids(outcome.deleted, writer);
}

fn pending_summary(summary: &PendingSummary, writer: &mut ReplyWriter<'_>) {
    writer.array(4);
    writer.unsigned(summary.count);
    match summary.range {
        Some((lowest, greatest)) => {
            writer.entry_id(lowest);
            writer.entry_id(greatest);
        }
        None => {
            writer.null();
            writer.null();
        }
    }
    // Entries that XNACK has released are pending without a consumer, and then the list is empty.
    if summary.count == 0 {
        return writer.null_array();
    }
    writer.array(summary.consumers.len());
    for (consumer, count) in &summary.consumers {
        writer.array(2);
        writer.bulk(consumer.as_bytes());
        writer.bulk_integer(*count);
    }
}

fn pending_entry(entry: PendingEntry, writer: &mut ReplyWriter<'_>) {
    writer.array(4);
    writer.entry_id(entry.id);
    writer.bulk(entry.consumer.as_bytes());
    match entry.idle_ms {
        Some(idle_ms) => writer.unsigned(idle_ms),
        None => writer.integer(-1),
    }
    writer.unsigned(entry.delivery_count);
}

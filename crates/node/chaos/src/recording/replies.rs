//! Translates a reply of either protocol into the oracle's terms.

use rivermark_commands::policy::{Locator, Notation};
use rivermark_oracle::operation::Delivery;
use rivermark_oracle::{Operation, Reply};
use rivermark_resp::Reply as Wire;
use rivermark_types::{DatabaseIndex, EntryId};
use rivermark_workload::replies::{self, Shape, entries_with};

use crate::recording::{Recording, digest, name, stream_name};

/// Codes in the replies to XDELEX and XACKDEL.
const NOT_FOUND: Wire = Wire::Integer(-1);
const DELETED: Wire = Wire::Integer(1);

/// Drops the ids that a deletion has left in the stream, according to its reply.
pub fn retain_deleted(ids: &mut Vec<EntryId>, wire: &Wire) {
    match wire {
        Wire::Integer(0) => ids.clear(),
        Wire::Array(codes) => {
            let mut codes = codes.iter();
            ids.retain(|_| codes.next() == Some(&DELETED));
        }
        _ => {}
    }
}

/// The part of a reply that belongs to an operation. `None` if it says nothing about the stream.
pub fn translate(operation: &mut Operation, database: DatabaseIndex, wire: &Wire) -> Option<Reply> {
    let shape = Shape::of(operation);
    // XACKDEL and XDELEX have a code for each id.
    if let (Shape::Count, Wire::Array(codes)) = (shape, wire) {
        return Some(Reply::Count { count: codes.iter().filter(|code| **code != NOT_FOUND).count() as u64 });
    }
    match operation {
        Operation::Xread { .. } if wire.is_null() => Some(Reply::Entries { entries: Vec::new() }),
        Operation::Xread { key, count, .. } => {
            let entries = entries_with(of_stream(wire, database, key)?, digest_of)
                .filter(|entries| !entries.is_empty())?;
            // Limits on the whole reply can cut it short, so the read promises nothing beyond its last entry.
            *count = Some(entries.len());
            Some(Reply::Entries { entries })
        }
        Operation::Xreadgroup { key, .. } => match of_stream(wire, database, key) {
            Some(list) => shape.parse(list, digest_of),
            None => Some(Reply::Deliveries { entries: Vec::new() }),
        },
        // COUNT 0 gets a null.
        Operation::Xrange { .. } | Operation::Xrevrange { .. } if wire.is_null() => {
            Some(Reply::Entries { entries: Vec::new() })
        }
        _ => shape.parse(wire, digest_of),
    }
}

/// The entries of one stream in a reply to XREAD or XREADGROUP.
fn of_stream<'a>(wire: &'a Wire, database: DatabaseIndex, name: &str) -> Option<&'a Wire> {
    let is_named = |key: &Wire| matches!(key, Wire::Bulk(key) if stream_name(database, key) == name);
    match wire {
        Wire::Map(streams) => streams.iter().find(|(key, _)| is_named(key)).map(|(_, entries)| entries),
        _ => wire.items().iter().map(Wire::items).find(|pair| pair.first().is_some_and(is_named))?.get(1),
    }
}

/// Looks through all entries in a reply. They are not taken from XADD, because a policy may be set after that.
pub fn remember_order_keys(recording: &mut Recording, wire: &Wire) {
    match (wire, wire.items()) {
        _ if recording.order_field.is_none() && recording.policies.order_fields.is_empty() => {}
        (Wire::Map(streams), _) => {
            for (_, entries) in streams {
                remember_order_keys(recording, entries);
            }
        }
        (_, [Wire::Bulk(_), fields, ..]) if let words @ [Wire::Bulk(_), ..] = fields.items() => {
            for field in recording.order_field.iter().chain(&recording.policies.order_fields) {
                let pairs = || words.as_chunks().0.iter().map(|[key, value]| (bytes(key), bytes(value)));
                let in_field = pairs().find(|(own, _)| name(own) == *field).map(|(_, value)| value.into());
                let at_path = || Locator::new(field.as_bytes(), Notation::Path).ok()?.key_of(pairs());
                if let Some(key) = in_field.or_else(at_path) {
                    let entry = (digest(words.iter().map(bytes)), field.clone());
                    recording.order_keys.insert(entry, name(&key));
                }
            }
        }
        (_, items) => {
            for item in items {
                remember_order_keys(recording, item);
            }
        }
    }
}

fn bytes(word: &Wire) -> &[u8] {
    if let Wire::Bulk(bytes) = word { bytes } else { &[] }
}

/// The entries in a reply like that of XRANGE or XCLAIM, with their digests.
pub fn deliveries(wire: &Wire) -> Option<Vec<Delivery>> {
    // The reader of the final state passes a null for a stream that is gone.
    if wire.is_null() {
        return Some(Vec::new());
    }
    replies::deliveries(wire, digest_of)
}

fn digest_of(fields: &Wire) -> Option<String> {
    Some(digest(fields.items().iter().map(bytes)))
}

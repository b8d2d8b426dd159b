//! Translates a reply of either protocol into the oracle's terms.

use rivermark_commands::policy::{Locator, Notation};
use rivermark_oracle::operation::{Delivery, Entry};
use rivermark_oracle::{Operation, Reply};
use rivermark_resp::Reply as Wire;
use rivermark_types::{DatabaseIndex, EntryId};
use rivermark_workload::commands::id;

use super::{Recording, digest, name, stream_name};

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
    Some(match operation {
        // With NOMKSTREAM, a null means that nothing was added.
        Operation::Xadd { .. } => Reply::Added { id: id(wire)? },
        Operation::Xlen { .. }
        | Operation::Xack { .. }
        | Operation::Xdel { .. }
        | Operation::Xtrim { .. }
        | Operation::XgroupDestroy { .. }
        | Operation::XgroupDelconsumer { .. } => match wire {
            Wire::Integer(count) => Reply::Count { count: u64::try_from(*count).ok()? },
            // XACKDEL has a code for each id.
            Wire::Array(codes) => {
                Reply::Count { count: codes.iter().filter(|code| **code != NOT_FOUND).count() as u64 }
            }
            _ => return None,
        },
        Operation::XgroupCreate { .. } | Operation::XgroupSetid { .. } => Reply::Done,
        Operation::Xrange { .. } | Operation::Xrevrange { .. } => Reply::Entries { entries: entries(wire)? },
        Operation::Xread { .. } if wire.is_null() => Reply::Entries { entries: Vec::new() },
        Operation::Xread { key, count, .. } => {
            let entries = entries(of_stream(wire, database, key)?).filter(|entries| !entries.is_empty())?;
            // Limits on the whole reply can cut it short, so the read promises nothing beyond its last entry.
            *count = Some(entries.len());
            Reply::Entries { entries }
        }
        Operation::Xreadgroup { key, .. } => Reply::Deliveries {
            entries: of_stream(wire, database, key).map_or(Some(Vec::new()), deliveries)?,
        },
        Operation::Xclaim { .. } => Reply::Deliveries { entries: deliveries(wire)? },
        Operation::Xautoclaim { .. } => {
            let [next, claimed, rest @ ..] = wire.items() else { return None };
            let deleted = rest.iter().flat_map(Wire::items).map(id).collect::<Option<_>>()?;
            Reply::Claimed { next: id(next)?, entries: deliveries(claimed)?, deleted }
        }
    })
}

/// The entries of one stream in a reply to XREAD or XREADGROUP.
fn of_stream<'a>(wire: &'a Wire, database: DatabaseIndex, name: &str) -> Option<&'a Wire> {
    let is_named = |key: &Wire| matches!(key, Wire::Bulk(key) if stream_name(database, key) == name);
    match wire {
        Wire::Map(streams) => streams.iter().find(|(key, _)| is_named(key)).map(|(_, entries)| entries),
        _ => wire.items().iter().map(Wire::items).find(|pair| pair.first().is_some_and(is_named))?.get(1),
    }
}

fn entries(wire: &Wire) -> Option<Vec<Entry>> {
    let complete = |delivery: Delivery| Some(Entry { id: delivery.id, payload: delivery.payload? });
    deliveries(wire)?.into_iter().map(complete).collect()
}

/// Looks through all entries in a reply. They are not taken from XADD, because a policy may be set after that.
pub fn remember_order_keys(recording: &mut Recording, wire: &Wire) {
    match (wire, wire.items()) {
        _ if recording.order_field.is_none() && recording.policies.order_fields.is_empty() => {}
        (Wire::Map(streams), _) => {
            streams.iter().for_each(|(_, entries)| remember_order_keys(recording, entries))
        }
        (_, [Wire::Bulk(_), fields, ..]) if let words @ [Wire::Bulk(_), ..] = fields.items() => {
            for field in recording.order_field.iter().chain(&recording.policies.order_fields) {
                let pairs = || words.chunks_exact(2).map(|pair| (bytes(&pair[0]), bytes(&pair[1])));
                let in_field = pairs().find(|(own, _)| name(own) == *field).map(|(_, value)| value.into());
                let at_path = || Locator::new(field.as_bytes(), Notation::Path).ok()?.key_of(pairs());
                if let Some(key) = in_field.or_else(at_path) {
                    let entry = (digest(words.iter().map(bytes)), field.clone());
                    recording.order_keys.insert(entry, name(&key));
                }
            }
        }
        (_, items) => items.iter().for_each(|item| remember_order_keys(recording, item)),
    }
}

fn bytes(word: &Wire) -> &[u8] {
    if let Wire::Bulk(bytes) = word { bytes } else { &[] }
}

/// The entries in a reply like that of XRANGE or XCLAIM, with their digests.
pub fn deliveries(wire: &Wire) -> Option<Vec<Delivery>> {
    let delivery = |item: &Wire| match item.items() {
        [entry, fields, ..] => {
            let payload = (!fields.is_null()).then(|| digest(fields.items().iter().map(bytes)));
            Some(Delivery { id: id(entry)?, payload })
        }
        // JUSTID.
        _ => Some(Delivery { id: id(item)?, payload: None }),
    };
    wire.items().iter().filter(|item| !item.is_null()).map(delivery).collect()
}

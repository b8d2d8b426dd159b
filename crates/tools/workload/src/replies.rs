//! The one parser of replies, for all workloads and for the proxies of `rivermark chaos`.

use rivermark_oracle::observation::FinalPending;
use rivermark_oracle::operation::{Delivery, Entry, Reply};
use rivermark_oracle::{Account, Operation};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;

use crate::commands::FIELD;

/// Error codes which guarantee that the command was not applied. Any other code means an unknown outcome.
const REFUSALS: &[&str] = &[
    "ERR",
    "NOGROUP",
    "BUSYGROUP",
    "WRONGTYPE",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "MOVED",
    "ASK",
    "LOADING",
    "OOM",
    "NOAUTH",
    "NOPERM",
    "EXECABORT",
    "TRIMMED",
];
/// An internal error has an unknown outcome, despite its code.
const INTERNAL: &str = "ERR internal error";

/// Derives the token that identifies an entry from its fields. `None` if the workload cannot have written those fields.
pub type PayloadOf = fn(&Wire) -> Option<String>;

/// The form of a successful reply.
#[derive(Clone, Copy)]
pub enum Shape {
    Done,
    Id,
    Count,
    Entries,
    Deliveries,
    /// The reply to XAUTOCLAIM.
    Claimed,
}

impl Shape {
    pub fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Xadd { .. } => Self::Id,
            Operation::Xlen { .. }
            | Operation::Xack { .. }
            | Operation::Xdel { .. }
            | Operation::Xtrim { .. }
            | Operation::XgroupDestroy { .. }
            | Operation::XgroupDelconsumer { .. } => Self::Count,
            Operation::XgroupCreate { .. } | Operation::XgroupSetid { .. } => Self::Done,
            Operation::Xrange { .. } | Operation::Xrevrange { .. } | Operation::Xread { .. } => Self::Entries,
            Operation::Xreadgroup { .. } | Operation::Xclaim { .. } => Self::Deliveries,
            Operation::Xautoclaim { .. } => Self::Claimed,
        }
    }

    /// `None` if the reply has another form. For XREAD and XREADGROUP, `wire` is the list of one stream.
    pub fn parse(self, wire: &Wire, payload_of: PayloadOf) -> Option<Reply> {
        match self {
            Self::Done => (wire.text()? == "OK").then_some(Reply::Done),
            Self::Id => Some(Reply::Added { id: id(wire)? }),
            Self::Count => Some(Reply::Count { count: number(wire)? }),
            Self::Entries => Some(Reply::Entries { entries: entries_with(wire, payload_of)? }),
            Self::Deliveries => Some(Reply::Deliveries { entries: deliveries(wire, payload_of)? }),
            Self::Claimed => {
                let [next, claimed, deleted] = array(wire)? else { return None };
                let deleted = array(deleted)?.iter().map(id).collect::<Option<_>>()?;
                Some(Reply::Claimed { next: id(next)?, entries: deliveries(claimed, payload_of)?, deleted })
            }
        }
    }
}

/// Parses the reply to an operation of an [`Actor`](crate::Actor).
pub(crate) fn parse_reply(operation: &Operation, wire: &Wire) -> Option<Reply> {
    let wire = match operation {
        Operation::Xread { key, .. } | Operation::Xreadgroup { key, .. } => single_stream_entries(wire, key)?,
        _ => wire,
    };
    Shape::of(operation).parse(wire, only_field)
}

/// The list for the one stream of an XREAD or XREADGROUP. The list is empty for a null reply.
pub fn single_stream_entries<'a>(wire: &'a Wire, key: &str) -> Option<&'a Wire> {
    static EMPTY: Wire = Wire::Array(Vec::new());
    if wire.is_null() {
        return Some(&EMPTY);
    }
    let [stream] = array(wire)? else { return None };
    let [name, list] = array(stream)? else { return None };
    (name.text()? == key).then_some(list)
}

/// The entries in a reply like that of XRANGE, if the payload is their only field.
pub fn entries(list: &Wire) -> Option<Vec<Entry>> {
    entries_with(list, only_field)
}

pub fn entries_with(list: &Wire, payload_of: PayloadOf) -> Option<Vec<Entry>> {
    array(list)?.iter().map(|item| entry(item, payload_of)).collect()
}

pub fn entry(item: &Wire, payload_of: PayloadOf) -> Option<Entry> {
    let Delivery { id, payload } = delivery(item, payload_of)?;
    Some(Entry { id, payload: payload? })
}

pub fn deliveries(list: &Wire, payload_of: PayloadOf) -> Option<Vec<Delivery>> {
    array(list)?.iter().map(|item| delivery(item, payload_of)).collect()
}

fn delivery(item: &Wire, payload_of: PayloadOf) -> Option<Delivery> {
    match item.items() {
        // The entry was deleted while it was pending.
        [entry, fields, ..] if fields.is_null() => Some(Delivery { id: id(entry)?, payload: None }),
        [entry, fields, ..] => Some(Delivery { id: id(entry)?, payload: Some(payload_of(fields)?) }),
        // The command had JUSTID.
        _ => Some(Delivery { id: id(item)?, payload: None }),
    }
}

/// The payload of an entry that may have other fields too.
pub fn payload_field(fields: &Wire) -> Option<String> {
    field(fields, FIELD)?.text()
}

fn only_field(fields: &Wire) -> Option<String> {
    if fields.items().len() == 2 { payload_field(fields) } else { None }
}

pub fn number(wire: &Wire) -> Option<u64> {
    if let Wire::Integer(value) = wire { u64::try_from(*value).ok() } else { None }
}

pub fn id(wire: &Wire) -> Option<EntryId> {
    EntryId::parse(wire.text()?.as_bytes(), 0).ok()
}

/// The value that follows a name in a flat list of names and values.
pub fn field<'a>(list: &'a Wire, name: &str) -> Option<&'a Wire> {
    let (pairs, _) = list.items().as_chunks();
    pairs.iter().find(|[key, _]| key.text().as_deref() == Some(name)).map(|[_, value]| value)
}

/// Interprets the reply to XINFO POLICY with ACCOUNT.
pub fn account(wire: &Wire) -> Option<Account> {
    let number = |name| number(field(wire, name)?);
    Some(Account {
        offered: number("offered")?,
        acknowledged: number("acknowledged")?,
        open: number("open")?,
        dead_lettered: number("dead-lettered")?,
        discarded: number("discarded")?,
        lost: number("lost")?,
        filtered: number("filtered")?,
    })
}

/// Interprets a row in the reply to XPENDING with a range.
pub fn pending_entry(row: &Wire) -> Option<FinalPending> {
    let [id_part, consumer, _idle, Wire::Integer(count)] = row.items() else { return None };
    Some(FinalPending {
        id: id(id_part)?,
        consumer: consumer.text()?,
        delivery_count: u64::try_from(*count).ok()?,
    })
}

fn array(wire: &Wire) -> Option<&[Wire]> {
    match wire {
        Wire::Array(items) => Some(items),
        _ => None,
    }
}

/// Whether an error guarantees that the command was not applied.
pub fn is_refusal(error: &str) -> bool {
    let code = error.split(' ').next().unwrap_or_default();
    REFUSALS.contains(&code) && !error.starts_with(INTERNAL)
}

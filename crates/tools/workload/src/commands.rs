//! Translates history operations into commands, and server replies into history replies.

use rivermark_oracle::Operation;
use rivermark_oracle::accounts::Account;
use rivermark_oracle::observation::FinalPending;
use rivermark_oracle::operation::{
    ClaimForm, Cursor, Delivery, Entry, GroupFrom, Idempotence, ReadFrom, Reply, Wait,
};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;

/// The entry field that holds the payload token.
pub(crate) const FIELD: &str = "payload";
/// How long a blocking read waits. It is short, so that clients keep making progress.
pub(crate) const BLOCK_MS: &str = "300";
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

/// The command's arguments, or `None` for an operation that this workload does not send.
pub fn words(operation: &Operation) -> Option<Vec<String>> {
    let mut words = Words::default();
    match operation {
        Operation::Xadd { key, payload, idempotence, max_len: None } => {
            words.add(["XADD", key]);
            if let Some(Idempotence { producer, number }) = idempotence {
                words.add(["IDMP", producer, number]);
            }
            words.add(["*", FIELD, payload]);
        }
        Operation::Xlen { key } => words.add(["XLEN", key]),
        Operation::Xrange { key, start, end, count } => {
            words.add(["XRANGE", key, &start.to_string(), &end.to_string()]);
            words.count(*count);
        }
        Operation::Xrevrange { key, start, end, count } => {
            words.add(["XREVRANGE", key, &end.to_string(), &start.to_string()]);
            words.count(*count);
        }
        Operation::Xread { key, from: ReadFrom::After(id), count, wait } => {
            words.add(["XREAD"]);
            words.count(*count);
            words.wait(*wait);
            words.add(["STREAMS", key, &id.to_string()]);
        }
        Operation::XgroupCreate { key, group, cursor: Cursor::At(id) } => {
            words.add(["XGROUP", "CREATE", key, group, &id.to_string(), "MKSTREAM"]);
        }
        Operation::Xreadgroup { key, group, consumer, from: GroupFrom::New, count, wait, .. } => {
            words.add(["XREADGROUP", "GROUP", group, consumer]);
            words.count(*count);
            words.wait(*wait);
            words.add(["STREAMS", key, ">"]);
        }
        Operation::Xack { key, group, ids } => {
            words.add(["XACK", key, group]);
            words.0.extend(ids.iter().map(EntryId::to_string));
        }
        Operation::Xautoclaim {
            key,
            group,
            consumer,
            min_idle_ms,
            start,
            count,
            form: ClaimForm::Entries,
        } => {
            words.add(["XAUTOCLAIM", key, group, consumer, &min_idle_ms.to_string(), &start.to_string()]);
            words.count(Some(*count));
        }
        _ => return None,
    }
    Some(words.0)
}

#[derive(Default)]
struct Words(Vec<String>);

impl Words {
    fn add<const N: usize>(&mut self, words: [&str; N]) {
        self.0.extend(words.map(str::to_owned));
    }

    fn count(&mut self, count: Option<usize>) {
        if let Some(count) = count {
            self.add(["COUNT", &count.to_string()]);
        }
    }

    fn wait(&mut self, wait: Wait) {
        if wait == Wait::Block {
            self.add(["BLOCK", BLOCK_MS]);
        }
    }
}

/// Parses a reply. Returns `None` if it has the wrong type for the command.
pub fn parse_reply(operation: &Operation, wire: &Wire) -> Option<Reply> {
    match operation {
        Operation::Xadd { .. } => id(wire).map(|id| Reply::Added { id }),
        Operation::Xlen { .. } | Operation::Xack { .. } => match wire {
            Wire::Integer(count) => u64::try_from(*count).ok().map(|count| Reply::Count { count }),
            _ => None,
        },
        Operation::Xrange { .. } | Operation::Xrevrange { .. } => {
            entries(wire).map(|entries| Reply::Entries { entries })
        }
        Operation::Xread { key, .. } => match single_stream_entries(wire, key)? {
            Some(list) => entries(list).map(|entries| Reply::Entries { entries }),
            None => Some(Reply::Entries { entries: Vec::new() }),
        },
        Operation::XgroupCreate { .. } => (wire.text()? == "OK").then_some(Reply::Done),
        Operation::Xreadgroup { key, .. } => match single_stream_entries(wire, key)? {
            Some(list) => deliveries(list).map(|entries| Reply::Deliveries { entries }),
            None => Some(Reply::Deliveries { entries: Vec::new() }),
        },
        Operation::Xautoclaim { .. } => {
            let [next, claimed, deleted] = array(wire)? else { return None };
            let deleted = array(deleted)?.iter().map(id).collect::<Option<_>>()?;
            Some(Reply::Claimed { next: id(next)?, entries: deliveries(claimed)?, deleted })
        }
        _ => None,
    }
}

/// The list for the one stream of an XREAD; `Some(None)` for a null reply.
pub(crate) fn single_stream_entries<'a>(wire: &'a Wire, key: &str) -> Option<Option<&'a Wire>> {
    if wire.is_null() {
        return Some(None);
    }
    let [stream] = array(wire)? else { return None };
    let [name, list] = array(stream)? else { return None };
    (name.text()? == key).then_some(Some(list))
}

/// The entries in a reply like that of XRANGE.
pub fn entries(wire: &Wire) -> Option<Vec<Entry>> {
    let complete = |delivery: Delivery| Some(Entry { id: delivery.id, payload: delivery.payload? });
    deliveries(wire)?.into_iter().map(complete).collect()
}

fn deliveries(wire: &Wire) -> Option<Vec<Delivery>> {
    array(wire)?.iter().map(delivery).collect()
}

fn delivery(wire: &Wire) -> Option<Delivery> {
    let [id_part, fields] = array(wire)? else { return None };
    let payload = match fields {
        Wire::NilArray | Wire::NilBulk | Wire::Null => None,
        _ => match array(fields)? {
            [name, payload] if name.text()? == FIELD => Some(payload.text()?),
            _ => return None,
        },
    };
    Some(Delivery { id: id(id_part)?, payload })
}

pub fn id(wire: &Wire) -> Option<EntryId> {
    EntryId::parse(wire.text()?.as_bytes(), 0).ok()
}

/// The value that follows a name in a flat list of names and values.
pub fn field<'a>(list: &'a Wire, name: &str) -> Option<&'a Wire> {
    list.items().chunks_exact(2).find(|pair| pair[0].text().as_deref() == Some(name)).map(|pair| &pair[1])
}

/// Interprets the reply to XINFO POLICY with ACCOUNT.
pub fn account(wire: &Wire) -> Option<Account> {
    let number =
        |name| if let Wire::Integer(value) = field(wire, name)? { u64::try_from(*value).ok() } else { None };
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

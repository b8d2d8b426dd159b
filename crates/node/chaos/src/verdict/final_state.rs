//! Reads what the cluster holds, past the proxies.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivermark_commands::outcome::Account;
use rivermark_commands::value::ValueType;
use rivermark_oracle::observation::{Drained, FinalGroup, FinalPending, FinalStream};
use rivermark_oracle::operation::Entry;
use rivermark_resp::{Reply as Wire, encode};
use rivermark_types::{EntryId, Slot, StreamKey};
use rivermark_workload::Connection;
use rivermark_workload::replies::{field, id};

use crate::proxy::ClientProxy;
use crate::recording::values::{Cell, Content};
use crate::recording::{deliveries, name};

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Small enough for entries of a megabyte.
const PAGE: &[u8] = b"200";
const VALUES_PER_PIPELINE: usize = 200;

/// How long, and how many for each producer, a stream remembers idempotent ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotenceWindow {
    pub seconds: u64,
    pub ids: usize,
}

/// Payloads are digests, as in the recording. A stream that does not exist is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FinalState {
    pub streams: BTreeMap<String, FinalStream>,
    pub windows: BTreeMap<String, IdempotenceWindow>,
    /// By stream and group.
    pub accounts: BTreeMap<(String, String), Account>,
    /// What each stream's retention has removed unfinished.
    pub lost: BTreeMap<String, u64>,
    pub values: BTreeMap<StreamKey, FinalValue>,
}

/// Empty for a key that does not exist.
pub type FinalValue = BTreeMap<Cell, Content>;

/// `all` is the reply to [`read_all`].
pub fn final_value(kind: ValueType, all: &Wire) -> FinalValue {
    if kind == ValueType::String {
        return [(Cell::STRING, Content::in_reply(all))].into();
    }
    let mut value = FinalValue::new();
    for member in all.items().chunks(if kind == ValueType::Hash { 2 } else { 1 }) {
        let Wire::Bulk(name) = &member[0] else { continue };
        let content = value.entry(Cell::of(kind, name)).or_insert(Content::Number(0));
        if let Some(text) = member.get(1) {
            *content = Content::in_reply(text);
        } else if let Content::Number(count) = content {
            *count += 1;
        }
    }
    value
}

fn read_all(kind: ValueType, key: &[u8]) -> Vec<&[u8]> {
    match kind {
        ValueType::String => vec![b"GET", key],
        ValueType::Hash => vec![b"HGETALL", key],
        ValueType::Set => vec![b"SMEMBERS", key],
        ValueType::SortedSet => vec![b"ZRANGE", key, b"0", b"-1"],
        ValueType::List => vec![b"LRANGE", key, b"0", b"-1"],
    }
}

/// The progress of a group.
pub struct BacklogState {
    pub name: String,
    pub last_delivered: EntryId,
    /// The stream's newest entry, or 0-0.
    pub newest: EntryId,
    /// One page of them.
    pub oldest_pending: Vec<EntryId>,
}

fn number(reply: &Wire, name: &str) -> Option<u64> {
    if let Wire::Integer(number) = field(reply, name)? { Some(number.cast_unsigned()) } else { None }
}

pub struct Reader(Connection);

impl Reader {
    pub async fn open(node: &ClientProxy) -> Result<Self> {
        Ok(Self(Connection::new(node.connect().await?, REPLY_TIMEOUT)))
    }

    pub async fn final_state(&mut self, streams: &BTreeMap<String, StreamKey>) -> Result<FinalState> {
        let mut state = FinalState::default();
        for (stream, key) in streams {
            let mut last = FinalStream::default();
            for (group, last_delivered) in self.cursors(key).await? {
                let pending = self.pending(key, &group, usize::MAX).await?;
                let account = self.account(key, &group).await?;
                state.accounts.extend(account.map(|account| ((stream.clone(), name(&group)), account)));
                last.groups
                    .insert(name(&group), FinalGroup { last_delivered, drained: Drained::No, pending });
            }
            last.entries = self.entries(key).await?;
            state.streams.insert(stream.clone(), last);
            let policy = self.ask(&[b"XINFO", b"POLICY", key.name()]).await?;
            state.lost.extend(number(&policy, "lost").map(|lost| (stream.clone(), lost)));
            let info = self.ask(&[b"XINFO", b"STREAM", key.name()]).await?;
            if let (Some(Wire::Integer(seconds)), Some(Wire::Integer(ids))) =
                (field(&info, "idmp-duration"), field(&info, "idmp-maxsize"))
            {
                state.windows.insert(
                    stream.clone(),
                    IdempotenceWindow { seconds: *seconds as u64, ids: *ids as usize },
                );
            }
        }
        Ok(state)
    }

    pub async fn values(&mut self, mut keys: Vec<StreamKey>) -> Result<BTreeMap<StreamKey, FinalValue>> {
        let mut values = BTreeMap::new();
        keys.sort_by_key(StreamKey::database);
        let databases = keys.chunk_by(|one, other| one.database() == other.database());
        for keys in databases.flat_map(|keys| keys.chunks(VALUES_PER_PIPELINE)) {
            self.ask(&[b"SELECT", keys[0].database().get().to_string().as_bytes()]).await?;
            let types = self.ask_all(keys.iter().map(|key| vec![&b"TYPE"[..], key.name()]).collect()).await?;
            let mut existing = Vec::new();
            for (key, reply) in keys.iter().zip(types) {
                match reply.text().and_then(|name| ValueType::from_name(name.as_bytes())) {
                    Some(kind) => existing.push((key, kind)),
                    None => drop(values.insert(key.clone(), FinalValue::new())),
                }
            }
            let replies = self
                .ask_all(existing.iter().map(|(key, kind)| read_all(*kind, key.name())).collect())
                .await?;
            for ((key, kind), all) in existing.into_iter().zip(replies) {
                values.insert(key.clone(), final_value(kind, &all));
            }
        }
        Ok(values)
    }

    async fn ask_all(&mut self, commands: Vec<Vec<&[u8]>>) -> Result<Vec<Wire>> {
        self.0.send(&commands.iter().flat_map(|words| encode(words)).collect::<Vec<u8>>()).await?;
        let mut replies = Vec::new();
        for words in commands {
            match self.0.reply().await? {
                Wire::Error(error) => bail!("{}: {error}", name(&words.join(&b' '))),
                reply => replies.push(reply),
            }
        }
        Ok(replies)
    }

    pub async fn groups(&mut self, key: &StreamKey) -> Result<Vec<BacklogState>> {
        let mut groups = Vec::new();
        let cursors = self.cursors(key).await?;
        let last = self.ask(&[b"XREVRANGE", key.name(), b"+", b"-", b"COUNT", b"1"]).await?;
        let newest = deliveries(&last).and_then(|entries| Some(entries.first()?.id)).unwrap_or_default();
        for (group, last_delivered) in cursors {
            let oldest_pending =
                self.pending(key, &group, 1).await?.iter().map(|pending| pending.id).collect();
            groups.push(BacklogState { name: name(&group), last_delivered, newest, oldest_pending });
        }
        Ok(groups)
    }

    /// The client ports of the nodes that lead these slots.
    pub async fn leader_ports(&mut self, slots: &[Slot]) -> Result<Vec<u16>> {
        let port = |range: &Wire| {
            let [Wire::Integer(first), Wire::Integer(last), leader, ..] = range.items() else { return None };
            let [_, Wire::Integer(port), ..] = leader.items() else { return None };
            slots.iter().any(|slot| (*first..=*last).contains(&slot.get().into())).then_some(*port as u16)
        };
        Ok(self.ask(&[b"CLUSTER", b"SLOTS"]).await?.items().iter().filter_map(port).collect())
    }

    /// `None` if the group is gone.
    async fn account(&mut self, key: &StreamKey, group: &[u8]) -> Result<Option<Account>> {
        let reply = self.ask(&[b"XINFO", b"POLICY", key.name(), group, b"ACCOUNT"]).await?;
        let read = || {
            Some(Account {
                offered: number(&reply, "offered")?,
                acknowledged: number(&reply, "acknowledged")?,
                open: number(&reply, "open")?,
                dead_lettered: number(&reply, "dead-lettered")?,
                discarded: number(&reply, "discarded")?,
                lost: number(&reply, "lost")?,
                filtered: number(&reply, "filtered").unwrap_or(0),
            })
        };
        Ok(read())
    }

    /// Selects the stream's database, and returns its groups.
    async fn cursors(&mut self, key: &StreamKey) -> Result<Vec<(Vec<u8>, EntryId)>> {
        self.ask(&[b"SELECT", key.database().get().to_string().as_bytes()]).await?;
        let reply = self.ask(&[b"XINFO", b"GROUPS", key.name()]).await?;
        let cursor = |group| match (field(group, "name")?, field(group, "last-delivered-id")?) {
            (Wire::Bulk(name), cursor) => Some((name.clone(), id(cursor)?)),
            _ => None,
        };
        reply.items().iter().map(cursor).collect::<Option<_>>().context("unexpected reply to XINFO GROUPS")
    }

    async fn entries(&mut self, key: &StreamKey) -> Result<Vec<Entry>> {
        let mut found = Vec::new();
        let mut start = Some(EntryId::MIN);
        while let Some(from) = start {
            let reply =
                self.ask(&[b"XRANGE", key.name(), from.to_string().as_bytes(), b"+", b"COUNT", PAGE]).await?;
            let page = deliveries(&reply).context("unexpected reply to XRANGE")?;
            start = page.last().and_then(|entry| entry.id.successor());
            found.extend(
                page.into_iter()
                    .map(|entry| Entry { id: entry.id, payload: entry.payload.unwrap_or_default() }),
            );
        }
        Ok(found)
    }

    /// Reads pages until it has at least `wanted` pending entries.
    async fn pending(&mut self, key: &StreamKey, group: &[u8], wanted: usize) -> Result<Vec<FinalPending>> {
        let row = |row: &Wire| match row.items() {
            [entry, Wire::Bulk(consumer), _, Wire::Integer(count)] => {
                Some(FinalPending { id: id(entry)?, consumer: name(consumer), delivery_count: *count as u64 })
            }
            _ => None,
        };
        let mut found = Vec::new();
        let mut start = Some(EntryId::MIN);
        while let Some(from) = start.filter(|_| found.len() < wanted) {
            let reply =
                self.ask(&[b"XPENDING", key.name(), group, from.to_string().as_bytes(), b"+", PAGE]).await?;
            let page: Vec<_> = reply
                .items()
                .iter()
                .map(row)
                .collect::<Option<_>>()
                .context("unexpected reply to XPENDING")?;
            start = page.last().and_then(|entry| entry.id.successor());
            found.extend(page);
        }
        Ok(found)
    }

    /// A key or a group that does not exist gives a null, and so does a key that holds a value.
    async fn ask(&mut self, words: &[&[u8]]) -> Result<Wire> {
        let absences = ["ERR no such key", "NOGROUP", "WRONGTYPE"];
        match self.0.command(words).await? {
            Wire::Error(error) if absences.iter().any(|absence| error.starts_with(absence)) => Ok(Wire::Null),
            Wire::Error(error) => bail!("{}: {error}", name(&words.join(&b' '))),
            reply => Ok(reply),
        }
    }
}

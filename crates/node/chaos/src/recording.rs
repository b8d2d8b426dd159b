//! What clients sent and received, reduced to what the verdicts need.
//!
//! An entry is kept as a digest of its fields. Commands that the oracle knows become [`Record`]s. Others become [`Note`]s,
//! which say what can no longer be checked, so that no command of a program leads to a false verdict.

mod errors;
mod lua;
pub mod moves;
mod names;
mod policies;
mod replies;
mod requests;
#[cfg(test)]
pub mod script;
mod session;
mod subscriptions;
pub mod values;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use rivermark_oracle::{Call, End, Operation, Reply};
use rivermark_types::{DatabaseIndex, StreamKey};

pub use self::errors::{ErrorReplies, ErrorReply};
use self::moves::Moves;
use self::values::{Access, ValueEvent};

pub use names::name;
pub use policies::{Automation, Policies};
pub use replies::deliveries;
pub use session::{Session, WriteKind, ends_pairing};
pub use subscriptions::Subscriptions;

/// A run ends early once it has recorded this many commands and returned entries, because all of them stay in memory.
pub const ITEMS_MAX: usize = 2_000_000;
/// Stands for all values where the report names a stream.
pub const VALUES: &str = "values and scripts";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Program,
    /// The built-in load, or a feed.
    Tool,
    /// The built-in queues, which record their calls themselves.
    Queue,
}

/// Where and when a command was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub origin: Origin,
    pub node: u16,
    pub sent_ns: u64,
    /// When the reply came, or the connection closed.
    pub ended_ns: u64,
    /// Whether the client got the reply. The proxy also knows the replies that it drops.
    pub was_received: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Reply(Reply),
    /// The command was not applied. Holds the error.
    Refused(String),
    /// The command may have been applied. Holds the error, if there was one.
    Unknown(Option<String>),
}

/// One command on one stream. Payloads are digests, so equal entries have equal payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) exchange: Exchange,
    pub(crate) transaction: Option<u64>,
    pub(crate) operation: Operation,
    pub(crate) outcome: Outcome,
}

impl Record {
    /// The reply, if the node sent one.
    pub(crate) fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Reply(reply) => Some(reply),
            _ => None,
        }
    }

    /// The reply, if the client got it.
    pub(crate) fn received(&self) -> Option<&Reply> {
        self.reply().filter(|_| self.exchange.was_received)
    }

    /// How many entries a consumer or a tailing reader got.
    pub(crate) fn entries_delivered(&self) -> usize {
        match (&self.operation, self.received()) {
            (_, Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. })) => entries.len(),
            (Operation::Xread { .. }, Some(Reply::Entries { entries })) => entries.len(),
            _ => 0,
        }
    }
}

/// A call that a client recorded by itself, through an unknown node.
impl From<Call> for Record {
    fn from(call: Call) -> Self {
        let (ended_ns, outcome) = match call.end {
            End::Ok { ended_ns, reply } => (ended_ns, Outcome::Reply(reply)),
            End::Fail { ended_ns, error } => (ended_ns, Outcome::Refused(error)),
            End::Unknown { noticed_ns } => (noticed_ns, Outcome::Unknown(None)),
            End::Open => (call.invoked_ns, Outcome::Unknown(None)),
        };
        let was_received = !matches!(outcome, Outcome::Unknown(_));
        let exchange =
            Exchange { origin: Origin::Tool, node: 0, sent_ns: call.invoked_ns, ended_ns, was_received };
        Self { exchange, transaction: call.transaction, operation: call.operation, outcome }
    }
}

/// What a command that the oracle does not know may have done to a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The command removed no more entries than this operation would.
    Removal(Operation),
    Deletion,
    /// The stream expires this many milliseconds later.
    Expiry(u64),
    /// The stream forgot its idempotent ids.
    IdempotenceReset,
    /// The command changed groups, in a way that only the command's name describes.
    GroupChange(&'static str),
    /// The command changed entries, likewise.
    EntryChange(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub sent_ns: u64,
    /// `u64::MAX` without a reply.
    pub applied_by_ns: u64,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Stream(String),
    /// `None` for all databases.
    Database(Option<DatabaseIndex>),
}

#[derive(Default)]
pub struct Recording {
    /// In the order in which they ended.
    pub records: Vec<Record>,
    /// By the name that operations use.
    pub streams: BTreeMap<String, StreamKey>,
    /// The field that `--unique` names.
    pub unique_field: Option<String>,
    /// The value of that field, by digest.
    pub unique_values: HashMap<String, String>,
    /// The field that `--results` names.
    pub result_field: Option<String>,
    /// By digest, also for feeds: an entry's values of that field, and of `--unique` or `id`.
    pub job_keys: HashMap<String, [Option<String>; 2]>,
    /// The field that `--order-field` names.
    pub order_field: Option<String>,
    /// By digest and field: the values of that field and of every ORDERFIELD, in the entries that the program has got.
    pub order_keys: HashMap<(String, String), String>,
    /// Some of the fields that the program wrote, for the error about a misspelt `--unique`.
    pub field_names: BTreeSet<String>,
    /// When the program's first command on a stream or a value ended.
    pub program_began_ns: Option<u64>,
    /// By stream and group: the longest idle time from which the program claims entries, or looks for some to claim.
    pub claim_idle_ms: BTreeMap<(String, String), u64>,
    pub policies: Policies,
    pub values: BTreeMap<StreamKey, Vec<ValueEvent>>,
    /// For stalls and failures, each of the program's commands on values counts as a read of the stream [`VALUES`].
    pub value_records: Vec<Record>,
    /// What may have changed values without naming their keys.
    pub changes_any_value: Option<&'static str>,
    /// The time and the name of each pop whose elements did not reach the program.
    pub lost_pops: Vec<(u64, &'static str)>,
    pub moves: Moves,
    /// The keys that the program has passed to scripts.
    pub script_keys: BTreeSet<StreamKey>,
    pub error_replies: ErrorReplies,
    /// Whether a client has used pub/sub, apart from Sentinel's events.
    pub has_messages: bool,
    notes: BTreeMap<Target, Vec<Note>>,
    transactions: u64,
    items: usize,
}

impl Recording {
    pub fn new(unique_field: Option<String>, result_field: Option<String>) -> Self {
        Self { unique_field, result_field, ..Self::default() }
    }

    pub fn is_full(&self) -> bool {
        self.items >= ITEMS_MAX
    }

    pub fn of_program(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.records.iter().filter(|record| record.exchange.origin == Origin::Program)
    }

    /// The nodes that the program has used in the time before its latest command.
    pub fn nodes_in_use(&self, window_ns: u64) -> BTreeSet<u16> {
        let latest = self.of_program().next_back().into_iter().chain(self.value_records.last());
        let latest_ns = latest.map(|record| record.exchange.ended_ns).max().unwrap_or(0);
        let is_recent = |record: &&Record| record.exchange.ended_ns + window_ns >= latest_ns;
        let of_values = self.value_records.iter().rev().take_while(is_recent);
        let recent = self.of_program().rev().take_while(is_recent).chain(of_values);
        recent.filter(|record| record.exchange.was_received).map(|record| record.exchange.node).collect()
    }

    /// The notes on a stream, including those on its database.
    pub fn notes(&self, stream: &str) -> impl Iterator<Item = &Note> {
        let database = self.streams.get(stream).map(StreamKey::database);
        let targets = [Target::Stream(stream.to_owned()), Target::Database(database), Target::Database(None)];
        targets.into_iter().filter_map(|target| self.notes.get(&target)).flatten()
    }

    /// The keys that commands on values have written. DEL, EXPIRE and RENAME also apply to streams.
    pub fn value_keys(&self) -> Vec<StreamKey> {
        let is_value = |(key, events): &(&StreamKey, &Vec<ValueEvent>)| {
            let is_stream = self.streams.contains_key(&stream_name(key.database(), key.name()));
            events.iter().any(|event| {
                matches!(event.access, Access::Write(..) | Access::Add(..))
                    || (event.access == Access::Other && !is_stream)
            })
        };
        self.values.iter().filter(is_value).map(|(key, _)| key.clone()).collect()
    }

    pub fn flushes(&self, database: DatabaseIndex) -> impl Iterator<Item = &Note> {
        let targets = [Target::Database(Some(database)), Target::Database(None)];
        let notes = targets.into_iter().filter_map(|target| self.notes.get(&target)).flatten();
        notes.filter(|note| note.effect == Effect::Deletion)
    }

    /// A restore does not pass the proxies for clients, and may create any key.
    pub fn note_restore(&mut self) {
        self.note_change_anywhere("`rivermark restore`");
    }

    fn note_change_anywhere(&mut self, cause: &'static str) {
        if self.changes_any_value.replace(cause).is_none() {
            self.note(
                Target::Database(None),
                Note { sent_ns: 0, applied_by_ns: u64::MAX, effect: Effect::EntryChange(cause) },
            );
        }
    }

    pub fn streams_without_unique_field(&self) -> BTreeSet<&str> {
        let streams = self.of_program().filter_map(|record| match &record.operation {
            Operation::Xadd { key, payload, .. } if !self.unique_values.contains_key(payload) => {
                Some(key.as_str())
            }
            _ => None,
        });
        streams.collect()
    }

    fn note(&mut self, target: Target, note: Note) {
        self.items += 1;
        self.notes.entry(target).or_default().push(note);
    }

    fn push(&mut self, record: Record) {
        self.items += 1 + match record.reply() {
            Some(Reply::Entries { entries }) => entries.len(),
            Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. }) => entries.len(),
            _ => 0,
        };
        if record.exchange.origin == Origin::Program {
            self.program_began_ns.get_or_insert(record.exchange.ended_ns);
        }
        self.records.push(record);
    }

    /// The name of a stream without its database, for a command.
    pub fn key_name(&self, stream: &str) -> String {
        self.streams.get(stream).map_or_else(|| stream.to_owned(), |key| name(key.name()))
    }

    /// Registers a stream, and returns its name.
    fn stream_name(&mut self, key: &StreamKey) -> String {
        let name = stream_name(key.database(), key.name());
        if !self.streams.contains_key(&name) {
            self.streams.insert(name.clone(), key.detached());
        }
        name
    }
}

pub fn stream_name(database: DatabaseIndex, key: &[u8]) -> String {
    match database.get() {
        0 => name(key),
        index => format!("{} (database {index})", name(key)),
    }
}

/// The digest of an entry's fields and values.
fn digest<'a>(words: impl Iterator<Item = &'a [u8]>) -> String {
    let mut hasher = DefaultHasher::new();
    for word in words {
        word.hash(&mut hasher);
    }
    format!("{:016x}", hasher.finish())
}

//! The requests and responses of `/v1/commands`, `/v1/preview` and `/v1/users`.

use std::collections::BTreeMap;

use rivermark_commands::command::LoadBatch;
use serde::{Deserialize, Serialize};

use crate::entry::Entry;
use crate::text::{Id, Text};

/// A stream remembers this many idempotent ids of a producer, so a request whose response was lost can be repeated.
pub const COMMANDS_MAX: usize = rivermark_types::limits::IDEMPOTENT_PAIRS_DEFAULT as usize;

/// One command, or several XADDs to one stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandsRequest {
    #[serde(default)]
    pub db: u8,
    pub commands: Vec<Vec<Text>>,
    /// Makes XADDs with IDMP a batch of a load.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "load_batch")]
    pub load: Option<LoadBatch>,
}

/// JSON has a [`LoadBatch`] as a list of its three numbers.
mod load_batch {
    use rivermark_commands::command::LoadBatch;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(batch: &Option<LoadBatch>, serializer: S) -> Result<S::Ok, S::Error> {
        batch.map(|LoadBatch { load, run, accepted }| [load, run, accepted]).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LoadBatch>, D::Error> {
        let numbers = Option::<[u64; 3]>::deserialize(deserializer)?;
        Ok(numbers.map(|[load, run, accepted]| LoadBatch { load, run, accepted }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandReply {
    Added(Id),
    /// How many entries, keys, groups or users the command affected.
    Count(u64),
    /// An entry that was deleted while it was pending has no fields.
    Entries(Vec<Entry>),
    /// The fields of XSTANDBY INFO that are numbers.
    Numbers(BTreeMap<String, i64>),
    /// One of several commands was rejected.
    Error(String),
}

impl CommandReply {
    pub fn count(&self) -> u64 {
        match self {
            Self::Added(_) => 1,
            Self::Count(count) => *count,
            Self::Entries(entries) => entries.len() as u64,
            Self::Numbers(_) | Self::Error(_) => 0,
        }
    }
}

/// A line of the file in which `import` saves an entry before it deletes it. `add` loads such lines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedEntry {
    /// The database and the name of the stream.
    pub saved_from: (u32, Text),
    pub id: Id,
    pub fields: Vec<(Text, Text)>,
}

/// What the console shows before a change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Preview {
    pub lines: Vec<String>,
    /// Makes exactly this change, even if entries have arrived since.
    pub command: Vec<Text>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UserRow {
    pub name: Text,
    pub is_enabled: bool,
    pub needs_password: bool,
    /// Without the hashes of passwords.
    pub rules: Text,
}

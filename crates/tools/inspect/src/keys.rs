//! Keys of all types, their values, and channels: `/v1/keys`, `/v1/value` and `/v1/channels`.

mod scan;
mod value;

pub use rivermark_commands::outcome::KeyType;
pub use rivermark_commands::value::ValueType;
use rivermark_stream::inspect::KeyView;
use rivermark_types::UnixMillis;
use serde::{Deserialize, Serialize};

pub use self::scan::{KeyListing, KeysRequest, ShardKeys};
pub use self::value::{Member, ValuePage, ValueRequest};
use crate::permissions::{Permissions, Visibility};
use crate::text::Text;

/// What the user may not see is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    pub key: Text,
    pub db: u8,
    #[serde(rename = "type")]
    pub kind: Type,
    /// Entries, members, or the bytes of a string.
    pub length: Option<u64>,
    /// Memory on each replica.
    pub bytes: Option<u64>,
    /// As PTTL returns it: -1 for a key that does not expire.
    pub ttl_ms: Option<i64>,
}

/// JSON has it as TYPE returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Type(pub KeyType);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channels {
    /// Including those that `rows` leaves out.
    pub matched: u64,
    /// The channels with the most subscribers first.
    pub rows: Vec<ChannelRow>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelRow {
    pub name: Text,
    /// `channel`, `shard channel` or `pattern`.
    pub kind: String,
    pub subscribers: u64,
}

impl KeyRow {
    fn of(view: KeyView<'_>, now: UnixMillis, may: Permissions<'_>) -> Self {
        let db = view.key.database().get();
        let may = |visibility| may(visibility, db, view.key.name());
        let ttl_ms =
            view.deadline().map_or(-1, |deadline| i64::try_from(deadline.since_ms(now)).unwrap_or(i64::MAX));
        Self {
            key: Text(view.key.name().clone()),
            db,
            kind: Type(view.key_type()),
            length: may(Visibility::of_contents(view.key_type())).then(|| view.length()),
            bytes: may(Visibility::Size).then(|| view.bytes()),
            ttl_ms: may(Visibility::Expiry).then_some(ttl_ms),
        }
    }

    pub fn show_ttl(&self) -> Option<String> {
        Some(u64::try_from(self.ttl_ms?).map_or_else(
            |_| "never".to_owned(),
            |ms| format!("in {}", rivermark_output::human::duration(ms)),
        ))
    }
}

impl Type {
    pub fn all() -> Vec<Self> {
        [KeyType::Stream].into_iter().chain(ValueType::ALL.map(KeyType::Value)).map(Self).collect()
    }

    pub fn name(self) -> &'static str {
        self.0.name()
    }
}

impl From<Type> for String {
    fn from(kind: Type) -> Self {
        kind.name().to_owned()
    }
}

impl TryFrom<String> for Type {
    type Error = String;

    fn try_from(word: String) -> Result<Self, String> {
        crate::parameters::choose("type", &word, &Self::all(), Self::name)
    }
}

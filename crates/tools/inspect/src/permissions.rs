//! The permissions needed to see a stream, and the errors of a request.

use rivermark_commands::outcome::KeyType;
use rivermark_commands::value::ValueType;
use serde::{Deserialize, Serialize};

use crate::text::Text;

/// A category of information about a key. Each requires permission to run the command that would show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    Stream,
    Groups,
    Consumers,
    Pending,
    Entries,
    Policy,
    Type,
    Size,
    Expiry,
    String,
    Hash,
    Set,
    SortedSet,
    List,
    ListLength,
}

impl Visibility {
    pub const ALL: [Self; 15] = [
        Self::Stream,
        Self::Groups,
        Self::Consumers,
        Self::Pending,
        Self::Entries,
        Self::Policy,
        Self::Type,
        Self::Size,
        Self::Expiry,
        Self::String,
        Self::Hash,
        Self::Set,
        Self::SortedSet,
        Self::List,
        Self::ListLength,
    ];

    pub fn of_contents(kind: KeyType) -> Self {
        match kind {
            KeyType::None => Self::Type,
            KeyType::Stream => Self::Entries,
            KeyType::Value(ValueType::String) => Self::String,
            KeyType::Value(ValueType::Hash) => Self::Hash,
            KeyType::Value(ValueType::Set) => Self::Set,
            KeyType::Value(ValueType::SortedSet) => Self::SortedSet,
            KeyType::Value(ValueType::List) => Self::List,
        }
    }

    /// The command's name as written in ACL SETUSER rules.
    pub fn command(self) -> &'static str {
        match self {
            Self::Stream => "xinfo|stream",
            Self::Groups => "xinfo|groups",
            Self::Consumers => "xinfo|consumers",
            Self::Pending => "xpending",
            Self::Entries => "xrange",
            Self::Policy => "xinfo|policy",
            Self::Type => "type",
            Self::Size => "memory|usage",
            Self::Expiry => "ttl",
            Self::String => "get",
            Self::Hash => "hgetall",
            Self::Set => "smembers",
            Self::SortedSet => "zrange",
            Self::List => "lrange",
            Self::ListLength => "llen",
        }
    }
}

/// Whether the user may see this part of the stream with this database and name.
pub type Permissions<'a> = &'a dyn Fn(Visibility, u8, &[u8]) -> bool;

/// Why a request failed, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    Invalid(String),
    NotLoggedIn(String),
    Forbidden(String),
    Missing(String),
    Unavailable(String),
}

impl Failure {
    /// A stream that the user may not see gives the same error as one that does not exist.
    pub(crate) fn no_stream(stream: &Text, db: u8) -> Self {
        Self::Missing(format!("there is no stream `{stream}` in database {db}"))
    }

    pub fn no_group(stream: &Text, group: &Text) -> Self {
        Self::Missing(format!("the stream `{stream}` has no group `{group}`"))
    }

    pub fn may_not_run(command: &str) -> Self {
        let name = command.replace('|', " ").to_uppercase();
        Self::Forbidden(format!("this requires permission to run {name}: log in as a user who has it"))
    }

    pub fn may_not_run_on(command: &str, key: &Text) -> Self {
        let name = command.replace('|', " ").to_uppercase();
        Self::Forbidden(format!(
            "this requires permission to run {name} on `{key}`: log in as a user who has it"
        ))
    }

    pub fn message(&self) -> &str {
        let (Self::Invalid(message)
        | Self::NotLoggedIn(message)
        | Self::Forbidden(message)
        | Self::Missing(message)
        | Self::Unavailable(message)) = self;
        message
    }
}

/// The parsers of parameters describe invalid values in plain strings.
impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Invalid(message)
    }
}

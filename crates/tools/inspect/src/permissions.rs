//! What a user may see, and the ways in which a request fails.

use serde::{Deserialize, Serialize};

use crate::text::Text;

/// A part of what the survey knows about a stream. Each needs the right to the command that would show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sight {
    Stream,
    Groups,
    Consumers,
    Pending,
    Entries,
}

impl Sight {
    pub const ALL: [Self; 5] = [Self::Stream, Self::Groups, Self::Consumers, Self::Pending, Self::Entries];

    /// The command's name as the rules of ACL SETUSER have it.
    pub fn command(self) -> &'static str {
        match self {
            Self::Stream => "xinfo|stream",
            Self::Groups => "xinfo|groups",
            Self::Consumers => "xinfo|consumers",
            Self::Pending => "xpending",
            Self::Entries => "xrange",
        }
    }
}

/// Whether the user may see this part of the stream with this database and name.
pub type Rights<'a> = &'a dyn Fn(Sight, u8, &[u8]) -> bool;

/// Why a request has no answer, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    Invalid(String),
    NotLoggedIn(String),
    Forbidden(String),
    Missing(String),
    Unavailable(String),
}

impl Failure {
    /// A stream that the user may not see fails in the same words as one that does not exist.
    pub(crate) fn no_stream(stream: &Text, db: u8) -> Self {
        Self::Missing(format!("there is no stream `{stream}` in database {db}"))
    }

    pub fn no_group(stream: &Text, group: &Text) -> Self {
        Self::Missing(format!("the stream `{stream}` has no group `{group}`"))
    }

    pub fn may_not_run(command: &str) -> Self {
        let name = command.replace('|', " ").to_uppercase();
        Self::Forbidden(format!("this needs the right to run {name}: log in as a user who has it"))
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

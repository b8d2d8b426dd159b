//! What can go wrong with a request, sorted by how the import reacts.

use std::fmt;

use redis::{ServerError, Value};

pub(crate) type Result<T> = std::result::Result<T, Fault>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// A server is unreachable or not ready. The pass starts again.
    #[error("{0}")]
    Unavailable(String),
    /// A stream or group changed between two requests. The work on that stream starts again.
    #[error("{0}")]
    Overtaken(String),
    /// The entry is left behind.
    #[error("an entry is too large for the target")]
    TooLarge,
    /// The login failed, or none was tried.
    #[error("{0}")]
    Login(String),
    /// A server's certificate was refused.
    #[error("{0}")]
    Certificate(String),
    /// A server refuses a command about one stream. The other streams go on.
    #[error("{0}")]
    Rejected(String),
    /// The user lacks a right.
    #[error("{0}. Grant the user that right, or leave the key out with --match, --exclude or --db")]
    Forbidden(String),
    /// Any other error reply.
    #[error("{0}")]
    Refused(String),
    #[error("a reply does not look like one of Redis: expected {0}")]
    Malformed(&'static str),
}

impl Fault {
    /// Sorts an error reply. `request` says who was asked, and about what.
    pub fn of_reply(request: &str, error: &ServerError) -> Self {
        const RACES: [&str; 4] = [
            "no such key",
            "requires the key to exist",
            "equal or smaller",
            "smaller than the target stream",
        ];
        let details = error.details().unwrap_or_default().replace(char::is_control, " ");
        let text = format!("{request}: {} {}", error.code().escape_debug(), details.trim_end_matches('.'));
        match error.code() {
            "LOADING" | "BUSY" | "TRYAGAIN" | "CLUSTERDOWN" | "MASTERDOWN" | "TIMEOUT" | "MOVED" | "ASK" => {
                Self::Unavailable(text)
            }
            "NOGROUP" | "BUSYGROUP" | "WRONGTYPE" => Self::Overtaken(text),
            "NOAUTH" | "WRONGPASS" => Self::Login(text),
            "NOPERM" => Self::Forbidden(text),
            "OOM" => {
                Self::Refused(format!("{text}. Raise its maxmemory, or copy less with --match or --since"))
            }
            _ if details.contains("invalid password") => Self::Login(text),
            _ if details.contains("too large to be stored") => Self::TooLarge,
            _ if details.starts_with("unknown command 'XNACK'") => Self::Rejected(format!(
                "{request}: this version cannot hold entries that were given back with XNACK. Claim them first"
            )),
            _ if RACES.iter().any(|race| details.contains(race)) => Self::Overtaken(text),
            _ if details.starts_with("unknown command 'SCAN'") => Self::Refused(format!(
                "{request} does not know SCAN. If it is a Sentinel, name its primary instead"
            )),
            _ if details.starts_with("max number of clients") => Self::Unavailable(text),
            _ => Self::Refused(text),
        }
    }

    /// Like [`Self::of_reply`], for a command about a stream. Errors that concern the whole server have codes of their own.
    pub fn of_stream_reply(server: &str, error: &ServerError) -> Self {
        match Self::of_reply(server, error) {
            Self::Refused(text) if error.code() == "ERR" => Self::Rejected(text),
            other => other,
        }
    }

    pub fn is_about_stream(&self) -> bool {
        matches!(self, Self::Overtaken(_) | Self::Rejected(_) | Self::TooLarge | Self::Malformed(_))
    }

    /// The text for a line that begins with the stream's name already.
    pub fn about(&self, key: &impl fmt::Display) -> String {
        let text = self.to_string();
        text.strip_prefix(&format!("{key} at ")).unwrap_or(&text).to_owned()
    }
}

/// The first error among replies, including those inside the reply of an EXEC.
pub(crate) fn first_error(replies: &[Value]) -> Option<&ServerError> {
    let mut flat = replies.iter().flat_map(|reply| match reply {
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    });
    flat.find_map(|reply| match reply {
        Value::ServerError(error) => Some(error),
        _ => None,
    })
}

/// For commands that the import can do without, because hosts withhold them or old versions lack them.
pub(crate) fn if_offered<T>(reply: Result<T>) -> Result<Option<T>> {
    match reply {
        Err(Fault::Forbidden(_) | Fault::Refused(_) | Fault::Rejected(_)) => Ok(None),
        other => other.map(Some),
    }
}

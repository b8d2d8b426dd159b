//! Request errors, classified by how the import handles them.

use std::fmt;

use redis::{ServerError, Value};
use rivermark_standby::{Failure, Loss, Malformed};

pub(crate) type Result<T> = std::result::Result<T, Fault>;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// A server is unreachable or not ready. The pass is retried.
    #[error("{0}")]
    Unavailable(String),
    /// A stream or group changed between two requests. That stream is retried.
    #[error("{0}")]
    ConcurrentChange(String),
    /// The entry is left behind.
    #[error("an entry is too large for the target")]
    TooLarge,
    /// The login failed, or none was tried.
    #[error("{0}")]
    Login(String),
    /// A server's certificate was refused.
    #[error("{0}")]
    Certificate(String),
    /// A server refuses a command for one stream. The other streams continue.
    #[error("{0}")]
    StreamRefused(String),
    /// The user lacks a permission.
    #[error(
        "{0}. Grant the user that permission. If it concerns a key, you can instead skip the key with --match, --exclude or --db"
    )]
    Forbidden(String),
    /// Going on could destroy data, and so could repeating the command as it is.
    #[error("{0}")]
    Stopped(String),
    /// Any other error reply.
    #[error("{0}")]
    Refused(String),
    #[error("unexpected reply from the server: expected {0}")]
    Malformed(&'static str),
}

impl Fault {
    /// Classifies an error reply. `request` describes the server and the key, for the message.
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
            "NOGROUP" | "BUSYGROUP" | "WRONGTYPE" => Self::ConcurrentChange(text),
            "NOAUTH" | "WRONGPASS" => Self::Login(text),
            "NOTFOLLOWER" | "READONLY" => Self::Stopped(text),
            "NOPERM" => Self::Forbidden(text),
            "OOM" => {
                Self::Refused(format!("{text}. Raise its maxmemory, or copy less, for example with --match"))
            }
            _ if details.contains("invalid password") => Self::Login(text),
            _ if details.contains("too large to be stored") => Self::TooLarge,
            _ if details.starts_with("unknown command 'XNACK'") => Self::StreamRefused(format!(
                "{request}: this version cannot store pending entries without an owner. Claim those that were released \
                 with XNACK, and let workers finish those that ORDERFIELD has queued"
            )),
            _ if RACES.iter().any(|race| details.contains(race)) => Self::ConcurrentChange(text),
            _ if details.starts_with("unknown command 'SCAN'") => Self::Refused(format!(
                "{request} does not support SCAN. If it is a Sentinel, use the address of its primary instead"
            )),
            _ if details.starts_with("max number of clients") => Self::Unavailable(text),
            _ => Self::Refused(text),
        }
    }

    /// Like [`Self::of_reply`], for a command on a stream. Errors that concern the whole server have their own codes.
    pub fn of_stream_reply(server: &str, error: &ServerError) -> Self {
        match Self::of_reply(server, error) {
            Self::Refused(text) if error.code() == "ERR" => Self::StreamRefused(text),
            other => other,
        }
    }

    /// Whether the server would refuse the command for any stream.
    pub fn is_about_command(&self) -> bool {
        match self {
            Self::Forbidden(text) => text.ends_with("command"),
            Self::StreamRefused(text) => {
                ["subcommand", "syntax error", "unknown command"].iter().any(|it| text.contains(it))
            }
            _ => false,
        }
    }

    pub fn is_about_stream(&self) -> bool {
        matches!(
            self,
            Self::ConcurrentChange(_) | Self::StreamRefused(_) | Self::TooLarge | Self::Malformed(_)
        )
    }

    /// The message without the stream's name, for a line that already begins with it.
    pub fn message_for(&self, key: &impl fmt::Display) -> String {
        let text = self.to_string();
        text.strip_prefix(&format!("{key} at ")).unwrap_or(&text).to_owned()
    }
}

impl From<Malformed> for Fault {
    fn from(Malformed(expected): Malformed) -> Self {
        Self::Malformed(expected)
    }
}

impl From<Failure<Self>> for Fault {
    fn from(failure: Failure<Self>) -> Self {
        match failure {
            Failure::Site(fault) => fault,
            Failure::Malformed(malformed) => malformed.into(),
            Failure::Loss(loss) => Self::Stopped(describe_loss(loss)),
            Failure::Point(error) => Self::Unavailable(error.to_string()),
            Failure::Damaged => Self::Unavailable("a reply was damaged on its way".to_owned()),
            Failure::ForeignPoint => {
                Self::Unavailable("another cluster has answered at the source's address".to_owned())
            }
            Failure::OutdatedNode => Self::Unavailable(
                "a node of the source lacks a recovery or a flush that the follower has seen. After `rivermark cluster recover`, make \
                 sure that the node from which the shards were recovered is running, and that the others can reach it. If the \
                 source's disks were restored instead, stop the follower and run it once with --resync"
                    .to_owned(),
            ),
            Failure::NoRoomForFirstPoint { .. } => {
                Self::Stopped("the standby lacks the room for its first point".to_owned())
            }
        }
    }
}

/// Says why a standby's follower stops after a loss, and what to do.
pub(crate) fn describe_loss(loss: Loss) -> String {
    let caution = match loss {
        Loss::RolledBack { .. } => {
            ". After `rivermark cluster recover`, first stop the failed nodes, or wait until they are rebuilt"
        }
        _ => "",
    };
    format!(
        "the source may have lost data: {loss}. The standby keeps its copy. To use the copy, run `rivermark promote` there. \
         To follow the source as it is now, run the import once with --resync{caution}"
    )
}

/// Returns the first error among replies, including those inside the reply of an EXEC.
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

/// Maps a refusal to `None`. For optional commands, which hosted services disable or old versions lack.
pub(crate) fn if_supported<T>(reply: Result<T>) -> Result<Option<T>> {
    match reply {
        Err(Fault::Forbidden(_) | Fault::Refused(_) | Fault::StreamRefused(_)) => Ok(None),
        other => other.map(Some),
    }
}

//! The health of a cluster, and the reasons for it.

use serde::{Deserialize, Serialize};

use super::kinds::Kind;
use super::names::{Mentions, Message};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The cluster serves, and any one node may fail.
    Healthy,
    /// The cluster serves, but something needs attention: another failure could do more harm.
    Degraded,
    /// A shard has no leader, or a stalled one, so its commands fail.
    #[default]
    Down,
}

impl Health {
    /// From the best to the worst.
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Down];

    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}

/// A problem found by a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub what: String,
    /// How an operator can fix it.
    pub advice: String,
    /// The kind of the finding for programs, such as `node-unreachable`.
    #[serde(default)]
    pub kind: String,
    /// `None` if the finding is not about one node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// `None` if the finding is not about one shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// How long the queried node has seen the finding.
    #[serde(default)]
    pub for_ms: u64,
    /// Where `what` and `advice` have names. Either text may only be appended to.
    #[serde(skip)]
    pub mentions: Mentions,
}

impl Finding {
    /// A name of a key, a channel or a user must be a part of its own in these texts: see [`Message::naming`].
    pub fn new(kind: Kind, what: impl Into<Message>, advice: impl Into<Message>) -> Self {
        Self::of_kind(kind.name().to_owned(), what, advice)
    }

    pub fn on(self, node: u64) -> Self {
        Self { node: Some(node), ..self }
    }

    pub fn of(self, shard: u32) -> Self {
        Self { shard: Some(shard), ..self }
    }
}

//! The health of a cluster, and the reasons for it.

use rivermark_wire::peer as wire;
use serde::{Deserialize, Serialize};

use super::kinds::Kind;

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
}

impl Finding {
    pub fn new(kind: Kind, what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { what: what.into(), advice: advice.into(), kind: kind.name().to_owned(), ..Self::default() }
    }

    pub fn on(self, node: u64) -> Self {
        Self { node: Some(node), ..self }
    }

    pub fn of(self, shard: u32) -> Self {
        Self { shard: Some(shard), ..self }
    }
}

impl From<wire::Finding> for Finding {
    fn from(wire::Finding { kind, what, advice, shard }: wire::Finding) -> Self {
        Self { kind, what, advice, shard, ..Self::default() }
    }
}

impl From<Finding> for wire::Finding {
    fn from(Finding { kind, what, advice, shard, .. }: Finding) -> Self {
        Self { kind, what, advice, shard }
    }
}

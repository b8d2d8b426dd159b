//! What a node has recorded about the commands of its clients.

use serde::{Deserialize, Serialize};

use crate::text::Text;

/// A node's slow log, command latencies and ACL log. Parts that the user may not see are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeLogs {
    pub slow: Vec<SlowCommand>,
    pub timings: Vec<Timing>,
    pub refusals: Vec<AclDenial>,
    #[serde(default)]
    pub aborted_scripts: Vec<AbortedScript>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowCommand {
    pub at: u64,
    pub micros: u64,
    pub words: Vec<Text>,
    pub client: String,
    /// Empty from a node of an earlier release.
    #[serde(default)]
    pub user: Text,
    /// How many more commands of the same pipeline were slow.
    pub others: u64,
    /// The SHA1 of the script that it calls.
    #[serde(default)]
    pub script: Option<Text>,
}

/// A script that the node has ended at a limit in the last ten minutes, as the leader of its shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AbortedScript {
    /// `script SHA1` or `function NAME`.
    pub name: String,
    pub key: Option<String>,
    pub limit: String,
    pub count: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Timing {
    pub command: String,
    pub calls: u64,
    pub p50_micros: u64,
    pub p99_micros: u64,
}

/// An entry of ACL LOG.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AclDenial {
    pub at: u64,
    pub user: Text,
    pub reason: String,
    pub object: Text,
    pub count: u64,
}

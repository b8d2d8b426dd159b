//! Who uses what in a cluster: `/v1/usage`.

use rivermark_commands::limit::Limit;
use rivermark_output::human;
use serde::{Deserialize, Serialize};

use crate::text::Text;

pub struct UsageRequest;

impl UsageRequest {
    /// The permission that it takes.
    pub const COMMAND: &str = "xlimit|list";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Those that have keys or limits.
    pub databases: Vec<DatabaseRow>,
    /// Those that have had connections, or have limits.
    pub users: Vec<UserUsageRow>,
    /// What is missing from the figures, for people.
    pub gaps: Vec<String>,
}

/// The sizes are those of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseRow {
    pub db: u8,
    pub keys: u64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub memory_limit: Option<u64>,
    pub disk_limit: Option<u64>,
    /// The largest ones, estimated from a sample of the keys.
    pub prefixes: Vec<PrefixRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixRow {
    pub prefix: Text,
    pub keys: u64,
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

/// Sums over all nodes and routers. Each counts from its start. The limits hold at each of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserUsageRow {
    pub user: Text,
    pub connections: u64,
    pub subscriptions: u64,
    pub commands: u64,
    pub written_bytes: u64,
    pub script_micros: u64,
    /// Refused commands and connections, and delays.
    pub refusals: u64,
    pub connections_limit: Option<u64>,
    pub subscriptions_limit: Option<u64>,
    pub write_rate_limit: Option<u64>,
    pub script_share_limit: Option<u64>,
}

impl DatabaseRow {
    /// For people. Empty without any.
    pub fn limits(&self) -> String {
        describe(Limit::OF_DATABASE.into_iter().zip([self.memory_limit, self.disk_limit]))
    }
}

impl UserUsageRow {
    /// For people. Empty without any.
    pub fn limits(&self) -> String {
        let values = [
            self.connections_limit,
            self.subscriptions_limit,
            self.write_rate_limit,
            self.script_share_limit,
        ];
        describe(Limit::OF_USER.into_iter().zip(values))
    }
}

/// A use in the unit of its limit, rounded for people.
pub fn amount(limit: Limit, value: u64) -> String {
    match limit {
        Limit::Memory | Limit::Disk => human::bytes(value),
        Limit::Connections | Limit::Subscriptions => human::count(value),
        Limit::WriteRate => format!("{}/s", human::bytes(value)),
        Limit::ScriptShare => format!("{value} %"),
    }
}

/// A limit as one word, which `rivermark limits set` reads as the same value.
pub fn exact_amount(limit: Limit, value: u64) -> String {
    match limit {
        Limit::Memory | Limit::Disk => human::exact_size(value),
        Limit::Connections | Limit::Subscriptions => value.to_string(),
        Limit::WriteRate => format!("{}/s", human::exact_size(value)),
        Limit::ScriptShare => format!("{value}%"),
    }
}

fn describe(limits: impl Iterator<Item = (Limit, Option<u64>)>) -> String {
    let set =
        limits.filter_map(|(limit, value)| Some(format!("{} {}", limit.name(), exact_amount(limit, value?))));
    Vec::from_iter(set).join(", ")
}

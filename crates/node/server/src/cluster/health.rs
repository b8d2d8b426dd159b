//! What the data path asks of the control plane, which polls the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rivermark_commands::limit::DatabaseUsage;
use rivermark_types::{DatabaseIndex, NodeId, ShardId};
use rivermark_wire::peer::StorageStatus;

/// Of the databases that have keys in a shard.
pub type ShardUsage = BTreeMap<DatabaseIndex, DatabaseUsage>;

pub trait ClusterHealth: Send + Sync {
    /// The result of the last check, if there has been one.
    fn summary(&self) -> Option<HealthSummary>;
    /// Why the user `default` cannot be stored with or without a password, if the nodes' configurations disagree with that.
    fn password_conflict(&self, is_open: bool) -> BoxFuture<'_, Option<String>>;
    /// The shards whose time is ahead, each with the milliseconds.
    fn times_ahead(&self) -> BoxFuture<'_, BTreeMap<ShardId, u64>>;
    /// Like [`Self::times_ahead`], but does not rely on the last check.
    fn poll_times_ahead(&self) -> BoxFuture<'_, BTreeMap<ShardId, u64>>;
    /// `None` if the node does not respond in time.
    fn storage_of(&self, node: NodeId, timeout: Duration) -> BoxFuture<'_, Option<StorageStatus>>;
    /// What each replica of a node stores. Empty if the node does not respond in time.
    fn usage_at(&self, node: NodeId, timeout: Duration) -> BoxFuture<'_, Vec<(ShardId, ShardUsage)>>;
    /// Looks for clients that expect what the node does not do, without waiting for the next check.
    fn check_client_hints(&self);
}

pub struct HealthSummary {
    pub name: &'static str,
    pub lasts: Duration,
    pub findings: Vec<String>,
}

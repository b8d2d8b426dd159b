//! Connects the crate `backup` to this node: its service reads and writes the node's shards.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_backup::{NoPoint, PointRequest, ShardAccess};
use rivermark_cluster::Topology;
use rivermark_commands::command::Route;
use rivermark_commands::point::ReadRequest;
use rivermark_commands::{Command, Outcome, Query};
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::cluster::health::ClusterHealth;
use rivermark_server::cluster::points::{self, backup::BackupFailure};
use rivermark_server::cluster::shards::Shards;
use rivermark_shards::{BackupShard, EncodedCommands};
use rivermark_types::ShardId;
use rivermark_wire::backup as wire;

use crate::health::monitor::HealthMonitor;

const LEADERLESS: &str = "a shard has no leader";

/// The parts of a node that the backup service needs.
pub struct NodeAccess {
    pub cluster: Arc<ClusterHandle>,
    pub health_monitor: Arc<HealthMonitor>,
    pub shards: Arc<Shards>,
}

impl ShardAccess for NodeAccess {
    fn submit(
        &self,
        shard: ShardId,
        slot_epoch: u64,
        command: Command,
    ) -> BoxFuture<'static, Result<Outcome, String>> {
        let mut commands = EncodedCommands::routed(Route { slot_epoch, receivers: Vec::new() });
        if let Err(error) = commands.try_push(&command) {
            return Box::pin(async move { Err(error.to_string()) });
        }
        let submitted = self.shards.clients.submit(shard, commands);
        Box::pin(async { Ok(submitted.await.map_err(|error| error.to_string())?.remove(0)) })
    }

    fn slot_map_changed<'a>(&'a self, topology: &'a Topology) -> BoxFuture<'a, bool> {
        Box::pin(self.shards.slot_map_changed(topology))
    }

    fn query(&self, query: Query) -> BoxFuture<'_, Result<Outcome, String>> {
        Box::pin(async { self.shards.query(query).await.map_err(|_| LEADERLESS.to_owned()) })
    }

    fn take_point(&self, request: PointRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async {
            points::take_for_archiver(&self.cluster, &self.shards, request)
                .await
                .map_err(|_| LEADERLESS.to_owned())
        })
    }

    fn read_point(&self, request: ReadRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async {
            points::read_for_archiver(&self.shards, request).await.map_err(|_| LEADERLESS.to_owned())
        })
    }

    fn take_backup_point(
        &self,
        request: wire::BackupPointRequest,
    ) -> BoxFuture<'_, Result<wire::BackupPoint, NoPoint>> {
        Box::pin(async move {
            points::backup::take(&self.cluster, &self.shards, &request).await.map_err(|failure| match failure
            {
                BackupFailure::ShardDown { shard, reason } => NoPoint::ShardDown(shard, reason),
                BackupFailure::Point(error) => NoPoint::Point(error),
                other => NoPoint::Other(other.to_string()),
            })
        })
    }

    fn claim_point(&self, shard: ShardId, point: u64) -> Option<BackupShard> {
        self.shards.host.claim_point(shard, point)
    }

    fn shard_ahead(&self) -> BoxFuture<'_, Option<ShardId>> {
        Box::pin(async { self.health_monitor.times_ahead().await.into_keys().next() })
    }
}

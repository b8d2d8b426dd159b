//! When a node completes the upgrade of its cluster: for a request, or because it needs history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rivermark_commands::command::Step;
use rivermark_commands::{Command, Query};
use rivermark_protocol::ReplyError;
use rivermark_raft::{Need, ROUTERS_KNOWN_AFTER, Upgradable, Versions, complete_upgrade};
use rivermark_router::by_shard;
use rivermark_stream::{dump_version, is_dump_of_value};
use rivermark_types::versions::{self, first_release_with};
use rivermark_types::{NodeId, StreamKey};
use rivermark_wire::peer::StatusResponse;

use crate::health::history::HEALTH_CHECK_INTERVAL;
use crate::health::monitor::HealthMonitor;
use crate::node::Node;

const DEMAND_CHECK_INTERVAL: Duration = Duration::from_secs(1);
// Nodes learn of routers from their health checks.
const _: () = assert!(HEALTH_CHECK_INTERVAL.as_millis() < ROUTERS_KNOWN_AFTER.as_millis());

impl Upgradable for HealthMonitor {
    async fn versions(&self, needed: u32) -> Result<Versions, String> {
        let topology = self.cluster.topology();
        let mut versions = Versions { cluster: topology.version(), nodes: [].into(), routers: Vec::new() };
        if versions.cluster < needed {
            let supported = |node: &NodeId| (*node, self.cluster.raft.protocol_version(*node));
            versions.nodes = topology.nodes().keys().map(supported).collect();
            versions.routers = self.known_routers();
        }
        Ok(versions)
    }

    async fn statuses(&self) -> BTreeMap<NodeId, Option<StatusResponse>> {
        self.poll_nodes().await
    }

    async fn record(&self, command: rivermark_cluster::Command) -> Result<(), String> {
        let changed = self.cluster.change(command).await.map_err(|_| "shard 0 does not answer: try again")?;
        changed.map(drop).map_err(|rejection| rejection.to_string())
    }
}

/// The version below which a replica would stop at a client's command, or apply it differently.
#[inline]
pub fn needed_by(command: &Command) -> u32 {
    if let Command::Restore(restore) = command { dump_version(&restore.payload) } else { command.version() }
}

/// Clients send commands for values and channels without knowing the release, so those must not stop a router.
pub const VALUES: Need = Need::Requested(versions::VALUES);

/// `None` if every release has the command.
pub fn need_of(command: &Command) -> Option<Need> {
    let is_about_values = matches!(command, Command::Value(_) | Command::Lock(_))
        || matches!(command, Command::Restore(restore) if is_dump_of_value(&restore.payload));
    if is_about_values { Some(VALUES) } else { required(needed_by(command)) }
}

/// A query of a transaction enters the log as well.
pub fn need_of_step(step: &Step) -> Option<Need> {
    match step {
        Step::Command(command) => need_of(command),
        Step::Query(Query::Value(_) | Query::Strings(_)) => Some(VALUES),
        Step::Query(query) => required(query.version()),
    }
}

fn required(version: u32) -> Option<Need> {
    (version > versions::FIRST).then_some(Need::Required(version))
}

/// Completes the upgrade for a request if necessary, and makes sure that the shards of its keys know the version.
///
/// # Errors
/// The cluster lacks the version. A request that only prefers it goes ahead.
pub async fn prepare(node: &Node, need: Need, keys: Vec<StreamKey>) -> Result<(), ReplyError> {
    // A command that the first release knows does not end the option to go back to it.
    if matches!(need, Need::Preferred(_)) && node.shards.version() == versions::FIRST {
        return Ok(());
    }
    let completed = complete_upgrade(&*node.health_monitor, need).await;
    completed.map_err(|reason| ReplyError::UpgradeIncomplete(reason.into()))?;
    for share in by_shard(keys, &node.shards.topology()).into_iter().flatten() {
        node.shards.announce_version(share.shard).await;
    }
    Ok(())
}

/// Completes the upgrade once this node needs history or has a zone. Until then, nodes can go back to an earlier release.
///
/// Release 0.3.0 may have left the cluster between two releases. There is no way back from there, so the leader of the metadata goes on to
/// the later one.
pub async fn complete_on_demand(node: Arc<Node>) {
    let Node { config, cluster, shards, memory, health_monitor, lifetime, .. } = &*node;
    let mut rounds = cluster.raft.ticks(DEMAND_CHECK_INTERVAL);
    let with_history = first_release_with(versions::HISTORY);
    let until_complete = async {
        while shards.version() < with_history {
            rounds.tick().await;
            let is_configured =
                config.history_memory.get() > 0 || config.maxdisk.get() > 0 || !config.zone.trim().is_empty();
            // A lack of memory does not end the option to go back to the first release.
            let is_needed = memory.is_short() && shards.version() > versions::FIRST;
            let need = if !versions::RELEASED.contains(&shards.version()) && cluster.leads_metadata() {
                Need::Required(with_history)
            } else if (is_configured || is_needed) && cluster.raft.has_caught_up() {
                Need::Preferred(with_history)
            } else {
                continue;
            };
            if let Err(reason) = complete_upgrade(&**health_monitor, need).await {
                tracing::debug!(%reason, "could not complete the upgrade of the cluster; will retry");
            }
        }
    };
    lifetime.stopping.run_until_cancelled(until_complete).await;
}

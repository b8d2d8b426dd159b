//! The information that nodes exchange about themselves and their data directories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rivermark_types::{NodeId, ShardId};
use rivermark_wire::raft as wire;

use crate::replica::status::stall::{HANDOVER_AFTER, Stall};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeInfo {
    /// The cluster that the data directory belongs to.
    pub(crate) cluster: Option<u128>,
    /// The id of the data directory, as long as it is empty.
    pub(crate) empty_directory: Option<u64>,
    /// The directories that the cluster was bootstrapped with, if this node's directory is one of them. Otherwise
    /// empty.
    pub(crate) initial_directories: Vec<u64>,
    /// The greatest protocol version that the node supports; zero for the first release, which does not report one.
    pub(crate) protocol_version: u32,
    pub(crate) condition: Condition,
}

/// What a node measures, and its peers need in order to choose leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    /// Whether the node prefers that other nodes lead its shards, because of its recent failures.
    pub(crate) avoids_leadership: bool,
    pub(crate) stalls: NodeStalls,
    /// The nodes to which it cannot forward commands.
    pub(crate) unreachable: BTreeSet<NodeId>,
    /// The nodes that it has just seen restart again, each with the number of restarts in a row.
    pub(crate) restarts: BTreeMap<NodeId, u32>,
    /// The shards whose replica there has had no leader with a quorum for a while. Peers may still take it for the leader.
    pub(crate) leaderless: BTreeSet<ShardId>,
}

/// How well a node would lead a shard. In an election, the fitter ones go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Stalled,
    PassedOver,
    Fit,
}

impl Condition {
    pub(crate) fn fitness(&self, shard: ShardId) -> Fitness {
        if self.stalls.current(shard) >= HANDOVER_AFTER {
            Fitness::Stalled
        } else if self.avoids_leadership {
            Fitness::PassedOver
        } else {
            Fitness::Fit
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeStalls {
    /// Only the replicas that are stalled, or recently were.
    pub(crate) shards: BTreeMap<ShardId, Stall>,
    pub(crate) disk: Stall,
}

impl NodeStalls {
    pub(crate) fn of_shard(&self, shard: ShardId) -> Stall {
        self.shards.get(&shard).copied().unwrap_or_default()
    }

    /// How long the node's disk or its replica of a shard has been stalled now.
    pub(crate) fn current(&self, shard: ShardId) -> Duration {
        self.disk.current.max(self.of_shard(shard).current)
    }
}

fn stall_from_wire(stall: Option<wire::Stall>) -> Stall {
    let wire::Stall { current_ms, recent_ms } = stall.unwrap_or_default();
    Stall { current: Duration::from_millis(current_ms), recent: Duration::from_millis(recent_ms) }
}

fn stall_to_wire(stall: Stall) -> Option<wire::Stall> {
    let [current_ms, recent_ms] = [stall.current, stall.recent].map(|time| time.as_millis() as u64);
    (stall != Stall::default()).then_some(wire::Stall { current_ms, recent_ms })
}

/// The error for a node whose version is too old.
pub(crate) fn upgrade_required_error(node: NodeId) -> String {
    format!("node {node} runs an earlier release: upgrade it")
}

/// The error for a node that is refused because the cluster's version is newer.
pub(crate) fn version_too_old_error(node: NodeId) -> String {
    format!("the cluster uses features of a later release, and {}", upgrade_required_error(node))
}

impl NodeInfo {
    pub(crate) fn from_wire(update: &wire::TopologyUpdate) -> Self {
        let shards = update.stalls.iter().map(|of| (ShardId::new(of.shard), stall_from_wire(of.stall)));
        Self {
            cluster: <[u8; 16]>::try_from(&update.cluster[..]).ok().map(u128::from_be_bytes),
            empty_directory: (update.empty_directory != 0).then_some(update.empty_directory),
            initial_directories: update.initial_directories.clone(),
            protocol_version: update.protocol_version,
            condition: Condition {
                avoids_leadership: update.avoids_leadership,
                stalls: NodeStalls { shards: shards.collect(), disk: stall_from_wire(update.disk_stall) },
                unreachable: update.unreachable.iter().copied().map(NodeId::new).collect(),
                restarts: update.restarts.iter().map(|of| (NodeId::new(of.node), of.count)).collect(),
                leaderless: update.leaderless.iter().copied().map(ShardId::new).collect(),
            },
        }
    }

    /// Returns a message with only the node info set.
    pub(crate) fn into_wire(self) -> wire::TopologyUpdate {
        let Condition { avoids_leadership, stalls, unreachable, restarts, leaderless } = self.condition;
        wire::TopologyUpdate {
            cluster: self.cluster.map_or_else(Vec::new, |cluster| cluster.to_be_bytes().to_vec()).into(),
            empty_directory: self.empty_directory.unwrap_or_default(),
            initial_directories: self.initial_directories,
            protocol_version: self.protocol_version,
            avoids_leadership,
            stalls: (stalls.shards.into_iter())
                .map(|(shard, stall)| wire::ShardStall { shard: shard.get(), stall: stall_to_wire(stall) })
                .collect(),
            disk_stall: stall_to_wire(stalls.disk),
            unreachable: unreachable.into_iter().map(NodeId::get).collect(),
            restarts: restarts
                .into_iter()
                .map(|(node, count)| wire::Restarts { node: node.get(), count })
                .collect(),
            leaderless: leaderless.into_iter().map(ShardId::get).collect(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::versions::PROTOCOL_VERSION;

    use super::*;

    #[test]
    fn node_info_round_trips() {
        let stall = |ms| Stall { current: Duration::from_millis(ms), recent: Duration::from_millis(2 * ms) };
        let info = NodeInfo {
            cluster: Some(7 << 100),
            empty_directory: None,
            initial_directories: vec![7, 8],
            protocol_version: PROTOCOL_VERSION,
            condition: Condition {
                avoids_leadership: true,
                stalls: NodeStalls { shards: [(ShardId::new(3), stall(500))].into(), disk: stall(750) },
                unreachable: [NodeId::new(2)].into(),
                restarts: [(NodeId::new(3), 2)].into(),
                leaderless: [ShardId::new(4)].into(),
            },
        };
        for info in [info, NodeInfo { empty_directory: Some(9), ..NodeInfo::default() }] {
            assert_eq!(NodeInfo::from_wire(&info.clone().into_wire()), info);
        }
    }
}

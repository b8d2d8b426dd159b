//! The goal: what operators have asked for, and the cluster has not reached yet.
//!
//! It is part of the topology, so it outlives the command that set it and every restart. [`crate::planner`] derives the steps
//! towards it.

use std::collections::BTreeMap;
use std::fmt;

use rivermark_types::{NodeId, ShardId};

/// Its parts are independent, so that a dead node can be replaced while the cluster grows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// The members are to be nodes 1 to this one.
    pub nodes: Option<u64>,
    /// The nodes that operators have named. Each is a draining member.
    pub departures: BTreeMap<NodeId, Departure>,
    /// Whether replicas are to be spread over the zones and balanced over the nodes. Always set together with `nodes`.
    pub rebalance: bool,
}

/// What becomes of a node once its replicas have moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// It stays a member.
    Drain,
    Remove,
    /// It is removed, and this node is the first choice for its replicas.
    ReplaceWith(NodeId),
}

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoalChange {
    /// Replaces an earlier number of nodes.
    Scale(u64),
    Rebalance,
    Depart(NodeId, Departure),
    /// Drops the goal, and puts the nodes that it was draining back into service.
    Cancel,
}

/// A change of the topology that brings the goal closer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Starts to move a replica. The shard's leader does the rest.
    Move { shard: ShardId, replicas: Vec<NodeId> },
    /// Removes a node that is in no shard any more.
    Remove(NodeId),
    /// Ends the drain of such a node.
    FinishDrain(NodeId),
    /// Ends a rebalance, and with it a change of the number of nodes.
    FinishRebalance,
}

impl Goal {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a node with this id may join by itself.
    pub fn includes(&self, node: NodeId) -> bool {
        self.nodes.is_some_and(|count| (1..=count).contains(&node.get()))
    }

    /// Whether the number of nodes leaves no room for this id.
    pub fn excludes(&self, node: NodeId) -> bool {
        self.nodes.is_some_and(|count| node.get() > count)
    }

    /// What is to become of a member; `None` if it stays in service.
    pub fn departure(&self, node: NodeId) -> Option<Departure> {
        match self.departures.get(&node) {
            None | Some(Departure::Drain) if self.excludes(node) => Some(Departure::Remove),
            named => named.copied(),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let overall = match self.nodes {
            Some(1) => Some("scale to 1 node".to_owned()),
            Some(count) => Some(format!("scale to {count} nodes")),
            None => self.rebalance.then(|| "rebalance".to_owned()),
        };
        let departures = self.departures.iter().map(|(node, departure)| match departure {
            Departure::Drain => format!("drain node {node}"),
            Departure::Remove => format!("remove node {node}"),
            Departure::ReplaceWith(successor) => format!("replace node {node} with node {successor}"),
        });
        f.write_str(&overall.into_iter().chain(departures).collect::<Vec<_>>().join(", "))
    }
}

//! The goal: what operators have asked for, and the cluster has not reached yet.
//!
//! It is part of the topology, so it outlives the command that set it and every restart. [`crate::planner`] derives the steps
//! towards it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rivermark_types::{NodeId, ShardId, Slot, versions};

use crate::slots::SlotRanges;

/// A goal's parts are independent, so that a dead node can be replaced while the cluster grows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Goal {
    /// The members are to be this many nodes, with the lowest ids that are not `gaps`.
    pub nodes: Option<u64>,
    /// Ids between those of members that were removed earlier. Nobody waits for them, but one that returns counts again.
    pub gaps: BTreeSet<NodeId>,
    /// The ids that operators have added or removed by name since `nodes` was set, which then has no say about them.
    pub exempt: BTreeSet<NodeId>,
    /// Each shard is to have this many replicas from now on.
    pub replication: Option<u32>,
    /// The nodes that operators have named. Each is a draining member.
    pub departures: BTreeMap<NodeId, Departure>,
    /// Whether replicas are to be spread over the zones and balanced over the nodes. Always set together with `nodes`
    /// and with `shards`.
    pub rebalance: bool,
    /// The slots that are not isolated are to be shared equally by this many shards.
    pub shards: Option<u32>,
    /// The slots that are to get a shard of their own.
    pub isolate: BTreeSet<Slot>,
    /// The slots that are to give theirs up. None of them is in `isolate`.
    pub unisolate: BTreeSet<Slot>,
}

/// What becomes of a node once its replicas have moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The node stays a member.
    Drain,
    Remove,
    /// The node is removed, and this node is the first choice for its replicas.
    ReplaceWith(NodeId),
}

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoalChange {
    /// Replaces an earlier number of nodes, and leaves the number of shards alone.
    Scale(u64),
    /// Both [`Self::Scale`] and [`Self::Reshard`].
    ScaleWithShards {
        nodes: u64,
        shards: u32,
    },
    /// Replaces an earlier number of shards.
    Reshard(u32),
    Isolate(Slot),
    /// Merges an isolated slot's shard into a neighbour. It changes nothing for any other slot.
    Unisolate(Slot),
    Rebalance,
    /// Replaces an earlier number of replicas.
    Replicate(u32),
    Depart(NodeId, Departure),
    /// Drops the goal, and puts the nodes that it was draining back into service. Moves and migrations in flight finish.
    Cancel,
}

/// A change of the goal, with what its guards need to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GoalRequest {
    pub change: GoalChange,
    pub is_forced: bool,
    /// Describes a command of the last day that worked only because its keys shared a shard. The proposer looks for one, because
    /// the machine has no clock, and nodes record such commands with a delay.
    pub colocation: Option<String>,
}

impl GoalChange {
    /// The cluster version that it needs.
    pub fn version(self) -> u32 {
        match self {
            Self::Scale(_) | Self::Rebalance | Self::Depart(..) | Self::Cancel => versions::GOALS,
            Self::ScaleWithShards { .. } | Self::Reshard(_) | Self::Isolate(_) | Self::Unisolate(_) => {
                versions::RESHARDING
            }
            Self::Replicate(_) => versions::ACCOUNTS,
        }
    }
}

/// A change of the topology that brings the goal closer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Starts to move, add or remove a replica. The shard's leader does the rest.
    Move { shard: ShardId, replicas: Vec<NodeId> },
    /// Removes a node that is in no shard any more.
    Remove(NodeId),
    /// Ends the drain of such a node.
    FinishDrain(NodeId),
    /// Ends a rebalance, and with it a change of the number of nodes or shards.
    FinishRebalance,
    /// Adds a shard without slots. Its id is at least [`crate::Topology::next_shard_id`].
    AddShard { shard: ShardId, replicas: Vec<NodeId> },
    /// Begins a migration between two shards on the same nodes.
    BeginMigration { source: ShardId, target: ShardId, slots: SlotRanges },
    /// Ends a migration whose slot image no replica of the target can need any more.
    EndMigration(u64),
    /// Removes a shard that has never owned a slot.
    DropShard(ShardId),
    /// Ends the isolation of a slot, or its undoing.
    FinishIsolation(Slot),
    /// Makes the goal's number of replicas the standing one.
    FinishReplication,
    /// Has the replicas of an unreachable member rebuilt on others.
    MarkDead(NodeId),
    /// Gives a dead node that has returned replicas again.
    MarkAlive(NodeId),
}

impl Step {
    /// The version below which the machine rejects it.
    pub(crate) fn version(&self) -> u32 {
        match self {
            Self::Move { .. } | Self::Remove(_) | Self::FinishDrain(_) | Self::FinishRebalance => {
                versions::FIRST
            }
            Self::AddShard { .. }
            | Self::BeginMigration { .. }
            | Self::EndMigration(_)
            | Self::DropShard(_)
            | Self::FinishIsolation(_) => versions::RESHARDING,
            Self::FinishReplication | Self::MarkDead(_) | Self::MarkAlive(_) => versions::ACCOUNTS,
        }
    }
}

impl Goal {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a node with this id may join by itself.
    pub fn includes(&self, node: NodeId) -> bool {
        self.highest_id().is_some_and(|highest| (1..=highest).contains(&node.get()))
            && !self.exempt.contains(&node)
    }

    /// The last id that the number of nodes covers.
    pub(crate) fn highest_id(&self) -> Option<u64> {
        self.nodes.map(|count| count + self.gaps.len() as u64)
    }

    /// Whether the number of nodes leaves no room for this id.
    pub fn excludes(&self, node: NodeId) -> bool {
        self.highest_id().is_some_and(|highest| node.get() > highest) && !self.exempt.contains(&node)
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
            None => (self.rebalance && self.shards.is_none()).then(|| "rebalance".to_owned()),
        };
        let shards =
            self.shards.map(|count| format!("reshard to {count} shard{}", if count == 1 { "" } else { "s" }));
        let replication = self.replication.map(|count| match count {
            1 => "keep 1 replica of each shard".to_owned(),
            _ => format!("keep {count} replicas of each shard"),
        });
        let isolate = self.isolate.iter().map(|slot| format!("isolate slot {}", slot.get()));
        let unisolate =
            self.unisolate.iter().map(|slot| format!("undo the isolation of slot {}", slot.get()));
        let departures = self.departures.iter().map(|(node, departure)| match departure {
            Departure::Drain => format!("drain node {node}"),
            Departure::Remove => format!("remove node {node}"),
            Departure::ReplaceWith(successor) => format!("replace node {node} with node {successor}"),
        });
        let parts = overall
            .into_iter()
            .chain(replication)
            .chain(shards)
            .chain(isolate)
            .chain(unisolate)
            .chain(departures);
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

/// The numbers that the nodes' configuration states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredGoal {
    pub nodes: Option<u64>,
    pub shards: Option<u32>,
    pub replication: Option<u32>,
}

/// As the subcommand of `rivermark cluster` that asks for it.
impl fmt::Display for GoalChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scale(nodes) => write!(f, "scale --nodes {nodes}"),
            Self::ScaleWithShards { nodes, shards } => write!(f, "scale --nodes {nodes} --shards {shards}"),
            Self::Reshard(shards) => write!(f, "reshard {shards}"),
            Self::Isolate(slot) => write!(f, "isolate (slot {})", slot.get()),
            Self::Unisolate(slot) => write!(f, "isolate --undo (slot {})", slot.get()),
            Self::Rebalance => write!(f, "rebalance"),
            Self::Replicate(count) => write!(f, "set-replication {count}"),
            Self::Depart(node, Departure::Drain) => write!(f, "drain {node}"),
            Self::Depart(node, Departure::Remove) => write!(f, "remove-node {node}"),
            Self::Depart(old, Departure::ReplaceWith(new)) => write!(f, "replace-node {old} {new}"),
            Self::Cancel => write!(f, "cancel"),
        }
    }
}

impl fmt::Display for GoalRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.change, if self.is_forced { " --force" } else { "" })
    }
}
